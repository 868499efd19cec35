//! Finds the values of a shard that are to be compressed, and replaces them. To clients, that is no change.
//!
//! A **pass** goes through the index. One is due when a part of the shard's memory was written since the last one. It
//! takes the values that have been idle for a quarter of the time since the oldest one that earlier passes have left. So
//! cold values go first under every policy, and requests keep no list for it.

use super::Shard;
use crate::collections::Kind;
use crate::store::compression::codec::{Compressed, CompressedRef, Encoder, looks_random};
use crate::store::compression::{Families, Urgency, VALUE_BYTES};
use crate::store::content::{Content, Input, TypeByte};
use crate::store::entry::COPIED;
use crate::store::eviction::stamp;
use crate::store::meta::Meta;
use crate::store::tags::Name;
use crate::store::value::{Str, ValueRef};
use crate::store::{Budget, Error};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::Arc;

/// One read in so many leaves a value decompressed. Compressing it again takes as long as three reads.
const READS_PER_EXPANSION: u32 = 32;
/// A pass waits while it has found so many values that nobody has taken.
const FOUND_MAX: usize = 64;
/// If the last pass has compressed nothing, and samples promise nothing, the next waits this many times as long.
const PATIENCE: usize = 8;
/// The store is sampled again when a shard has grown by twice as much as a pass needs, but at least by this.
const SURVEY_BYTES_MIN: usize = 32 << 10;

/// What is known about the values of a shard that are not compressed.
#[derive(Default)]
pub(in crate::store) struct Backlog {
    /// The sum of all growth, in bytes. It wraps around.
    pub(super) grown: usize,
    /// Its value when the last pass began, less what that has left; and when the store was last sampled.
    passed: usize,
    surveyed: usize,
    /// The edition of the families, and the number of surveys, that those refer to.
    edition: u64,
    surveys: u64,
    /// Values that were last used before this second have been tried.
    tried_s: u64,
    /// When the oldest value that the last pass has left was used, or else when that pass began.
    oldest_s: Option<u64>,
    is_futile: bool,
    pass: Option<Pass>,
    found: Vec<Found>,
    /// The saved bytes that the store knows of.
    reported: isize,
}

#[derive(Clone, Copy)]
struct Pass {
    position: u32,
    /// It takes the values that were last used in these seconds, and all of retired dictionaries.
    from_s: u64,
    to_s: u64,
}

#[derive(Clone, Copy)]
struct Found {
    hash: u64,
    tag: u8,
    len: usize,
}

/// How much a caller is willing to do.
pub(in crate::store) struct Effort {
    pub(in crate::store) buckets: usize,
    /// The bytes of all values; the last one may exceed them.
    pub(in crate::store) bytes: usize,
    /// Longer values are left to others.
    pub(in crate::store) value_bytes: usize,
}

/// A value that is compressed while its shard may be unlocked.
pub(in crate::store) struct Job {
    found: Found,
    old: Old,
    encoder: Option<Arc<Encoder>>,
    new: Option<Vec<u8>>,
}

enum Old {
    Plain(TypeByte, Vec<u8>),
    Compressed(Compressed),
}

impl Job {
    /// Returns the length of its value.
    pub(in crate::store) fn len(&self) -> usize {
        self.found.len
    }

    pub(in crate::store) fn run(&mut self) {
        self.run_with(Encoder::shrink);
    }

    /// Does the same, but keeps the frame even if it is longer.
    pub(in crate::store) fn force(&mut self) {
        self.run_with(Encoder::frame);
    }

    fn run_with(&mut self, compress: fn(&Encoder, &[u8]) -> Option<Vec<u8>>) {
        let mut buffer = Vec::new();
        let bytes = match &self.old {
            Old::Plain(_, bytes) => &bytes[..],
            Old::Compressed(old) => {
                old.as_ref().decompress(&mut buffer);
                &buffer
            }
        };
        self.new = self.encoder.as_deref().and_then(|encoder| compress(encoder, bytes));
    }
}

