//! The thread of the disk tier. It moves values to disk, evicts what exceeds the disk, compacts segments, and reviews the
//! values that are there.
//!
//! It holds no shard while it uses the disk. So it changes an entry only if that is still as it was before.

use crate::disk::{Directory, Extent, Files, Patience, Record, Segment};
use crate::store::cold_value::{OBJECT_FORMAT, ObjectFormat, Read, Returning, Source};
use crate::store::eviction::tails::Tails;
use crate::store::shard::{Allowance, Leaving, Round};
use crate::store::{Policy, SHARDS, Store, shard_index};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A segment is closed at this fraction of `maxdisk`, within the following bounds. Offsets have 32 bits.
const SEGMENTS: u64 = 128;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const SEGMENT_BYTES_MAX: u64 = 3 << 30;

/// The size of the values in one write. The last one may exceed it.
const BATCH_BYTES: usize = 1 << 20;

/// The lengths in a record have 32 bits.
const RECORD_BYTES_MAX: u64 = u32::MAX as u64;

/// The expired fields of so many cold hashes are removed in one step.
const EXPIRING_PER_STEP: usize = 64;

/// Entries that leave a shard while it is locked once.
const ENTRIES_PER_TURN: usize = 256;

/// So many rounds of evictions remove more keys than one write can add.
const TRIMS_PER_STEP: usize = 8;

/// How often the thread looks at the file system, and tries again after a failed write.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// For so long after its last work, the thread looks for more without being woken.
const ALERT_FOR: Duration = Duration::from_millis(50);
const ALERT_PAUSE: Duration = Duration::from_millis(2);

/// Reviews are repeated at this interval while values wait for room in memory.
const REVIEW_EVERY: Duration = Duration::from_secs(60);

/// Keys that are compacted for so many times in vain have unreadable records.
const SCANS_MAX: u32 = 2;

const DAY_S: f64 = 86_400.0;

/// A segment whose live records are being copied.
struct Compaction {
    segment: Arc<Segment>,
    next: usize,
    scans: u32,
    /// The shard of a record was locked.
    has_missed: bool,
}

/// The position of a review.
#[derive(Default)]
struct Review {
    shard: usize,
    position: u32,
    stranded: u64,
}

/// A value on its way to disk, and where it was written, if it was.
type Written = (Leaving, Option<(Source, Extent)>);

struct Spiller {
    files: Files,
    /// For how long the next entry to leave each shard has been idle.
    tails: Tails<SHARDS>,
    next_shard: usize,
    /// A record that gets a segment to itself, while the files have no room for it.
    large: Option<Leaving>,
    /// By shard: the values whose entries have not got their addresses yet.
    written: [Vec<Written>; SHARDS],
    /// Since when the files have had no room, without any work towards that.
    stuck: Option<Instant>,
    compaction: Option<Compaction>,
    /// The segments that a compaction could not empty for locked shards, since the last look at the file system.
    pinned: Vec<u16>,
    review: Option<Review>,
    reviewed: Instant,
    looked: Option<Instant>,
    failed: Option<Instant>,
    /// The bytes that the drive has got, less what the daily budget has given back since.
    spent: f64,
}

impl Store {
    /// Gives the store a directory for cold values. The clock has milliseconds since 1970.
    pub(crate) fn allow_disk(
        self: &Arc<Self>,
        directory: Directory,
        format: ObjectFormat,
        clock: fn() -> u64,
    ) {
        OBJECT_FORMAT.get_or_init(|| format);
        self.tier.path.get_or_init(|| directory.path().to_owned());
        *self.tier.directory.lock() = Some(directory);
        let store = Arc::downgrade(self);
        let start = move || {
            let (store, thread) =
                (store.clone(), std::thread::Builder::new().name("spiller".to_owned()));
            let started = thread.spawn(move || work(&store, clock));
            let started = started.inspect_err(
                |error| tracing::warn!(%error, "cannot start the thread of the disk tier"),
            );
            started.ok().map(|it| it.thread().clone())
        };
        self.tier.starter.get_or_init(|| Box::new(start));
        self.tier.start(&self.budget);
    }
}

