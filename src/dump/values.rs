//! Reads collections in all formats of redis-server and Valkey.

use super::read::{Reader, Text};
use super::{Limits, Refusal, Unreadable, kind, packed, streams};
use crate::collections::hash::Entry;
use crate::collections::{End, Filling, Hash, List, Object, Set, Zset, double};
use crate::resp::parse_int;

/// A list node that is a single element of any size.
pub(super) const PLAIN: u64 = 1;
/// A list node that is a listpack.
const PACKED: u64 = 2;
/// How the names of a hash stand before its values: in a listpack, or as strings after their number.
pub(super) const NAMES_PACKED: u64 = 0;
pub(super) const NAMES_PLAIN: u64 = 1;
pub(super) const PATH_HASH: &str = "a path hash (PHSET)";
pub(super) const ROARING: &str = "a Roaring bitmap (BITCONVERT)";
pub(super) const EXPIRING_MEMBERS: &str = "a set with members that expire (SEXPIRE)";
pub(super) const GCRA: &str = "the state of a rate limit (GCRA)";
/// Upper bound for the expiry times of fields.
const EXPIRY_END: u64 = 1 << 48;

/// An element that was read.
type Item<'a> = Result<Text<'a>, Unreadable>;

/// Reads a collection of this format.
pub(super) fn object(kind: u8, reader: &mut Reader<'_>, limits: Limits) -> Result<Object, Refusal> {
    let object = match kind {
        kind::LIST | kind::LIST_ZIPLIST | kind::LIST_QUICKLIST | kind::LIST_QUICKLIST_2 => {
            Object::List(list(kind, reader)?)
        }
        kind::SET => Object::Set(set(reader.strings(1)?, limits)?),
        kind::SET_INTSET => Object::Set(set(packed::intset(&reader.string()?)?, limits)?),
        kind::SET_LISTPACK => Object::Set(set(packed::listpack(&reader.string()?)?, limits)?),
        kind::ZSET | kind::ZSET_2 => Object::Zset(plain_zset(kind, reader, limits)?),
        kind::ZSET_ZIPLIST => Object::Zset(zset(packed::ziplist(&reader.string()?)?, limits)?),
        kind::ZSET_LISTPACK => Object::Zset(zset(packed::listpack(&reader.string()?)?, limits)?),
        kind::HASH => Object::Hash(hash(reader.strings(2)?, limits)?),
        kind::HASH_ZIPMAP => Object::Hash(hash(packed::zipmap(&reader.string()?), limits)?),
        kind::HASH_ZIPLIST => Object::Hash(hash(packed::ziplist(&reader.string()?)?, limits)?),
        kind::HASH_LISTPACK => Object::Hash(hash(packed::listpack(&reader.string()?)?, limits)?),
        kind::HASH_EXPIRING => Object::Hash(expiring(reader, limits)?),
        kind::HASH_LISTPACK_EXPIRING => Object::Hash(packed_expiring(reader, limits)?),
        kind::STREAM | kind::STREAM_2 | kind::STREAM_3 | kind::STREAM_4 | kind::STREAM_5 => {
            Object::Stream(streams::read(kind, reader, limits.bytes)?.into())
        }
        kind::HASH_NAMED | kind::HASH_NAMED_LISTPACK => Object::Hash(named(kind, reader, limits)?),
        kind::SET_EXPIRING | kind::SET_LISTPACK_EXPIRING => {
            Object::Set(lasting_set(kind, reader, limits)?)
        }
        kind::ROARING_BITMAP => return Err(Refusal::Unsupported(ROARING)),
        kind::RATE_LIMIT => return Err(Refusal::Unsupported(GCRA)),
        kind::ARRAY => return Err(Refusal::Unsupported("an array (ARSET)")),
        _ => return Err(Unreadable::Content.into()),
    };
    unless_vacant(object)
}

