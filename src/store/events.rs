//! Notifications about keys: events for subscribers (`notify-keyspace-events`), and changes for clients that have read
//! the keys (CLIENT TRACKING).

use super::hidden::Hidden;
use super::tentative;
use crate::slot::slot_of;
use std::fmt;
use std::ops::BitOr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering::Relaxed};

/// Classes of events, and the kinds of channels to which they are published.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Classes(u32);

impl Classes {
    /// Events are published to a channel for each key: `__keyspace@0__:key`.
    pub(super) const BY_KEY: Classes = Classes(1);
    /// Events are published to a channel for each event: `__keyevent@0__:event`.
    pub(super) const BY_EVENT: Classes = Classes(1 << 1);
    /// Commands on keys of any type: DEL, EXPIRE, RENAME.
    pub(crate) const GENERIC: Classes = Classes(1 << 2);
    /// Commands on strings.
    pub(crate) const STRING: Classes = Classes(1 << 3);
    /// Commands on lists.
    pub(crate) const LIST: Classes = Classes(1 << 4);
    /// Commands on sets.
    pub(crate) const SET: Classes = Classes(1 << 5);
    /// Commands on hashes.
    pub(crate) const HASH: Classes = Classes(1 << 6);
    /// Commands on sorted sets.
    pub(crate) const ZSET: Classes = Classes(1 << 7);
    /// A key has expired.
    pub(crate) const EXPIRED: Classes = Classes(1 << 8);
    /// A key was evicted.
    pub(crate) const EVICTED: Classes = Classes(1 << 9);
    /// Commands on streams.
    pub(crate) const STREAM: Classes = Classes(1 << 10);
    /// Events of the registered types, which Redis has as modules.
    pub(crate) const MODULE: Classes = Classes(1 << 11);
    /// A key was read that does not exist.
    pub(crate) const MISS: Classes = Classes(1 << 12);
    /// A key was created.
    pub(crate) const NEW: Classes = Classes(1 << 13);
    /// The whole value of a key was replaced, and by one of another type.
    pub(crate) const OVERWRITTEN: Classes = Classes(1 << 14);
    pub(crate) const TYPE_CHANGED: Classes = Classes(1 << 15);
    /// Commands on arrays, which do not exist here.
    const ARRAY: Classes = Classes(1 << 16);
    /// Events of hashes are also published with their fields: to a channel for each key, each event, each field of a key,
    /// and each event of a key.
    const FIELDS_BY_KEY: Classes = Classes(1 << 17);
    const FIELDS_BY_EVENT: Classes = Classes(1 << 18);
    const BY_FIELD: Classes = Classes(1 << 19);
    const FIELDS_BY_BOTH: Classes = Classes(1 << 20);
    pub(super) const WITH_FIELDS: Classes = Classes(0b1111 << 17);
    /// `A`: the classes from [`Classes::GENERIC`] to those of modules.
    const ALL: Classes = Classes((1 << 12) - (1 << 2));

    /// The letter of each class, in the order in which Redis shows them.
    const LETTERS: [(char, Classes); 21] = [
        ('g', Classes::GENERIC),
        ('$', Classes::STRING),
        ('l', Classes::LIST),
        ('s', Classes::SET),
        ('h', Classes::HASH),
        ('z', Classes::ZSET),
        ('x', Classes::EXPIRED),
        ('e', Classes::EVICTED),
        ('t', Classes::STREAM),
        ('d', Classes::MODULE),
        ('a', Classes::ARRAY),
        ('n', Classes::NEW),
        ('o', Classes::OVERWRITTEN),
        ('c', Classes::TYPE_CHANGED),
        ('K', Classes::BY_KEY),
        ('E', Classes::BY_EVENT),
        ('m', Classes::MISS),
        ('S', Classes::FIELDS_BY_KEY),
        ('T', Classes::FIELDS_BY_EVENT),
        ('I', Classes::BY_FIELD),
        ('V', Classes::FIELDS_BY_BOTH),
    ];

    /// Parses classes from their letters. Returns `None` if a letter is unknown.
    pub(crate) fn parse(letters: &str) -> Option<Self> {
        letters.chars().try_fold(Classes::default(), |all, letter| {
            if letter == 'A' {
                return Some(all | Classes::ALL);
            }
            let named = Classes::LETTERS.iter().find(|(name, _)| *name == letter);
            named.map(|(_, class)| all | *class)
        })
    }

    /// Converts a number from [`Classes::bits`] back to classes.
    pub(crate) fn from_bits(bits: u64) -> Self {
        Classes(bits as u32)
    }

    /// Returns the classes as a number.
    pub(crate) fn bits(self) -> u64 {
        self.0.into()
    }

    fn has(self, others: Classes) -> bool {
        self.0 & others.0 == others.0
    }
}

