//! Cases with the replies of redis-server 7.4.7.

use super::*;

/// An operation on a stream with a group.
#[derive(Clone, Copy)]
enum Step {
    Add(u64),
    Delete(u64),
    Keep(u64),
    Read(usize),
    SetId(u64, Option<i64>),
}
use Step::{Add, Delete, Read, SetId};

fn apply(stream: &mut Stream, step: Step) {
    match step {
        Add(ms) => {
            let (id, fields) = (NewId::Exactly(Id::new(ms, 0)), [&b"f"[..], b"v"]);
            assert!(stream.log.add(id, fields.into_iter(), 0, LIMITS).is_ok());
        }
        Delete(ms) => assert!(stream.log.delete(Id::new(ms, 0))),
        Step::Keep(len) => assert!(!stream.log.trim(Keep::Last(len), None).is_empty()),
        Read(count) => {
            let read = stream.group_mut(b"g").unwrap().read(b"c", count, false, 0);
            assert!(!read.is_empty());
        }
        SetId(ms, read) => stream.group_mut(b"g").unwrap().set_id(Id::new(ms, 0), read),
    }
}

/// Each case applies its steps to a stream of five entries, with a group that has read none.
#[test]
fn entries_read_and_lag() {
    let cases: &[(&[Step], Option<i64>, Option<i64>)] = &[
        (&[], None, Some(5)),
        (&[Read(2)], Some(2), Some(3)),
        (&[Read(5)], Some(5), Some(0)),
        // A group that begins elsewhere knows its lag at the ends only.
        (&[SetId(5, None)], None, Some(0)),
        (&[SetId(1, None)], None, Some(4)),
        (&[SetId(3, None)], None, None),
        (&[SetId(3, None), Read(1)], None, None),
        (&[SetId(3, None), Read(9)], Some(5), Some(0)),
        (&[SetId(9, None)], None, None),
        (&[SetId(3, Some(3))], Some(3), Some(2)),
        (&[SetId(3, Some(30))], Some(30), Some(-25)),
        (&[Read(5), SetId(0, None)], None, Some(5)),
        (&[Read(5), SetId(0, None), Read(1)], Some(1), Some(4)),
        // With gaps ahead, the lag is unknown.
        (&[Read(2), Delete(4)], Some(2), None),
        (&[Read(2), Delete(4), Read(1)], None, None),
        (&[Read(2), Delete(4), Read(9)], Some(5), Some(0)),
        (&[Read(2), Delete(1)], Some(2), Some(3)),
        (&[Read(2), Delete(2)], Some(2), None),
        (&[Delete(1)], None, Some(4)),
        (&[Read(2), Delete(4), Delete(3), Read(9)], Some(5), Some(0)),
        (&[Read(2), Delete(1), Delete(2), Delete(3), Delete(4), Delete(5)], Some(2), Some(0)),
        (
            &[Read(2), Delete(1), Delete(2), Delete(3), Delete(4), Delete(5), Add(6)],
            Some(2),
            Some(1),
        ),
        (&[Step::Keep(2)], None, Some(2)),
        (&[Read(2), Step::Keep(1)], Some(2), Some(1)),
        (&[Read(2), Step::Keep(0)], Some(2), Some(0)),
        (&[Read(1), Step::Keep(3)], Some(1), Some(3)),
        (&[Read(1), Step::Keep(3), Read(1)], Some(3), Some(2)),
        (&[Read(1), Step::Keep(3), Read(9)], Some(5), Some(0)),
    ];
    for (at, (steps, read, lag)) in cases.iter().enumerate() {
        let mut stream = Stream::new();
        (1..=5).for_each(|ms| apply(&mut stream, Add(ms)));
        assert!(stream.add_group(b"g", Id::ZERO, None));
        assert!(!stream.add_group(b"g", Id::ZERO, None));
        steps.iter().for_each(|step| apply(&mut stream, *step));
        let group = stream.group(b"g").unwrap();
        assert_eq!((group.entries_read(), group.lag()), (*read, *lag), "case {at}");
    }
}

