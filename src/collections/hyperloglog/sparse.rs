//! Sparse registers: runs of equal ones, each in a byte or two.
//!
//! `00llllll` is a run of up to 64 registers without elements, `01llllll llllllll` one of up to 16,384, and `1nnnnnll`
//! one of up to four with a rank from 1 to 32. Lengths and ranks are stored minus one.

use super::{FORM, HEADER, Mark, REGISTERS, SPARSE};
use smallvec::SmallVec;
use std::ops::Range;

/// The highest rank of a sparse register.
const RANK_MAX: u8 = 32;
/// The longest run of registers with a rank.
const SAME_MAX: usize = 4;
/// The longest run without elements in one byte.
const SHORT_MAX: usize = 64;
/// Number of runs to check for joining after a change.
const NEIGHBOURS: usize = 5;

/// A run of equal registers.
pub(super) struct Run {
    /// Its offset in the string.
    pub(super) at: usize,
    /// Its size in bytes.
    pub(super) size: usize,
    /// Its registers.
    pub(super) registers: Range<usize>,
    /// Their rank; 0 if they have seen no element.
    pub(super) rank: u8,
}

/// Returns the run at offset `at`, which begins with `register`.
fn read(bytes: &[u8], at: usize, register: usize) -> Option<Run> {
    let first = *bytes.get(at)?;
    let low = usize::from(first & 0x3f);
    let (size, len, rank) = match first >> 6 {
        0 => (1, low, 0),
        // Redis reads a zero after the end.
        1 => (2, low << 8 | usize::from(bytes.get(at + 1).copied().unwrap_or(0)), 0),
        _ => (1, usize::from(first & 3), (first >> 2 & 0x1f) + 1),
    };
    Some(Run { at, size, registers: register..register + len + 1, rank })
}

/// Returns the runs of a string.
pub(super) fn runs(bytes: &[u8]) -> impl Iterator<Item = Run> {
    let (mut at, mut register) = (HEADER, 0);
    std::iter::from_fn(move || {
        let run = read(bytes, at, register)?;
        (at, register) = (at + run.size, run.registers.end);
        Some(run)
    })
}

/// Returns the run with this register.
pub(super) fn find(bytes: &[u8], register: usize) -> Option<Run> {
    runs(bytes).find(|run| register < run.registers.end)
}

/// Appends a run of `len` registers: up to [`SAME_MAX`], or any number of them if `rank` is 0.
pub(super) fn push(bytes: &mut impl Extend<u8>, len: usize, rank: u8) {
    let Some(kept) = len.checked_sub(1) else { return };
    match rank {
        0 if len <= SHORT_MAX => bytes.extend([kept as u8]),
        0 => bytes.extend([0x40 | (kept >> 8) as u8, kept as u8]),
        _ => bytes.extend([0x80 | (rank - 1) << 2 | kept as u8]),
    }
}

/// Raises the rank of a register. Returns false, and changes nothing, if sparse registers cannot have that rank, or if
/// the string would be longer than `max`.
pub(super) fn raise(bytes: &mut Vec<u8>, mark: Mark, max: usize) -> bool {
    let (mut before, mut found) = (HEADER, None);
    for run in runs(bytes) {
        if mark.register < run.registers.end {
            found = Some(run);
            break;
        }
        before = run.at;
    }
    let Some(run) = found.filter(|_| mark.rank <= RANK_MAX) else { return false };
    let mut parts = SmallVec::<u8, 8>::new();
    push(&mut parts, mark.register - run.registers.start, run.rank);
    push(&mut parts, 1, mark.rank);
    push(&mut parts, run.registers.end - mark.register - 1, run.rank);
    if parts.len() > run.size && bytes.len() + parts.len() - run.size > max {
        return false;
    }
    let end = bytes.len().min(run.at + run.size);
    bytes.splice(run.at..end, parts);
    join(bytes, before);
    true
}

/// Joins runs of the same rank, from the one at `at` on. Checks as many as Redis, so that the strings are identical.
fn join(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..NEIGHBOURS {
        let Some(run) = read(bytes, at, 0) else { return };
        let next = read(bytes, at + run.size, run.registers.end);
        match next.filter(|next| run.rank != 0 && next.rank == run.rank) {
            Some(next) if next.registers.end <= SAME_MAX => {
                bytes.remove(next.at);
                bytes[at] += next.registers.len() as u8;
            }
            _ => at += run.size,
        }
    }
}

/// Returns a string with this header and these registers, if it is not longer than `max`. The result is the same as
/// adding them one by one.
pub(super) fn encode(header: &[u8], ranks: &[u8], max: usize) -> Option<Vec<u8>> {
    let (mut bytes, mut end) = (header.to_vec(), 0);
    bytes[FORM] = SPARSE;
    for (register, &rank) in ranks.iter().enumerate().filter(|(_, rank)| **rank != 0) {
        if rank > RANK_MAX {
            return None;
        }
        push(&mut bytes, register - end, 0);
        push(&mut bytes, 1, rank);
        let rest = match REGISTERS - register - 1 {
            0 => 0,
            1..=SHORT_MAX => 1,
            _ => 2,
        };
        if bytes.len() + rest > max {
            return None;
        }
        if register == end && register > 0 {
            let last = bytes.len() - 2;
            join(&mut bytes, last);
        }
        end = register + 1;
    }
    push(&mut bytes, REGISTERS - end, 0);
    Some(bytes)
}
