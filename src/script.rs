//! Runs scripts in Lua 5.1, like redis-server 7.0.
//!
//! [`Scripts`] is the state that all workers of a server share: the texts by digest, and the running script. An
//! [`Engine`] is the Lua state of one worker. It does not know any commands: a [`Host`] executes those that a script
//! calls.
//!
//! All scripts of a worker share the global tables, so these are read-only (`script/guard.rs`). Functions that would
//! allow a script to escape from its sandbox are missing: there are no files, no precompiled code and no debugger.
//! Memory is limited. Time is not, but `SCRIPT KILL` ends a script.

mod api;
mod convert;
mod digest;
mod driver;
mod engine;
mod guard;
mod header;
mod known;
pub(crate) mod lexer;
mod library;
mod libs;
mod loading;
mod pool;
mod random;
mod registered;
mod run;
mod running;
mod stack;

pub(crate) use digest::{Digest, digest, parse_digest};
pub(crate) use engine::{Compiled, Engine, Invocation};
pub(crate) use header::Flags;
pub(crate) use known::{Script, Scripts};
pub(crate) use library::{Function, Libraries, Library, LibraryList, Metadata, Notice};
pub(crate) use pool::STACK_BYTES;
pub(crate) use run::Host;
pub(crate) use running::Running;
