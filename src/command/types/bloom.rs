//! The commands for Bloom filters.

use super::extensions::{make_room, put};
use crate::command::options::{float, int, key, upper};
use crate::command::row::Context;
use crate::extensions::bloom::{BYTES_MAX, Filter, Full, Shape};
use crate::extensions::{Extension, ExtensionRef, LoadError};
use crate::resp::{Args, Error, Proto, Reply, parse_int};
use crate::state::Server;
use crate::store::{Classes, Effect, Keyspace};
use smallvec::SmallVec;

/// The limits of RedisBloom, which also lowers a higher error rate to this one.
const CAPACITY_MAX: i64 = 1 << 30;
const EXPANSION_MAX: i64 = 32768;
const ERROR_RATE_MAX: f64 = 0.25;
/// Maximum size of a reply to BF.SCANDUMP.
const CHUNK_BYTES: usize = 16 << 20;
/// What BF.INFO adds to the bitmaps, as in Redis. MEMORY USAGE has the exact size.
const FILTER_BYTES: usize = 32;
const LAYER_BYTES: usize = 64;

/// Clients look for these texts.
const NOT_FOUND: Error = Error::new("ERR not found");
const EXISTS: Error = Error::new("ERR item exists");
const BAD_CHUNK: Error = Error::new(
    "ERR received bad data: pass each iterator and chunk as BF.SCANDUMP has returned them",
);

impl From<Full> for Error {
    fn from(full: Full) -> Self {
        match full {
            Full::Fixed => Error::new("ERR non scaling filter is full"),
            Full::TooLarge => Error::from(format!(
                "ERR a Bloom filter may have {} GiB and about 1000 layers; use a higher error rate, or several keys",
                BYTES_MAX >> 30
            )),
        }
    }
}

fn error_rate(arg: Option<&[u8]>) -> Result<f64, Error> {
    let rate = arg.and_then(float).filter(|&rate| rate > 0.0 && rate < 1.0);
    Ok(rate
        .ok_or(Error::new("ERR bad error rate: it must be between 0 and 1"))?
        .min(ERROR_RATE_MAX))
}

fn bounded(arg: Option<&[u8]>, name: &str, least: i64, most: i64) -> Result<u32, Error> {
    let number = arg.and_then(parse_int).filter(|number| (least..=most).contains(number));
    number
        .map(|it| it as u32)
        .ok_or_else(|| Error::from(format!("ERR bad {name}: it must be from {least} to {most}")))
}