impl Backlog {
    /// Makes the next pass due, and lets it try all values of a shard of this size.
    fn restart(&mut self, charged: usize) {
        (self.passed, self.tried_s) = (self.grown.wrapping_sub(charged), 0);
        self.is_futile = false;
    }

    /// Notes that a key has got an earlier time of last use.
    pub(in crate::store) fn note_aged(&mut self) {
        self.tried_s = 0;
    }
}

impl Shard {
    /// Returns whether the shard has grown so much that the store should be sampled again.
    pub(in crate::store) fn wants_survey(&mut self, urgency: Urgency) -> bool {
        let (backlog, surveys) = (&mut self.backlog, self.parts.compression.surveys());
        if std::mem::replace(&mut backlog.surveys, surveys) != surveys {
            backlog.surveyed = backlog.grown;
        }
        let enough = (2 * self.charged / urgency.part()).max(SURVEY_BYTES_MIN);
        surveys == 0 || backlog.grown.wrapping_sub(backlog.surveyed) >= enough
    }

    /// Begins a pass if one is due. Without an urgency, that is only for retired dictionaries. Returns whether there is
    /// anything for [`Shard::pick`].
    pub(in crate::store) fn plan_pass(&mut self, urgency: Option<Urgency>, now: u64) -> bool {
        let (backlog, compression, now_s) =
            (&mut self.backlog, &self.parts.compression, now / 1000);
        if std::mem::replace(&mut backlog.edition, compression.edition()) != compression.edition() {
            backlog.restart(self.charged);
        }
        // A value needs a cell of another size.
        if !self.entries.arena.has_free_runs() {
            return false;
        }
        let has_retired = || self.entries.compressed.has_retired();
        if backlog.pass.is_some() || !backlog.found.is_empty() {
            return urgency.is_some() || has_retired();
        }
        let patience = if backlog.is_futile && !compression.is_promising() { PATIENCE } else { 1 };
        let untried = backlog.grown.wrapping_sub(backlog.passed);
        let is_due = urgency.is_some_and(|it| untried > self.charged / it.part() * patience);
        if is_due {
            let oldest = || self.eviction.next_idle_s(&self.entries, &self.wheel, now);
            let age_s = backlog.oldest_s.map(|it| now_s.saturating_sub(it)).or_else(oldest);
            let idle_s = age_s.unwrap_or(0) / 4;
            let to_s = if idle_s == 0 { u64::MAX } else { now_s.saturating_sub(idle_s) };
            backlog.pass = Some(Pass { position: 0, from_s: backlog.tried_s, to_s });
            (backlog.passed, backlog.tried_s) = (backlog.grown, to_s.min(now_s));
            (backlog.oldest_s, backlog.is_futile) = (Some(now_s), true);
        } else if has_retired() {
            backlog.pass = Some(Pass { position: 0, from_s: u64::MAX, to_s: u64::MAX });
        }
        backlog.pass.is_some()
    }

    /// Continues the pass until it has values to compress, or the effort is spent. Returns whether it has done anything.
    pub(in crate::store) fn pick(
        &mut self,
        (families, urgency): (&Families, Option<Urgency>),
        effort: &mut Effort,
        now: u64,
        jobs: &mut Vec<Job>,
    ) -> bool {
        if let Some(pass) = &mut self.backlog.pass {
            match urgency {
                Some(Urgency::Ahead) => {}
                Some(Urgency::LastResort) => pass.to_s = u64::MAX,
                None if pass.from_s == u64::MAX => {}
                // There is room again.
                None => {
                    pass.from_s = u64::MAX;
                    self.backlog.restart(self.charged);
                }
            }
        }
        let before = (effort.buckets, effort.bytes);
        while effort.bytes > 0 {
            let found = &mut self.backlog.found;
            if let Some(at) = found.iter().rposition(|it| it.len <= effort.value_bytes) {
                let found = found.swap_remove(at);
                effort.bytes = effort.bytes.saturating_sub(found.len);
                jobs.extend(self.job(found, families));
            } else if effort.buckets > 0
                && found.len() < FOUND_MAX
                && self.continue_pass(families, now)
            {
                effort.buckets -= 1;
            } else {
                break;
            }
        }
        before != (effort.buckets, effort.bytes)
    }

