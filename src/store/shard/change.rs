//! Changes of existing entries: of the expiry time, of the whole value, and of strings in place.

use super::super::Budget;
use super::super::content::{Content, Input};
use super::super::effect::Effect;
use super::super::entry::COPIED;
use super::super::journal::Extent;
use super::super::meta::list;
use super::super::tags::Name;
use super::super::value::{Form, Str};
use super::{Event, Shard};
use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

/// Maximum spare capacity of a string that grows beyond it, in bytes, as in Redis.
const SPARE_MAX: usize = 1 << 20;

impl Shard {
    /// Sets when a key expires, 0 meaning never.
    pub(in crate::store) fn set_expiry(
        &mut self,
        hash: u64,
        handle: u32,
        expires_at: u64,
        now: u64,
        budget: &Budget,
    ) {
        let (old, tag) = (self.entries.expires_at(handle), self.entries.meta(handle).tag());
        if old == 0 && expires_at == 0 {
            return;
        }
        self.tell_moments(Event::WillChange, (hash, handle), budget);
        if old != 0 && expires_at != 0 {
            self.unschedule(handle, tag, old);
            self.entries.set_expires_at(handle, expires_at);
            self.schedule(handle, tag, expires_at, now);
            self.stats.changes += 1;
            let name = Name { hash, tag, key: self.entries.key(handle) };
            self.followers.touch(&self.parts, &self.tags, name, Some(Extent::Deadline));
            return;
        }
        // The size of the cell changes, or the value moves.
        let key = SmallVec::<u8, COPIED>::from(self.entries.key(handle));
        let mut copy = SmallVec::new();
        let (upkeep, was_covered) = (self.next_upkeep(handle), self.is_covered(handle));
        let value = self.entries.to_input(handle, &mut copy);
        let content = Content { tag, key: &key, value, expires_at };
        self.replace(hash, handle, content, now, budget);
        self.narrow_change(Name { hash, tag, key: &key }, was_covered, Extent::Deadline);
        if upkeep.is_some() {
            self.note_upkeep(Name { hash, tag, key: &key }, upkeep, budget);
        }
    }

    /// Has the journal send only the `extent` of the change that was just made, unless the key has become exempt by it. A
    /// standby may have evicted that key, and would then lack it for good.
    fn narrow_change(
        &mut self,
        Name { hash, tag, key }: Name<'_>,
        was_covered: bool,
        extent: Extent,
    ) {
        if self.followers.journal.open.is_empty() {
            return;
        }
        let find = || self.index.find(hash, |handle| self.entries.is(handle, tag, key));
        if was_covered || !find().is_some_and(|handle| self.is_covered(handle)) {
            self.followers.journal.narrow(hash, || self.tags.db(tag), extent);
        }
    }

    /// Replaces the value or expiry time of an existing key; it and other entries may move.
    #[inline(always)]
    pub(in crate::store) fn replace(
        &mut self,
        hash: u64,
        handle: u32,
        content: Content<'_>,
        now: u64,
        budget: &Budget,
    ) {
        self.tell_moments(Event::WillChange, (hash, handle), budget);
        self.touched(hash, content.tag, content.key);
        self.stats.changes += 1;
        self.rewrite(hash, handle, content, now, budget);
    }

    /// Writes an existing key. To clients, this is no change.
    #[inline(always)]
    pub(super) fn rewrite(
        &mut self,
        hash: u64,
        handle: u32,
        content: Content<'_>,
        now: u64,
        budget: &Budget,
    ) {
        if !self.end_upkeep(handle) && self.entries.overwrite(handle, &content) {
            return self.rearrange();
        }
        self.rewrite_whole(hash, handle, content, now, budget);
    }

