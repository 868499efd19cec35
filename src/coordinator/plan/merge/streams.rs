//! Merges the replies to XREAD and XREADGROUP, one for each stream. Pure functions, which return `None` if the result
//! is an error.

use super::rules::concat;
use crate::resp::raw::elements;
use crate::resp::{Output, is_nothing};
use crate::server::failure::NodeReply;

/// [`Merge::Streams`](crate::command::Merge::Streams): concatenates the replies that have entries. If there are none,
/// the result is a null.
pub(super) fn found(replies: &[NodeReply]) -> Option<Output> {
    let is_null = |reply: &&NodeReply| reply.as_ref().is_ok_and(|reply| is_nothing(reply));
    let rest: Vec<NodeReply> = replies.iter().filter(|reply| !is_null(reply)).cloned().collect();
    if !rest.is_empty() {
        return concat(&rest);
    }
    let mut out = Output::default();
    out.extend(replies.first()?.as_ref().ok()?);
    Some(out)
}

/// [`Merge::Deliveries`](crate::command::Merge::Deliveries): does the same, but leaves out errors if there are entries.
pub(super) fn delivered(replies: &[NodeReply]) -> Option<Output> {
    found(replies).or_else(|| {
        let has_any = |reply: &&NodeReply| {
            reply.as_ref().is_ok_and(|reply| has_entries(reply).unwrap_or(false))
        };
        found(&replies.iter().filter(has_any).cloned().collect::<Vec<_>>())
    })
}

/// Returns whether the reply for a stream has entries. The history of a consumer may be empty.
fn has_entries(reply: &[u8]) -> Option<bool> {
    let last = &reply[elements(reply)?.pop()?];
    // In RESP3, the entries are the value of a map. In RESP2, they are in an array with the key.
    let entries = if reply.starts_with(b"%") { last } else { &last[elements(last)?.pop()?] };
    Some(!entries.starts_with(b"*0\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Error;
    use bytes::Bytes;

    /// Replies in RESP2 and RESP3: one entry, an empty history, nothing.
    const SOME: [&str; 2] = [
        "*1\r\n*2\r\n$1\r\na\r\n*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$2\r\n*0\r\n",
        "%1\r\n$1\r\na\r\n*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$2\r\n*0\r\n",
    ];
    const EMPTY: [&str; 2] = ["*1\r\n*2\r\n$1\r\nb\r\n*0\r\n", "%1\r\n$1\r\nb\r\n*0\r\n"];
    const NOTHING: [&str; 2] = ["*-1\r\n", "_\r\n"];
    const ERROR: &str = "-NOGROUP x\r\n";

    fn run(merge: fn(&[NodeReply]) -> Option<Output>, replies: &[&'static str]) -> Option<Bytes> {
        let replies = replies.iter().map(|reply| Ok(Bytes::from_static(reply.as_bytes())));
        merge(&replies.collect::<Vec<_>>()).map(|mut out| out.take())
    }

    #[test]
    fn streams_without_entries_are_left_out() {
        for proto in [0, 1] {
            let (some, empty, nothing) = (SOME[proto], EMPTY[proto], NOTHING[proto]);
            for merge in [found, delivered] {
                let merged = run(merge, &[nothing, some, nothing, empty]).unwrap();
                let want = [some, &empty[4..]].concat().replacen('1', "2", 1);
                assert_eq!(merged, want);
                assert_eq!(run(merge, &[nothing, nothing]).unwrap(), nothing);
            }
        }
    }

    #[test]
    fn entries_that_were_delivered_count_more_than_errors() {
        for proto in [0, 1] {
            let (some, empty, nothing) = (SOME[proto], EMPTY[proto], NOTHING[proto]);
            let replies = [ERROR, some, empty, nothing];
            assert_eq!(run(found, &replies), None);
            assert_eq!(run(delivered, &replies).unwrap(), some);
            // Nothing is lost here.
            assert_eq!(run(delivered, &[empty, ERROR, nothing]), None);
        }
        let lost = [Err(Error::CLUSTER_DOWN.into()), Ok(Bytes::from_static(SOME[0].as_bytes()))];
        assert_eq!(delivered(&lost).unwrap().take(), SOME[0]);
        assert!(found(&lost).is_none());
    }
}
