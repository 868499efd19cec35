//! The script that a worker is executing, as its functions access it.

use super::digest;
use super::random::Random;
use crate::resp::{Args, Output, Proto};
use std::cell::Cell;

/// Services of the server for a script.
pub(crate) trait Host {
    /// Executes a command and writes its reply, which may be an error. Returns whether [`Host::is_killed`] must be
    /// called next, because the last time was long ago.
    fn call(&mut self, args: Args<'_>, proto: Proto, reply: &mut Output) -> bool;

    /// May take a command whose reply the script discards, and let the script go on at once. Returns whether it has. If the
    /// command `raises` and fails, the host has to undo all that the script has done.
    #[doc(hidden)]
    fn call_ahead(&mut self, _args: Args<'_>, _proto: Proto, _raises: bool) -> bool {
        false
    }

    /// Returns whether a request is a known command with a valid number of arguments.
    fn knows(&self, args: Args<'_>) -> bool;

    /// Returns whether the user of the script may send a known request.
    fn allows(&self, _args: Args<'_>) -> bool {
        true
    }

    /// Called after every few thousand instructions of Lua. Returns whether to kill the script.
    fn is_killed(&mut self) -> bool;
}

/// The name of the running script or function.
#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    /// The digest of a script.
    Script(digest::Name),
    /// The name of a library function.
    Function(&'a str),
}

/// A running script.
pub(super) struct Run<'a> {
    pub(super) host: &'a mut dyn Host,
    pub(super) args: Args<'a>,
    /// Number of keys, which begin at the fourth argument.
    pub(super) keys: usize,
    pub(super) globals: i32,
    /// Its name in errors.
    pub(super) name: Name<'a>,
    /// It gets its keys and arguments as parameters, not as globals.
    pub(super) is_function: bool,
    /// The protocol version of the replies it receives, which also determines the conversion of its result.
    pub(super) proto: Proto,
    /// The protocol version of its client.
    pub(super) client_proto: Proto,
    pub(super) is_killed: bool,
    /// Number of coroutines created.
    pub(super) coroutines: u32,
    /// It has changed the settings of the garbage collector.
    pub(super) tuned_collector: bool,
    pub(super) random: Random,
    pub(super) state: &'a mut Scratch,
    /// The reply to the client, for a result that cannot fail any more.
    pub(super) reply: &'a mut Output,
}

/// Capacity for requests that is kept for the next script.
const REQUEST_KEPT: usize = 64 * 1024;

/// Buffers that are reused by all scripts.
#[derive(Default)]
pub(super) struct Scratch {
    /// The request built from the arguments of `redis.call`, and the range of each.
    pub(super) request: Vec<u8>,
    pub(super) ranges: Vec<(u32, u32)>,
    /// The reply to it.
    pub(super) reply: Output,
    /// The tables that contain the value being written.
    pub(super) nesting: Vec<Level>,
    /// The result of the script as a reply, if it is a table: writing that may fail halfway.
    pub(super) result: Output,
    /// The error that ended it, and whether the command that returned it has already counted it.
    pub(super) error: Vec<u8>,
    pub(super) is_counted: bool,
    /// The script has returned the error.
    pub(super) is_returned: bool,
}

impl Scratch {
    /// Clears the results of the previous script.
    pub(super) fn begin(&mut self) {
        self.result.clear();
        self.error.clear();
        (self.is_counted, self.is_returned) = (false, false);
    }

    /// Frees the last request of a script, and the reply to it.
    pub(super) fn end(&mut self) {
        self.reply.clear();
        self.request.clear();
        self.request.shrink_to(REQUEST_KEPT);
    }
}

/// The progress in writing a table, which is on the stack.
#[derive(Clone, Copy)]
pub(super) enum Level {
    /// An array, with the next index.
    Array(i32),
    /// A map; the last key written is on the stack.
    Map,
    /// A map, with the value to write next and its key on the stack.
    Value,
    /// A set; only the keys are written.
    Set,
}

thread_local! {
    static CURRENT: Cell<*mut Run<'static>> = const { Cell::new(std::ptr::null_mut()) };
}

/// Makes a script the current one until `work` returns.
pub(super) fn with_run<T>(run: &mut Run<'_>, work: impl FnOnce() -> T) -> T {
    struct Ends;
    impl Drop for Ends {
        fn drop(&mut self) {
            CURRENT.set(std::ptr::null_mut());
        }
    }
    let _ends = Ends;
    CURRENT.set(std::ptr::from_mut(run).cast());
    work()
}

/// Returns the script that this thread is executing. The reference must not be kept across calls of Lua.
#[allow(unsafe_code, reason = "functions that Lua calls have no other argument than its stack")]
pub(super) fn current<'a>() -> Option<&'a mut Run<'a>> {
    // SAFETY: the run lives until `with_run` returns, and the caller of `with_run` does not use it before. Functions
    // called by Lua drop the reference before they call Lua themselves, so there is never more than one.
    unsafe { CURRENT.get().cast::<Run<'a>>().as_mut() }
}
