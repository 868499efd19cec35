//! Random operations, compared with plain maps.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Fields = Vec<(Vec<u8>, Vec<u8>)>;

/// A model made of standard maps.
#[derive(Clone, Default)]
struct Model {
    entries: BTreeMap<Id, Fields>,
    last: Id,
    read: Id,
    /// Consumer, time and count.
    pending: BTreeMap<Id, (u8, u64, u64)>,
}

#[derive(Clone, Debug)]
enum Step {
    Add {
        later: u64,
        seq: u64,
        names: u8,
        value: usize,
    },
    Delete(usize),
    Trim {
        keep: usize,
        by_id: bool,
    },
    TrimAbout(usize),
    Read {
        consumer: u8,
        count: usize,
        acknowledged: bool,
    },
    ReadAgain {
        consumer: u8,
        from: usize,
        count: usize,
    },
    Acknowledge(usize),
    Claim {
        consumer: u8,
        id: usize,
        min_idle: u64,
        force: bool,
    },
    ClaimFrom {
        consumer: u8,
        from: usize,
        count: usize,
        min_idle: u64,
    },
    RemoveConsumer(u8),
    Tidy,
    Rewind(usize),
    Range(usize, usize),
    /// XSETID may go back, as far as there are entries.
    SetLast(usize),
    Copy,
}

fn step() -> impl Strategy<Value = Step> {
    let at = || 0..400usize;
    let value = prop_oneof![9 => 0..40usize, 1 => 0..700usize];
    let later = prop_oneof![5 => Just(0u64), 5 => 1..200u64, 1 => any::<u32>().prop_map(u64::from)];
    prop_oneof![
        30 => (later, 0..3u64, 0..8u8, value)
            .prop_map(|(later, seq, names, value)| Step::Add { later, seq, names, value }),
        8 => at().prop_map(Step::Delete),
        4 => Just(Step::Delete(usize::MAX)),
        1 => (at(), any::<bool>()).prop_map(|(keep, by_id)| Step::Trim { keep, by_id }),
        1 => at().prop_map(Step::TrimAbout),
        4 => (0..3u8, 0..60usize, any::<bool>())
            .prop_map(|(consumer, count, acknowledged)| Step::Read { consumer, count, acknowledged }),
        1 => (0..3u8, at(), 0..50usize)
            .prop_map(|(consumer, from, count)| Step::ReadAgain { consumer, from, count }),
        8 => at().prop_map(Step::Acknowledge),
        3 => (0..3u8, at(), 0..40u64, any::<bool>())
            .prop_map(|(consumer, id, min_idle, force)| Step::Claim { consumer, id, min_idle, force }),
        1 => (0..3u8, at(), 1..20usize, 0..40u64).prop_map(|(consumer, from, count, min_idle)| {
            Step::ClaimFrom { consumer, from, count, min_idle }
        }),
        2 => (0..3u8).prop_map(Step::RemoveConsumer),
        3 => Just(Step::Tidy),
        1 => at().prop_map(Step::Rewind),
        2 => (at(), at()).prop_map(|(start, end)| Step::Range(start, end)),
        2 => at().prop_map(Step::SetLast),
        1 => Just(Step::Copy),
    ]
}

fn fields(entry: Entry<'_>) -> Fields {
    let fields: Fields =
        entry.fields().map(|(name, value)| (name.into(), value.to_vec())).collect();
    assert_eq!(fields.len(), entry.len());
    fields
}

impl Model {
    /// Returns an id that exists or existed, or the one after it.
    fn id(&self, at: usize) -> Id {
        let ids = self.entries.keys().chain(self.pending.keys());
        let id = ids.copied().nth(at).unwrap_or(self.last);
        if at.is_multiple_of(7) { Id::new(id.ms, id.seq + 1) } else { id }
    }

    fn consumer(&self, consumer: u8) -> Vec<Id> {
        let of = self.pending.iter().filter(|(_, pending)| pending.0 == consumer);
        of.map(|(id, _)| *id).collect()
    }

    fn claim(&mut self, id: Id, consumer: u8, now: u64, min_idle: u64, force: bool) -> bool {
        if !self.entries.contains_key(&id) {
            self.pending.remove(&id);
            return false;
        }
        let count = match self.pending.get(&id) {
            Some((_, time, count)) if now - time >= min_idle => *count,
            None if force => 1,
            _ => return false,
        };
        self.pending.insert(id, (consumer, now, count + 1));
        true
    }
}

