//! Whether this process is getting on with work that delays its start or its end.

use parking_lot::Mutex;

static WORK: Mutex<Option<&'static str>> = Mutex::new(None);

/// Records a step of some work, such as "loading the snapshot".
pub(crate) fn note(work: &'static str) {
    *WORK.lock() = Some(work);
}

/// Records a step of compressing the values that a node receives.
pub(crate) fn note_compressing() {
    note("compressing values");
}

/// Returns the work that has made a step since the last call.
pub(crate) fn take() -> Option<&'static str> {
    WORK.lock().take()
}
