//! XREAD and XREADGROUP, as a request for each stream.

use super::job::without_keys;
use super::nodes::Nodes;
use crate::command::{Found, Merge, flag, group_name};
use crate::coordinator::plan::merge::{Join, merged};
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::{Args, ArgsBuf};
use crate::spec::Each;
use bytes::Bytes;

pub(super) async fn read(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
    each: Each,
) -> Result<Bytes, Halt> {
    let group = group_name(args).filter(|_| found.row.has(flag::WRITE));
    // No stream may deliver entries if a later one fails.
    if let Some(group) = group
        && let Some(failing) = first_failing(nodes, (found, args), group, each).await?
    {
        return nodes.call(failing.args()).await;
    }
    let Ok(requests) = each(args) else { return Ok(without_keys(nodes.proto, args)) };
    for (_, request) in &requests {
        nodes.send(request.args()).await?;
    }
    let replies: Vec<_> = nodes.attempt.replies().await?.into_iter().map(Ok).collect();
    let join = Join::Merge { merge: Merge::Streams, keys: requests.len() };
    Ok(merged(&join, nodes.proto, &[], &replies))
}

/// Returns a request for the first stream that lacks the group, or whose id is invalid. Its node words the error.
async fn first_failing(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
    group: &[u8],
    each: Each,
) -> Result<Option<ArgsBuf>, Halt> {
    let keys = found.row.keys.positions(args);
    for at in keys.clone() {
        nodes
            .send(ArgsBuf::build(&[b"XPENDING", args.at(at), group, b"-", b"+", b"1"]).args())
            .await?;
    }
    let replies = nodes.attempt.replies().await?;
    Ok(keys.zip(&replies).find_map(|(at, reply)| {
        let (key, id) = (args.at(at), args.at(at + replies.len()));
        let request = ArgsBuf::build(&[b"XREADGROUP", b"GROUP", group, b"", b"STREAMS", key, id]);
        (reply.starts_with(b"-") || each(request.args()).is_err()).then_some(request)
    }))
}
