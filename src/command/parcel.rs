//! LARDER FETCH, COMPUTE and PUT, by which a coordinator executes a command whose keys are on several nodes.
//!
//! A whole value travels as a parcel. Unlike a payload of DUMP, it keeps the deadline and the encoding, and tells how
//! much memory it needs: a [`Header`], then the value as a single part (`dump/portions.rs`).

use super::admin::larder::number;
use super::cold::fetches_cold;
use super::columns::Across;
use super::index::Index;
use super::row::Context;
use crate::collections::Collection;
use crate::dump::{Assembly, Limits, OwnedValue, append_shifted};
use crate::resp::{Args, Error, Output, Reply};
use crate::state::Server;
use crate::stats::clock::{SHIFT_MIN_MS, shifted, stepped_ms};
use crate::store::{
    Access, Counting, Expiry, Form, KeyView, Keyspace, LazyValue, Leaves, Policy, Store, ValueRef,
    ValueType,
};
use bytes::{Buf, BufMut, Bytes};

const DAMAGED: Error = Error::new("ERR Bad data format");
/// The forms by their numbers. Release 0.4.0 knows only the first four, so the others are sent as the one that it would have
/// used, with [`OTHER_FORM`] in place of the frequency.
const FORMS: [Form; 6] =
    [Form::Natural, Form::Raw, Form::Embedded, Form::Single, Form::Counted, Form::Separate];
/// Says that the form is four further in that list. Like `u16::MAX`, it is no frequency.
const OTHER_FORM: u16 = u16::MAX - 1;

struct Header {
    /// The sender's Unix time; 0 in a scratch store.
    sent_at: u64,
    /// 0 if it does not expire.
    expires_at: u64,
    memory: usize,
    form: Form,
    frequency: Option<u8>,
}

fn pack(view: &KeyView<'_>, frequency: Option<u8>, now: u64) -> Bytes {
    let (mut parcel, stepped_ms) = (Vec::new(), stepped_ms());
    parcel.put_u64(shifted(now, stepped_ms));
    parcel.put_u64(shifted(view.expires_at.unwrap_or(0), stepped_ms));
    parcel.put_u32(u32::try_from(view.charged).unwrap_or(u32::MAX));
    let form = FORMS.iter().position(|&form| form == view.form).unwrap_or(0) as u8;
    parcel.put_u8(form % 4);
    parcel.put_u16(frequency.map_or(if form < 4 { u16::MAX } else { OTHER_FORM }, u16::from));
    append_shifted(&mut parcel, view.value, stepped_ms);
    parcel.into()
}

/// Returns the parcel of a key, if it exists.
pub(crate) fn parcel_of(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Option<Bytes> {
    let now = keyspace.now;
    keyspace.view(key, Access::Measure).map(|view| pack(&view, None, now))
}

fn unpack(mut parcel: &[u8]) -> Option<(Header, &[u8])> {
    let sent_at = u64::try_from(parcel.try_get_i64().ok()?).ok()?;
    let expires_at = u64::try_from(parcel.try_get_i64().ok()?).ok()?;
    let memory = parcel.try_get_u32().ok()? as usize;
    let (form, frequency) = (parcel.try_get_u8().ok()?, parcel.try_get_u16().ok()?);
    let form = *FORMS.get(usize::from(form) + if frequency == OTHER_FORM { 4 } else { 0 })?;
    let header =
        Header { sent_at, expires_at, memory, form, frequency: u8::try_from(frequency).ok() };
    Some((header, parcel))
}

/// Returns the string or element that FETCH asks for, if the value is of the right type and has it.
fn element(value: ValueRef<'_>, what: &[u8], name: &[u8], now: u64) -> Option<Bytes> {
    let collection = match value {
        ValueRef::Str(string) => return (what == b"STRING").then(|| string.to_bytes()),
        ValueRef::Collection(collection) => collection,
        ValueRef::Extension(_) => return None,
    };
    let found = match (what, collection) {
        (b"FIELD", Collection::Hash(hash)) => hash.get(name, now).map(|entry| entry.value),
        (b"MEMBER", Collection::Set(set)) => set.contains(name).then_some(&b""[..]),
        (b"LEFT", Collection::List(list)) => list.get(0),
        (b"RIGHT", Collection::List(list)) => list.get(list.len().checked_sub(1)?),
        _ => None,
    };
    found.map(Bytes::copy_from_slice)
}

/// `LARDER FETCH key bytes what [name]`. Replies with null if the key does not exist. Otherwise with its type, the size
/// of what was asked for, and that itself: null if it is missing, or larger than `bytes`. RESIDENT is the same as KEY, but
/// leaves out a value that is on disk.
pub(super) fn fetch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (bytes_max, what, now) = (number(args.at(3))?, args.at(4).to_ascii_uppercase(), cx.now());
    // Only what the client's command reads counts as a hit or a miss.
    let access = match (&what[..], args.len()) {
        (b"VALUE" | b"STRING", 5) | (b"FIELD", 6) => Access::Read,
        (b"KEY" | b"RESIDENT" | b"TYPE" | b"LEFT" | b"RIGHT", 5) | (b"MEMBER", 6) => {
            Access::Measure
        }
        _ => return Err(Error::SYNTAX),
    };
    if !fetches_cold(args)
        && cx.keyspace.store().is_some_and(|store| store.tier.is_in_use())
        && let Some(outline) = cx.keyspace.outline(args.at(2), access)
        && matches!(outline.value, LazyValue::Cold(_))
    {
        let bytes = if what == b"TYPE" { 0 } else { outline.charged };
        describe(reply, outline.value.kind(), bytes, None);
        return Ok(());
    }
    let Some(view) = cx.keyspace.view(args.at(2), access) else {
        reply.null();
        return Ok(());
    };
    let fits = |bytes: usize| bytes as u64 <= bytes_max;
    let (bytes, content) = if matches!(&what[..], b"VALUE" | b"KEY" | b"RESIDENT") {
        let frequency = view.frequency.filter(|_| what != b"VALUE");
        (view.charged, fits(view.charged).then(|| pack(&view, frequency, now)))
    } else {
        let found = element(view.value, &what, args.get(5).unwrap_or_default(), now);
        (found.as_ref().map_or(0, Bytes::len), found.filter(|found| fits(found.len())))
    };
    describe(reply, view.value.kind(), bytes, content);
    Ok(())
}

