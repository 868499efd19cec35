//! Conditions on the value of a string, and DIGEST, DELEX and DELIFEQ.

use crate::command::options::{key, upper};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Access, Classes};
use twox_hash::XxHash3_64;

/// The number of hexadecimal digits in a digest.
const DIGITS: usize = 16;

/// IFEQ, IFNE, IFDEQ or IFDNE.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    by_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    /// Returns the comparison that an option stands for; `None` if it is another option.
    pub(super) fn of_option(option: &[u8]) -> Option<Self> {
        let (by_digest, wants_equal) = match upper(option).as_slice() {
            b"IFEQ" => (false, true),
            b"IFNE" => (false, false),
            b"IFDEQ" => (true, true),
            b"IFDNE" => (true, false),
            _ => return None,
        };
        Some(Comparison { by_digest, wants_equal })
    }

    /// Compares a value with the argument of the option. A missing value equals nothing.
    pub(super) fn holds(self, value: Option<&[u8]>, given: &[u8]) -> Result<bool, Error> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.by_digest => value == given,
            Some(_) if given.len() != DIGITS => {
                return Err(Error::new("ERR must be exactly 16 hexadecimal characters"));
            }
            Some(value) => digest_of(value).as_bytes().eq_ignore_ascii_case(given),
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_of(value: &[u8]) -> String {
    format!("{:0DIGITS$x}", XxHash3_64::oneshot(value))
}

pub(crate) fn digest(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.get(key(args))? {
        Some(string) => reply.bulk(digest_of(&string).as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn delex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    const NO_STRING: Error =
        Error::new("ERR Key should be of string type if conditions are specified");
    const UNKNOWN: Error = Error::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    if !matches!(args.len(), 2 | 4) {
        return Err(Error::arity("delex"));
    }
    let holds = match (cx.keyspace.view(key(args), Access::Write), args.get(3)) {
        (Some(view), Some(given)) => {
            let string = view.value.string().map_err(|_| NO_STRING)?;
            Comparison::of_option(args.at(2)).ok_or(UNKNOWN)?.holds(Some(&*string), given)?
        }
        (view, _) => view.is_some(),
    };
    delete_if(cx, key(args), holds, reply);
    Ok(())
}

pub(crate) fn delifeq(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let holds = match cx.keyspace.view(key(args), Access::Write) {
        Some(view) => *view.value.string()? == *args.at(2),
        None => false,
    };
    delete_if(cx, key(args), holds, reply);
    Ok(())
}

fn delete_if(cx: &mut Context<'_, '_>, key: &[u8], holds: bool, reply: &mut Reply<'_>) {
    let is_deleted = holds && cx.keyspace.remove(key);
    if is_deleted {
        cx.keyspace.notify(Classes::GENERIC, "del", key);
    }
    reply.int(is_deleted.into());
}