impl BitOr for Classes {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Classes(self.0 | other.0)
    }
}

impl fmt::Display for Classes {
    /// Formats the classes as Redis does, which omits `n` after `A`. The alternate form (`{:#}`) has every letter.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.has(Classes::ALL) && !f.alternate();
        if all {
            f.write_str("A")?;
        }
        for (letter, class) in Classes::LETTERS {
            let is_implied = all && (Classes::ALL | Classes::ARRAY | Classes::NEW).has(class);
            if self.has(class) && !is_implied {
                write!(f, "{letter}")?;
            }
        }
        Ok(())
    }
}

/// Receives notifications about keys. Those about one key arrive in order, because its shard is locked meanwhile.
pub(crate) trait Listener: Send + Sync {
    /// Publishes a message to a channel.
    fn publish(&self, channel: &[u8], message: &[u8]);

    /// Notifies a client that a key which it has read has changed. `writer` is the client that changed the key, if it
    /// tracks keys; otherwise 0. Returns whether to notify the reader of the next change as well.
    fn invalidate(&self, reader: u32, key: &[u8], writer: u64) -> bool;

    /// Returns whether a client still tracks the keys that it has read.
    fn tracks(&self, reader: u32) -> bool;

    /// Notifies a client that keys which it has read may have changed, without naming them.
    fn invalidate_all(&self, reader: u32);

    /// Reports a changed key. Called only while clients track prefixes.
    fn changed(&self, db: Option<u8>, key: &[u8], writer: u64);

    /// Reports a change of a stream's state that does not affect its entries: see
    /// [`Effect::State`](super::Effect::State).
    fn state_changed(&self, db: u8, key: &[u8]);

    /// Reports that no client has removed a key, but the store itself: it has expired or was evicted.
    fn lost(&self, db: u8, key: &[u8]);

    /// Reports that any key may have changed.
    fn flushed(&self);

    /// Reports that a database, or each one if `None`, is flushed or swapped with another one. All shards are locked.
    fn replaced(&self, db: Option<u8>);
}

/// A reason to follow changes of keys.
#[derive(Clone, Copy)]
pub(crate) enum Interest {
    /// Clients track keys.
    Reads = 1,
    /// Some of them track all keys with certain prefixes (`BCAST`).
    Prefixes = 2,
}

/// The enabled events, and the listener that receives them.
#[derive(Default)]
pub(crate) struct Events {
    wanted: AtomicU32,
    /// The current [`Interest`]s, as a bit set.
    interests: AtomicU8,
    /// How many clients have stopped tracking keys.
    gone: AtomicUsize,
    /// Slots that the node does not own.
    pub(super) hidden: Hidden,
    /// The number of tracked keys, the number of their readers, and the maximum number of tracked keys; 0 means no
    /// limit.
    pub(super) tracked: [AtomicUsize; 2],
    tracked_max: AtomicUsize,
    listener: OnceLock<Box<dyn Listener>>,
}

