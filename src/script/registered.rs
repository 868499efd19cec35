//! The state of the function library that this thread is loading.

use super::library::Function;
use std::cell::RefCell;
use std::time::{Duration, Instant};

/// Maximum time for loading a library.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The functions registered by a library, with their references in Lua.
pub(super) type Registered = Vec<(Function, i32)>;

thread_local! {
    pub(super) static LOADING: RefCell<Option<(Registered, Instant)>> = const { RefCell::new(None) };
}

/// Begins loading a library.
pub(super) fn begin() {
    LOADING.set(Some((Vec::new(), Instant::now())));
}

/// Ends loading. Returns the registered functions.
pub(super) fn end() -> Registered {
    LOADING.take().map_or_else(Vec::new, |(registered, _)| registered)
}

/// Returns whether loading the current library takes too long.
pub(super) fn is_overdue() -> bool {
    LOADING.with_borrow(|loading| {
        loading.as_ref().is_some_and(|(_, started)| started.elapsed() > TIMEOUT)
    })
}
