//! What a server reports about itself: INFO, its report, and the diagnoses of LATENCY DOCTOR and MEMORY DOCTOR.

mod disk;
pub(crate) mod doctor;
pub(crate) mod exempt;
pub(crate) mod info;
pub(crate) mod keys;
mod own;
pub(crate) mod replication;
