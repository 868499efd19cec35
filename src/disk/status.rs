//! What the files of a store take, what was done with them, and what has gone wrong.

use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// A problem is shown for so long after it has last occurred.
const SHOWN_FOR: Duration = Duration::from_secs(600);

/// The log gets at most one problem in this time.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

struct Problem {
    text: String,
    occurred: Instant,
    logged: Instant,
}

#[derive(Default)]
pub(crate) struct Status {
    /// The size of the records that keys refer to, and that of the files.
    pub(crate) live_bytes: AtomicU64,
    pub(crate) file_bytes: AtomicU64,
    pub(crate) written_bytes: AtomicU64,
    pub(crate) read_errors: AtomicU64,
    pub(crate) write_errors: AtomicU64,
    /// Counts the pieces of work of the thread that writes. While the count changes, the disk does not hang.
    pub(crate) progress: AtomicU64,
    /// Some keys may refer to records that cannot be read, or may not be allowed on disk any more.
    pub(crate) needs_review: AtomicBool,
    problem: Mutex<Option<Problem>>,
}

impl Status {
    pub(crate) fn note_progress(&self) {
        self.progress.fetch_add(1, Relaxed);
    }

    /// Records a problem, in a sentence for the operator.
    pub(crate) fn note(&self, text: String) {
        let (mut problem, now) = (self.problem.lock(), Instant::now());
        let recent = problem.as_ref().map(|it| it.logged).filter(|at| now - *at < LOGGED_EVERY);
        if recent.is_none() {
            tracing::warn!("{text}");
        }
        *problem = Some(Problem { text, occurred: now, logged: recent.unwrap_or(now) });
    }

    /// Returns the last problem, unless that is long ago.
    pub(crate) fn problem(&self) -> Option<String> {
        let problem = self.problem.lock();
        problem.as_ref().filter(|it| it.occurred.elapsed() < SHOWN_FOR).map(|it| it.text.clone())
    }

    pub(crate) fn reset(&self) {
        for counter in [&self.written_bytes, &self.read_errors, &self.write_errors] {
            counter.store(0, Relaxed);
        }
        *self.problem.lock() = None;
    }
}
