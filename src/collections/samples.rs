//! Collections of every type for tests: seeded changes, and all that commands can see of the result.

use super::hash::{Entry, ListpackMax};
use super::stream::{BlockLimits, Claim, Id, Keep, NewId};
use super::{Collection, End, Kind, Object, Stream, zset};
use fastrand::Rng;

pub(crate) const KINDS: [Kind; 5] = [Kind::List, Kind::Set, Kind::Hash, Kind::Zset, Kind::Stream];
const BLOCKS: BlockLimits = BlockLimits { entries: 100, bytes: 4096 };

/// Returns a collection of `len` elements with at least `size` bytes each.
pub(crate) fn filled(kind: Kind, len: u64, size: usize) -> Object {
    let mut object = match kind {
        Kind::Stream => Object::Stream(Box::default()),
        _ => Object::of_packed(kind, 0, Vec::new()),
    };
    (0..len).for_each(|number| add(&mut object, number, size));
    object
}

/// Adds an element. Some fields expire; entries become pending, for many consumers.
pub(crate) fn add(object: &mut Object, number: u64, size: usize) {
    let name = number.to_string().into_bytes();
    let text = &[&name[..], &vec![b'.'; size.saturating_sub(name.len())]].concat()[..];
    match object {
        Object::List(list) => list.push(End::Right, [text]),
        Object::Set(set) => _ = set.add(text, 512),
        Object::Hash(hash) => {
            let expires_at = number.is_multiple_of(3).then_some(number + 1);
            let entry = Entry { field: &name, value: text, expires_at };
            hash.set(entry, 0, ListpackMax { entries: 128, value: 64 });
        }
        Object::Zset(zset) => {
            let score = [-0.0, f64::INFINITY].get(number as usize % 16).copied();
            let limits = zset::Limits { entries: 128, value: 64 };
            zset.update(text, limits, |old| score.or(Some(old.unwrap_or(0.1) + number as f64)));
        }
        Object::Stream(stream) => {
            let field = if number.is_multiple_of(7) { text } else { b"field" };
            stream.log.add(NewId::Now, [field, text].into_iter(), number, BLOCKS).unwrap();
            stream.add_group(b"g", Id::ZERO, Some(0));
            let consumer = if number.is_multiple_of(4) { &name[..] } else { b"c" };
            stream.group_mut(b"g").unwrap().read(consumer, 1, false, number);
        }
    }
}

/// Makes a change that depends only on the seed and on the contents.
pub(crate) fn change(object: &mut Object, seed: u64) {
    let mut random = Rng::with_seed(seed);
    let len = object.as_ref().len();
    let (at, step) = (random.usize(..=len), random.u8(..16));
    let name = &at.to_string().into_bytes();
    match (object, step) {
        (object, 0..5) => add(object, random.u64(..2 * len as u64 + 9), 0),
        (object, 5) => add(object, at as u64, random.usize(..6000)),
        (Object::List(list), 6) => _ = list.trim(at / 50..len),
        (Object::List(list), 7..10) => _ = list.set(at, name),
        (Object::List(list), 10..13) => list.insert(at, name),
        (Object::List(list), _) => _ = list.pop(End::Right, 1, |_| {}),
        (Object::Set(set), _) => _ = set.remove(name),
        (Object::Hash(hash), 6) => _ = hash.expire_due(at as u64 / 8, usize::MAX, |_| {}),
        (Object::Hash(hash), 7..11) => _ = hash.set_expiry(name, Some(random.u64(1..9999)), 0),
        (Object::Hash(hash), _) => _ = hash.remove(name, 0),
        (Object::Zset(zset), 6) => zset.remove_range(at..len.min(at + 40)),
        (Object::Zset(zset), 7) => zset.clean_up(),
        (Object::Zset(zset), _) => _ = zset.remove(name),
        (Object::Stream(stream), _) => change_stream(stream, at as u64, name, &mut random),
    }
}

fn change_stream(stream: &mut Stream, at: u64, name: &[u8], random: &mut Rng) {
    let (id, len) = (Id::new(at, 0), stream.log.len() as u64);
    let group = random.choice([&b"g"[..], b"g", b"", b"7"]).unwrap();
    stream.add_group(group, id, random.bool().then(|| random.i64(..)));
    let mut group = stream.group_mut(group).unwrap();
    match random.u8(..20) {
        0 => _ = stream.trim(Keep::Last(len - at / 50), None),
        1 => _ = stream.remove_group(b"7"),
        2 => _ = stream.log.set_last(Id::new(2 * at, 5), Some(1 << 40), None),
        3 => stream.clean_up(),
        4..7 => _ = stream.log.delete(id),
        7 => _ = group.remove_consumer(b"reader"),
        8 => _ = group.remove_consumer(name),
        9..12 => _ = group.read(b"reader", 20, random.bool(), random.u64(..)),
        12..16 => _ = group.claim(name, [id].into_iter(), Claim::default(), random.u64(..)),
        _ => _ = group.acknowledge(id),
    }
}

/// Returns the encoding and the contents as lines, sorted where the order is arbitrary.
pub(crate) fn contents(object: &Object) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut lines = vec![format!("{} of {}", object.as_ref().encoding(), object.as_ref().len())];
    match object.as_ref() {
        Collection::List(list) => lines.extend(list.iter(0..list.len()).map(text)),
        Collection::Set(set) => {
            lines.extend(set.iter().map(text));
            lines[1..].sort();
        }
        Collection::Hash(hash) => {
            assert_eq!(hash.next_expiry(), hash.iter(0).filter_map(|it| it.expires_at).min());
            for Entry { field, value, expires_at } in hash.iter(0) {
                lines.push(format!("{} {} {expires_at:?}", text(field), text(value)));
            }
            lines[1..].sort();
        }
        Collection::Zset(zset) => {
            for (member, score) in zset.iter(0..zset.len()) {
                assert_eq!(zset.score(member), Some(score));
                lines.push(format!("{} {score:?}", text(member)));
            }
        }
        Collection::Stream(stream) => {
            let log = &stream.log;
            let (first, last, deleted) = (log.first_id(), log.last_id(), log.max_deleted_id());
            lines.push(format!("{first} {last} {deleted} {}", log.added()));
            for entry in log.range(Id::ZERO, Id::MAX) {
                for (name, value) in entry.fields() {
                    lines.push(format!("{} {} {}", entry.id, text(name), text(&value)));
                }
            }
            for group in stream.groups() {
                let (name, read) = (text(group.name()), group.entries_read());
                lines.push(format!("{name} {} {read:?}", group.last_id()));
                for it in group.consumers() {
                    lines.push(format!(
                        "{} {} {:?} {}",
                        text(it.name),
                        it.seen,
                        it.active,
                        it.pending
                    ));
                }
                for it in group.pending(Id::ZERO) {
                    lines.push(format!("{} {} {} {}", it.id, text(it.consumer), it.time, it.count));
                }
            }
        }
    }
    lines
}