    /// Continues the pass by one bucket. Returns false if there is none.
    fn continue_pass(&mut self, families: &Families, now: u64) -> bool {
        let Some(pass) = self.backlog.pass.take() else { return false };
        let Pass { from_s, to_s, .. } = pass;
        let has_retired = self.entries.compressed.has_retired();
        let next = self.visit_bucket(pass.position, |shard, handle| {
            let entries = &shard.entries;
            let used_s = (now / 1000).saturating_sub(stamp::idle_s(entries.stamp(handle), now));
            let is_retired = has_retired
                && entries.compressed(handle).is_some_and(|it| it.dictionary.is_retired());
            if used_s < from_s && !is_retired {
                return;
            }
            let Some((len, _)) = shard.candidate(handle, families) else { return };
            let backlog = &mut shard.backlog;
            if used_s > to_s && !is_retired {
                backlog.passed = backlog.passed.wrapping_sub(len);
                backlog.oldest_s = backlog.oldest_s.min(Some(used_s));
                backlog.is_futile = false;
            } else {
                let (hash, tag) = (entries.hash(handle), entries.meta(handle).tag());
                backlog.found.push(Found { hash, tag, len });
            }
        });
        self.backlog.pass = next.map(|position| Pass { position, ..pass });
        true
    }

    /// Returns the bytes of a value that is not compressed, if it has a type and a length for that.
    pub(in crate::store) fn compressible(&self, handle: u32) -> Option<Cow<'_, [u8]>> {
        let (_, bytes) = self.entries.plain_bytes(handle)?;
        let fits = VALUE_BYTES.contains(&bytes.len()) && !self.entries.meta(handle).has_long_key();
        fits.then_some(bytes)
    }

    /// Returns the length of a value that is to be compressed, or to leave its dictionary, and its new encoder.
    fn candidate<'f>(
        &self,
        handle: u32,
        families: &'f Families,
    ) -> Option<(usize, Option<&'f Arc<Encoder>>)> {
        let prefix = || self.parts.usage.separator().prefix_of(self.entries.key(handle));
        let Some(old) = self.entries.compressed(handle) else {
            let bytes = self.compressible(handle)?;
            let encoder = families.encoder(prefix(), bytes.len())?;
            return (!looks_random(&bytes)).then_some((bytes.len(), Some(encoder)));
        };
        let encoder = families.own_encoder(prefix());
        let is_other = encoder.is_some_and(|it| !Arc::ptr_eq(&it.dictionary, old.dictionary));
        (is_other || old.dictionary.is_retired()).then(|| (old.len(), encoder.or(Encoder::empty())))
    }

    fn entry_of(&self, Found { hash, tag, .. }: Found) -> Option<u32> {
        let entries = &self.entries;
        let is_it = |handle| {
            let meta = entries.meta(handle);
            meta.tag() == tag && !meta.has_long_key() && entries.hash(handle) == hash
        };
        self.index.find(hash, is_it)
    }

    fn job(&self, found: Found, families: &Families) -> Option<Job> {
        let handle = self.entry_of(found)?;
        self.job_with(found, handle, self.candidate(handle, families)?.1.cloned())
    }

    fn job_with(&self, found: Found, handle: u32, encoder: Option<Arc<Encoder>>) -> Option<Job> {
        let old = match self.entries.compressed(handle) {
            Some(old) => Old::Compressed(old.to_owned()),
            None => {
                self.entries.plain_bytes(handle).map(|it| Old::Plain(it.0, it.1.into_owned()))?
            }
        };
        Some(Job { found, old, encoder, new: None })
    }

    /// Returns a job for each value that can be compressed at all.
    pub(in crate::store) fn all_jobs(&self, encoder: &Arc<Encoder>) -> Vec<Job> {
        let (mut jobs, mut position, entries) = (Vec::new(), Some(0), &self.entries);
        while let Some(at) = position {
            position = self.index.scan(at, entries, |handle| {
                let (hash, tag) = (entries.hash(handle), entries.meta(handle).tag());
                let is_huge =
                    || entries.lazy(handle).string_len().unwrap_or(0) > *VALUE_BYTES.end();
                if !entries.meta(handle).has_long_key() && !is_huge() {
                    let found = Found { hash, tag, len: 0 };
                    jobs.extend(self.job_with(found, handle, Some(encoder.clone())));
                }
            });
        }
        jobs
    }

    /// Stores the result of a job, unless its value has changed meanwhile.
    pub(in crate::store) fn finish(&mut self, job: Job, now: u64, budget: &Budget) {
        let (Job { found, old, encoder, new }, entries) = (job, &self.entries);
        let Some(handle) = self.entry_of(found) else { return };
        let (what, is_same, stays) = match &old {
            Old::Plain(what, bytes) => {
                let is_same =
                    entries.plain_bytes(handle).is_some_and(|it| it.0 == *what && *it.1 == **bytes);
                // Spare capacity goes in either case, or MEMORY USAGE would tell whether the value has shrunk.
                (*what, is_same, new.is_none() && entries.slack(handle) == 0)
            }
            Old::Compressed(old) => {
                let is_it = |it: CompressedRef<'_>| {
                    (it.what, it.frame) == (old.what, &old.frame[..])
                        && Arc::ptr_eq(it.dictionary, &old.dictionary)
                };
                let shrinks = new.as_ref().is_some_and(|new| new.len() < old.frame.len());
                let stays = !shrinks && !old.dictionary.is_retired();
                (old.what, entries.compressed(handle).is_some_and(is_it), stays)
            }
        };
        // After a flush, its dictionary must not come back.
        let is_late = encoder.as_ref().is_some_and(|it| it.dictionary.is_retired());
        if !is_same || stays || is_late || !entries.arena.has_free_runs() {
            return;
        }
        let mut bytes = Vec::new();
        let value = match (encoder.zip(new), &old) {
            (Some((encoder, frame)), _) => {
                self.backlog.is_futile = false;
                let new = CompressedRef { what, dictionary: &encoder.dictionary, frame: &frame };
                bytes = self.entries.compressed.encode(new);
                Input::Packed { what: what.compressed(true), bytes: &bytes }
            }
            (None, Old::Plain(_, bytes)) => Input::of_bytes(what, bytes),
            (None, Old::Compressed(old)) => {
                old.as_ref().decompress(&mut bytes);
                Input::of_bytes(what, &bytes)
            }
        };
        self.convert(found.hash, handle, value, now, budget);
    }

    /// Stores the same value in another way; it and other entries may move.
    pub(super) fn convert(
        &mut self,
        hash: u64,
        handle: u32,
        value: Input<'_>,
        now: u64,
        budget: &Budget,
    ) {
        let key = SmallVec::<u8, COPIED>::from(self.entries.key(handle));
        let (tag, expires_at) = (self.entries.meta(handle).tag(), self.entries.expires_at(handle));
        self.rewrite(hash, handle, Content { tag, key: &key, value, expires_at }, now, budget);
    }

    /// Stores the value in the buffer, which is that of this entry.
    fn keep_buffer(
        &mut self,
        (hash, handle): (u64, u32),
        what: TypeByte,
        now: u64,
        budget: &Budget,
    ) {
        let bytes = std::mem::take(&mut self.entries.compressed.buffer);
        self.convert(hash, handle, Input::of_bytes(what, &bytes), now, budget);
        self.entries.compressed.buffer = bytes;
    }

    /// Decompresses or fetches a collection that is about to be changed. Returns its entry, or `None` for a string.
    #[cold]
    pub(super) fn expand(
        &mut self,
        name: Name<'_>,
        handle: u32,
        now: u64,
        budget: &Budget,
    ) -> Option<u32> {
        let handle = Some(handle).filter(|&it| self.entries.lazy(it).kind() != Kind::String)?;
        let handle = self.fetch(handle, super::Fetch::Look, now, budget)?;
        let Some(what) = self.entries.decompress(handle) else {
            return self.keep_fetched(handle, now, budget);
        };
        self.keep_buffer((name.hash, handle), what, now, budget);
        self.index.find(name.hash, |handle| self.entries.is(handle, name.tag, name.key))
    }

    /// Compresses a value that was decompressed for a change, if memory exceeds the limit. No room was made for it.
    #[cold]
    pub(super) fn compress_again(&mut self, hash: u64, tag: u8, now: u64, budget: &Budget) {
        if budget.overrun() == 0 {
            return;
        }
        let families = self.parts.compression.families();
        if let Some(mut job) = self.job(Found { hash, tag, len: 0 }, &families) {
            job.run();
            self.finish(job, now, budget);
        }
    }

    /// Returns the string of an entry that a client reads.
    #[inline(always)]
    pub(in crate::store) fn read_string(
        &mut self,
        handle: u32,
        now: u64,
        budget: &Budget,
    ) -> Result<Str<'_>, Error> {
        if self.entries.meta(handle).may_be_collection() {
            return self.read(handle, now, budget).string();
        }
        self.entries.string(handle)
    }

    /// Returns the value of an entry that a client reads. A cold one must have been fetched. Entries may move.
    #[inline]
    pub(in crate::store) fn read(
        &mut self,
        handle: u32,
        now: u64,
        budget: &Budget,
    ) -> ValueRef<'_> {
        match self.entries.is_lazy(handle).then(|| self.read_compressed(handle, now, budget)) {
            Some(Some(what)) => what.value(&self.entries.compressed.buffer),
            Some(None) => self.entries.opened(self.entries.lazy(handle)),
            None => self.entries.value(handle),
        }
    }

    /// Decompresses a value into the buffer. One that is read often is soon stored like that.
    #[inline(never)]
    fn read_compressed(&mut self, handle: u32, now: u64, budget: &Budget) -> Option<TypeByte> {
        let what = self.entries.decompress(handle)?;
        let entries = &self.entries;
        if (fastrand::u32(..READS_PER_EXPANSION) == 0 || !self.parts.compression.is_wanted())
            && stamp::idle_s(entries.stamp(handle), now) == 0
            && budget.has_spare(entries.full_charge(handle))
            && entries.arena.has_free_runs()
        {
            self.keep_buffer((entries.hash(handle), handle), what, now, budget);
        }
        Some(what)
    }

    /// Returns the input for a compressed value that gets another key. `bytes` is its memory.
    pub(in crate::store) fn adopt<'a>(
        &mut self,
        key: &[u8],
        value: &Compressed,
        bytes: &'a mut Vec<u8>,
    ) -> Option<Input<'a>> {
        // A long key would have to be copied whenever the value is converted.
        (!Meta::for_lengths(key.len(), 0, 0, false, false).has_long_key()).then(|| {
            *bytes = self.entries.compressed.encode(value.as_ref());
            Input::Packed { what: value.what.compressed(true), bytes }
        })
    }

    /// Tells the store how much memory the shard saves.
    pub(in crate::store) fn report_saved(&mut self, budget: &Budget) {
        let saved = self.entries.compressed.saved;
        let change = saved - std::mem::replace(&mut self.backlog.reported, saved);
        if change != 0 {
            self.parts.compression.add_saved(change, budget);
        }
    }
}
