//! Commands that take more than one plan: they wait, keep state for their client, or ask other coordinators.

mod blocking;
mod exec;
mod flushing;
mod leaving;
mod lookups;
mod peers;
mod subscribing;
mod tracking;
mod watching;