impl Events {
    /// Sets the listener. Only the first call has an effect.
    pub(crate) fn set_listener(&self, listener: impl Listener + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    /// Sets which classes are published, and the maximum number of tracked keys.
    pub(crate) fn configure(&self, classes: Classes, tracked_max: u64) {
        self.wanted.store(classes.0, Relaxed);
        self.tracked_max.store(usize::try_from(tracked_max).unwrap_or(0), Relaxed);
    }

    /// Sets whether anybody has an interest.
    pub(crate) fn want(&self, interest: Interest, is_wanted: bool) {
        if is_wanted {
            self.interests.fetch_or(interest as u8, Relaxed);
        } else {
            self.interests.fetch_and(!(interest as u8), Relaxed);
        }
    }

    /// Returns whether anybody has an interest.
    pub(super) fn has(&self, interest: Interest) -> bool {
        self.interests.load(Relaxed) & interest as u8 != 0
    }

    /// Notes that a client has stopped tracking keys.
    pub(crate) fn note_gone(&self) {
        self.gone.fetch_add(1, Relaxed);
    }

    /// Returns how many clients have stopped tracking keys.
    pub(super) fn gone(&self) -> usize {
        self.gone.load(Relaxed)
    }

    /// Returns whether the listener must be notified of the change of a key that nobody has read.
    #[inline]
    pub(super) fn wants_each_change(&self) -> bool {
        self.has(Interest::Prefixes)
    }

    /// Returns whether the listener must be notified of any changes.
    fn wants_changes(&self) -> bool {
        self.interests.load(Relaxed) != 0
    }

    /// Returns the number of tracked keys, and the number of their readers.
    pub(crate) fn tracked(&self) -> [usize; 2] {
        [0, 1].map(|at| self.tracked[at].load(Relaxed))
    }

    /// Returns whether there are more tracked keys than allowed.
    pub(super) fn tracks_too_many(&self) -> bool {
        let most = self.tracked_max.load(Relaxed);
        most > 0 && self.tracked[0].load(Relaxed) > most
    }

    pub(super) fn listener(&self) -> Option<&dyn Listener> {
        self.listener.get().map(|listener| &**listener)
    }

    /// Reports that any key may have changed, because a database was flushed or slots were given up.
    pub(crate) fn flushed(&self) {
        if let Some(listener) = self.listener().filter(|_| self.wants_changes()) {
            listener.flushed();
        }
    }

    /// Reports that a database, or each one if `None`, is flushed or swapped with another one. All shards must be
    /// locked.
    pub(super) fn replaced(&self, db: Option<u8>) {
        if let Some(listener) = self.listener().filter(|_| self.wants_changes()) {
            listener.replaced(db);
        }
    }

    /// Returns whether events of a class are published.
    #[inline]
    pub(super) fn wants(&self, class: Classes) -> bool {
        self.wanted.load(Relaxed) & class.0 != 0
    }

    /// Publishes an event of a key, if its class is enabled. The loss of a key is reported in any case.
    #[inline]
    pub(super) fn notify(&self, class: Classes, event: &str, db: u8, key: &[u8]) {
        let is_loss = class == Classes::EXPIRED || class == Classes::EVICTED;
        if self.wants(class) {
            self.publish(event, db, key, is_loss);
        }
        if is_loss && let Some(listener) = self.listener() {
            listener.lost(db, key);
        }
    }

    /// Returns whether events of hashes are published with their fields.
    #[inline]
    pub(super) fn wants_fields(&self) -> bool {
        self.wants(Classes::WITH_FIELDS) && self.wants(Classes::HASH)
    }

    /// Returns what publishes messages about a key. That is left to the node that owns it.
    fn publisher(&self, key: &[u8], is_loss: bool) -> Option<impl Fn(&[u8], &[u8])> {
        let is_own = self.hidden.shown().is_none_or(|shown| shown.has(slot_of(key)));
        let listener = self.listener().filter(|_| is_own)?;
        Some(move |channel: &[u8], text: &[u8]| match tentative::is_on() && !is_loss {
            true => tentative::hold_message(false, channel, text),
            false => listener.publish(channel, text),
        })
    }

    #[cold]
    fn publish(&self, event: &str, db: u8, key: &[u8], is_loss: bool) {
        let Some(publish) = self.publisher(key, is_loss) else { return };
        if self.wants(Classes::BY_KEY) {
            let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
            publish(&channel, event.as_bytes());
        }
        if self.wants(Classes::BY_EVENT) {
            publish(format!("__keyevent@{db}__:{event}").as_bytes(), key);
        }
    }

    /// Publishes an event of a hash with the fields that it concerns.
    #[cold]
    pub(super) fn publish_fields(&self, event: &str, db: u8, key: &[u8], fields: &[&[u8]]) {
        let Some(publish) = self.publisher(key, false).filter(|_| !fields.is_empty()) else {
            return;
        };
        let sized = |name: &[u8]| [format!("{}:", name.len()).as_bytes(), name].concat();
        let list = fields.iter().map(|field| sized(field)).collect::<Vec<_>>().join(&b',');
        let channel = |kind: &str, rest: &[&[u8]]| {
            [format!("__subkey{kind}@{db}__:").into_bytes(), rest.concat()].concat()
        };
        let event = event.as_bytes();
        if self.wants(Classes::FIELDS_BY_KEY) {
            publish(&channel("space", &[key]), &[event, b"|", &list].concat());
        }
        if self.wants(Classes::FIELDS_BY_EVENT) {
            publish(&channel("event", &[event]), &[&sized(key)[..], b"|", &list].concat());
        }
        // Such a key could not be told from its field.
        if self.wants(Classes::BY_FIELD) && !key.contains(&b'\n') {
            fields
                .iter()
                .for_each(|field| publish(&channel("spaceitem", &[key, b"\n", field]), event));
        }
        if self.wants(Classes::FIELDS_BY_BOTH) {
            publish(&channel("spaceevent", &[event, b"|", key]), &list);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_written_as_redis_does() {
        for (given, written) in [
            ("", ""),
            ("KEA", "AKE"),
            ("EKnA", "AKE"),
            ("K$lshzxeg", "g$lshzxeK"),
            ("lshzxeg$tdK", "AK"),
            ("mnE", "nEm"),
            ("VITSKcoa", "aocKSTIV"),
            ("AaoE", "AoE"),
        ] {
            let classes = Classes::parse(given).unwrap();
            assert_eq!(classes.to_string(), written);
            assert_eq!(Classes::from_bits(classes.bits()), classes);
        }
        assert_eq!(Classes::parse("KEr"), None);
    }
}