fn describe(reply: &mut Reply<'_>, kind: ValueType, bytes: usize, content: Option<Bytes>) {
    reply.array(3);
    reply.simple(kind.name());
    reply.int(bytes as i64);
    match content {
        Some(content) => reply.bulk_shared(&content),
        None => reply.null(),
    }
}

/// `LARDER COMPUTE key command argument...`, which counts as no read. A command that reads the key gets its usual reply. One
/// that stores a result works on a clone of the key, and gets two replies: its own, and that of FETCH for the result.
pub(super) fn compute(
    index: &'static Index,
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    thread_local! {
        /// Empty between commands.
        static SCRATCH: Store = Store::new(0, Policy::NoEviction);
    }
    let (key, args) = (args.at(2), args.inner(3));
    let found = index.lookup(args)?;
    if found.row.is_plain_read() && found.is_single_key && args.at(1) == key {
        let counting = std::mem::replace(&mut cx.keyspace.counting, Counting::Nowhere);
        let done = (found.row.run.handler)(cx, args, reply);
        cx.keyspace.counting = counting;
        return done;
    }
    let stores = matches!(found.across, Across::Store { .. });
    let destination = found.row.destination(args).filter(|_| stores).ok_or(Error::SYNTAX)?;
    SCRATCH.with(|scratch| {
        let (mut keyspace, mut own) = (scratch.lock_all(0, cx.now()), Output::default());
        cx.keyspace.thaw(key).into_iter().for_each(|value| keyspace.put_back(key, value));
        let mut inner = Context::new(cx.server, cx.session, &mut keyspace);
        let done =
            (found.row.run.handler)(&mut inner, args, &mut Reply::new(&mut own, reply.proto));
        if done.is_ok() {
            reply.array(2);
            reply.out.append(&mut own);
            let now = keyspace.now;
            match keyspace.view(destination, Access::Measure) {
                Some(it) => {
                    describe(reply, it.value.kind(), it.charged, Some(pack(&it, None, now)))
                }
                None => reply.null(),
            }
        }
        [key, destination].into_iter().for_each(|key| drop(keyspace.take_out(key)));
        done
    })
}

/// `LARDER PUT key parcel`.
pub(super) fn put(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, (header, part)) = (args.at(2), unpack(args.at(3)).ok_or(DAMAGED)?);
    let (now, stepped_ms) = (cx.now(), stepped_ms());
    let is_skewed = now.min(header.sent_at) > 0
        && shifted(now, stepped_ms).abs_diff(header.sent_at) >= SHIFT_MIN_MS as u64;
    let shift_ms = if is_skewed { now as i64 - header.sent_at as i64 } else { -stepped_ms };
    let mut assembly =
        Assembly::new(Limits { bytes: u32::MAX as usize, ..Limits::default() }, shift_ms);
    assembly.add(part).map_err(|_| DAMAGED)?;
    let value = assembly.finish().map_err(|_| DAMAGED)?;
    let expires_at = shifted(header.expires_at, shift_ms);
    let form = value.value().string().ok().map(|_| header.form);
    cx.keyspace.make_room_for(key, Leaves::of(form, expires_at != 0), key.len() + value.bytes())?;
    match value {
        _ if (1..=cx.now()).contains(&expires_at) => _ = cx.keyspace.remove(key),
        OwnedValue::Str(string) => {
            let expiry = if expires_at == 0 { Expiry::Never } else { Expiry::At(expires_at) };
            cx.keyspace.put_as(key, (&string).into(), expiry, header.form)?;
        }
        OwnedValue::Object(object) => cx.keyspace.put_any(key, object, expires_at)?,
    }
    if header.frequency.is_some() {
        cx.keyspace.note_uses(key, None, header.frequency);
    }
    reply.ok();
    Ok(())
}

pub(super) fn put_growth(_: &Server, _: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    unpack(args.at(3)).map_or(0, |(header, part)| header.memory.saturating_sub(part.len()))
}
