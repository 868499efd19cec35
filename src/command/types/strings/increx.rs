//! INCREX: an increment within bounds, together with a change of the key's TTL. Rate limiters use it.

use super::numbers::{put_float, put_integer};
use crate::command::expire::{Unit, change_expiry, expires_at, persist_key};
use crate::command::options::{key, upper};
use crate::command::row::Context;
use crate::command::types::extended::Extended;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::{Access, Classes};
use std::cmp::Ordering;

/// The kind of number with which a request computes.
trait Number: Copy {
    const ZERO: Self;
    const MIN: Self;
    const MAX: Self;
    /// How errors about an argument end.
    const INVALID: &str;
    const OVERFLOW: Error;

    fn parse_bound(text: &[u8]) -> Option<Self>;
    fn parse_stored(text: &[u8]) -> Result<Self, Error>;
    fn is_below(self, other: Self) -> bool;
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    fn store(self, cx: &mut Context<'_, '_>, key: &[u8]) -> Result<(), Error>;
    fn reply(self, reply: &mut Reply<'_>);
}

impl Number for i64 {
    const ZERO: Self = 0;
    const MIN: Self = i64::MIN;
    const MAX: Self = i64::MAX;
    const INVALID: &str = "is not an integer or out of range";
    const OVERFLOW: Error = Error::new("ERR applied increment would overflow");

    fn parse_bound(text: &[u8]) -> Option<Self> {
        parse_int(text)
    }

    fn parse_stored(text: &[u8]) -> Result<Self, Error> {
        parse_int(text).ok_or(Error::NOT_INTEGER)
    }

    fn is_below(self, other: Self) -> bool {
        self < other
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.checked_sub(other)
    }

    fn store(self, cx: &mut Context<'_, '_>, key: &[u8]) -> Result<(), Error> {
        put_integer(cx, key, self)
    }

    fn reply(self, reply: &mut Reply<'_>) {
        reply.int(self);
    }
}

impl Number for Extended {
    const ZERO: Self = Extended::ZERO;
    const MIN: Self = Extended::MAX.negated();
    const MAX: Self = Extended::MAX;
    const INVALID: &str = "is not a valid float";
    const OVERFLOW: Error = Error::new("ERR applied increment would be Infinity");

    fn parse_bound(text: &[u8]) -> Option<Self> {
        Extended::parse_bound(text)
    }

    fn parse_stored(text: &[u8]) -> Result<Self, Error> {
        match Extended::parse(text).ok_or(Error::NOT_FLOAT)? {
            Extended::Infinite => Err(Error::new("ERR value cannot be Infinity")),
            number => Ok(number),
        }
    }

    fn is_below(self, other: Self) -> bool {
        self.compare(other) == Some(Ordering::Less)
    }

    fn plus(self, other: Self) -> Option<Self> {
        Some(self.add(other)).filter(|sum| *sum != Extended::Infinite)
    }

    fn minus(self, other: Self) -> Option<Self> {
        self.plus(other.negated())
    }

    fn store(self, cx: &mut Context<'_, '_>, key: &[u8]) -> Result<(), Error> {
        put_float(cx, key, &self.print().ok_or(Self::OVERFLOW)?)
    }

    fn reply(self, reply: &mut Reply<'_>) {
        reply.decimal(self.print().unwrap_or_default());
    }
}

#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(Extended),
}

#[derive(Clone, Copy)]
enum TtlOption<'a> {
    Persist,
    Time { unit: Unit, number: &'a [u8] },
}

