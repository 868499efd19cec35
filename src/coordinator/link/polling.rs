//! Asks a server that cannot send notifications, such as a redis-server, what its keys have for blocked clients.

use crate::collections::Kind;
use crate::command::stream_id;
use crate::resp::raw::{elements, first_id, int, text};
use crate::resp::{ArgsBuf, Cause, ErrorCode, is_nothing};
use crate::state::Awaited;
use bytes::BytesMut;

/// Appends the requests about a key. Returns their number.
pub(crate) fn ask(awaited: &Awaited, key: &[u8], out: &mut BytesMut) -> usize {
    let mut ask = |words: &[&[u8]]| ArgsBuf::build(words).args().encode_into(out);
    match awaited {
        Awaited::Elements(Kind::Zset) => ask(&[b"ZCARD", key]),
        Awaited::Elements(_) => ask(&[b"LLEN", key]),
        Awaited::Entry(id) => {
            ask(&[b"XREAD", b"COUNT", b"1", b"STREAMS", key, id.to_string().as_bytes()]);
        }
        Awaited::Group(_) => {
            ask(&[b"XINFO", b"GROUPS", key]);
            ask(&[b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"]);
            return 2;
        }
    }
    1
}

/// Returns how many clients to wake, given the replies to [`ask`] in RESP2: `usize::MAX` for all. An error, such as that of
/// a busy server, wakes none.
pub(crate) fn clients(awaited: &Awaited, replies: &[BytesMut]) -> usize {
    let has_news = match (awaited, replies) {
        (Awaited::Elements(_), [count]) => return int(count).unwrap_or(0).max(0) as usize,
        (Awaited::Entry(_), [entries]) => !is_nothing(entries) && !entries.starts_with(b"-"),
        (Awaited::Group(name), [groups, last]) => has_news(name, groups, last).unwrap_or(false),
        _ => false,
    };
    if has_news { usize::MAX } else { 0 }
}

/// Returns whether a consumer group has not got the last entry of its stream, or is lost. `None` if that is unknown.
fn has_news(name: &[u8], groups: &[u8], last: &[u8]) -> Option<bool> {
    if matches!(
        ErrorCode::of_reply(groups),
        Some(ErrorCode::Err(Cause::NoSuchKey) | ErrorCode::WrongType)
    ) {
        return Some(true);
    }
    let mut all = elements(groups)?.into_iter().map(|at| &groups[at]);
    let Some(group) = all.find(|group| field(group, b"name") == Some(name)) else {
        return Some(true);
    };
    Some(stream_id(first_id(last)?).ok()? > stream_id(field(group, b"last-delivered-id")?).ok()?)
}

/// Returns the text of a field, from an array of names and values.
fn field<'a>(fields: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let all = elements(fields)?;
    let pair =
        all.as_chunks::<2>().0.iter().find(|pair| text(&fields[pair[0].clone()]) == Some(name))?;
    text(&fields[pair[1].clone()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_are_woken_by_new_entries_and_by_the_loss_of_their_group() {
        let wakes = |name: &[u8], groups: &str, last: &str| {
            clients(&Awaited::Group(name.into()), &[groups.into(), last.into()]) > 0
        };
        let groups = "*1\r\n*4\r\n+name\r\n+g\r\n+last-delivered-id\r\n+9-1\r\n";
        let last = |id: &str| format!("*1\r\n*2\r\n+{id}\r\n*0\r\n");
        assert!(wakes(b"g", groups, &last("10-0")));
        assert!(!wakes(b"g", groups, &last("9-1")) && !wakes(b"g", groups, "*0\r\n"));
        assert!(wakes(b"other", groups, "*0\r\n") && wakes(b"g", "-ERR no such key\r\n", "*0\r\n"));
        assert!(!wakes(b"g", "-BUSY script\r\n", "-BUSY script\r\n"));
    }
}
