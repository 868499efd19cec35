//! Shared by the commands of sets, hashes and sorted sets: scans within a key, and random elements.

use crate::collections::buckets::Seed;
use crate::command::options::REPEATED_BYTES_MAX;
use crate::glob::Pattern;
use crate::resp::{Args, Error, Reply, parse_int};
use std::collections::HashSet;

/// Maximum number of random elements per request if they may repeat: the whole reply is built in memory.
const REPEATED_MAX: i64 = 1 << 24;

/// The bits of a cursor that are a position in a collection.
const POSITION: u64 = u32::MAX as u64;
/// The bits that identify the process. Cursors stay below 2^53, so that Lua and JavaScript can keep them as numbers.
const PROCESS: u64 = ((1 << 53) - 1) & !POSITION;

/// The error for the option `NOVALUES` of other commands than HSCAN.
pub(crate) const NOT_HASH: Error = Error::new("ERR NOVALUES option can only be used in HSCAN");

/// A step of SSCAN, HSCAN or ZSCAN.
pub(crate) struct Scan {
    pub(crate) cursor: u64,
    pub(crate) count: usize,
    /// Whether to return field names without their values.
    pub(crate) names_only: bool,
    pattern: Option<Pattern>,
}

impl Scan {
    /// Parses the cursor of a request, and returns its position. Each process has its own order of elements. So if the key
    /// has moved here from another node, the scan starts again, and misses no element.
    pub(crate) fn cursor(args: Args<'_>) -> Result<u64, Error> {
        let cursor = scan_cursor(args.at(2))?;
        Ok(if cursor & !POSITION == process_mark() { cursor & POSITION } else { 0 })
    }

    /// Parses the options of a request. As in Redis, they are not checked if the key does not exist.
    pub(crate) fn parse(args: Args<'_>) -> Result<Self, Error> {
        let mut scan =
            Scan { cursor: Self::cursor(args)?, count: 10, names_only: false, pattern: None };
        let mut at = 3;
        while at < args.len() {
            if args.is(at, "NOVALUES") {
                if !args.is(0, "HSCAN") {
                    return Err(NOT_HASH);
                }
                scan.names_only = true;
                at += 1;
                continue;
            }
            let value = args.get(at + 1).ok_or(Error::SYNTAX)?;
            if args.is(at, "MATCH") {
                scan.pattern = Some(Pattern::new(value)).filter(|pattern| !pattern.is_all());
            } else if args.is(at, "COUNT") {
                let count = parse_int(value).ok_or(Error::NOT_INTEGER)?;
                scan.count = usize::try_from(count).ok().filter(|&n| n > 0).ok_or(Error::SYNTAX)?;
            } else {
                return Err(Error::SYNTAX);
            }
            at += 2;
        }
        Ok(scan)
    }

    /// Returns whether an element matches the pattern.
    pub(crate) fn wants(&self, name: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name))
    }

    /// Writes the cursor for the `next` position, and the header of an array of `strings` elements.
    pub(crate) fn reply(reply: &mut Reply<'_>, next: u64, strings: usize) {
        let cursor = if next == 0 { 0 } else { next | process_mark() };
        reply.array(2);
        reply.bulk(itoa::Buffer::new().format(cursor).as_bytes());
        reply.array(strings);
    }
}

/// Parses the cursor of SCAN, HSCAN, SSCAN or ZSCAN.
pub(crate) fn scan_cursor(arg: &[u8]) -> Result<u64, Error> {
    let text = std::str::from_utf8(arg).ok();
    text.and_then(|text| text.parse().ok()).ok_or(Error::new("ERR invalid cursor"))
}

/// Returns the bits by which this process recognizes its cursors.
fn process_mark() -> u64 {
    Seed::of_process().hash(b"cursor") & PROCESS
}

/// Parses the number of random elements, and whether they must be distinct.
pub(crate) fn random_count(arg: &[u8]) -> Result<(usize, bool), Error> {
    let count = parse_int(arg).ok_or(Error::NOT_INTEGER)?;
    if count < -REPEATED_MAX {
        return Err(Error::new(
            "ERR value is out of range, value must between -16777216 and 9223372036854775807",
        ));
    }
    Ok((count.unsigned_abs() as usize, count >= 0))
}

/// Checks a number of random elements that are returned with a value each, so that there are twice as many replies.
pub(crate) fn check_pairs(count: usize) -> Result<(), Error> {
    if count > i64::MAX as usize / 2 {
        return Err(Error::new("ERR value is out of range"));
    }
    Ok(())
}

/// Checks the expected size of a reply with `count` random elements that may repeat. `sizes` are those of all `len`
/// elements. They are read only if there are fewer than `count`.
pub(crate) fn check_repeated(
    count: usize,
    len: usize,
    sizes: impl Iterator<Item = usize>,
) -> Result<(), Error> {
    if count > len && sizes.sum::<usize>().saturating_mul(count) / len.max(1) > REPEATED_BYTES_MAX {
        return Err(Error::new("ERR value is out of range"));
    }
    Ok(())
}

/// Picks `count` distinct random elements of `len`: draws them one by one if they are few, and otherwise removes random
/// ones from all. Elements with different `name`s are distinct.
pub(crate) fn distinct<'a, T: Copy>(
    (count, len): (usize, usize),
    all: impl Iterator<Item = T>,
    mut draw: impl FnMut() -> Option<T>,
    name: impl Fn(T) -> &'a [u8],
) -> Vec<T> {
    if count >= len {
        return all.collect();
    }
    if count <= len / 3 {
        let (mut seen, mut found) = (HashSet::new(), Vec::with_capacity(count));
        // Some elements may be much more likely than others.
        let drawn = std::iter::from_fn(&mut draw).take(2 * count + 100);
        found.extend(drawn.filter(|element| seen.insert(name(*element))).take(count));
        if found.len() == count {
            return found;
        }
    }
    let mut found: Vec<T> = all.collect();
    while found.len() > count {
        found.swap_remove(fastrand::usize(..found.len()));
    }
    found
}
