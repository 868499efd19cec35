//! Commands that need only the types of their keys, or one element. Their arguments have been checked.

use super::nodes::Nodes;
use crate::collections::Kind;
use crate::command::{Found, KeyRange};
use crate::coordinator::transaction::attempt::Halt;
use crate::resp::raw::encode_error;
use crate::resp::{Args, ArgsBuf, Error, put_bulk};
use bytes::{Bytes, BytesMut};

/// Returns the position of each key, and whether it exists.
async fn existing(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
) -> Result<Vec<(usize, bool)>, Halt> {
    let keys = found.row.keys.positions(args);
    let wanted: Vec<_> = keys.clone().map(|at| (args.at(at), "TYPE", None)).collect();
    let types = nodes.fetch(&wanted, 0).await?;
    Ok(keys.zip(types.iter().map(Option::is_some)).collect())
}

/// LMPOP, BZPOPMIN and the like: executes the command with only the first key that exists, if any does.
pub(super) async fn pop_first(
    nodes: &mut Nodes<'_>,
    request @ (found, args): (Found, Args<'_>),
) -> Result<Option<Bytes>, Halt> {
    let keys = existing(nodes, request).await?;
    let Some(&(chosen, _)) = keys.iter().find(|(_, exists)| *exists) else { return Ok(None) };
    let first = keys[0].0;
    let mut words: Vec<&[u8]> = args.from(0).take(first).collect();
    if let [KeyRange::Counted(_)] = found.row.keys.ranges {
        words[first - 1] = b"1";
    }
    words.push(args.at(chosen));
    words.extend(args.from(first + keys.len()));
    nodes.call(ArgsBuf::build(&words).args()).await.map(Some)
}

/// LMOVE, SMOVE and the like. Returns `None` if there is nothing to move.
pub(super) async fn transfer(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
) -> Result<Option<Bytes>, Halt> {
    let (source, target, kind) = (args.at(1), args.at(2), found.row.group.kind());
    let member = args.get(3).filter(|_| kind == Kind::Set);
    let (end, pop) = if args.is(3, "LEFT") { ("LEFT", b"LPOP") } else { ("RIGHT", b"RPOP") };
    let wanted = [(source, member.map_or(end, |_| "MEMBER"), member), (target, "TYPE", None)];
    let both = nodes.fetch(&wanted, u64::MAX).await?;
    let Some(Some(from)) = both.first() else { return Ok(None) };
    if !both.iter().flatten().all(|key| key.is(kind)) {
        return Ok(Some(encode_error(&Error::WRONG_TYPE)));
    }
    let Some(element) = &from.content else { return Ok(None) };
    if let Some(member) = member {
        nodes.write(&[b"SREM", source, member], "").await?;
        nodes.write(&[b"SADD", target, member], "").await?;
        return Ok(Some(Bytes::from(":1\r\n")));
    }
    let push = if args.is(4, "RIGHT") { b"RPUSH" } else { b"LPUSH" };
    nodes.write(&[push, target, element], "").await?;
    nodes.write(&[pop, source], "").await?;
    let mut reply = BytesMut::new();
    put_bulk(&mut reply, element);
    Ok(Some(reply.freeze()))
}

/// MSETNX, and MSETEX with NX or XX.
pub(super) async fn set_pairs(
    nodes: &mut Nodes<'_>,
    request @ (_, args): (Found, Args<'_>),
) -> Result<Bytes, Halt> {
    let keys = existing(nodes, request).await?;
    let options = keys.last().map_or(args.len(), |(at, _)| at + 2)..args.len();
    let must_exist = options.clone().any(|at| args.is(at, "XX"));
    if keys.iter().any(|&(_, exists)| exists != must_exist) {
        return Ok(Bytes::from(":0\r\n"));
    }
    // An option for the time may be repeated; the last one counts.
    let is_time =
        |&at: &usize| ["EX", "PX", "EXAT", "PXAT", "KEEPTTL"].iter().any(|word| args.is(at, word));
    let time = options
        .rev()
        .find(is_time)
        .map_or(0..0, |at| at..at + 2 - usize::from(args.is(at, "KEEPTTL")));
    for (key, _) in keys {
        let mut words = vec![&b"MSETEX"[..], b"1", args.at(key), args.at(key + 1)];
        words.extend(time.clone().map(|at| args.at(at)));
        nodes.write(&words, "").await?;
    }
    Ok(Bytes::from(":1\r\n"))
}
