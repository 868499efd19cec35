//! Merges the replies of nodes to HOTKEYS GET and STOP.

use crate::command::HOTKEYS_COUNT_FIELD;
use crate::resp::raw::{elements, header, int, map, text};
use crate::resp::{Proto, is_nothing, put_bulk};
use bytes::{Bytes, BytesMut};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A field of a node's report, with its value in RESP.
struct Field<'a> {
    name: &'a [u8],
    value: &'a [u8],
}

/// Merges the replies. `None` if one has an unexpected format.
pub(super) fn merge(replies: &[Bytes], proto: Proto, out: &mut BytesMut) -> Option<()> {
    // A node that has joined or restarted since HOTKEYS START has no recording.
    let present: Vec<&Bytes> = replies.iter().filter(|reply| !is_nothing(reply)).collect();
    if present.first().is_none_or(|first| !first.starts_with(b"*")) {
        out.extend_from_slice(present.first().copied().or(replies.first())?);
        return Some(());
    }
    let reports: Vec<_> = present.into_iter().map(|it| report(it)).collect::<Option<_>>()?;
    let values = |name: &[u8]| -> Vec<&[u8]> {
        reports.iter().flatten().filter(|it| it.name == name).map(|it| it.value).collect()
    };
    let numbers = |name: &[u8]| values(name).into_iter().filter_map(int);
    let count = numbers(HOTKEYS_COUNT_FIELD.as_bytes()).max().map_or(usize::MAX, |it| it as usize);
    let shown = || reports[0].iter().filter(|it| it.name != HOTKEYS_COUNT_FIELD.as_bytes());
    header(out, b'*', 1);
    map(out, proto, shown().count());
    for &Field { name, value } in shown() {
        put_bulk(out, name);
        match name {
            b"tracking-active" | b"sample-ratio" | b"collection-duration-ms" => {
                header(out, b':', numbers(name).max()?);
            }
            b"collection-start-time-unix-ms" => header(out, b':', numbers(name).min()?),
            _ if name.starts_with(b"by-") => ranking(&values(name), count, out)?,
            _ if int(value).is_some() => {
                header(out, b':', numbers(name).fold(0, i64::saturating_add))
            }
            _ => out.extend_from_slice(value),
        }
    }
    Some(())
}

fn report(reply: &[u8]) -> Option<Vec<Field<'_>>> {
    pairs(&reply[elements(reply)?.first()?.clone()])
}

/// Returns the content of a map, or of an array with names and values in turns.
fn pairs(reply: &[u8]) -> Option<Vec<Field<'_>>> {
    let ranges = elements(reply)?;
    let pairs = ranges.as_chunks::<2>().0.iter();
    pairs
        .map(|it| Some(Field { name: text(&reply[it[0].clone()])?, value: &reply[it[1].clone()] }))
        .collect()
}

/// Writes the `count` keys with the greatest amounts. A key that has moved has an amount at several nodes.
fn ranking(lists: &[&[u8]], count: usize, out: &mut BytesMut) -> Option<()> {
    let mut amounts: BTreeMap<&[u8], i64> = BTreeMap::new();
    for list in lists {
        for Field { name, value } in pairs(list)? {
            let amount = amounts.entry(name).or_default();
            *amount = amount.saturating_add(int(value)?);
        }
    }
    let mut ranking: Vec<_> = amounts.into_iter().collect();
    ranking.sort_by_key(|&(_, amount)| Reverse(amount));
    ranking.truncate(count);
    header(out, b'*', 2 * ranking.len() as i64);
    for (key, amount) in ranking {
        put_bulk(out, key);
        header(out, b':', amount);
    }
    Some(())
}