/// Applies a step to the stream and to the model, and compares the results.
fn apply(stream: &mut Stream, model: &mut Model, step: Step, now: u64) {
    let name = |consumer: u8| [b'c', consumer];
    match step {
        Step::Add { later, seq, names, value } => {
            let id = Id::new(
                model.last.ms + later,
                if later == 0 { model.last.seq + 1 } else { 0 } + seq,
            );
            // Mostly the same names, as streams have them.
            let count = if names < 5 { 2 } else { names - 4 };
            let fields: Fields = (0..count)
                .map(|at| {
                    let value = if at == 1 {
                        value.to_string().into()
                    } else {
                        vec![at; value / usize::from(count)]
                    };
                    (vec![b'n', at, names / 5], value)
                })
                .collect();
            let elements: Vec<&[u8]> =
                fields.iter().flat_map(|(name, value)| [&**name, value]).collect();
            let add = |stream: &mut Stream, id| {
                stream.log.add(NewId::Exactly(id), elements.iter().copied(), 0, LIMITS)
            };
            assert_eq!(add(stream, id), Ok(id));
            assert_eq!(add(stream, id), Err(NotAdded::NotGreater));
            model.entries.insert(id, fields);
            model.last = id;
        }
        Step::Delete(at) => {
            let id = model.id(at);
            assert_eq!(stream.log.delete(id), model.entries.remove(&id).is_some());
        }
        Step::Trim { keep, by_id } => {
            let id = model.id(keep);
            let keep = if by_id { Keep::From(id) } else { Keep::Last(keep as u64) };
            let should_remove = match keep {
                Keep::From(id) => model.entries.range(..id).count(),
                Keep::Last(len) => model.entries.len().saturating_sub(len as usize),
            };
            assert_eq!(stream.log.trim(keep, None).len(), should_remove);
            (0..should_remove).for_each(|_| drop(model.entries.pop_first()));
        }
        Step::TrimAbout(len) => {
            let deleted = stream.log.trim(Keep::Last(len as u64), Some(150)).len();
            assert!(deleted <= 150 && deleted <= model.entries.len().saturating_sub(len));
            (0..deleted).for_each(|_| drop(model.entries.pop_first()));
        }
        Step::Range(start, end) => {
            let (start, end) = (model.id(start), model.id(end));
            let expected = model.entries.iter().filter(|(id, _)| (start..=end).contains(id));
            let expected: Vec<_> = expected.map(|(id, fields)| (*id, fields.clone())).collect();
            let found = stream.log.range(start, end).map(|entry| (entry.id, fields(entry)));
            assert!(found.eq(expected.iter().cloned()));
            let found = stream.log.range_back(start, end).map(|entry| (entry.id, fields(entry)));
            assert!(found.eq(expected.into_iter().rev()));
        }
        Step::SetLast(at) => {
            let top = model.entries.keys().next_back().copied().unwrap_or_default();
            // Mostly just after the last entry, even if later ones were deleted.
            let id = if at < 100 { model.id(at) } else { Id::new(top.ms, top.seq + at as u64 % 3) };
            let expected = match () {
                () if id < stream.log.max_deleted_id() => Err(NotSet::BelowDeleted),
                () if id < top => Err(NotSet::BelowEntry),
                () => Ok(()),
            };
            assert_eq!(stream.log.set_last(id, None, None), expected);
            model.last = if expected.is_ok() { id } else { model.last };
        }
        Step::Copy => *stream = stream.clone(),
        Step::Tidy => stream.clean_up(),
        step => apply_to_group(&mut stream.group_mut(b"group").unwrap(), model, step, now, name),
    }
}

