//! Trains the dictionaries of families: soon after they are founded, when their values change in kind, and when they are
//! old, so that pieces of deleted values do not stay.

use crate::store::compression::codec::{Compressed, Encoder, looks_random};
use crate::store::compression::{FAMILY_BYTES_MIN, Families, Family, SAMPLED_MIN, Trained};
use crate::store::key_sample::sample;
use crate::store::{SHARDS, Shard, Store};
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

/// A dictionary is replaced at this age. Its values then have as long again to leave it within a day.
pub(super) const AGE_MAX_MS: u64 = 12 * 3600 * 1000;
/// Twice the size would save 1 to 3 % more.
const DICTIONARY_BYTES: usize = 32 << 10;
/// The samples are enough when they reach one of these limits. Of each value, only the beginning is taken.
const SAMPLES_MAX: usize = 2000;
const SAMPLES_BYTES_MAX: usize = 30 * DICTIONARY_BYTES;
const SAMPLE_BYTES_MAX: usize = 8 << 10;
/// Each shard is sampled at most so often, with so many entries.
const ROUNDS_MAX: usize = 128;
const ENTRIES_PER_ROUND: usize = 128;
/// One sample in so many is not trained on, but measured.
const MEASURED_EVERY: usize = 5;
/// The ratio of a dictionary is checked after this many bytes. That doubles with each training in vain.
const CHECK_BYTES: usize = 1 << 20;
/// If it differs by this factor from what its samples had, the values have changed in kind.
const DRIFT: f64 = 1.2;
/// A new dictionary then has to be better by this factor.
const GAIN_MIN: f64 = 1.05;
/// A family whose values shrink by less loses its dictionary.
const RATIO_MIN: f64 = 1.03;

impl Trained {
    pub(super) fn new(now: u64, ratio: f64) -> Self {
        Trained { at: now, ratio, check_bytes: CHECK_BYTES }
    }

    fn is_old(self, now: u64) -> bool {
        self.at.abs_diff(now) >= AGE_MAX_MS
    }
}

/// A value that may still have to be decompressed.
pub(super) enum Sample {
    Plain(Vec<u8>),
    Compressed(Compressed),
}

impl Sample {
    pub(super) fn open(self) -> Vec<u8> {
        match self {
            Sample::Plain(bytes) => bytes,
            Sample::Compressed(compressed) => {
                let mut bytes = Vec::new();
                compressed.as_ref().decompress(&mut bytes);
                bytes[..bytes.len().min(SAMPLE_BYTES_MAX)].to_vec()
            }
        }
    }
}