/// Reads a collection in a format that only Valkey has: a hash of fields, values and times, -1 for none.
pub(super) fn of_valkey(
    kind: u8,
    reader: &mut Reader<'_>,
    limits: Limits,
) -> Result<Object, Refusal> {
    if kind == kind::VALKEY_PATH_HASH {
        return Err(Refusal::Unsupported(PATH_HASH));
    }
    if kind != kind::VALKEY_HASH_EXPIRING {
        return Err(Unreadable::Content.into());
    }
    let mut hash = <(Hash, Filling)>::default();
    for _ in 0..reader.number()? {
        let (field, value) = (reader.string()?, reader.string()?);
        let expires_at = match reader.time()? {
            u64::MAX => 0,
            time if time < EXPIRY_END => time.max(1),
            _ => return Err(Refusal::Unsupported("a field that expires after the year 10000")),
        };
        put(&mut hash, &field, &value, expires_at, limits)?;
    }
    unless_vacant(Object::Hash(hash.0))
}

fn unless_vacant(object: Object) -> Result<Object, Refusal> {
    if object.is_vacant() { Err(Unreadable::Content.into()) } else { Ok(object) }
}

fn list(kind: u8, reader: &mut Reader<'_>) -> Result<List, Unreadable> {
    let mut list = List::new();
    match kind {
        kind::LIST => extend(&mut list, reader.strings(1)?)?,
        kind::LIST_ZIPLIST => extend(&mut list, packed::ziplist(&reader.string()?)?)?,
        _ => {
            for _ in 0..reader.number()? {
                let is_old = kind == kind::LIST_QUICKLIST;
                let container = if is_old { None } else { Some(reader.number()?) };
                let node = reader.string()?;
                match container {
                    None => extend(&mut list, packed::ziplist(&node)?)?,
                    Some(PACKED) => extend(&mut list, packed::listpack(&node)?)?,
                    Some(PLAIN) => list.push(End::Right, [&*node]),
                    Some(_) => return Err(Unreadable::Content),
                }
            }
        }
    }
    Ok(list)
}

/// Appends elements to a list.
pub(super) fn extend<'a>(
    list: &mut List,
    elements: impl Iterator<Item = Item<'a>>,
) -> Result<(), Unreadable> {
    let mut result = Ok(());
    list.push(End::Right, elements.map_while(|it| it.map_err(|error| result = Err(error)).ok()));
    result
}

/// Reads a set whose encoding has an expiry time for each member. All of those must be 0, which means none.
fn lasting_set(kind: u8, reader: &mut Reader<'_>, limits: Limits) -> Result<Set, Refusal> {
    let (_earliest, mut set) = (reader.time()?, Set::new());
    let mut add = |member: &[u8], expires: bool| match expires {
        true => Err(Refusal::Unsupported(EXPIRING_MEMBERS)),
        false if set.add(member, limits.intset) => Ok(()),
        false => Err(Unreadable::Content.into()),
    };
    if kind == kind::SET_EXPIRING {
        for _ in 0..reader.number()? {
            let expires = reader.number()? != 0;
            add(&reader.string()?, expires)?;
        }
    } else {
        let bytes = reader.string()?;
        let mut elements = packed::listpack(&bytes)?;
        while let Some(member) = elements.next() {
            let time = elements.next().unwrap_or(Err(Unreadable::Content))?;
            add(&member?, *time != *b"0")?;
        }
    }
    Ok(set)
}

fn set<'a>(members: impl Iterator<Item = Item<'a>>, limits: Limits) -> Result<Set, Unreadable> {
    let (mut set, mut filling) = (Set::new(), Filling::default());
    for member in members {
        if !filling.add(&mut set, &member?, limits.intset) {
            return Err(Unreadable::Content);
        }
    }
    Ok(set)
}

/// Reads alternating members and scores.
fn zset<'a>(
    mut elements: impl Iterator<Item = Item<'a>>,
    limits: Limits,
) -> Result<Zset, Unreadable> {
    let mut zset = <(Zset, Filling)>::default();
    while let Some(member) = elements.next() {
        let score = elements.next().unwrap_or(Err(Unreadable::Content))?;
        add(&mut zset, &member?, double::parse(&score), limits)?;
    }
    Ok(zset.0)
}

/// Adds a member, which must be new and have a valid score.
fn add(
    (zset, filling): &mut (Zset, Filling),
    member: &[u8],
    score: Option<f64>,
    limits: Limits,
) -> Result<(), Unreadable> {
    let score = score.ok_or(Unreadable::Content)?;
    if filling.score(zset, (member, score), limits.zset) {
        Ok(())
    } else {
        Err(Unreadable::Content)
    }
}

