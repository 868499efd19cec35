//! Finds the end of a value, which a file does not state. That includes values that Larder cannot hold.

use super::Fault;
use super::input::Input;
use crate::dump::kind::*;
use std::io::BufRead;

/// Sizes of a time or a double, and of the id of a stream's entry.
const WORD: u64 = 8;
const ID: u64 = 16;

/// What has been read.
pub(super) enum Extent {
    Value,
    /// A collection without elements.
    Empty,
    /// It has what the text names.
    Unsupported(&'static str),
}

/// Reads a value of this type.
pub(super) fn value<R: BufRead>(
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
        _ if is_valkey && kind > STREAM_3 => return Err(Fault::Type(kind)),
        STRING
        | HASH_ZIPMAP
        | LIST_ZIPLIST
        | SET_INTSET
        | ZSET_ZIPLIST
        | HASH_ZIPLIST
        | HASH_LISTPACK
        | ZSET_LISTPACK
        | SET_LISTPACK
        | HASH_LISTPACK_EXPIRING => {
            return input.string().map(|()| Extent::Value);
        }
        LIST | SET | LIST_QUICKLIST => input.each(Input::string)?,
        LIST_QUICKLIST_2 => input.each(|input| input.number().and_then(|_| input.string()))?,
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
            input.number()?;
            return module(input)
                .map(|()| Extent::Unsupported("a vector set or a value of a module"));
        }
        ARRAY => return array(input).map(|()| Extent::Unsupported("an array (ARSET)")),
        _ => return Err(Fault::Type(kind)),
    };
    Ok(if count == 0 { Extent::Empty } else { Extent::Value })
}

/// `dump/streams.rs` says what these numbers and strings mean.
fn stream<R: BufRead>(input: &mut Input<R>, kind: u8) -> Result<Extent, Fault> {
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
        if kind >= STREAM_5 && group.each(|released| released.pass(ID))? > 0 {
            extent = Extent::Unsupported("entries released by XNACK");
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

/// Reads what a module has written: integers, floats, doubles and strings, each after a tag.
pub(super) fn module<R: BufRead>(input: &mut Input<R>) -> Result<(), Fault> {
    loop {
        input.forget();
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => input.numbers(1)?,
            3 => input.pass(4)?,
            4 => input.pass(WORD)?,
            5 => input.string()?,
            _ => return Err(Fault::Invalid),
        }
    }
}

/// Reads an array: a count, the optional position of ARINSERT, and elements with an index and a tag.
fn array<R: BufRead>(input: &mut Input<R>) -> Result<(), Fault> {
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
