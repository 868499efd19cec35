//! The names that a client gives its connection and its library.

use super::Client;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{MutexGuard, PoisonError};

/// Names of up to this many bytes in total are not charged to the client. Most libraries send some, and a connection
/// that is charged for memory needs more time for each turn.
const UNCOUNTED_BYTES_MAX: usize = 1024;

#[derive(Clone, Default)]
pub(super) struct Text {
    pub(super) name: String,
    pub(super) lib_name: String,
    pub(super) lib_ver: String,
}

impl Client {
    /// Sets the connection's name. An empty one removes it.
    pub(crate) fn set_name(&self, name: String) {
        self.change_text(|text| text.name = name);
    }

    /// Returns the connection's name, empty if it has none.
    pub(crate) fn name(&self) -> String {
        self.text().as_ref().map(|text| text.name.clone()).unwrap_or_default()
    }

    /// Returns the name of the client library, empty if it has given none.
    pub(crate) fn library(&self) -> String {
        self.text().as_ref().map(|text| text.lib_name.clone()).unwrap_or_default()
    }

    /// Sets the name or the version of the client library.
    pub(crate) fn set_library(&self, is_name: bool, value: String) {
        self.change_text(|text| {
            *(if is_name { &mut text.lib_name } else { &mut text.lib_ver }) = value;
        });
    }

    /// Returns the memory of its names that it is charged for, in bytes.
    pub(crate) fn names_memory(&self) -> usize {
        self.text_bytes.load(Relaxed) as usize
    }

    fn change_text(&self, change: impl FnOnce(&mut Text)) {
        let mut locked = self.text();
        let text = locked.get_or_insert_default();
        change(text);
        let bytes = text.name.len() + text.lib_name.len() + text.lib_ver.len();
        let counted = if bytes > UNCOUNTED_BYTES_MAX { bytes } else { 0 };
        self.text_bytes.store(u32::try_from(counted).unwrap_or(u32::MAX), Relaxed);
    }

    pub(super) fn text(&self) -> MutexGuard<'_, Option<Box<Text>>> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
