//! Finds the end of a value, which a file does not state. That includes values that Larder cannot hold.

use super::Fault;
use super::input::Input;
use crate::dump::kind::*;
use crate::dump::modules;
use crate::dump::packed::listpack;
use crate::dump::peek::Peek;
use crate::dump::values::{
    EXPIRING_MEMBERS, GCRA, NAMES_PACKED, NAMES_PLAIN, PATH_HASH, PLAIN, ROARING,
};

/// Sizes of a time or a double, and of the id of a stream's entry.
const WORD: u64 = 8;
const ID: u64 = 16;
/// Sizes of the packed encodings without elements.
const EMPTY_ZIPMAP: u64 = 2;
const EMPTY_LISTPACK: u64 = 7;
const EMPTY_INTSET: u64 = 8;
const EMPTY_ZIPLIST: u64 = 11;

/// What has been read.
pub(super) enum Extent {
    Value,
    /// A collection without elements.
    Empty,
    /// It has what the text names.
    Unsupported(&'static str),
}

/// Reads a value of this type.
pub(super) fn value<R: Peek>(
    input: &mut Input<R>,
    kind: u8,
    is_valkey: bool,
) -> Result<Extent, Fault> {
    let pair = |input: &mut Input<R>| input.string().and_then(|()| input.string());
    if !is_valkey && matches!(kind, HASH_EXPIRING | HASH_LISTPACK_EXPIRING) {
        input.pass(WORD)?;
    }
    let count = match kind {
        VALKEY_HASH_EXPIRING if is_valkey => {
            input.each(|input| pair(input).and_then(|()| input.pass(WORD)))?
        }
        VALKEY_PATH_HASH if is_valkey => {
            let paths = input.each(|path| {
                path.forget();
                path.string().and_then(|()| path.each(pair)).map(drop)
            })?;
            return Ok(if paths == 0 { Extent::Empty } else { Extent::Unsupported(PATH_HASH) });
        }
        _ if is_valkey && kind > STREAM_3 => return Err(Fault::Type(kind)),
        STRING => return input.string().map(|()| Extent::Value),
        HASH_ZIPMAP => filled(input, EMPTY_ZIPMAP)?,
        SET_INTSET => filled(input, EMPTY_INTSET)?,
        LIST_ZIPLIST | ZSET_ZIPLIST | HASH_ZIPLIST => filled(input, EMPTY_ZIPLIST)?,
        HASH_LISTPACK | ZSET_LISTPACK | SET_LISTPACK | HASH_LISTPACK_EXPIRING => {
            filled(input, EMPTY_LISTPACK)?
        }
        LIST | SET => input.each(Input::string)?,
        LIST_QUICKLIST | LIST_QUICKLIST_2 => {
            let mut nodes = 0;
            input.each(|input| {
                nodes += match kind {
                    LIST_QUICKLIST => filled(input, EMPTY_ZIPLIST)?,
                    _ if input.number()? == PLAIN => input.string().map(|()| 1)?,
                    _ => filled(input, EMPTY_LISTPACK)?,
                };
                Ok(())
            })?;
            nodes
        }
        HASH => input.each(pair)?,
        HASH_EXPIRING => input.each(|input| input.number().and_then(|_| pair(input)))?,
        ZSET_2 => input.each(|input| input.string().and_then(|()| input.pass(WORD)))?,
        ZSET => input.each(|input| {
            input.string()?;
            // The three greatest lengths stand for scores that are not finite.
            let len = input.byte()?;
            input.pass(if len < 0xfd { len.into() } else { 0 })
        })?,
        STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => return stream(input, kind),
        MODULE => {
            let unsupported = modules::registered(input.number()?).err();
            module(input, unsupported.is_none())?;
            return Ok(unsupported.map_or(Extent::Value, Extent::Unsupported));
        }
        HASH_NAMED | HASH_NAMED_LISTPACK => {
            let names = match input.number()? {
                NAMES_PLAIN => input.each(Input::string)?,
                NAMES_PACKED => listpack(&input.text()?)
                    .map_err(|_| Fault::Invalid)?
                    .map_while(Result::ok)
                    .count() as u64,
                _ => return Err(Fault::Invalid),
            };
            (0..if kind == HASH_NAMED { names } else { 1 }).try_for_each(|_| input.string())?;
            return Ok(Extent::Value);
        }
        SET_EXPIRING | SET_LISTPACK_EXPIRING => return expiring_set(input, kind),
        ROARING_BITMAP => {
            input.numbers(1)?;
            return input.string().map(|()| Extent::Unsupported(ROARING));
        }
        RATE_LIMIT => return input.numbers(1).map(|()| Extent::Unsupported(GCRA)),
        ARRAY => return array(input).map(|()| Extent::Unsupported("an array (ARSET)")),
        _ => return Err(Fault::Type(kind)),
    };
    Ok(if count == 0 { Extent::Empty } else { Extent::Value })
}

/// Reads a packed encoding. Returns 1 if it has elements, and else 0.
fn filled<R: Peek>(input: &mut Input<R>, empty_bytes: u64) -> Result<u64, Fault> {
    Ok(u64::from(input.string_len()? != Some(empty_bytes)))
}

/// Reads a set with an expiry time for each member, after the earliest of them. The time 0 means none.
fn expiring_set<R: Peek>(input: &mut Input<R>, kind: u8) -> Result<Extent, Fault> {
    input.pass(WORD)?;
    let (mut members, mut expires) = (0, false);
    if kind == SET_EXPIRING {
        members = input.each(|member| {
            expires |= member.number()? != 0;
            member.string()
        })?;
    } else {
        let bytes = input.text()?;
        for time in listpack(&bytes).map_err(|_| Fault::Invalid)?.skip(1).step_by(2) {
            expires |= *time.map_err(|_| Fault::Invalid)? != *b"0";
            members += 1;
        }
    }
    Ok(match members {
        0 => Extent::Empty,
        _ if expires => Extent::Unsupported(EXPIRING_MEMBERS),
        _ => Extent::Value,
    })
}

/// `dump/streams.rs` says what these numbers and strings mean.
fn stream<R: Peek>(input: &mut Input<R>, kind: u8) -> Result<Extent, Fault> {
    let mut extent = Extent::Value;
    input.each(|block| block.string().and_then(|()| block.string()))?;
    input.numbers(if kind == STREAM { 3 } else { 8 })?;
    input.each(|group| {
        group.string()?;
        group.numbers(if kind == STREAM { 2 } else { 3 })?;
        group.each(|pending| pending.pass(ID + WORD).and_then(|()| pending.numbers(1)))?;
        group.each(|consumer| {
            consumer.string()?;
            consumer.pass(if kind >= STREAM_3 { 2 * WORD } else { WORD })?;
            consumer.each(|pending| pending.pass(ID)).map(drop)
        })?;
        if kind >= STREAM_5 {
            group.each(|released| released.pass(ID))?;
        }
        Ok(())
    })?;
    if kind >= STREAM_4 {
        input.numbers(2)?;
        input.each(|producer| {
            producer.string()?;
            if producer.each(|id| id.string().and_then(|()| id.numbers(2)))? > 0 {
                extent = Extent::Unsupported("ids remembered by XADD IDMP");
            }
            Ok(())
        })?;
        input.numbers(2)?;
    }
    Ok(extent)
}

/// Reads the fields that a module has written. They take no memory unless they are kept.
pub(super) fn module<R: Peek>(input: &mut Input<R>, is_kept: bool) -> Result<(), Fault> {
    loop {
        if !is_kept {
            input.forget();
        }
        match input.number()? {
            modules::END => return Ok(()),
            modules::SIGNED | modules::UNSIGNED => input.numbers(1)?,
            modules::FLOAT => input.pass(4)?,
            modules::DOUBLE => input.pass(WORD)?,
            modules::STRING => input.string()?,
            _ => return Err(Fault::Invalid),
        }
    }
}

/// Reads an array: a count, the optional position of ARINSERT, and elements with an index and a tag.
fn array<R: Peek>(input: &mut Input<R>) -> Result<(), Fault> {
    let count = input.number()?;
    if input.number()? != 0 {
        input.number()?;
    }
    (0..count).try_for_each(|_| {
        input.forget();
        match (input.number()?, input.number()?) {
            (_, 0 | 3) => input.string(),
            (_, 1 | 2) => input.pass(WORD),
            _ => Err(Fault::Invalid),
        }
    })
}
