//! Scripts and functions: their commands, and the commands that they call.

mod attempt;
mod caller;
mod engines;
pub(super) mod functions;
pub(crate) mod libraries;
pub(crate) mod notes;
mod patches;
pub(crate) mod program;
pub(crate) mod rules;
pub(super) mod scripts;
pub(crate) mod trial;

pub(crate) use functions::library;