fn plain_zset(kind: u8, reader: &mut Reader<'_>, mut limits: Limits) -> Result<Zset, Unreadable> {
    let (mut zset, count) = (<(Zset, Filling)>::default(), reader.number()?);
    if count > limits.zset.entries as u64 {
        // It is a skiplist from the first member on, which keeps scores of -0.
        limits.zset.entries = 0;
    }
    for _ in 0..count {
        let member = reader.string()?;
        let score = match kind {
            kind::ZSET_2 => Some(f64::from_le_bytes(reader.array()?)),
            // As text after its length, or a special value.
            _ => match reader.byte()? {
                0xfd => None,
                0xfe => Some(f64::INFINITY),
                0xff => Some(f64::NEG_INFINITY),
                len => double::parse(reader.bytes(len.into())?),
            },
        };
        add(&mut zset, &member, score, limits)?;
    }
    Ok(zset.0)
}

/// Reads alternating fields and values.
fn hash<'a>(
    mut elements: impl Iterator<Item = Item<'a>>,
    limits: Limits,
) -> Result<Hash, Unreadable> {
    let mut hash = <(Hash, Filling)>::default();
    while let Some(field) = elements.next() {
        let value = elements.next().unwrap_or(Err(Unreadable::Content))?;
        put(&mut hash, &field?, &value, 0, limits)?;
    }
    Ok(hash.0)
}

/// Reads a hash whose names all precede its values. A listpack of values begins with the id of a template.
fn named(kind: u8, reader: &mut Reader<'_>, limits: Limits) -> Result<Hash, Unreadable> {
    // A list takes little more memory than the names do in the payload.
    let mut names = List::new();
    match reader.number()? {
        NAMES_PACKED => extend(&mut names, packed::listpack(&reader.string()?)?)?,
        NAMES_PLAIN => extend(&mut names, reader.strings(1)?)?,
        _ => return Err(Unreadable::Content),
    }
    let names = names.as_ref().iter(0..names.as_ref().len()).map(|name| Ok(Text::Slice(name)));
    if kind == kind::HASH_NAMED {
        return hash(names.flat_map(|name| [name, reader.string()]), limits);
    }
    let listpack = reader.string()?;
    let mut values = packed::listpack(&listpack)?;
    let mut next = || values.next().unwrap_or(Err(Unreadable::Content));
    next()?;
    let hash = hash(names.flat_map(|name| [name, next()]), limits)?;
    if values.next().is_none() { Ok(hash) } else { Err(Unreadable::Content) }
}

/// Adds a field, which must be new. `expires_at` is 0 if it does not expire.
fn put(
    (hash, filling): &mut (Hash, Filling),
    field: &[u8],
    value: &[u8],
    expires_at: u64,
    limits: Limits,
) -> Result<(), Unreadable> {
    let entry = Entry { field, value, expires_at: Some(expires_at).filter(|&time| time > 0) };
    if expires_at < EXPIRY_END && filling.set(hash, entry, limits.hash) {
        Ok(())
    } else {
        Err(Unreadable::Content)
    }
}

/// Reads a hash with expiring fields: each has the difference to the earliest time plus 1, or 0 if it does not expire.
fn expiring(reader: &mut Reader<'_>, limits: Limits) -> Result<Hash, Unreadable> {
    let (first, mut hash) = (reader.time()?, <(Hash, Filling)>::default());
    for _ in 0..reader.number()? {
        let expires_at = match reader.number()? {
            0 => 0,
            distance => first.saturating_add(distance - 1),
        };
        let (field, value) = (reader.string()?, reader.string()?);
        put(&mut hash, &field, &value, expires_at, limits)?;
    }
    Ok(hash.0)
}

/// Reads a hash with expiring fields from a listpack of fields, values and times.
fn packed_expiring(reader: &mut Reader<'_>, limits: Limits) -> Result<Hash, Unreadable> {
    reader.time()?;
    let (bytes, mut hash) = (reader.string()?, <(Hash, Filling)>::default());
    let mut elements = packed::listpack(&bytes)?;
    while let Some(field) = elements.next() {
        let mut next = || elements.next().unwrap_or(Err(Unreadable::Content));
        let (value, time) = (next()?, next()?);
        let time = parse_int(&time).and_then(|time| u64::try_from(time).ok());
        put(&mut hash, &field?, &value, time.ok_or(Unreadable::Content)?, limits)?;
    }
    Ok(hash.0)
}