/// The thread.
fn work(store: &Weak<Store>, clock: fn() -> u64) {
    let files = store
        .upgrade()
        .and_then(|it| Some(Files::new(it.tier.directory.lock().take()?, it.tier.status.clone())));
    let Some(files) = files else { return };
    let mut worked = Instant::now();
    let (tails, next_shard, large, written, stuck) = Default::default();
    let (compaction, pinned, review, looked, failed, spent) = Default::default();
    let mut spiller = Spiller {
        files,
        tails,
        next_shard,
        large,
        written,
        stuck,
        compaction,
        pinned,
        review,
        reviewed: worked,
        looked,
        failed,
        spent,
    };
    while let Some(store) = store.upgrade() {
        let has_worked = spiller.step(&store, clock());
        store.tier.stalled_ms.store(0, Relaxed);
        store.tier.status.note_progress();
        store.tier.steps.fetch_add(1, Relaxed);
        store.tier.stepped.notify_waiters();
        drop(store);
        if has_worked {
            worked = Instant::now();
        } else {
            std::thread::park_timeout(if worked.elapsed() < ALERT_FOR {
                ALERT_PAUSE
            } else {
                LOOK_EVERY
            });
        }
    }
}

impl Spiller {
    /// Returns whether there may be more to do.
    fn step(&mut self, store: &Store, now: u64) -> bool {
        if self.looked.is_none_or(|at| at.elapsed() >= LOOK_EVERY) {
            self.look(store);
        }
        self.finish_leaving(store, now);
        if self.files.has_empty() {
            for index in 0..SHARDS {
                store.visit(index, |shard| shard.entries.compressed.segments.release());
            }
            self.files.remove_unused();
        }
        // If evictions lagged behind, the disk would take no further values, and writers would evict newer keys instead.
        let must_trim =
            (0..TRIMS_PER_STEP).all(|_| store.must_trim_disk(now) && store.trim_disk(now));
        let has_compacted = self.compact(store, now);
        if must_trim || has_compacted {
            self.stuck = None;
        }
        let has_returned = self.review(store, now) | Self::expire_fields(store, now);
        must_trim | has_compacted | has_returned | self.spill(store, must_trim, now)
    }

    /// Follows the free space of the file system, and the daily budget.
    fn look(&mut self, store: &Store) {
        let (tier, before) = (&store.tier, self.looked.replace(Instant::now()));
        let passed_s = before.map_or(0.0, |at| at.elapsed().as_secs_f64());
        self.spend(store, -(tier.daily_bytes() as f64) * passed_s / DAY_S);
        let room = self.files.room().unwrap_or(u64::MAX);
        tier.lacking_bytes.store(tier.maxdisk().saturating_sub(room), Relaxed);
        if room < tier.maxdisk() {
            let (path, mb) = (self.files.path().display(), room >> 20);
            tier.status.note(format!(
                "the disk of {path} has room for only {mb} MB of maxdisk, so keys are evicted earlier: free some space, or lower maxdisk"
            ));
        }
        self.files.notice_deletions();
        self.pinned.clear();
        if tier.stranded.load(Relaxed) > 0 && self.reviewed.elapsed() >= REVIEW_EVERY {
            tier.request_review();
        }
    }

    fn spend(&mut self, store: &Store, bytes: f64) {
        self.spent = (self.spent + bytes).max(0.0);
        store
            .tier
            .daily_bytes_left
            .store(store.tier.daily_bytes().saturating_sub(self.spent as u64), Relaxed);
    }