    #[inline(never)]
    fn rewrite_whole(
        &mut self,
        hash: u64,
        handle: u32,
        content: Content<'_>,
        now: u64,
        budget: &Budget,
    ) {
        let (old_expiry, old_charge) =
            (self.entries.expires_at(handle), self.entries.charge(handle));
        let was_cold = self.entries.is_cold(handle);
        if old_expiry != 0 {
            self.unschedule(handle, content.tag, old_expiry);
        }
        let handle = match self.entries.rewrite(handle, content) {
            Ok(freed) => {
                self.discard(freed);
                handle
            }
            Err(_) => {
                self.eviction.order.settle(&mut self.entries);
                let new = self.entries.create(content, self.entries.stamp(handle));
                self.entries.inherit(handle, new);
                self.index.replace(hash, handle, new);
                self.eviction.order.moved(&mut self.entries, handle, new);
                let freed = self.entries.destroy_old(handle, &content);
                self.discard(freed);
                new
            }
        };
        let list = self.entries.list(handle);
        self.eviction.order.recharge(list, old_charge, self.entries.charge(handle));
        if was_cold && list == list::COLD && !self.entries.is_cold(handle) {
            self.eviction.renew_cold(&mut self.entries, handle);
        }
        if content.expires_at != 0 {
            self.schedule(handle, content.tag, content.expires_at, now);
        }
        self.follow_write(hash, handle);
        if (old_expiry == 0) != (content.expires_at == 0) {
            self.eviction.expiry_changed(&mut self.entries, handle);
        }
        self.settle(budget);
    }

    /// Changes a string, in place if it is large and no reply refers to it. `new_len` is its maximum length afterwards.
    /// A cold one must have been fetched.
    pub(in crate::store) fn modify<T>(
        &mut self,
        hash: u64,
        handle: u32,
        new_len: usize,
        now: u64,
        budget: &Budget,
        change: impl FnOnce(&mut BytesMut) -> (T, Effect),
    ) -> T {
        self.tell_moments(Event::WillChange, (hash, handle), budget);
        let (was_compressed, form) = (self.entries.is_lazy(handle), self.entries.form(handle));
        let (tag, expires_at) = (self.entries.meta(handle).tag(), self.entries.expires_at(handle));
        let (key, was_covered) = (self.entries.key(handle).to_vec(), self.is_covered(handle));
        let (list, charge) = (self.entries.list(handle), self.entries.charge(handle));
        let taken = (!was_compressed).then(|| self.entries.take_string(handle)).flatten();
        self.eviction.order.recharge(list, charge, self.entries.charge(handle));
        let mut bytes = match taken {
            Some(large) => match large.try_into_mut() {
                // A string that was kept in its read buffer has earlier data in front of it, which must not be copied.
                Ok(bytes) if new_len > bytes.capacity() => Bytes::from(Vec::from(bytes)).into(),
                Ok(bytes) => bytes,
                Err(shared) => BytesMut::from(&shared[..]),
            },
            None => {
                // Growth by doubling would make a value from disk take twice the room that was found for it.
                let room = if self.entries.is_cold(handle) { new_len } else { 0 };
                let old = self.entries.open(handle).string().unwrap_or(Str::Slice(&[]));
                let mut bytes = BytesMut::with_capacity(room.max(old.len()));
                bytes.extend_from_slice(&old);
                bytes
            }
        };
        if new_len > bytes.capacity() && bytes.capacity() > SPARE_MAX {
            // Growth by doubling would take, and charge, memory that is never used.
            let mut longer = Vec::from(bytes);
            longer.reserve_exact(new_len + SPARE_MAX - longer.len());
            bytes = Bytes::from(longer).into();
        }
        let (answer, effect) = change(&mut bytes);
        // Spare capacity from growth by doubling is kept for the next change, and charged; more than that is released.
        let slack = bytes.capacity() - bytes.len();
        let (bytes, slack) = if slack > bytes.len() + 64 {
            (Bytes::copy_from_slice(&bytes), 0)
        } else {
            (bytes.freeze(), slack)
        };
        let value = changed(&bytes, slack);
        let content = Content { tag, key: &key, value, expires_at };
        match effect {
            Effect::None => {
                // The journal hears of no change, so the string must not become a counter here alone.
                let form = if form.is_counter() { Form::Raw } else { Form::Separate };
                let value = Input::Str { value: Str::Shared(&bytes), slack, form };
                self.rewrite(hash, handle, Content { value, ..content }, now, budget);
            }
            _ => {
                self.replace(hash, handle, content, now, budget);
                self.narrow_change(Name { hash, tag, key: &key }, was_covered, Extent::InPlace);
            }
        }
        if was_compressed {
            self.compress_again(hash, tag, now, budget);
        }
        answer
    }
}

/// Returns the input for a string that was changed in place.
pub(in crate::store) fn changed(bytes: &Bytes, slack: usize) -> Input<'_> {
    Input::Str { value: Str::Shared(bytes), slack, form: Form::Raw }
}
