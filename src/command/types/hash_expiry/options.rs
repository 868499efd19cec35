//! The arguments of HEXPIRE and its variants, HGETEX and HSETEX. Options may stand before or after the fields.

use crate::command::expire::Unit;
use crate::command::options::{int, upper};
use crate::resp::{Args, Error};

/// The latest expiry time of a field, in Unix milliseconds.
const TIME_MAX: i64 = (1 << 46) - 1;

const FIELDS_REPEATED: Error = Error::new("ERR FIELDS keyword specified multiple times");
const NO_FIELDS: Error = Error::new("ERR missing FIELDS argument");

/// Where the fields stand among the arguments. In HSETEX, a value follows each field.
#[derive(Clone, Copy)]
pub(super) struct Fields {
    start: usize,
    len: usize,
}

impl Fields {
    /// Finds the fields behind the word FIELDS, which is argument `at`. Each field takes `step` arguments.
    fn behind(args: Args<'_>, at: usize, step: usize, invalid: Error) -> Result<Self, Error> {
        let count = int(args.at(at + 1)).ok().filter(|count| (1..=i32::MAX.into()).contains(count));
        let fields = Fields { start: at + 2, len: count.ok_or(invalid)? as usize * step };
        if fields.end() > args.len() {
            return Err(Error::new("ERR wrong number of arguments"));
        }
        Ok(fields)
    }

    fn end(self) -> usize {
        self.start + self.len
    }

    pub(super) fn of(self, args: Args<'_>) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        args.from(self.start).take(self.len)
    }

    /// Returns the same arguments with `FIELDS numfields` before them.
    pub(super) fn with_heading(self, args: Args<'_>) -> impl Iterator<Item = &[u8]> {
        args.from(self.start - 2).take(self.len + 2)
    }
}

/// When HEXPIRE changes the expiry time of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    HasNone,
    HasOne,
    IsLater,
    IsEarlier,
}

impl Condition {
    const ALL: [Self; 4] = [Self::HasNone, Self::HasOne, Self::IsLater, Self::IsEarlier];

    pub(super) fn word(self) -> &'static str {
        ["NX", "XX", "GT", "LT"][self as usize]
    }

    pub(super) fn allows(self, old: Option<u64>, new: u64) -> bool {
        match self {
            Self::HasNone => old.is_none(),
            Self::HasOne => old.is_some(),
            Self::IsLater => old.is_some_and(|old| new > old),
            Self::IsEarlier => old.is_none_or(|old| new < old),
        }
    }
}

/// What follows the time in HEXPIRE.
pub(super) struct ExpireOptions {
    pub(super) fields: Fields,
    pub(super) condition: Option<Condition>,
}

impl ExpireOptions {
    pub(super) fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut fields, mut condition, mut conflicts, mut at) = (None, None, false, 3);
        while at < args.len() {
            if args.is(at, "FIELDS") {
                if fields.is_some() {
                    return Err(FIELDS_REPEATED);
                }
                if at + 2 >= args.len() {
                    let text = "ERR FIELDS requires at least numfields and one field argument";
                    return Err(Error::new(text));
                }
                let invalid = Error::new("ERR Parameter `numFields` should be greater than 0");
                at = fields.insert(Fields::behind(args, at, 1, invalid)?).end();
                continue;
            }
            let named = Condition::ALL.into_iter().find(|it| args.is(at, it.word()));
            let named = named.ok_or_else(|| unknown(args.at(at)))?;
            conflicts |= condition.replace(named).is_some_and(|before| before != named);
            at += 1;
        }
        let fields = fields.ok_or(NO_FIELDS)?;
        if conflicts {
            return Err(Error::new("ERR Multiple condition flags specified"));
        }
        Ok(ExpireOptions { fields, condition })
    }
}

/// What HGETEX or HSETEX does to the expiry times of its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldExpiry {
    Keep,
    Never,
    At(u64),
}

impl FieldExpiry {
    pub(super) fn time(self) -> Option<u64> {
        if let FieldExpiry::At(at) = self { Some(at) } else { None }
    }
}

/// What follows the key in HGETEX and HSETEX.
pub(super) struct AccessOptions {
    pub(super) fields: Fields,
    pub(super) expiry: FieldExpiry,
    /// Whether all fields must exist (FXX), or none (FNX).
    pub(super) must_exist: Option<bool>,
}

impl AccessOptions {
    pub(super) fn of_hgetex(args: Args<'_>, now: u64) -> Result<Self, Error> {
        Self::parse(args, now, false)
    }

    pub(super) fn of_hsetex(args: Args<'_>, now: u64) -> Result<Self, Error> {
        Self::parse(args, now, true)
    }

    fn parse(args: Args<'_>, now: u64, sets: bool) -> Result<Self, Error> {
        use FieldExpiry::{At, Keep, Never};
        // Each command has a word for the opposite of what it does by default.
        let (name, default, word, opposite) = if sets {
            ("hsetex", Never, "KEEPTTL", Keep)
        } else {
            ("hgetex", Keep, "PERSIST", Never)
        };
        let only_one =
            |of: &str| Error::from(format!("ERR Only one of {of} arguments can be specified"));
        let (mut fields, mut expiry, mut must_exist, mut at) = (None, None, None, 2);
        while let Some(option) = args.get(at) {
            let unit = Unit::of_option(option);
            if expiry.is_some() && (unit.is_some() || args.is(at, word)) {
                return Err(only_one(&format!("EX, PX, EXAT, PXAT or {word}")));
            }
            at = match (upper(option).as_slice(), unit) {
                (_, Some(unit)) => {
                    let time = args.get(at + 1).ok_or(Error::new("ERR missing expire time"))?;
                    expiry = Some(At(expires_at(time, unit, now, name)?));
                    at + 2
                }
                (b"FIELDS", _) if fields.is_some() => return Err(FIELDS_REPEATED),
                (b"FIELDS", _) if at + 1 == args.len() => return Err(Error::arity(name)),
                (b"FIELDS", _) => {
                    let invalid = Error::new("ERR invalid number of fields");
                    fields.insert(Fields::behind(args, at, 1 + usize::from(sets), invalid)?).end()
                }
                (condition @ (b"FXX" | b"FNX"), _) if sets => {
                    if must_exist.replace(condition == b"FXX").is_some() {
                        return Err(only_one("FXX or FNX"));
                    }
                    at + 1
                }
                _ if args.is(at, word) => {
                    expiry = Some(opposite);
                    at + 1
                }
                _ => return Err(unknown(option)),
            };
        }
        let fields = fields.ok_or(NO_FIELDS)?;
        Ok(AccessOptions { fields, expiry: expiry.unwrap_or(default), must_exist })
    }
}

fn unknown(option: &[u8]) -> Error {
    Error::quoting(&[b"ERR unknown argument: ", option])
}

/// Parses the expiry time of a field. Unlike that of a key that is set, it may be 0.
pub(super) fn expires_at(time: &[u8], unit: Unit, now: u64, name: &str) -> Result<u64, Error> {
    let time = int(time)?;
    if time < 0 {
        return Err(Error::new("ERR invalid expire time, must be >= 0"));
    }
    let at = unit.at(time, now).filter(|&at| at <= TIME_MAX);
    at.map(|at| at as u64).ok_or_else(|| Error::invalid_expire(name))
}
