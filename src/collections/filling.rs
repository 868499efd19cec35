//! Adds many elements to a new collection in linear time. A packed collection has no index, so each element would otherwise
//! be compared with all earlier ones.

use super::hash::{Entry, ListpackMax};
use super::{End, Hash, Set, Zset, zset};
use std::hash::BuildHasher;

/// Ten times as many bits as a packed collection has names, at most.
const WORDS: usize = 64;

/// What is known of one collection, which was empty and gets all its elements from here.
pub(crate) struct Filling {
    /// A bit for the hash of each name. A name whose bit is not set is new.
    seen: [u64; WORDS],
    len: usize,
    /// Where the last member of a packed sorted set begins, if that is known.
    last: Option<usize>,
    /// The lowest and the highest score so far.
    scores: (f64, f64),
}

impl Default for Filling {
    fn default() -> Self {
        Filling { seen: [0; WORDS], len: 0, last: None, scores: (f64::INFINITY, f64::NEG_INFINITY) }
    }
}

impl Filling {
    /// Notes a name. Returns false if the collection may have it already.
    #[inline]
    fn is_new(&mut self, name: &[u8]) -> bool {
        let hash = rustc_hash::FxBuildHasher.hash_one(name) as usize;
        let (word, bit) = (&mut self.seen[hash / 64 % WORDS], 1 << (hash % 64));
        std::mem::replace(word, *word | bit) & bit == 0
    }

    fn count(&mut self, is_added: bool) -> bool {
        self.len += usize::from(is_added);
        is_added
    }

    /// Does what [`Set::add`] does.
    pub(crate) fn add(&mut self, set: &mut Set, member: &[u8], intset_max: usize) -> bool {
        let is_appended = matches!(set, Set::Packed { .. })
            && self.is_new(member)
            && set.append(member, self.len, intset_max);
        self.count(is_appended || set.add(member, intset_max))
    }

    /// Does what [`Hash::set`] does, at a time when no field has expired.
    pub(crate) fn set(&mut self, hash: &mut Hash, entry: Entry<'_>, most: ListpackMax) -> bool {
        let is_appended = matches!(hash, Hash::Packed { .. })
            && self.is_new(entry.field)
            && hash.append(entry, self.len, most);
        self.count(is_appended || hash.set(entry, 0, most))
    }

    /// Sets the score of a member. Returns whether the member is new. As in [`Zset::update`], NaN changes nothing.
    pub(crate) fn score(
        &mut self,
        zset: &mut Zset,
        (member, score): (&[u8], f64),
        limits: zset::Limits,
    ) -> bool {
        if score.is_nan() {
            return false;
        }
        let (lowest, highest) = self.scores;
        self.scores = (lowest.min(score), highest.max(score));
        let mut is_added = match zset {
            Zset::Packed { .. } => {
                self.is_new(member)
                    && zset.add_new((member, score), (self.len, &mut self.last), limits)
            }
            _ if score > highest => zset.push(End::Right, (member, score), limits),
            _ => score < lowest && zset.push(End::Left, (member, score), limits),
        };
        if !is_added {
            self.last = None;
            zset.update(member, limits, |old| {
                is_added = old.is_none();
                Some(score)
            });
        }
        self.count(is_added)
    }
}

impl Zset {
    /// Returns a sorted set with these members. That is fastest if they are in order.
    pub(crate) fn of<'a>(
        members: impl IntoIterator<Item = (&'a [u8], f64)>,
        limits: zset::Limits,
    ) -> Self {
        let (mut zset, mut filling) = (Zset::new(), Filling::default());
        members.into_iter().for_each(|member| _ = filling.score(&mut zset, member, limits));
        zset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_that_of_single_additions() {
        let mut random = fastrand::Rng::with_seed(3);
        for round in 0..400_usize {
            let (most, limits) = (
                ListpackMax { entries: round % 90, value: 4 },
                zset::Limits { entries: round % 90, value: 4 },
            );
            let [mut of_set, mut of_hash, mut of_zset] = [(); 3].map(|()| Filling::default());
            let (mut sets, mut hashes) = ([Set::new(), Set::new()], [Hash::new(), Hash::new()]);
            let mut zsets = [Zset::new(), Zset::new()];
            for at in 0..round {
                let text = if round % 7 == 0 && at == 20 { "a long name" } else { "" };
                let name = format!("{text}{}", random.usize(..=round * (1 + round % 5)));
                let name = name.as_bytes();
                let is_new = sets[1].add(name, most.entries);
                assert_eq!(of_set.add(&mut sets[0], name, most.entries), is_new);
                let expires_at = (round % 4 == 0 && random.bool()).then_some(9);
                let entry = Entry { field: name, value: b"v", expires_at };
                assert_eq!(of_hash.set(&mut hashes[0], entry, most), hashes[1].set(entry, 0, most));
                let score = [at as f64, -(at as f64), f64::from(random.i8(..)) / 2.0][round % 3];
                zsets[1].update(name, limits, |_| Some(score));
                assert_eq!(of_zset.score(&mut zsets[0], (name, score), limits), is_new);
            }
            let [a, b] = sets.each_ref().map(Set::as_ref);
            assert!(a.iter().eq(b.iter()) && a.is_intset() == b.is_intset());
            let [a, b] = hashes.each_ref().map(Hash::as_ref);
            assert!(a.iter(0).eq(b.iter(0)) && a.is_listpack() == b.is_listpack());
            assert_eq!(a.next_expiry(), b.next_expiry());
            let [a, b] = zsets.each_ref().map(Zset::as_ref).map(|it| {
                let members = it.iter(0..it.len()).map(|(member, score)| (member, score.to_bits()));
                assert!(
                    it.iter(0..it.len()).all(|(member, score)| it.score(member) == Some(score))
                );
                (Vec::from_iter(members), it.encoding())
            });
            assert_eq!(a, b);
        }
    }
}
