//! Merges the replies of nodes into one ([`merged`]), as a plan specifies ([`Join`]). Pure functions.

mod hotkeys;
mod info;
mod latency;
mod rules;
mod streams;

pub(crate) use latency::Latency;

use crate::command::{Combine, Merge};
use crate::coordinator::backend::libraries::Change;
use crate::dump;
use crate::report::{Form, NodeStatistics, Report};
use crate::resp::raw::{encode_error, is_busy, text};
use crate::resp::{Args, ArgsBuf, Error, ErrorCode, Output, Proto, Reply};
use crate::server::failure::{NOTHING_EXECUTED, NodeReply, is_refused};
use bytes::{Bytes, BytesMut};

/// A node that appears in a reply, whether or not it was asked.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ListedNode {
    /// Its address.
    pub(crate) addr: String,
    /// If it is down: the seconds since it was last heard from, or 0 if unknown.
    pub(crate) down_s: u64,
    /// If it is down: the reason, or nothing if unknown.
    pub(crate) problem: String,
}

/// How to merge the replies of nodes.
pub(crate) enum Join {
    /// There is only one.
    Whole,
    /// EXISTS for the first of two keys in different slots. The value is the reply if that key does not exist.
    Absent(&'static [u8]),
    /// Combines the values of all keys, each in the format of DUMP.
    Combine { combine: Combine, args: ArgsBuf },
    /// By the rule in the command table, for a request with `keys` keys.
    Merge { merge: Merge, keys: usize },
    /// A call of SCAN at the node with this index in a fixed list.
    Cursor { node: usize, is_last: bool },
    /// SLOWLOG GET: at most `count` entries, from nodes with these addresses and numbers.
    Slowlog { count: usize, nodes: Vec<(String, u16)>, has_one_node: bool },
    /// HOTKEYS GET or STOP.
    HotKeys,
    /// A subcommand of LATENCY.
    Latency(Latency),
    /// Concatenates the texts of these nodes.
    Texts { nodes: Vec<String> },
    /// The reply of this server, unless a node refuses the request. In this case, the change on this server is
    /// reverted.
    Own { own: Bytes, change: Option<Change> },
    /// FUNCTION STATS: the reply of the node that runs a function, or else of this server.
    Running { own: Bytes },
    /// SCRIPT EXISTS: the reply of this server, combined with those of the nodes.
    Known { own: Bytes },
    /// CONFIG GET: the reply of this server, and the nodes that were not asked. With `adds_limits`, `maxmemory` is that
    /// of all nodes together.
    Config { own: Bytes, down: Vec<String>, adds_limits: bool },
    /// INFO: the sections of this server, the addresses that were asked, and all nodes.
    Info { own: Bytes, sections: Vec<&'static str>, addrs: Vec<String>, all: Vec<ListedNode> },
    /// LARDER STATS: this server's report, the requested form, the addresses that were asked, and all nodes.
    Report { own: Bytes, form: Form, addrs: Vec<String>, all: Vec<ListedNode> },
}

impl Join {
    /// Returns whether a node that is down is reported in the reply instead of failing it.
    pub(crate) fn tolerates_down_nodes(&self) -> bool {
        matches!(
            self,
            Join::Config { .. }
                | Join::Info { .. }
                | Join::Report { .. }
                | Join::Own { .. }
                | Join::Running { .. }
                | Join::Known { .. }
        )
    }

    /// Sets this server's own reply, for requests that it also executes itself, and the change to revert if a node
    /// refuses.
    pub(crate) fn set_own(&mut self, reply: Bytes, changed: Option<Change>) {
        if let Join::Own { change, .. } = self {
            *change = changed;
        }
        if let Join::Config { own, .. }
        | Join::Info { own, .. }
        | Join::Report { own, .. }
        | Join::Own { own, .. }
        | Join::Running { own }
        | Join::Known { own } = self
        {
            *own = reply;
        }
    }
}

/// Merges arrays into one, without copying their large elements. `None` if the plan specifies something else, or if a
/// node has not replied with an array.
pub(crate) fn joined(join: &Join, keys: &[Vec<u32>], replies: &[NodeReply]) -> Option<Output> {
    match join {
        Join::Merge { merge: Merge::ByKey, keys: total } => rules::by_key(*total, keys, replies),
        Join::Merge { merge: Merge::Concat, .. } => rules::concat(replies),
        Join::Merge { merge: Merge::Streams, .. } => streams::found(replies),
        Join::Merge { merge: Merge::Deliveries, .. } => streams::delivered(replies),
        _ => None,
    }
}

/// Merges the replies to the parts of a request.
pub(crate) fn merged(join: &Join, proto: Proto, keys: &[Vec<u32>], replies: &[NodeReply]) -> Bytes {
    if let (Join::Whole, [Ok(reply)]) = (join, replies) {
        return reply.clone();
    }
    if let Some(mut reply) = joined(join, keys, replies) {
        return reply.take();
    }
    let is_any = matches!(join, Join::Merge { merge: Merge::AnyOk, .. });
    if !join.tolerates_down_nodes() && !is_any {
        let errors = replies.iter().filter_map(|reply| match reply {
            Ok(bytes) if bytes.first() == Some(&b'-') => Some(bytes.clone()),
            Ok(_) => None,
            Err(failure) => Some(failure.encode()),
        });
        let errors: Vec<Bytes> = errors.collect();
        // That an older node lacks a command may be harmless, and must not hide the failure of another.
        if let Some(first) = errors
            .iter()
            .min_by_key(|error| ErrorCode::of_reply(error).is_some_and(ErrorCode::is_unknown))
        {
            return match first.strip_suffix(NOTHING_EXECUTED) {
                Some(text) if !replies.iter().all(is_refused) => {
                    [text, b"; other nodes may have executed their parts\r\n"].concat().into()
                }
                _ => first.clone(),
            };
        }
    }
    let good: Vec<Bytes> = if is_any {
        let each = replies.iter().map(|reply| reply.clone().unwrap_or_else(|it| it.encode()));
        each.collect()
    } else {
        replies.iter().flatten().cloned().collect()
    };
    let mut out = BytesMut::new();
    let understood = match join {
        Join::Whole => return good.into_iter().next().unwrap_or_default(),
        Join::Absent(absent) => {
            let is_there = good.first().is_some_and(|reply| !reply.starts_with(b":0"));
            return if is_there {
                encode_error(&Error::CROSS_SLOT)
            } else {
                Bytes::from_static(absent)
            };
        }
        Join::Combine { combine, args } => {
            return combined(*combine, args.args(), proto, keys, &good);
        }
        Join::Merge { merge, .. } => rules::merge(*merge, &good, proto, &mut out),
        Join::Cursor { node, is_last } => rules::cursor(*node, *is_last, &good, &mut out),
        Join::Slowlog { count, nodes, has_one_node } => {
            rules::slowlog(*count, nodes, *has_one_node, &good, &mut out)
        }
        Join::HotKeys => hotkeys::merge(&good, proto, &mut out),
        Join::Latency(how) => latency::merge(how, &good, proto, &mut out),
        Join::Texts { nodes } => latency::texts(nodes, &good, proto, &mut out),
        Join::Own { own, .. } => {
            // A node may know other scripts than this server, so only errors such as BUSY and OOM count, but not ERR.
            let has_failed = |reply: &&Bytes| {
                !matches!(ErrorCode::of_reply(reply), None | Some(ErrorCode::Err(_)))
            };
            return good.iter().find(has_failed).unwrap_or(own).clone();
        }
        Join::Running { own } => {
            let mut busy = good.iter().filter(|reply| rules::runs_function(reply));
            return busy.next().unwrap_or(own).clone();
        }
        Join::Known { own } => {
            // Nodes with an error reply do not count.
            let good: Vec<Bytes> =
                good.into_iter().filter(|reply| reply.first() == Some(&b'*')).collect();
            rules::known(own, &good, &mut out)
        }
        Join::Config { own, down, adds_limits } => {
            rules::config_get(own, (down, *adds_limits), &good, proto, &mut out)
        }
        Join::Info { own, sections, addrs, all } => {
            info::merge(own, sections, addrs, all, replies, proto, &mut out)
        }
        Join::Report { own, form, addrs, all } => {
            report(own, form, addrs, all, replies, proto, &mut out)
        }
    };
    match understood {
        Some(()) => out.freeze(),
        None => encode_error(&Error::new("ERR a node sent a reply that cannot be merged")),
    }
}

/// Combines values in the format of DUMP into a reply. `keys` says for each value which keys of the request it has.
fn combined(
    combine: Combine,
    args: Args<'_>,
    proto: Proto,
    keys: &[Vec<u32>],
    dumps: &[Bytes],
) -> Bytes {
    let unreadable = || Error::new("ERR a node sent a value in an unknown format");
    let read = |reply: &Bytes| match text(reply) {
        Some(dump) if !reply.starts_with(b"$-") => {
            dump::decode_or_explain(dump, dump::Limits::default()).map(Some)
        }
        _ => Ok(None),
    };
    let mut output = Output::default();
    let reply = &mut Reply::new(&mut output, proto);
    match dumps.iter().map(read).collect::<Result<Vec<_>, _>>() {
        Ok(values) => {
            let all = keys.iter().zip(&values);
            let mut all: Vec<_> =
                all.flat_map(|(keys, value)| keys.iter().map(move |key| (key, value))).collect();
            all.sort_by_key(|(key, _)| **key);
            let values: Vec<_> =
                all.into_iter().map(|(_, value)| value.as_ref().map(|v| v.value())).collect();
            if let Err(error) = combine(&values, args, reply) {
                reply.error(&error);
            }
        }
        Err(dump::Refusal::Unsupported(_)) => reply.error(&Error::WRONG_TYPE),
        Err(dump::Refusal::Unreadable(_)) => reply.error(&unreadable()),
    }
    output.take()
}

/// Merges the reports of the cluster. A node that answers anything else is up, unless it is an error other than for an
/// unknown command or a busy node.
fn report(
    own: &Bytes,
    form: &Form,
    addrs: &[String],
    all: &[ListedNode],
    replies: &[NodeReply],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    let read = |reply: &[u8]| serde_json::from_slice::<Report>(text(reply)?).ok();
    let answer = |addr: &String| {
        let index = addrs.iter().position(|asked| asked == addr)?;
        replies.get(index)?.as_ref().ok()
    };
    let node = |ListedNode { addr, down_s, problem }: &ListedNode| {
        let answer = answer(addr);
        let unknown = |reply: &Bytes| ErrorCode::of_reply(reply).is_some_and(ErrorCode::is_unknown);
        let up = answer
            .is_some_and(|reply| reply.first() != Some(&b'-') || unknown(reply) || is_busy(reply));
        let report = answer.and_then(|reply| read(reply));
        NodeStatistics { addr: addr.clone(), up, down_s: *down_s, problem: problem.clone(), report }
    };
    let nodes = all.iter().map(node).collect();
    let mut output = Output::default();
    form.write_sections(
        &Report::of_cluster(read(own)?, nodes),
        &mut Reply::new(&mut output, proto),
    );
    out.extend_from_slice(&output.take());
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Previously, the error for an MSET said that nothing was executed, although another node had done its part.
    #[test]
    fn the_error_of_one_node_is_not_about_the_others() {
        let refused = "-TRYAGAIN Slot 5 is between two nodes; nothing was executed\r\n";
        let run = |replies: &[&'static str]| {
            let replies = replies.iter().map(|reply| Ok(Bytes::from_static(reply.as_bytes())));
            let join = Join::Merge { merge: Merge::AllOk, keys: 2 };
            merged(&join, Proto::Resp2, &[], &replies.collect::<Vec<_>>())
        };
        assert_eq!(run(&[refused, refused]), refused);
        let in_part =
            "-TRYAGAIN Slot 5 is between two nodes; other nodes may have executed their parts\r\n";
        let lost = "-ERR node h:1: closed the connection; the command may or may not have run\r\n";
        for other in ["+OK\r\n", lost] {
            assert_eq!(run(&[refused, other]), in_part);
        }
    }
}
