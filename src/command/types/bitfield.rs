//! BITFIELD: integers of any width, anywhere in a string.

use crate::command::options::{int, key, len_max, padding, room_to_grow};
use crate::command::row::Context;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::Server;
use crate::store::{Classes, Effect, Keyspace};
use smallvec::SmallVec;

/// The most bytes that a 64-bit integer can span.
const WINDOW: usize = 9;

/// The position and type of an integer.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    /// The index of its first bit.
    start: usize,
}

#[derive(Clone, Copy)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// What to do with a value that does not fit.
#[derive(Clone, Copy)]
enum Overflow {
    /// Its lowest bits are kept.
    Wrap,
    /// It is replaced by the nearest value that fits.
    Saturate,
    /// Nothing is written.
    Fail,
}

#[derive(Clone, Copy)]
struct Step {
    field: Field,
    action: Action,
    overflow: Overflow,
}

impl Field {
    /// Parses a type such as `i16`, and an offset in bits or, after `#`, in integers. `len_max` limits the string.
    fn parse(kind: &[u8], offset: &[u8], len_max: u64) -> Result<Self, Error> {
        const KIND: Error = Error::new(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        );
        const OFFSET: Error = Error::new("ERR bit offset is not an integer or out of range");
        let (is_signed, bits) = match kind {
            [b'i', bits @ ..] => (true, bits),
            [b'u', bits @ ..] => (false, bits),
            _ => return Err(KIND),
        };
        let bits = parse_int(bits).filter(|bits| (1..=63 + i64::from(is_signed)).contains(bits));
        let bits = bits.ok_or(KIND)?;
        let start = match offset {
            [b'#', offset @ ..] => parse_int(offset).and_then(|offset| offset.checked_mul(bits)),
            offset => parse_int(offset),
        };
        let start = start.and_then(|start| usize::try_from(start).ok());
        let start = start.filter(|start| (start / 8) < len_max as usize).ok_or(OFFSET)?;
        Ok(Field { is_signed, bits: bits as u32, start })
    }

    /// Returns the minimum length in bytes of a string that contains the integer.
    fn end(self) -> usize {
        (self.start + self.bits as usize - 1) / 8 + 1
    }

    /// Returns the bytes that contain the integer, left-aligned in a number. Bytes beyond the end of the string are
    /// zero.
    fn window(self, string: &[u8]) -> u128 {
        let mut window = [0; 16];
        let there = string.get(self.start / 8..).unwrap_or_default();
        let len = there.len().min(WINDOW);
        window[..len].copy_from_slice(&there[..len]);
        u128::from_be_bytes(window)
    }

    /// Returns the integer in the highest bits of a number.
    fn top(self, number: u128) -> i128 {
        let below = u128::BITS - self.bits;
        if self.is_signed { number as i128 >> below } else { (number >> below) as i128 }
    }

    fn read(self, string: &[u8]) -> i128 {
        self.top(self.window(string) << (self.start % 8))
    }

    /// Writes a value that fits. The string must be long enough.
    fn write(self, string: &mut [u8], value: i128) {
        let (below, shift) = (u128::BITS - self.bits, self.start % 8);
        let (all, value) = (u128::MAX << below >> shift, (value as u128) << below >> shift);
        let window = (self.window(string) & !all | value).to_be_bytes();
        let there = string.iter_mut().skip(self.start / 8).take(WINDOW);
        there.zip(window).for_each(|(old, new)| *old = new);
    }

    /// Returns the value to store for `value`, which may not fit; `None` if nothing is to be written.
    fn fit(self, value: i128, overflow: Overflow) -> Option<i128> {
        let values = 1i128 << self.bits;
        let min = if self.is_signed { -values / 2 } else { 0 };
        let max = min + values - 1;
        match overflow {
            _ if (min..=max).contains(&value) => Some(value),
            Overflow::Wrap => Some(self.top((value as u128) << (u128::BITS - self.bits))),
            Overflow::Saturate => Some(value.clamp(min, max)),
            Overflow::Fail => None,
        }
    }
}