/// Parses the arguments of BF.RESERVE.
fn reserved(args: Args<'_>) -> Result<Filter, Error> {
    let mut shape = Shape {
        error_rate: error_rate(args.get(2))?,
        capacity: bounded(args.get(3), "capacity", 1, CAPACITY_MAX)?.into(),
        ..Shape::default()
    };
    let (mut options, mut expands) = (args.from(4), false);
    while let Some(option) = options.next() {
        match &upper(option)[..] {
            b"NONSCALING" => shape.is_fixed = true,
            b"EXPANSION" => {
                shape.expansion = bounded(options.next(), "expansion", 0, EXPANSION_MAX)?;
                expands = shape.expansion > 0;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    if expands && shape.is_fixed {
        return Err(Error::new("ERR give either NONSCALING or EXPANSION"));
    }
    Ok(Filter::new(shape)?)
}

/// A request that adds items.
#[derive(Clone, Copy)]
struct Insertion {
    /// The filter that a missing key gets, if any.
    shape: Option<Shape>,
    /// The position of the first item among the arguments.
    first: usize,
}

impl Insertion {
    fn plain() -> Self {
        Insertion { shape: Some(Shape::default()), first: 2 }
    }

    /// Parses the options of BF.INSERT.
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut shape, mut creates, mut rest) = (Shape::default(), true, args.from(2));
        loop {
            match &upper(rest.next().unwrap_or_default())[..] {
                b"CAPACITY" => {
                    shape.capacity = bounded(rest.next(), "capacity", 1, CAPACITY_MAX)?.into()
                }
                b"ERROR" => shape.error_rate = error_rate(rest.next())?,
                b"EXPANSION" => {
                    shape.expansion = bounded(rest.next(), "expansion", 0, EXPANSION_MAX)?
                }
                b"NOCREATE" => creates = false,
                b"NONSCALING" => shape.is_fixed = true,
                b"ITEMS" if rest.len() > 0 => break,
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(Insertion { shape: creates.then_some(shape), first: args.len() - rest.len() })
    }

    fn new_filter(self) -> Result<Filter, Error> {
        Ok(Filter::new(self.shape.ok_or(NOT_FOUND)?)?)
    }

    /// Returns the most memory that the request can take.
    fn growth(self, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> Result<usize, Error> {
        let items = args.from(self.first);
        match find(keyspace, args)? {
            Some(filter) => Ok(filter.growth(items)),
            None => self.new_filter().map(|new| new.heap_bytes() + new.growth(items)),
        }
    }

    /// Adds the items, up to the first one for which the filter is full. Returns whether each was new.
    fn run(
        self,
        cx: &mut Context<'_, '_>,
        args: Args<'_>,
    ) -> Result<SmallVec<Result<bool, Full>, 16>, Error> {
        if let growth @ 1.. = self.growth(cx.keyspace, args)? {
            make_room(cx, key(args), growth)?;
        }
        let mut results = SmallVec::new();
        let mut add = |filter: &mut Filter| {
            for item in args.from(self.first) {
                results.push(filter.add(item));
                if matches!(results.last(), Some(Err(_))) {
                    break;
                }
            }
            ((), Effect::of(results.contains(&Ok(true))))
        };
        if cx.keyspace.update_extension(key(args), &mut add)?.is_none() {
            let mut filter = self.new_filter()?;
            add(&mut filter);
            make_room(cx, key(args), filter.heap_bytes())?;
            put(cx, key(args), filter, 0)?;
        }
        if results.contains(&Ok(true)) {
            cx.keyspace.notify(Classes::MODULE, "bf.add", key(args));
        }
        Ok(results)
    }

    fn reply_to_each(
        self,
        cx: &mut Context<'_, '_>,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let results = self.run(cx, args)?;
        reply.array(results.len());
        for result in results {
            match result {
                Ok(is_new) => reply.boolean(is_new),
                Err(full) => reply.error(&full.into()),
            }
        }
        Ok(())
    }
}

fn find<'k>(keyspace: &'k mut Keyspace<'_>, args: Args<'_>) -> Result<Option<&'k Filter>, Error> {
    Ok(keyspace.find_extension(key(args), ExtensionRef::downcast)?)
}

fn read<'k>(cx: &'k mut Context<'_, '_>, args: Args<'_>) -> Result<Option<&'k Filter>, Error> {
    Ok(cx.keyspace.read_extension(key(args), ExtensionRef::downcast)?)
}

pub(crate) fn reserve(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let filter = reserved(args)?;
    if find(cx.keyspace, args)?.is_some() {
        return Err(EXISTS);
    }
    make_room(cx, key(args), filter.heap_bytes())?;
    put(cx, key(args), filter, 0)?;
    cx.keyspace.notify(Classes::MODULE, "bf.reserve", key(args));
    reply.ok();
    Ok(())
}

pub(crate) fn reserve_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    if keyspace.contains(key(args)) {
        0
    } else {
        reserved(args).map_or(0, |filter| filter.heap_bytes())
    }
}

pub(crate) fn add(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.boolean(Insertion::plain().run(cx, args)?[0]?);
    Ok(())
}

pub(crate) fn madd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Insertion::plain().reply_to_each(cx, args, reply)
}

pub(crate) fn add_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    Insertion::plain().growth(keyspace, args).unwrap_or(0)
}

pub(crate) fn insert(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Insertion::parse(args)?.reply_to_each(cx, args, reply)
}

pub(crate) fn insert_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    Insertion::parse(args).and_then(|it| it.growth(keyspace, args)).unwrap_or(0)
}

/// Replies for each item. As in Redis, a value of another type has no items.
pub(crate) fn exists(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let filter = read(cx, args).ok().flatten();
    args.from(2).for_each(|item| reply.boolean(filter.is_some_and(|it| it.contains(item))));
    Ok(())
}

pub(crate) fn mexists(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.array(args.len() - 2);
    exists(cx, args, reply)
}

pub(crate) fn card(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(read(cx, args)?.map_or(0, Filter::items) as i64);
    Ok(())
}