/// Samples about so many entries. Returns the hashes and values of those whose key is wanted.
pub(super) fn sample_values(
    shard: &Shard,
    count: usize,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> impl Iterator<Item = (u64, Sample)> {
    let entries = &shard.entries;
    sample(shard, count).0.into_iter().filter_map(move |handle| {
        shard.tags.db(entries.meta(handle).tag()).filter(|_| is_wanted(entries.key(handle)))?;
        let sample = match entries.compressed(handle) {
            Some(compressed) => Sample::Compressed(compressed.to_owned()),
            None => {
                let bytes = shard.compressible(handle).filter(|bytes| !looks_random(bytes))?;
                Sample::Plain(bytes[..bytes.len().min(SAMPLE_BYTES_MAX)].to_vec())
            }
        };
        Some((entries.hash(handle), sample))
    })
}

impl Family {
    fn needs_training(&self, now: u64) -> bool {
        let Some(encoder) = &self.encoder else { return false };
        let Some(trained) = self.trained.filter(|it| !it.is_old(now)) else { return true };
        encoder.given() >= trained.check_bytes
            && !(1.0 / DRIFT..DRIFT).contains(&(encoder.take_ratio() / trained.ratio))
    }
}

impl Store {
    /// Trains the dictionary of one family, if any needs that. Returns whether there was one. The caller must hold no
    /// shard lock.
    pub(super) fn train(&self, now: u64) -> bool {
        let compression = &self.compression;
        let _training = compression.training.lock();
        let pin = compression.pin();
        let (flushes, families) = (compression.flushes.load(Relaxed), compression.families());
        let family = families.0.iter().find(|family| family.needs_training(now));
        let Some((family, footprint)) = family.zip(compression.admit()) else { return false };
        let Some((samples, is_small)) = self.gather(&families, family) else { return true };
        let part = |is_measured: bool| {
            let all = samples.iter().enumerate();
            all.filter(move |(at, _)| (at % MEASURED_EVERY == 0) == is_measured).map(|it| &it.1[..])
        };

        // Training takes too long for a flush to wait, so no dictionary is held meanwhile.
        let prefix = family.prefix.clone();
        drop(families);
        drop(pin);
        let train = || Encoder::train(&Vec::from_iter(part(false)), DICTIONARY_BYTES);
        let content = (!is_small).then(train).flatten();
        let _pin = compression.pin();
        if compression.flushes.load(Relaxed) != flushes {
            return true;
        }

        let Some(family) = compression.families().find(prefix.as_deref()).cloned() else {
            return true;
        };
        let create = || {
            content
                .and_then(|content| Encoder::new(&content, footprint))
                .or_else(|| Encoder::untrained(part(false), DICTIONARY_BYTES, footprint))
        };
        let new = (!is_small).then(create).flatten().map(|encoder| {
            let ratio = encoder.measure(part(true));
            let known = family.trained.filter(|it| !it.is_old(now)).zip(family.encoder.as_ref());
            let (encoder, trained) = match known.map(|(it, old)| (it, old.measure(part(true)))) {
                Some((trained, old)) if ratio < old * GAIN_MIN => {
                    let check_bytes = trained.check_bytes.saturating_mul(2);
                    (family.encoder.clone(), Trained { ratio: old, check_bytes, ..trained })
                }
                _ => (Some(encoder), Trained::new(now, ratio)),
            };
            let encoder = encoder.filter(|_| trained.ratio >= RATIO_MIN);
            Family { prefix: family.prefix.clone(), encoder, trained: Some(trained) }
        });
        compression.change(&self.budget, |families| {
            // A survey may have given its place to another one.
            if let Some(at) = families.iter().position(|it| it.prefix == family.prefix) {
                families.splice(at..=at, new);
            }
        });
        true
    }

    /// Returns random values of a family, and whether it has become too small for a dictionary. Returns `None` if a flush
    /// waits for the caller's pin.
    fn gather(&self, families: &Families, family: &Family) -> Option<(Vec<Vec<u8>>, bool)> {
        let separator = self.usage.separator();
        let is_wanted = |key: &[u8]| {
            families.of(separator.prefix_of(key)).is_some_and(|it| it.prefix == family.prefix)
        };
        let (mut samples, mut seen, mut bytes) = (Vec::new(), HashSet::new(), 0);
        let mut has_seen_most = true;
        for round in 0..ROUNDS_MAX {
            for index in 0..SHARDS {
                let shard = self.lock_unless_flushing(index)?;
                // By then, nearly all entries have been drawn.
                if round * ENTRIES_PER_ROUND > 3 * shard.index.len() {
                    continue;
                }
                has_seen_most &= round + 1 < ROUNDS_MAX;
                let drawn = sample_values(&shard, ENTRIES_PER_ROUND, is_wanted);
                let drawn: Vec<_> = drawn.filter(|(hash, _)| seen.insert(*hash)).collect();
                drop(shard);
                // All shards get a turn, as each may have other kinds of values.
                let enough = bytes + SAMPLES_BYTES_MAX / SHARDS;
                for (_, sample) in drawn {
                    if bytes < enough {
                        samples.push(sample.open());
                        bytes += samples.last().map_or(0, Vec::len);
                    }
                }
            }
            if samples.len() >= SAMPLES_MAX || bytes >= SAMPLES_BYTES_MAX {
                return Some((samples, false));
            }
        }
        let is_small = has_seen_most && (bytes as f64) < FAMILY_BYTES_MIN / 32.0;
        let is_small = is_small || samples.len() < SAMPLED_MIN;
        Some((samples, is_small))
    }
}
