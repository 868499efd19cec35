//! Compares sorted sets with a simple model.

use super::record::{self, Encoded};
use super::*;
use proptest::prelude::*;
use std::collections::{BTreeSet, HashMap, HashSet};

const LIMITS: Limits = Limits { entries: 128, value: 64 };

fn put(set: &mut Zset, member: &[u8], score: f64) {
    set.update(member, LIMITS, |_| Some(score));
}

/// A simple sorted set.
#[derive(Default)]
struct Model {
    scores: HashMap<Vec<u8>, f64>,
    order: BTreeSet<(u64, Vec<u8>)>,
}

impl Model {
    fn put(&mut self, member: &[u8], score: f64) {
        self.remove(member);
        self.scores.insert(member.to_vec(), score);
        self.order.insert((record::order(score), member.to_vec()));
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.scores.remove(member) else { return false };
        self.order.remove(&(record::order(score), member.to_vec()))
    }

    fn members(&self) -> Vec<(&[u8], f64)> {
        self.order.iter().map(|(_, member)| (member.as_slice(), self.scores[member])).collect()
    }
}

/// Compares the results of all read methods.
fn check(set: &Zset, model: &Model, probes: &[(Vec<u8>, f64)]) {
    let (set, members) = (set.as_ref(), model.members());
    let len = members.len();
    assert_eq!((set.len(), set.is_empty()), (len, len == 0));
    assert!(set.iter(0..len).eq(members.iter().copied()));
    assert!(set.iter_back(0..len).eq(members.iter().rev().copied()));
    let part = len / 3..len - len / 4;
    assert!(set.iter(part.clone()).eq(members[part.clone()].iter().copied()));
    assert!(set.iter_back(part.clone()).eq(members[part].iter().rev().copied()));
    for (member, score) in probes {
        let rank = members.iter().position(|(other, _)| other == member);
        assert_eq!(set.score(member), model.scores.get(member).copied());
        assert_eq!(set.rank(member), rank.map(|rank| (rank, members[rank].1)));
        let end = |is_excluded| ScoreEnd { score: *score, is_excluded };
        let (below, up_to) = (
            members.iter().filter(|(_, other)| other < score).count(),
            members.iter().filter(|(_, other)| other <= score).count(),
        );
        assert_eq!(set.by_score(end(false), end(false)), below..up_to);
        assert_eq!(set.by_score(end(true), end(true)), up_to..up_to);
        let infinite = |score| ScoreEnd { score, is_excluded: false };
        assert_eq!(set.by_score(infinite(f64::NEG_INFINITY), end(true)), 0..below);
        assert_eq!(set.by_score(end(true), infinite(f64::INFINITY)), up_to..len);
    }
    let mut seen = HashSet::new();
    let mut cursor = 0;
    loop {
        cursor = set.scan(cursor, 10, |member, score| {
            assert_eq!(model.scores.get(member), Some(&score));
            seen.insert(member.to_vec());
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen.len(), len);
}

/// Returns the members of up to 5 KB, many with a common prefix.
fn member() -> impl Strategy<Value = Vec<u8>> {
    let number = 0..400u32;
    prop_oneof![
        1 => Just(Vec::new()),
        8 => number.clone().prop_map(|n| n.to_string().into_bytes()),
        8 => number.clone().prop_map(|n| format!("a long common prefix:{n:09}").into_bytes()),
        1 => number.prop_map(|n| [vec![b'x'; 10 * n as usize], vec![n as u8; 1000]].concat()),
        1 => proptest::collection::vec(any::<u8>(), 0..10),
    ]
}

/// Common scores, and rare ones.
fn score() -> impl Strategy<Value = f64> {
    prop_oneof![
        6 => Just(0.0),
        4 => (0..4u8).prop_map(f64::from),
        2 => (0..200u32).prop_map(|n| 1.7e9 + f64::from(n)),
        2 => -10.0..10.0,
        1 => proptest::sample::select(vec![f64::INFINITY, f64::NEG_INFINITY, -0.0, f64::MAX, 5e-324]),
    ]
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, f64),
    Add(Vec<u8>, f64),
    Remove(Vec<u8>),
    RemoveRange(usize, usize),
    Tidy,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (member(), score()).prop_map(|(member, score)| Step::Put(member, score)),
        3 => (member(), -3.0..3.0).prop_map(|(member, by)| Step::Add(member, by)),
        4 => member().prop_map(Step::Remove),
        1 => (0..1000usize, 0..60usize).prop_map(|(start, len)| Step::RemoveRange(start, len)),
        1 => Just(Step::Tidy),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn sets_are_as_their_model(
        steps in proptest::collection::vec(step(), 1..1500),
        probes in proptest::collection::vec((member(), score()), 30),
    ) {
        let (mut set, mut model) = (Zset::new(), Model::default());
        let every = steps.len() / 12 + 1;
        for (at, step) in steps.into_iter().enumerate() {
            match step {
                Step::Put(member, score) => {
                    let is_new = model.scores.get(&member) != Some(&score);
                    put(&mut set, &member, score);
                    // Listpacks have no negative zero, and equal scores are no change.
                    let score = if set.as_ref().encoding() == "listpack" { score + 0.0 } else { score };
                    if is_new {
                        model.put(&member, score);
                    }
                }
                Step::Add(member, by) => {
                    let expected = model.scores.get(&member).copied();
                    let sum = expected.unwrap_or(0.0) + by;
                    set.update(&member, LIMITS, |old| {
                        assert_eq!(old, expected);
                        Some(sum)
                    });
                    if !sum.is_nan() && expected != Some(sum) {
                        model.put(&member, sum);
                    }
                }
                Step::Remove(member) => {
                    prop_assert_eq!(set.remove(&member), model.remove(&member));
                }
                Step::RemoveRange(start, len) => {
                    let start = start % (model.scores.len() + 1);
                    let end = (start + len).min(model.scores.len());
                    let gone: Vec<_> =
                        model.members()[start..end].iter().map(|(member, _)| member.to_vec()).collect();
                    set.remove_range(start..end);
                    for member in gone {
                        model.remove(&member);
                    }
                }
                Step::Tidy => set.clean_up(),
            }
            if at % every == 0 {
                check(&set, &model, &probes);
            }
        }
        check(&set, &model, &probes);
        match &mut set {
            Zset::Packed { bytes, .. } => prop_assert!(bytes.len() <= PACKED_MAX),
            Zset::Big { set, .. } => {
                while set.clean_up() {}
                prop_assert_eq!(set.index.len(), set.len());
            }
        }
        check(&set, &model, &probes);
    }

    #[test]
    fn scores_are_kept_exactly(bits: u64, small in -300i64..300, rest: [u8; 9]) {
        for score in [f64::from_bits(bits), small as f64, (bits as i64) as f64, (bits >> 40) as f64 / 8.0] {
            let mut bytes = Encoded::new(score).as_slice().to_vec();
            prop_assert_eq!(bytes.len(), record::score_len(bytes[0]));
            prop_assert_eq!(record::score(&bytes).0.to_bits(), score.to_bits());
            bytes.extend(rest);
            let (back, after) = record::score(&bytes);
            prop_assert_eq!((back.to_bits(), after), (score.to_bits(), &rest[..]));
        }
    }

    #[test]
    fn skipping_is_stepping(
        mut members in proptest::collection::vec((0..300usize, prop_oneof![score(), 1.0..2.0]), 0..40),
        most in 0..50usize,
        end in prop_oneof![score(), 1.0..2.0],
    ) {
        members.sort_by(|one, other| one.1.total_cmp(&other.1));
        let mut bytes = Vec::new();
        for (len, score) in members {
            // Mostly the same length, so that records are alike.
            let len = if len < 250 { 7 } else { len };
            let at = bytes.len();
            record::insert(&mut bytes, at, &vec![len as u8; len], &Encoded::new(score));
        }
        let alike = |(_, score): &(&[u8], f64)| *score < end;
        let skipped = record::iter(&bytes).take(most).take_while(alike);
        let sizes = skipped.map(|(member, score)| record::size(member, &Encoded::new(score)));
        let expected = sizes.fold((0, 0), |(count, size), its| (count + 1, size + its));
        prop_assert_eq!(record::skip(&bytes, most, |score| score < end), expected);
    }

    #[test]
    fn keys_are_in_the_order_of_records(a in (member(), score()), b in (member(), score())) {
        let order = record::compare((&a.0, a.1), (&b.0, b.1));
        let keys = record::key(&a.0, a.1).cmp(&record::key(&b.0, b.1));
        prop_assert!(keys == order || keys.is_eq());
    }

    #[test]
    fn any_bytes_can_be_read(bytes: Vec<u8>, rank in 0..10usize) {
        let set = ZsetRef::Packed { bytes: &bytes, flags: 0 };
        set.iter(rank..usize::MAX).for_each(drop);
        set.by_lex(LexEnd::Included(b"a"), LexEnd::Greatest);
        let mut set = Zset::Packed { bytes, flags: 0 };
        set.remove_range(rank..usize::MAX);
        put(&mut set, b"member", 1.0);
    }
}

#[test]
fn sizes_of_scores() {
    let len = |score| Encoded::new(score).as_slice().len();
    assert_eq!([0.0, 95.0, -0.0, 0.5, 96.0, -1.0].map(len), [1, 1, 2, 3, 2, 2]);
    assert_eq!([1_700_000_000.0, 1_700_000_000_000.0, 2f64.powi(100)].map(len), [5, 7, 3]);
    assert_eq!([f64::INFINITY, f64::MAX, 0.1, 9_007_199_254_740_993.0].map(len), [3, 9, 9, 3]);
}

#[test]
fn ten_members_with_times_take_170_bytes() {
    let mut set = Zset::new();
    (0..10u32).for_each(|n| put(&mut set, format!("post{n:07}").as_bytes(), 1.7e9 + f64::from(n)));
    assert!(matches!(&set, Zset::Packed { bytes, .. } if bytes.len() == 170));
}

#[test]
fn names_are_rediss() {
    let mut set = Zset::new();
    (0..128u32).for_each(|n| put(&mut set, &n.to_le_bytes(), 0.0));
    assert_eq!(set.as_ref().encoding(), "listpack");
    put(&mut set, b"one more", 0.0);
    assert_eq!(set.as_ref().encoding(), "skiplist");
    set.remove(b"one more");
    assert_eq!(set.as_ref().encoding(), "skiplist", "the encoding stays");

    let mut set = Zset::new();
    put(&mut set, &[7; 64], -0.0);
    assert_eq!(set.as_ref().encoding(), "listpack");
    assert!(set.as_ref().score(&[7; 64]).is_some_and(f64::is_sign_positive));
    put(&mut set, &[7; 65], -0.0);
    assert_eq!(set.as_ref().encoding(), "skiplist");
    assert!(set.as_ref().score(&[7; 65]).is_some_and(f64::is_sign_negative));
}

#[test]
fn ranges_by_member() {
    for count in [20u32, 5000] {
        let mut set = Zset::new();
        (0..count).for_each(|n| put(&mut set, format!("{n:05}").as_bytes(), 7.0));
        let set = set.as_ref();
        let range = |min: &[u8], max: &[u8]| {
            set.by_lex(LexEnd::parse(min).unwrap(), LexEnd::parse(max).unwrap())
        };
        let len = count as usize;
        assert_eq!(range(b"-", b"+"), 0..len);
        assert_eq!(range(b"[00003", b"[00007"), 3..8);
        assert_eq!(range(b"(00003", b"(00007"), 4..7);
        assert_eq!(range(b"[0000", b"(00001\0"), 0..2);
        assert_eq!(range(b"(00005", b"+"), 6..len);
        assert!(range(b"+", b"-").is_empty());
        assert!(range(b"+", b"+").is_empty());
        assert!(range(b"[00007", b"[00003").is_empty());
    }
    assert!([&b""[..], b"a", b"+x", b"--"].iter().all(|text| LexEnd::parse(text).is_none()));
}

/// A scan visits all members that exist throughout, while others are added and removed and all scores change.
#[test]
fn scans_meet_who_stays() {
    let mut random = fastrand::Rng::with_seed(7);
    let mut set = Zset::new();
    let member = |n: u32| format!("a long common prefix:{n}").into_bytes();
    (0..5000).for_each(|n| put(&mut set, &member(n), f64::from(n % 3)));
    let (mut seen, mut cursor) = (HashSet::new(), 0);
    loop {
        cursor = set.as_ref().scan(cursor, 20, |member, _| {
            seen.insert(member.to_vec());
        });
        if cursor == 0 {
            break;
        }
        for _ in 0..40 {
            let scores = if random.bool() { 3 } else { 1000 };
            put(&mut set, &member(random.u32(..2000)), f64::from(random.u32(..scores)));
            set.remove(&member(random.u32(2000..5000)));
        }
    }
    assert!((0..2000).all(|n| seen.contains(&member(n))));
}

#[test]
fn freed_in_slices() {
    let mut set = Zset::new();
    (0..100_000u32).for_each(|n| put(&mut set, &n.to_le_bytes(), f64::from(n)));
    let Zset::Big { mut set, .. } = set else { panic!("it is small") };
    let mut slices = 1;
    while set.free_slice() {
        slices += 1;
    }
    assert!(slices > 5 && set.heap_bytes() < 1000, "{slices} slices");
}

/// Removing a long range does not wait until its members are freed, so they still count as memory.
#[test]
fn removed_members_count_as_memory_until_they_are_freed() {
    let (mut random, mut set) = (fastrand::Rng::with_seed(1), Zset::new());
    for number in 0..10_000 {
        let member: [u8; 40] = std::array::from_fn(|_| random.u8(..));
        put(&mut set, &member, f64::from(number));
    }
    let Zset::Big { mut set, .. } = set else { panic!("it is small") };
    let before = set.heap_bytes();
    set.remove_range(10..9_990);
    assert!(set.heap_bytes().abs_diff(before) < before / 20, "{} of {before}", set.heap_bytes());
    assert!(set.removed.heap_bytes() > before / 2);
    while set.clean_up() {}
    assert!(set.heap_bytes() < before / 10, "{} of {before} bytes", set.heap_bytes());
}

/// A removed range disappears at once, and its memory is freed soon after. Members can return meanwhile, with any
/// score.
#[test]
fn long_ranges_are_removed_in_slices() {
    for score in [|n: u32| f64::from(n), |_| 1.0] {
        let mut set = Zset::new();
        (0..20_000u32).for_each(|n| put(&mut set, &n.to_be_bytes(), score(n)));
        set.remove_range(100..19_900);
        let bytes = |set: &Zset| match set {
            Zset::Big { set, .. } => set.heap_bytes(),
            Zset::Packed { .. } => 0,
        };
        let (before, mut steps) = (bytes(&set), 0);
        assert_eq!((set.as_ref().len(), set.as_ref().needs_cleanup()), (200, true));
        assert_eq!(set.as_ref().score(&5000u32.to_be_bytes()), None);
        for (member, again) in [(5000u32, score(5000)), (6000, 7.0), (7000, 1.0)] {
            put(&mut set, &member.to_be_bytes(), again);
        }
        while set.as_ref().needs_cleanup() {
            set.clean_up();
            steps += 1;
        }
        assert_eq!(steps, 19_797_u32.div_ceil(16));
        assert!(bytes(&set) < before / 10, "{} of {before}", bytes(&set));
        assert_eq!(set.as_ref().len(), 203);
        assert_eq!(set.as_ref().score(&6000u32.to_be_bytes()), Some(7.0));
        let (mut seen, mut cursor) = (HashSet::new(), 0);
        loop {
            cursor = set.as_ref().scan(cursor, 100, |member, _| {
                seen.insert(member.to_vec());
            });
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(seen.len(), 203);
    }
}
