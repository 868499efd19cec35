//! LCS: the longest common subsequence of two strings.

use crate::command::options::int;
use crate::command::row::Context;
use crate::command::types::together::read_together;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply};

/// Bytes per cell in Redis's table, from which the maximum length of the strings is derived.
const CELL: u64 = 4;

#[derive(Default)]
struct Options {
    length: bool,
    with_indexes: bool,
    with_lengths: bool,
    length_min: usize,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut options, mut at) = (Options::default(), 3);
        while at < args.len() {
            if args.is(at, "IDX") {
                options.with_indexes = true;
            } else if args.is(at, "LEN") {
                options.length = true;
            } else if args.is(at, "WITHMATCHLEN") {
                options.with_lengths = true;
            } else if args.is(at, "MINMATCHLEN") && at + 1 < args.len() {
                options.length_min = usize::try_from(int(args.at(at + 1))?).unwrap_or(0);
                at += 1;
            } else {
                return Err(Error::SYNTAX);
            }
            at += 1;
        }
        if options.length && options.with_indexes {
            return Err(Error::new(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }
}

/// A common substring.
struct Piece {
    /// Its start in each string.
    starts: (usize, usize),
    len: usize,
}

/// The table of dynamic programming over the prefixes of two strings.
struct Table {
    /// The length of the longest common subsequence.
    length: u32,
    /// A bit for each pair of prefixes: whether dropping the last byte of the first one leads to the subsequence.
    shorter: Vec<u64>,
    width: usize,
}

impl Table {
    /// Computes the table, without `shorter` if only the length is needed.
    fn new(a: &[u8], b: &[u8], only_length: bool) -> Self {
        let bits = if only_length { 0 } else { a.len() * b.len() };
        let mut shorter = vec![0; bits.div_ceil(64)];
        // The lengths for the current prefix of `a` and each prefix of `b`.
        let mut lengths = vec![0u32; b.len() + 1];
        for (i, x) in a.iter().enumerate() {
            let (mut before, mut left) = (0, 0);
            for (j, (y, length)) in b.iter().zip(&mut lengths[1..]).enumerate() {
                let above = *length;
                *length = if x == y { before + 1 } else { above.max(left) };
                if x != y && above > left && !only_length {
                    let at = i * b.len() + j;
                    shorter[at / 64] |= 1 << (at % 64);
                }
                (before, left) = (above, *length);
            }
        }
        let length = lengths.last().copied().unwrap_or(0);
        Table { length, shorter, width: b.len() }
    }

    /// Returns the common substrings, last one first.
    fn pieces(&self, a: &[u8], b: &[u8]) -> Vec<Piece> {
        let (mut pieces, mut len, mut i, mut j) = (Vec::new(), 0, a.len(), b.len());
        while i > 0 && j > 0 {
            if a[i - 1] == b[j - 1] {
                (i, j, len) = (i - 1, j - 1, len + 1);
                continue;
            }
            if len > 0 {
                pieces.push(Piece { starts: (i, j), len });
                len = 0;
            }
            let at = (i - 1) * self.width + j - 1;
            if self.shorter[at / 64] >> (at % 64) & 1 == 1 { i -= 1 } else { j -= 1 }
        }
        if len > 0 {
            pieces.push(Piece { starts: (i, j), len });
        }
        pieces
    }
}

pub(crate) fn lcs(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    const OTHER_TYPE: Error = Error::new("ERR The specified keys must contain string values");
    const TOO_LONG: Error =
        Error::new("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
    let max = cx.server.config.number_of(Setting::ProtoMaxBulkLen);
    let values = read_together(cx.keyspace, args.from(1).take(2))?;
    let strings = values.iter().map(|value| value.map(|value| value.string()).transpose());
    let strings = strings.collect::<Result<Vec<_>, _>>().map_err(|_| OTHER_TYPE)?;
    let string = |at: usize| strings[at].as_deref().unwrap_or_default();
    let (a, b, options) = (string(0), string(1), Options::parse(args)?);
    if (a.len() as u64 + 1) * (b.len() as u64 + 1) > max / CELL {
        return Err(TOO_LONG);
    }
    let table = Table::new(a, b, options.length);
    if options.length {
        reply.int(table.length.into());
        return Ok(());
    }
    let mut pieces = table.pieces(a, b);
    if !options.with_indexes {
        let pieces = pieces.iter().rev().map(|piece| &a[piece.starts.0..][..piece.len]);
        reply.bulk(&pieces.collect::<Vec<_>>().concat());
        return Ok(());
    }
    pieces.retain(|piece| piece.len >= options.length_min);
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(pieces.len());
    for Piece { starts, len } in pieces {
        reply.array(2 + usize::from(options.with_lengths));
        for start in [starts.0, starts.1] {
            reply.array(2);
            reply.int(start as i64);
            reply.int((start + len - 1) as i64);
        }
        if options.with_lengths {
            reply.int(len as i64);
        }
    }
    reply.bulk(b"len");
    reply.int(table.length.into());
    Ok(())
}
