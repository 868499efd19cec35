//! Transactions across nodes, at their coordinator. `txn` repeats an `attempt`, which locks slots or gets a number, and commits. Each
//! transaction is a `batch` of requests from the worker's queue (`router/scheduler.rs`), or of the pops of blocked clients
//! (`commands/blocking/across.rs`). The other modules execute a command, a queue or a script within an attempt.
//! Which requests need a transaction is decided by `router/scope.rs`.

mod across;
pub(super) mod attempt;
pub(super) mod batch;
pub(super) mod command;
pub(super) mod queue;
mod script;
pub(super) mod txn;
mod watch;