pub(crate) fn info(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    struct Fact {
        option: &'static str,
        title: &'static str,
        value: Option<u64>,
    }
    let fact = |option, title, value| Fact { option, title, value };
    let filter = read(cx, args)?.ok_or(NOT_FOUND)?;
    let layers = filter.layers();
    let size = FILTER_BYTES + layers.len() * LAYER_BYTES + filter.bitmap_bytes();
    let mut facts = vec![
        fact("CAPACITY", "Capacity", Some(layers.iter().map(|layer| layer.capacity).sum())),
        fact("SIZE", "Size", Some(size as u64)),
        fact("FILTERS", "Number of filters", Some(layers.len() as u64)),
        fact("ITEMS", "Number of items inserted", Some(filter.items())),
        fact("EXPANSION", "Expansion rate", filter.expansion().map(u64::from)),
    ];
    facts.retain(|fact| args.len() == 2 || args.len() == 3 && args.is(2, fact.option));
    let has_titles = args.len() == 2 || reply.proto == Proto::Resp3;
    match facts.len() {
        0 => {
            return Err(Error::new(
                "ERR ask for one of CAPACITY, SIZE, FILTERS, ITEMS and EXPANSION",
            ));
        }
        len if has_titles => reply.map(len),
        len => reply.array(len),
    }
    for fact in facts {
        if has_titles {
            reply.simple(fact.title);
        }
        match fact.value {
            Some(value) => reply.int(value as i64),
            None => reply.null(),
        }
    }
    Ok(())
}

pub(crate) fn debug(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let filter = read(cx, args)?.ok_or(NOT_FOUND)?;
    reply.array(1 + filter.layers().len());
    reply.bulk(format!("size:{}", filter.items()).as_bytes());
    for layer in filter.layers() {
        let (bytes, bits) = (layer.bytes(), layer.bytes() * 8);
        let line = format!(
            "bytes:{bytes} bits:{bits} hashes:{} hashwidth:64 capacity:{} size:{} ratio:{:?}",
            layer.probes, layer.capacity, layer.items, layer.error_rate
        );
        reply.bulk(line.as_bytes());
    }
    Ok(())
}

/// The iterator 0 asks for the header. After that, it is 1 plus the number of bytes of the bitmaps so far.
pub(crate) fn scandump(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (filter, iterator) = (read(cx, args)?.ok_or(NOT_FOUND)?, int(args.at(2))?);
    let mut chunk = Vec::new();
    let next = match iterator {
        0 => {
            filter.write_header(&mut chunk);
            1
        }
        1.. if filter.read_chunk(iterator as usize - 1, CHUNK_BYTES, &mut chunk) > 0 => {
            iterator + chunk.len() as i64
        }
        _ => 0,
    };
    reply.array(2);
    reply.int(next);
    reply.bulk_shared(&chunk.into());
    Ok(())
}

/// Returns the filter whose header a request for BF.LOADCHUNK has.
fn announced(args: Args<'_>) -> Result<Filter, Error> {
    let mut header = args.is(2, "1").then(|| args.at(3)).ok_or(NOT_FOUND)?;
    match Filter::read_header(&mut header) {
        Ok(filter) if header.is_empty() => Ok(filter),
        Err(LoadError::Unsupported(what)) => {
            Err(Error::from(format!("ERR Larder does not support {what}")))
        }
        _ => Err(BAD_CHUNK),
    }
}

pub(crate) fn loadchunk(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (end, chunk) = (int(args.at(2))?, args.at(3));
    let written = cx.keyspace.update_extension(key(args), |filter: &mut Filter| {
        let start = usize::try_from(end).ok().and_then(|end| end.checked_sub(chunk.len() + 1));
        let fits = start.is_some_and(|start| filter.write_chunk(start, chunk).is_ok());
        (fits, Effect::of(fits))
    })?;
    match written {
        Some(true) => {}
        Some(false) => return Err(BAD_CHUNK),
        None => {
            let filter = announced(args)?;
            make_room(cx, key(args), filter.heap_bytes())?;
            put(cx, key(args), filter, 0)?;
        }
    }
    cx.keyspace.notify(Classes::MODULE, "bf.loadchunk", key(args));
    reply.ok();
    Ok(())
}

pub(crate) fn loadchunk_growth(_: &Server, _: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    announced(args).map_or(0, |filter| filter.heap_bytes())
}