#[test]
fn whole_blocks_are_trimmed() {
    let from = |ms| Keep::From(Id::new(ms, 0));
    let cases = [
        // Entries per block and in the stream, what to keep, the limit, and how many are deleted.
        (100, 1000, Keep::Last(444), Some(10_000), 500),
        (100, 1000, Keep::Last(400), Some(10_000), 600),
        (10, 100, Keep::Last(55), Some(30), 30),
        (10, 100, Keep::Last(55), Some(29), 20),
        (1, 102, Keep::Last(1), Some(100), 100),
        (2, 3, Keep::Last(0), Some(1), 0),
        (2, 3, Keep::Last(0), Some(2), 2),
        (10, 100, from(55), Some(1000), 50),
        (10, 100, from(51), Some(1000), 50),
        (10, 100, from(55), Some(30), 30),
        (10, 100, from(1000), Some(0), 100),
        (10, 100, Keep::Last(55), None, 45),
        (10, 100, from(55), None, 54),
    ];
    for (entries, len, keep, about, deleted) in cases {
        let (mut log, limits) = (Log::default(), BlockLimits { entries, ..LIMITS });
        for ms in 1..=len {
            let id = NewId::Exactly(Id::new(ms, 0));
            assert!(log.add(id, [&b"f"[..], b"v"].into_iter(), 0, limits).is_ok());
        }
        assert_eq!(
            log.trim(keep, about).len(),
            deleted,
            "{keep:?} {about:?} in blocks of {entries}"
        );
        assert_eq!(log.len(), len as usize - deleted);
    }
}

#[test]
fn what_is_removed_at_once_is_freed_in_slices() {
    let mut stream = Stream::new();
    for ms in 1..=300_000 {
        let id = NewId::Exactly(Id::new(ms, 0));
        assert!(stream.log.add(id, [&b"f"[..], b"v"].into_iter(), 0, LIMITS).is_ok());
    }
    assert!(stream.add_group(b"g", Id::ZERO, None));
    let read = stream.group_mut(b"g").map(|mut group| group.read(b"c", usize::MAX, false, 0).len());
    assert_eq!(read, Some(300_000));
    let (deleted, rest) = stream.trim(Keep::Last(10), None);
    let group = stream.remove_group(b"g");
    assert_eq!((deleted, stream.log.len(), stream.groups_len()), (299_990, 10, 0));
    assert_eq!(stream.heap_bytes(), stream.count_heap());
    for mut rest in [rest.unwrap(), group.unwrap()] {
        assert_eq!(rest.heap_bytes(), rest.count_heap());
        let mut slices = 1;
        while rest.free_slice() {
            slices += 1;
        }
        assert!(slices >= 3, "{slices}");
        assert_eq!(rest.heap_bytes(), allocated(size_of::<Stream>()));
    }
}

#[test]
fn an_id_far_ahead_is_in_the_block_of_the_others() {
    let (mut log, limits) = (Log::default(), BlockLimits { entries: 3, ..LIMITS });
    for id in (1..=5).map(|ms| Id::new(ms, 0)).chain([Id::MAX]) {
        let added = log.add(NewId::Exactly(id), [&b"f"[..], b"v"].into_iter(), 0, limits);
        assert_eq!(added, Ok(id));
    }
    assert_eq!(log.trim(Keep::Last(1), Some(300)).len(), 3);
    assert!(log.range(Id::ZERO, Id::MAX).map(|entry| entry.id.ms).eq([4, 5, u64::MAX]));
}

#[test]
fn ids_are_given_in_order() {
    let (last, refused) = (u64::MAX, Err(NotAdded::NotGreater));
    let cases = [
        // The last id, the id requested at time 1000, and the result.
        (Id::ZERO, NewId::Now, Ok(Id::new(1000, 0))),
        (Id::ZERO, NewId::At(0), Ok(Id::new(0, 1))),
        (Id::ZERO, NewId::Exactly(Id::ZERO), refused),
        (Id::new(1000, 7), NewId::Now, Ok(Id::new(1000, 8))),
        (Id::new(2000, 7), NewId::Now, Ok(Id::new(2000, 8))),
        (Id::new(2000, last), NewId::Now, Ok(Id::new(2001, 0))),
        (Id::new(123, 456), NewId::At(123), Ok(Id::new(123, 457))),
        (Id::new(123, 456), NewId::At(789), Ok(Id::new(789, 0))),
        (Id::new(123, 456), NewId::At(42), refused),
        (Id::new(1, last), NewId::At(1), refused),
        (Id::new(5, 5), NewId::Exactly(Id::new(5, 5)), refused),
        (Id::new(5, 5), NewId::Exactly(Id::new(last, last)), Ok(Id::MAX)),
        (Id::MAX, NewId::Now, Err(NotAdded::Exhausted)),
    ];
    for (last, asked, given) in cases {
        let mut log = Log::default();
        log.set_last(last, None, None).unwrap();
        let added = log.add(asked, [&b"f"[..], b"v"].into_iter(), 1000, LIMITS);
        assert_eq!(added, given, "{asked:?} after {last}");
        assert!(added.is_err() || log.get(log.last_id()).is_some());
    }
}

