//! The time and the memory that a query may take.

use crate::resp::Error;
use std::time::Instant;

pub(crate) const TIMED_OUT: Error =
    Error::new("ERR Timeout limit was reached: narrow the query, or give it a longer TIMEOUT");
const TOO_LARGE: Error = Error::new(
    "ERR the results up to the end of this page are larger than gather-max or maxmemory-clients: ask for fewer \
     results or fields, or raise that parameter",
);

#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    pub(crate) deadline: Instant,
    /// What rows may still take.
    pub(crate) bytes: usize,
}

impl Allowance {
    pub(crate) fn check_time(&self) -> Result<(), Error> {
        if Instant::now() < self.deadline { Ok(()) } else { Err(TIMED_OUT) }
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(TOO_LARGE)?;
        self.check_time()
    }
}