    fn segment_bytes(store: &Store) -> usize {
        (store.tier.limit() / SEGMENTS).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX) as usize
    }

    /// Returns by how many bytes the files may grow for new values. The rest is for those of a segment that is compacted.
    fn file_room(store: &Store) -> i64 {
        let (tier, segment) = (&store.tier, Self::segment_bytes(store));
        let largest_write = segment.min(BATCH_BYTES) + segment;
        let reserve = (segment + segment / 4 + 2 * largest_write) as u64;
        let taken = tier.status.file_bytes.load(Relaxed) + tier.incoming_bytes.load(Relaxed);
        tier.limit().cast_signed() - (taken + reserve).cast_signed()
    }

    fn may_write(&self) -> bool {
        self.failed.is_none_or(|at| at.elapsed() >= LOOK_EVERY)
    }

    /// Appends records. Returns where they are.
    fn write(&mut self, store: &Store, records: &[&Record]) -> Option<(Source, Vec<Extent>)> {
        let appended = self.files.append(records, Self::segment_bytes(store));
        self.failed = appended.is_none().then(Instant::now);
        store.tier.is_failing.store(appended.is_none(), Relaxed);
        let (segment, extents) = appended?;
        self.spend(store, extents.iter().map(|it| f64::from(it.len)).sum());
        Some((Source { segment, readers: store.tier.readers.clone() }, extents))
    }

    /// Returns whether the disk takes further values now.
    fn takes_values(&self, store: &Store) -> bool {
        let (tier, budget) = (&store.tier, &store.budget);
        // Where nothing may be evicted for them, further values would cost keys later.
        let is_final = budget.policy() == Policy::NoEviction && !budget.keeps_all();
        let most = if is_final {
            tier.capacity().saturating_sub((BATCH_BYTES + Self::segment_bytes(store)) as u64)
        } else {
            tier.capacity() + tier.limit() / 8
        };
        let is_in_budget = self.spent < tier.daily_bytes() as f64 || budget.is_receiving();
        if !is_in_budget {
            tier.status.note("the disk has got its writes for a day; keys are evicted instead: raise disk-writes-per-day if the drive can take more".to_owned());
        }
        is_in_budget
            && tier.live_bytes() + tier.incoming_bytes.load(Relaxed) < most
            && self.may_write()
            && !tier.readers.is_stalled(Patience::CLIENT)
    }

    /// Moves a batch of entries to the cold order, and their values to disk, if memory is short. `is_trimming` says that
    /// keys are still being evicted for lack of disk space.
    fn spill(&mut self, store: &Store, is_trimming: bool, now: u64) -> bool {
        let (tier, budget) = (&store.tier, &store.budget);
        let (wanted, headroom) = (tier.wanted.swap(0, Relaxed), tier.headroom());
        let is_short = tier.shortfall(budget, wanted + headroom) > 0;
        if !tier.is_on() || !is_short && !tier.is_eager() && self.large.is_none() {
            tier.is_blocked.store(false, Relaxed);
            self.give_up_large(store, now);
            return false;
        }
        let takes_values = self.takes_values(store);
        if !takes_values || Self::file_room(store) < 0 {
            // The files may be about to shrink, when a reader lets go of an empty segment.
            let is_stuck = self.stuck.get_or_insert_with(Instant::now).elapsed() >= LOOK_EVERY;
            let is_blocked = !is_trimming && (!takes_values || is_stuck);
            tier.is_blocked.store(is_blocked, Relaxed);
            if is_blocked {
                self.give_up_large(store, now);
            }
            return false;
        }
        self.stuck = None;
        let batch = match self.large.take() {
            Some(large) => vec![large],
            None => {
                let missing = match tier.is_eager() {
                    true => u64::MAX,
                    false => tier.shortfall(budget, wanted + 2 * headroom),
                };
                let bytes = missing.min(BATCH_BYTES.min(Self::segment_bytes(store)) as u64);
                let Some(batch) = self.next_batch(store, bytes as usize, now) else { return false };
                batch
            }
        };
        if !batch.is_empty() {
            let written = self.write(store, &Vec::from_iter(batch.iter().map(|it| &it.record)));
            tier.is_blocked.store(written.is_none(), Relaxed);
            let mut places = written.iter().flat_map(|(source, extents)| {
                extents.iter().map(move |extent| (source.clone(), *extent))
            });
            batch.into_iter().for_each(|one| self.written[one.shard()].push((one, places.next())));
        }
        let incoming = self.large.as_ref().map_or(0, |it| it.record.size() as u64);
        tier.incoming_bytes.store(incoming, Relaxed);
        self.finish_leaving(store, now);
        if incoming > tier.capacity().min(RECORD_BYTES_MAX) {
            // Its record has turned out to be much larger than the value.
            tier.is_blocked.store(true, Relaxed);
            self.give_up_large(store, now);
            return false;
        }
        // The write that has asked may not be waiting for the next step.
        if tier.shortfall(budget, wanted) > 0 {
            tier.wanted.fetch_max(wanted, Relaxed);
        }
        true
    }

    /// Leaves the value of the large record in memory, if there is one.
    fn give_up_large(&mut self, store: &Store, now: u64) {
        if let Some(large) = self.large.take() {
            store.tier.incoming_bytes.store(0, Relaxed);
            self.written[large.shard()].push((large, None));
            self.finish_leaving(store, now);
        }
    }

    /// Gives the entries of written values their addresses.
    fn finish_leaving(&mut self, store: &Store, now: u64) {
        for (index, written) in self.written.iter_mut().enumerate().filter(|it| !it.1.is_empty()) {
            let finished = store.visit(index, |shard| {
                for (one, place) in &*written {
                    let place = place.as_ref().map(|(source, extent)| (source, *extent));
                    shard.finish_leaving(one, place, now, &store.budget);
                }
                shard.report_cold();
            });
            // The records may have the last references to large values, which no lock should wait for.
            written.retain(|_| finished.is_none());
        }
    }

    /// Moves entries to the cold order until their values have so many bytes. Returns the records of those values, apart
    /// from a large one, or `None` if no entry has moved.
    fn next_batch(&mut self, store: &Store, bytes: usize, now: u64) -> Option<Vec<Leaving>> {
        let (tier, budget) = (&store.tier, &store.budget);
        let (mut batch, mut has_oversized) = (Vec::new(), false);
        let mut demote = |round| {
            let (has_demoted, has_met) = self.demote(store, (bytes, round), &mut batch, now);
            has_oversized |= has_met;
            has_demoted
        };
        let is_over = || tier.shortfall(budget, 0) > 0;
        let has_demoted = !tier.is_eager() && demote(Round::Idle)
            || demote(Round::All)
            || is_over() && demote(Round::Oversized);
        tier.is_blocked.store(!has_demoted && has_oversized && is_over(), Relaxed);
        if !has_demoted {
            tier.futile_steps.fetch_add(1, Relaxed);
            return None;
        }
        let compresses = store.compression.is_wanted();
        batch.iter_mut().for_each(|it| it.encode(compresses, &|| tier.status.note_progress()));
        // A large value ends its batch.
        self.large = batch.pop_if(|last| last.record.size() >= Self::segment_bytes(store));
        Some(batch)
    }

    /// Lets each shard give up its share of some bytes. Returns whether any entry has moved, and whether any has stayed
    /// because its value is too large for the disk.
    fn demote(
        &mut self,
        store: &Store,
        (bytes, round): (usize, Round),
        batch: &mut Vec<Leaving>,
        now: u64,
    ) -> (bool, bool) {
        let (tier, budget) = (&store.tier, &store.budget);
        let (mut left, mut has_demoted, mut has_oversized) = (bytes, false, false);
        // Writers evict from the cold order once memory is crowded. The margin keeps them from waiting for this thread.
        let is_crowded = || {
            !budget.is_receiving()
                && !tier.is_eager()
                && tier.is_crowded_by(budget, 2 * tier.headroom() as i64)
        };
        for _ in 0..SHARDS {
            if left == 0 || is_crowded() || has_demoted && round == Round::Oversized {
                break;
            }
            let index = self.next_shard;
            self.next_shard = (index + 1) % SHARDS;
            // An entry that was changed meanwhile and is demoted again would get the address of its former value.
            if !self.written[index].is_empty() {
                continue;
            }
            store.visit(index, |shard| {
                self.tails.note_idle(index, shard.next_idle_s(now), now);
                if round == Round::Idle && self.tails.is_older(self.tails.oldest(), index, now) {
                    return shard.report_cold();
                }
                let (bytes, entries) = (left.min(bytes.div_ceil(SHARDS)), ENTRIES_PER_TURN);
                let mut allowance = Allowance { bytes, entries, round, has_oversized };
                let before = batch.len();
                shard.demote(&mut allowance, batch, now, budget);
                has_demoted |= allowance.entries < entries;
                has_oversized = allowance.has_oversized;
                left = left.saturating_sub(batch[before..].iter().map(Leaving::bytes).sum());
                self.tails.note_idle(index, shard.next_idle_s(now), now);
            });
        }
        (has_demoted, has_oversized)
    }

    /// Copies the live records of a part of the emptiest segment, if the files are nearly at their limit.
    fn compact(&mut self, store: &Store, now: u64) -> bool {
        let tier = &store.tier;
        self.compaction.take_if(|it| it.segment.live_bytes() == 0);
        // While keys are being evicted for a lower limit, most copies would be in vain.
        let is_due = Self::file_room(store) < Self::segment_bytes(store) as i64
            && tier.live_bytes() <= tier.limit();
        if self.compaction.is_none() && is_due {
            let emptiest = self.files.emptiest(&self.pinned);
            self.compaction = emptiest.map(|segment| Compaction {
                segment,
                next: 0,
                scans: 0,
                has_missed: false,
            });
        }
        let may_write = self.may_write();
        let Some(mut compaction) = self.compaction.take_if(|_| may_write) else { return false };
        let (old, mut scanned) =
            (&compaction.segment, self.files.scan(&compaction.segment, compaction.next));
        let mut has_missed = self.written.iter().any(|it| !it.is_empty());
        scanned.records.retain(|(extent, record)| {
            let hash = store.hash(&record.key);
            let found = store.visit(shard_index(hash), |shard| shard.referrer(hash, old, *extent));
            has_missed |= found.is_none();
            found.flatten().is_some()
        });
        if !scanned.records.is_empty() {
            let records = Vec::from_iter(scanned.records.iter().map(|(_, record)| record));
            let Some((source, extents)) = self.write(store, &records) else {
                self.compaction = Some(compaction);
                return false;
            };
            for ((from, record), to) in scanned.records.iter().zip(extents) {
                let hash = store.hash(&record.key);
                let moved = store.visit(shard_index(hash), |shard| {
                    shard.readdress((hash, old, *from), (&source, to), now, &store.budget);
                });
                has_missed |= moved.is_none();
            }
        }
        compaction.next = scanned.next % old.bytes();
        compaction.has_missed |= has_missed;
        // Records that stay because their shards were locked are no sign of damage. Another segment may have none of them.
        if compaction.next == 0 && compaction.has_missed {
            self.pinned.push(old.number);
            return true;
        }
        compaction.scans += u32::from(compaction.next == 0);
        if compaction.scans < SCANS_MAX {
            self.compaction = Some(compaction).filter(|it| it.segment.live_bytes() > 0);
        } else if old.live_bytes() > 0 {
            let path = self.files.path().display();
            tier.status.note(format!("a file in {path} is damaged; keys whose values cannot be read are evicted: check the disk"));
            old.give_up();
        }
        true
    }

    /// Continues the review: evicts the keys of unreadable values, and brings back values that must not be on disk.
    fn review(&mut self, store: &Store, now: u64) -> bool {
        let (tier, budget) = (&store.tier, &store.budget);
        if self.review.is_none() && tier.status.needs_review.swap(false, Relaxed) {
            self.review = Some(Review::default());
        }
        let Some(review) = &mut self.review else { return false };
        let (index, position) = (review.shard, review.position);
        let reviewed = store.visit(index, |shard| shard.review_cold(position, now, budget));
        let Some((returning, next)) = reviewed else { return false };
        let bytes = returning.iter().map(|it| it.bytes).sum();
        if bytes > 0
            && tier.shortfall(budget, bytes) > 0
            && (bytes as i64) < tier.room(budget)
            && tier.makes_room(budget, Patience::CLIENT)
        {
            tier.ask_for(bytes);
            return true;
        }
        let fits = |bytes| tier.shortfall(budget, bytes) == 0;
        let fitting = returning.iter().filter(|it| fits(it.bytes));
        let _ahead = Vec::from_iter(fitting.map(|it| it.value.as_ref().read_ahead()));
        for one in &returning {
            let read = fits(one.bytes).then(|| one.value.as_ref().read(false));
            let is_read = read.as_ref().is_some_and(|read| Self::wait_for(store, read));
            let fits = is_read && fits(one.bytes);
            let has_left = store.visit(index, |shard| shard.bring_back(one, fits, now, budget));
            review.stranded += u64::from(has_left != Some(true));
        }
        (review.shard, review.position) =
            next.map_or((review.shard + 1, 0), |next| (review.shard, next));
        if review.shard == SHARDS {
            tier.stranded.store(review.stranded, Relaxed);
            (self.review, self.reviewed) = (None, Instant::now());
        }
        true
    }

    /// Removes expired fields from some cold hashes, which return to memory for that.
    fn expire_fields(store: &Store, now: u64) -> bool {
        let (tier, budget) = (&store.tier, &store.budget);
        let mut hashes: Vec<Returning> = Vec::new();
        let mut bytes = 0;
        // While memory is short, the hashes would push it further over its limit.
        while hashes.len() < EXPIRING_PER_STEP
            && bytes < BATCH_BYTES
            && tier.shortfall(budget, 0) == 0
            && let Some(hash) = tier.expiring.lock().pop()
        {
            bytes += hash.bytes;
            hashes.push(hash);
        }
        let reads = Vec::from_iter(hashes.iter().map(|it| it.value.as_ref().read(false)));
        for (hash, read) in hashes.iter().zip(&reads) {
            if Self::wait_for(store, read) {
                store.visit(hash.shard(), |shard| shard.expire_cold(hash, now, budget));
            }
        }
        !hashes.is_empty()
    }

    /// Returns whether a read has succeeded. Reading a large value must not look like a write that hangs.
    fn wait_for(store: &Store, read: &Read) -> bool {
        read.wait_with(Patience::CLIENT, || store.tier.status.note_progress()).is_some()
    }
}
