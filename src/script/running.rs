//! The state of the running script, by which other threads can kill it. The store admits one script at a time.

use crate::resp::{Args, Error};
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::{Release, SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const RUNNING: u8 = 1;
/// It is a function of a library.
const FUNCTION: u8 = 1 << 1;
/// It has written. Killing it would leave its changes incomplete.
const WRITTEN: u8 = 1 << 2;
const KILLED: u8 = 1 << 3;
/// It takes too long. Other clients notice a script only then, because Redis would not execute their commands before.
const SLOW: u8 = 1 << 4;

const NOT_BUSY: Error = Error::new("NOTBUSY No scripts in execution right now.");
const UNKILLABLE: Error = Error::new(
    "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the script \
     termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
);
const BUSY_SCRIPT: Error = Error::new(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
);
const BUSY_FUNCTION: Error = Error::new(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);

/// Details of a script that takes too long.
#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    /// The name of the function; empty for a script.
    pub(crate) name: String,
    /// The request that runs it.
    pub(crate) command: Vec<Vec<u8>>,
    /// When it was started.
    pub(crate) begun: Option<Instant>,
}

/// The state of the script that is running, if one is.
#[derive(Default)]
pub(crate) struct Running {
    state: AtomicU8,
    /// Set if the script takes too long.
    details: Mutex<Option<Details>>,
}

impl Running {
    /// Records that a script or function starts.
    pub(crate) fn begin(&self, is_function: bool) {
        self.state.store(if is_function { RUNNING | FUNCTION } else { RUNNING }, Release);
    }

    /// Records that the script has ended.
    pub(crate) fn end(&self) {
        if self.state.load(SeqCst) & SLOW != 0 {
            *self.details() = None;
        }
        self.state.store(0, Release);
    }

    /// Returns whether a script or function is running.
    pub(crate) fn is_on(&self) -> bool {
        self.state.load(SeqCst) & RUNNING != 0
    }

    /// Records that the script takes too long. Sets its details, and allows others to kill it.
    pub(crate) fn describe(&self, details: Details) {
        *self.details() = Some(details);
        self.state.fetch_or(SLOW, SeqCst);
    }

    /// Logs and [describes](Running::describe) a script that takes too long.
    pub(crate) fn report(&self, request: Args<'_>, function: Option<&str>, elapsed: Duration) {
        let command = request.from(0).map(<[u8]>::to_vec).collect();
        let (name, ms) = (function.unwrap_or_default().to_owned(), elapsed.as_millis() as u64);
        let kill = if name.is_empty() { "SCRIPT KILL" } else { "FUNCTION KILL" };
        tracing::warn!(ms, name, "slow script detected; {kill} ends it");
        self.describe(Details { name, command, begun: Instant::now().checked_sub(elapsed) });
    }

    /// Returns the details of the running function, if it takes too long.
    ///
    /// # Errors
    ///
    /// It is a script.
    pub(crate) fn function(&self) -> Result<Option<Details>, Error> {
        let details = self.details().clone();
        if details.as_ref().is_some_and(|details| details.name.is_empty()) {
            return Err(BUSY_SCRIPT);
        }
        Ok(details)
    }

    fn details(&self) -> MutexGuard<'_, Option<Details>> {
        self.details.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Must be called before the script writes. Afterwards, it cannot be killed. Returns false if it was killed before.
    pub(crate) fn begin_write(&self) -> bool {
        let state = self.state.load(SeqCst);
        if state & SLOW == 0 {
            // Other threads change only the state of a slow script, so this needs no slower atomic operation.
            self.state.store(state | WRITTEN, Release);
            return true;
        }
        self.state.fetch_or(WRITTEN, SeqCst) & KILLED == 0
    }

    /// Returns whether the script takes too long.
    pub(crate) fn is_slow(&self) -> bool {
        self.state.load(SeqCst) & SLOW != 0
    }

    /// Returns whether it has been killed.
    pub(crate) fn is_killed(&self) -> bool {
        self.state.load(SeqCst) & KILLED != 0
    }

    /// Returns the error for other clients while the script takes too long.
    pub(crate) fn busy(&self) -> Error {
        let is_function = self.state.load(SeqCst) & FUNCTION != 0;
        if is_function { BUSY_FUNCTION } else { BUSY_SCRIPT }
    }

    /// Kills the script or function that takes too long.
    ///
    /// # Errors
    ///
    /// The script has written, it is of the other kind, or none takes too long.
    pub(crate) fn kill(&self, is_function: bool) -> Result<(), Error> {
        let refused = |state: u8| match state {
            _ if state & SLOW == 0 => Some(NOT_BUSY),
            _ if state & WRITTEN != 0 => Some(UNKILLABLE),
            _ if (state & FUNCTION != 0) != is_function => Some(self.busy()),
            _ => None,
        };
        let kill = |state| refused(state).is_none().then_some(state | KILLED);
        match self.state.try_update(SeqCst, SeqCst, kill) {
            Ok(_) => Ok(()),
            Err(state) => Err(refused(state).unwrap_or(NOT_BUSY)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a script, or a function if there is a name, that takes too long.
    fn begin(running: &Running, name: &str) {
        running.begin(!name.is_empty());
        running.describe(Details { name: name.to_owned(), ..Details::default() });
    }

    #[test]
    fn what_has_written_goes_on() {
        let running = Running::default();
        assert_eq!(running.kill(false), Err(NOT_BUSY));
        begin(&running, "");
        assert_eq!(running.kill(true), Err(BUSY_SCRIPT));
        assert!(!running.is_killed() && running.begin_write());
        assert_eq!(running.kill(false), Err(UNKILLABLE));
        running.end();
        begin(&running, "f");
        assert_eq!(running.kill(false), Err(BUSY_FUNCTION));
        assert_eq!(running.kill(true), Ok(()));
        assert!(running.is_killed() && !running.begin_write(), "it must not write any more");
    }

    #[test]
    fn nobody_notices_a_short_one() {
        let running = Running::default();
        let name = || running.function().map(|details| details.map(|details| details.name));
        for is_function in [false, true] {
            running.begin(is_function);
            assert_eq!((name(), running.kill(is_function)), (Ok(None), Err(NOT_BUSY)));
            assert!(!running.is_killed() && running.is_on());
            running.end();
        }
        begin(&running, "f");
        assert_eq!(name(), Ok(Some("f".to_owned())));
        running.end();
        running.begin(true);
        assert_eq!(name(), Ok(None), "that one has ended");
        running.end();
        begin(&running, "");
        assert_eq!(name(), Err(BUSY_SCRIPT));
    }
}
