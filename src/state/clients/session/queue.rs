//! The commands of a transaction that has not been executed yet.

use crate::resp::{Args, ArgsBuf};

/// The commands between MULTI and EXEC.
#[derive(Default)]
pub(crate) struct Queue {
    /// The requests in order, each with the id of its command.
    pub(crate) commands: Vec<(u16, ArgsBuf)>,
    /// Their memory, in bytes.
    pub(crate) bytes: usize,
    /// Whether a command was refused, so that EXEC must fail.
    pub(crate) aborted: bool,
}

impl Queue {
    /// Queues a request; `command` is the id of its command.
    pub(crate) fn push(&mut self, command: u16, args: Args<'_>) {
        let args = args.to_owned();
        self.bytes += args.memory() + size_of::<(u16, ArgsBuf)>();
        self.commands.push((command, args));
    }
}