#[test]
fn trimming_with_regard_to_groups_counts_memory() {
    for (references, left) in [(References::Delete, 10), (References::Respect, 106)] {
        let (mut stream, limits) = (Stream::new(), BlockLimits { entries: 7, bytes: 0 });
        for ms in 1..=700 {
            stream.log.add(NewId::At(ms), [&b"f"[..], b"v"].into_iter(), 0, limits).unwrap();
        }
        stream.add_group(b"g", Id::ZERO, Some(0));
        let mut group = stream.group_mut(b"g").unwrap();
        group.read(b"c", 600, false, 0);
        for ms in (1..=600).filter(|ms| ms % 100 != 0) {
            group.acknowledge(Id::new(ms, 0));
        }
        let (before, keep) = (stream.heap_bytes(), Keep::Last(10));
        let predicted = stream.trimmed_bytes(keep, None, references);
        assert_eq!(stream.trim_with(keep, None, references).0, 700 - left);
        assert_eq!(stream.log.range(Id::ZERO, Id::MAX).count(), left);
        assert_eq!(stream.heap_bytes(), stream.count_heap());
        assert!(predicted > 0 && predicted <= before - stream.heap_bytes());
    }
}

#[test]
fn entries_are_claimed_by_release_and_then_by_age() {
    let (mut stream, mut random) = (Stream::new(), fastrand::Rng::with_seed(1));
    for ms in 1..=300 {
        let fields = [&b"f"[..], b"v"].into_iter();
        stream.log.add(NewId::Exactly(Id::new(ms, 0)), fields, 0, LIMITS).unwrap();
    }
    stream.add_group(b"g", Id::ZERO, None);
    // The pending entries in the order of claiming, each with its consumer.
    let mut order: Vec<(Id, Option<u8>)> = Vec::new();
    for now in 1..5000 {
        let (id, consumer) = (Id::new(random.u64(1..=300), 0), random.u8(..3));
        let mut group = stream.group_mut(b"g").unwrap();
        match random.u8(..100) {
            0 => {
                group.remove_consumer(&[consumer]);
                order.retain(|it| it.1 != Some(consumer));
            }
            1..10 => {
                group.acknowledge(id);
                order.retain(|it| it.0 != id);
            }
            10..30 if now > 500 => {
                assert!(group.release(id, |count| count, true));
                order.retain(|it| it.0 != id);
                order.insert(order.partition_point(|it| it.1.is_none()), (id, None));
            }
            30..45 if now > 400 => {
                let claimed = group.claim_idle(&[consumer], 0, 1, now);
                assert_eq!(claimed.first().map(|it| it.entry.id), order.first().map(|it| it.0));
                order.drain(..claimed.len());
                order.extend(claimed.iter().map(|it| (it.entry.id, Some(consumer))));
            }
            45..50 => stream.clean_up(),
            _ => {
                let claim = Claim { force: true, ..Claim::default() };
                group.claim(&[consumer], std::iter::once(id), claim, now);
                order.retain(|it| it.0 != id);
                order.push((id, Some(consumer)));
            }
        }
        let group = stream.group(b"g").unwrap();
        let released = order.iter().filter(|it| it.1.is_none()).map(|it| it.0);
        assert!(group.released().eq(released) && group.pending_len() == order.len());
        assert_eq!(stream.heap_bytes(), stream.count_heap());
    }
    assert_eq!(stream.clone().count_heap(), stream.heap_bytes());
    while stream.free_slice() {}
}