/// The options of a request. The bounds are parsed once the kind of number is known.
#[derive(Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    /// A result beyond a bound becomes the bound. Otherwise the request changes nothing.
    saturates: bool,
    ttl: Option<TtlOption<'a>>,
    /// ENX: a TTL that the key has already stays.
    keeps_ttl: bool,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>) -> Result<Self, Error> {
        let (mut options, mut words) = (Options::default(), args.from(2));
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(Error::SYNTAX);
            let persists = matches!(options.ttl, Some(TtlOption::Persist));
            match upper(word).as_slice() {
                b"BYINT" if options.increment.is_none() => {
                    let by = parse_int(value()?).ok_or_else(|| invalid::<i64>("Increment"))?;
                    options.increment = Some(Increment::Integer(by));
                }
                b"BYFLOAT" if options.increment.is_none() => {
                    let by = Extended::parse(value()?);
                    let by = by.ok_or_else(|| invalid::<Extended>("Increment"))?;
                    if by == Extended::Infinite {
                        return Err(Error::new("ERR BYFLOAT increment cannot be Infinity"));
                    }
                    options.increment = Some(Increment::Float(by));
                }
                b"LBOUND" if options.lower.is_none() => options.lower = Some(value()?),
                b"UBOUND" if options.upper.is_none() => options.upper = Some(value()?),
                b"SATURATE" if !options.saturates => options.saturates = true,
                b"ENX" if !options.keeps_ttl && !persists => options.keeps_ttl = true,
                b"PERSIST" if options.ttl.is_none() && !options.keeps_ttl => {
                    options.ttl = Some(TtlOption::Persist);
                }
                _ => {
                    let unit = Unit::of_option(word).filter(|_| options.ttl.is_none());
                    let unit = unit.ok_or(Error::SYNTAX)?;
                    options.ttl = Some(TtlOption::Time { unit, number: value()? });
                }
            }
        }
        Ok(options)
    }
}

fn invalid<N: Number>(what: &str) -> Error {
    Error::from(format!("ERR {what} {}", N::INVALID))
}

fn bound<N: Number>(text: Option<&[u8]>, name: &str, default: N) -> Result<N, Error> {
    text.map_or(Ok(default), |text| N::parse_bound(text).ok_or_else(|| invalid::<N>(name)))
}

pub(crate) fn increx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let options = Options::parse(args)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(by) => add(cx, key(args), by, &options, reply),
        Increment::Float(by) => add(cx, key(args), by, &options, reply),
    }
}

fn add<N: Number>(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    by: N,
    options: &Options<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let lower = bound(options.lower, "LBOUND", N::MIN)?;
    let upper = bound(options.upper, "UBOUND", N::MAX)?;
    if upper.is_below(lower) {
        return Err(Error::new("ERR LBOUND can't be greater than UBOUND"));
    }
    let deadline = match options.ttl {
        Some(TtlOption::Time { unit, number }) => {
            Some(expires_at(number, unit, cx.now(), "increx")?)
        }
        _ if options.keeps_ttl => return Err(Error::new("ERR ENX flag requires an expiration")),
        _ => None,
    };
    let old = cx.keyspace.get_to_change(key)?.map_or(Ok(N::ZERO), |old| N::parse_stored(&old))?;
    let new = match old.plus(by) {
        Some(sum) if !sum.is_below(lower) && !upper.is_below(sum) => sum,
        _ if !options.saturates => return put_reply(reply, old, N::ZERO),
        Some(sum) if sum.is_below(lower) => lower,
        None if by.is_below(N::ZERO) => lower,
        _ => upper,
    };
    let applied = new.minus(old).ok_or(N::OVERFLOW)?;
    let has_ttl = |cx: &mut Context<'_, '_>| {
        cx.keyspace.outline(key, Access::Write).is_some_and(|it| it.expires_at.is_some())
    };
    match deadline.filter(|_| !(options.keeps_ttl && has_ttl(cx))) {
        Some(at) if at <= cx.now() => {
            if cx.keyspace.remove(key) {
                cx.keyspace.notify(Classes::GENERIC, "del", key);
            }
        }
        deadline => {
            new.store(cx, key)?;
            if let Some(at) = deadline {
                change_expiry(cx, key, at)?;
            } else if matches!(options.ttl, Some(TtlOption::Persist)) {
                persist_key(cx, key)?;
            }
        }
    }
    put_reply(reply, new, applied)
}

fn put_reply<N: Number>(reply: &mut Reply<'_>, value: N, applied: N) -> Result<(), Error> {
    reply.array(2);
    value.reply(reply);
    applied.reply(reply);
    Ok(())
}
