//! Holds back what others would notice of changes that may still be undone: messages, and broken watches.
//!
//! The state belongs to the thread, since a script does not leave its own. Only the rare paths that publish an event or
//! find a watch look at it.

use super::watched::Watch;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Weak;

/// A message that is not published yet.
pub(crate) struct Message {
    pub(crate) is_for_shard: bool,
    pub(crate) channel: Vec<u8>,
    pub(crate) text: Vec<u8>,
}

#[derive(Default)]
struct Held {
    messages: Vec<Message>,
    /// By address.
    watches: HashMap<usize, Weak<Watch>>,
}

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
    static BYTES: Cell<usize> = const { Cell::new(0) };
    static HELD: RefCell<Held> = RefCell::default();
}

/// While it exists, the changes of this thread are tentative. Dropping it discards what was held back.
pub(crate) struct Tentative(());

impl Tentative {
    pub(crate) fn begin() -> Self {
        IS_ON.set(true);
        Tentative(())
    }

    /// Returns the memory of what is held back.
    pub(crate) fn bytes(&self) -> usize {
        BYTES.get()
    }

    /// Breaks the watches on the changed keys, and returns the messages to publish.
    #[inline]
    pub(crate) fn confirm(self) -> Vec<Message> {
        if BYTES.take() == 0 {
            return Vec::new();
        }
        let Held { messages, watches } = HELD.take();
        for watch in watches.values().filter_map(Weak::upgrade) {
            watch.touch();
        }
        messages
    }
}

impl Drop for Tentative {
    fn drop(&mut self) {
        IS_ON.set(false);
        if BYTES.take() > 0 {
            HELD.take();
        }
    }
}

pub(crate) fn is_on() -> bool {
    IS_ON.get()
}

/// Runs a change that is never undone: expiry or eviction.
pub(super) fn exempt(change: impl FnOnce()) {
    let was_on = IS_ON.take();
    change();
    IS_ON.set(was_on);
}

pub(crate) fn hold_message(is_for_shard: bool, channel: &[u8], text: &[u8]) {
    BYTES.set(BYTES.get() + size_of::<Message>() + channel.len() + text.len());
    let message = Message { is_for_shard, channel: channel.to_vec(), text: text.to_vec() };
    HELD.with_borrow_mut(|held| held.messages.push(message));
}

pub(super) fn hold_watch(watch: Weak<Watch>) {
    if HELD.with_borrow_mut(|held| held.watches.insert(watch.as_ptr().addr(), watch)).is_none() {
        BYTES.set(BYTES.get() + size_of::<Weak<Watch>>());
    }
}