impl Step {
    /// Parses the operations of a request.
    fn parse_all(args: Args<'_>, len_max: u64) -> Result<SmallVec<Step, 4>, Error> {
        let (mut steps, mut overflow, mut at) = (SmallVec::new(), Overflow::Wrap, 2);
        while at < args.len() {
            let behind = args.len() - at - 1;
            if args.is(at, "OVERFLOW") && behind >= 1 {
                overflow = match args {
                    _ if args.is(at + 1, "WRAP") => Overflow::Wrap,
                    _ if args.is(at + 1, "SAT") => Overflow::Saturate,
                    _ if args.is(at + 1, "FAIL") => Overflow::Fail,
                    _ => return Err(Error::new("ERR Invalid OVERFLOW type specified")),
                };
                at += 2;
                continue;
            }
            let action: fn(i64) -> Action = match args {
                _ if args.is(at, "GET") && behind >= 2 => |_| Action::Get,
                _ if args.is(at, "SET") && behind >= 3 => Action::Set,
                _ if args.is(at, "INCRBY") && behind >= 3 => Action::Add,
                _ => return Err(Error::SYNTAX),
            };
            let field = Field::parse(args.at(at + 1), args.at(at + 2), len_max)?;
            let is_read = args.is(at, "GET");
            let action = action(if is_read { 0 } else { int(args.at(at + 3))? });
            steps.push(Step { field, action, overflow });
            at += if is_read { 3 } else { 4 };
        }
        Ok(steps)
    }

    /// Returns the minimum length of a string that these steps can write to; `None` if they only read.
    fn end(steps: &[Step]) -> Option<usize> {
        let writing = steps.iter().filter(|step| !matches!(step.action, Action::Get));
        writing.map(|step| step.field.end()).max()
    }

    /// Executes the step on a string that is long enough, and replies. Returns whether the string has changed.
    fn run(self, string: &mut [u8], reply: &mut Reply<'_>) -> bool {
        let old = self.field.read(string);
        let wanted = match self.action {
            Action::Get => old,
            Action::Set(value) if self.field.is_signed => value.into(),
            // As in Redis, a negative value is too large for an unsigned integer.
            Action::Set(value) => (value as u64).into(),
            Action::Add(by) => old + i128::from(by),
        };
        let Some(new) = self.field.fit(wanted, self.overflow) else {
            reply.null();
            return false;
        };
        self.field.write(string, new);
        reply.int(if matches!(self.action, Action::Add(_)) { new } else { old } as i64);
        new != old
    }
}

/// Returns the number of bytes that BITFIELD pads the string with.
pub(crate) fn bitfield_growth(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    args: Args<'_>,
) -> usize {
    let len_max = server.config.number_of(Setting::ProtoMaxBulkLen);
    let steps = Step::parse_all(args, len_max).unwrap_or_default();
    Step::end(&steps).map_or(0, |end| padding(server, keyspace, key(args), (end, 0)))
}

/// Returns the bytes that a valid request uses.
pub(crate) fn ranges(args: Args<'_>) -> Option<impl Iterator<Item = std::ops::Range<usize>>> {
    let steps = Step::parse_all(args, u32::MAX.into()).ok()?;
    Some(steps.into_iter().map(|step| step.field.start / 8..step.field.end()))
}

pub(crate) fn bitfield(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let steps = Step::parse_all(args, len_max(cx))?;
    let Some(end) = Step::end(&steps) else { return read(cx, args, reply, &steps) };
    let len = room_to_grow(cx, key(args), |len| len.max(end))?;
    let changed = cx.keyspace.try_modify(key(args), len, |bytes| {
        let mut changed = bytes.len() < len;
        bytes.resize(len, 0);
        reply.array(steps.len());
        steps.iter().for_each(|step| changed |= step.run(bytes, reply));
        (changed, Effect::of(changed))
    })?;
    if changed {
        cx.keyspace.notify(Classes::STRING, "setbit", key(args));
    }
    Ok(())
}

pub(crate) fn bitfield_ro(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let steps = Step::parse_all(args, len_max(cx))?;
    if Step::end(&steps).is_some() {
        return Err(Error::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    read(cx, args, reply, &steps)
}

fn read(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    steps: &[Step],
) -> Result<(), Error> {
    let string = cx.keyspace.get(key(args))?;
    let string = string.as_deref().unwrap_or_default();
    reply.array(steps.len());
    steps.iter().for_each(|step| reply.int(step.field.read(string) as i64));
    Ok(())
}