fn apply_to_group(
    group: &mut GroupMut<'_>,
    model: &mut Model,
    step: Step,
    now: u64,
    name: fn(u8) -> [u8; 2],
) {
    match step {
        Step::Read { consumer, count, acknowledged } => {
            let read = group.read(&name(consumer), count, acknowledged, now);
            let expected = model.entries.range(model.read.next().unwrap()..).take(count);
            let expected: Vec<Id> = expected.map(|(id, _)| *id).collect();
            assert!(read.iter().map(|entry| entry.id).eq(expected.iter().copied()));
            for id in expected {
                model.read = id;
                if !acknowledged {
                    model.pending.insert(id, (consumer, now, 1));
                }
            }
        }
        Step::ReadAgain { consumer, from, count } => {
            let start = model.id(from);
            let ids = model.consumer(consumer).into_iter().filter(|id| *id >= start).take(count);
            let read = group.read_again(&name(consumer), start, count, now);
            assert!(read.iter().map(|(id, _)| *id).eq(ids));
            for (id, entry) in read {
                assert_eq!(entry.map(fields), model.entries.get(&id).cloned());
                let pending = model.pending.get_mut(&id).unwrap();
                if entry.is_some() {
                    *pending = (consumer, now, pending.2 + 1);
                }
            }
        }
        Step::Acknowledge(at) => {
            let id = model.id(at);
            assert_eq!(group.acknowledge(id), model.pending.remove(&id).is_some());
        }
        Step::Claim { consumer, id, min_idle, force } => {
            let id = model.id(id);
            let claim = Claim { min_idle, force, ..Claim::default() };
            let claimed = group.claim(&name(consumer), std::iter::once(id), claim, now);
            assert_eq!(!claimed.is_empty(), model.claim(id, consumer, now, min_idle, force));
        }
        Step::ClaimFrom { consumer, from, count, min_idle } => {
            let start = model.id(from);
            let claim = Claim { min_idle, ..Claim::default() };
            let claimed = group.claim_from(&name(consumer), start, count, claim, now);
            let (mut entries, mut deleted) = (Vec::new(), Vec::new());
            let mut pending: Vec<Id> = model.pending.range(start..).map(|(id, _)| *id).collect();
            pending.reverse();
            for _ in 0..count * 10 {
                if entries.len() + deleted.len() == count {
                    break;
                }
                let Some(id) = pending.pop() else { break };
                if !model.entries.contains_key(&id) {
                    deleted.push(id);
                }
                if model.claim(id, consumer, now, min_idle, false) {
                    entries.push(id);
                }
            }
            assert_eq!(claimed.deleted, deleted);
            assert!(claimed.entries.iter().map(|entry| entry.id).eq(entries));
            assert_eq!(claimed.next, pending.pop().unwrap_or_default());
        }
        Step::RemoveConsumer(consumer) => {
            let ids = model.consumer(consumer);
            assert_eq!(group.remove_consumer(&name(consumer)).unwrap_or(0), ids.len());
            model.pending.retain(|id, _| !ids.contains(id));
        }
        Step::Rewind(at) => {
            model.read = model.id(at);
            group.set_id(model.read, None);
        }
        _ => unreachable!("steps of the entries are done before"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn is_as_a_plain_model(steps in prop::collection::vec(step(), 1..1500)) {
        let (mut stream, mut model) = (Stream::new(), Model::default());
        stream.add_group(b"group", Id::ZERO, None);
        let mut other = (stream.clone(), model.clone());
        for (now, step) in steps.into_iter().enumerate() {
            // A clone and its original take turns.
            match now % 100 {
                0 => other = (stream.clone(), model.clone()),
                10 | 20 => (stream, model) = std::mem::replace(&mut other, (stream, model)),
                _ => {}
            }
            apply(&mut stream, &mut model, step, now as u64);
            prop_assert_eq!(stream.log.len(), model.entries.len());
            let first = model.entries.keys().next().copied().unwrap_or_default();
            prop_assert_eq!(stream.log.first_id(), first);
            prop_assert_eq!(stream.log.last_id(), model.last);
            prop_assert_eq!(stream.heap_bytes(), stream.count_heap());
            let group = stream.group(b"group").unwrap();
            prop_assert_eq!(group.pending_len(), model.pending.len());
            let ends = model.pending.keys().next().zip(model.pending.keys().next_back());
            prop_assert_eq!(group.pending_ends(), ends.map(|(first, last)| (*first, *last)));
        }
        let entries = stream.log.range(Id::ZERO, Id::MAX).map(|entry| (entry.id, fields(entry)));
        prop_assert!(entries.eq(model.entries));
        let group = stream.group(b"group").unwrap();
        let pending = group.pending(Id::ZERO);
        let pending = pending.map(|it| (it.id, (it.consumer[1], it.time, it.count)));
        prop_assert!(pending.eq(model.pending.iter().map(|(id, pending)| (*id, *pending))));
        for consumer in group.consumers() {
            let pending = group.pending_of(consumer.name, Id::ZERO).map(|it| it.id);
            prop_assert!(pending.eq(model.pending.iter().filter(|it| it.1.0 == consumer.name[1]).map(|it| *it.0)));
        }
        let mut tidied = stream.clone();
        while tidied.needs_cleanup() {
            tidied.clean_up();
        }
        prop_assert_eq!(tidied.heap_bytes(), tidied.count_heap());
        prop_assert_eq!(tidied.group(b"group").unwrap().pending_len(), model.pending.len());
        while stream.free_slice() {}
        prop_assert_eq!(stream.heap_bytes(), allocated(size_of::<Stream>()));
    }
}
