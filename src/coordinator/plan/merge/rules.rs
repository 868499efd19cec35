//! The merge rules of the command table. Pure functions, which return `None` if a reply has an unexpected format.

use crate::cluster::NODES_MAX;
use crate::command::Merge;
use crate::config;
use crate::resp::raw::{elements, first_line, header, int, map, text};
use crate::resp::{ErrorCode, Output, Proto, Reply, parse_int, put_bulk};
use crate::server::failure::NodeReply;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;
use std::ops::Range;

/// Merges by the rule of a row.
pub(super) fn merge(
    rule: Merge,
    replies: &[Bytes],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    match rule {
        Merge::Sum => {
            let sum = replies.iter().map(|reply| int(reply)).sum::<Option<i64>>()?;
            header(out, b':', sum);
        }
        // Errors have been handled before. MSETEX reports success as 1, and LASTSAVE as a time: the earliest counts.
        Merge::AllOk => match replies.first() {
            Some(first) if first.starts_with(b":") => {
                header(out, b':', replies.iter().filter_map(|reply| int(reply)).min()?);
            }
            Some(first) if first.starts_with(b"+Background") => out.extend_from_slice(first),
            _ => out.extend_from_slice(b"+OK\r\n"),
        },
        Merge::Distinct => {
            let mut found = BTreeSet::new();
            for reply in replies {
                found.extend(elements_of(reply)?);
            }
            header(out, b'*', found.len() as i64);
            found.into_iter().for_each(|element| out.extend_from_slice(element));
        }
        Merge::RandomKey => out.extend_from_slice(random(replies)?),
        Merge::Counts => counts(replies, out)?,
        Merge::Fields => fields(replies, proto, out)?,
        Merge::SlowlogLen => {
            let (counts, limits) = replies.split_at(replies.len() / 2);
            let sum = counts.iter().map(|reply| int(reply)).sum::<Option<i64>>()?;
            let limit = i64::try_from(slowlog_limit(limits)?).unwrap_or(i64::MAX);
            header(out, b':', sum.min(limit));
        }
        // Some node has not replied with an array.
        Merge::ByKey | Merge::Concat | Merge::Streams | Merge::Deliveries => return None,
        Merge::Slowlog | Merge::Report | Merge::Info | Merge::ConfigGet | Merge::ConfigSet => {
            return None;
        }
        Merge::LatencyGraph | Merge::LatencyHistory | Merge::LatencyLatest => return None,
        Merge::LatencyReset | Merge::Texts => return None,
        Merge::Own | Merge::Known | Merge::Running => return None,
        Merge::AnyOk => out.extend_from_slice(any_ok(replies)?),
    }
    Some(())
}

/// Returns a success, or else an error, preferably not one of a node without a running script.
fn any_ok(replies: &[Bytes]) -> Option<&[u8]> {
    let rank = |reply: &&Bytes| match reply.first() {
        Some(b'+') => 0,
        _ if ErrorCode::of_reply(reply) == Some(ErrorCode::NotBusy) => 2,
        _ => 1,
    };
    replies.iter().min_by_key(rank).map(|reply| &reply[..])
}

/// Returns whether a node's reply to FUNCTION STATS says that it runs a function.
pub(super) fn runs_function(reply: &[u8]) -> bool {
    let found = elements(reply).unwrap_or_default();
    // Nothing runs if there is a null instead of its description.
    found.get(1).is_some_and(|running| b"*%".contains(&reply[running.start]))
}

/// SCRIPT EXISTS: combines the ones and zeros of this server and of the nodes that have answered.
pub(super) fn known(own: &[u8], replies: &[Bytes], out: &mut BytesMut) -> Option<()> {
    let count = elements_of(own)?.len();
    let mut known = vec![!replies.is_empty(); count];
    for reply in replies {
        let found = elements_of(reply).filter(|found| found.len() == count)?;
        known.iter_mut().zip(found).for_each(|(known, element)| *known &= element == b":1\r\n");
    }
    header(out, b'*', count as i64);
    for (known, own) in known.into_iter().zip(elements_of(own)?) {
        out.extend_from_slice(if known || own == b":1\r\n" { b":1\r\n" } else { b":0\r\n" });
    }
    Some(())
}

/// Returns the elements of an array as slices of it.
fn elements_of(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let found = elements(reply)?;
    Some(found.into_iter().map(|range| &reply[range]).collect())
}

/// [`Merge::ByKey`]: puts the elements of all arrays into the order of the request's `total` keys. `keys` lists the
/// indexes of each reply's keys among them.
pub(super) fn by_key(total: usize, keys: &[Vec<u32>], replies: &[NodeReply]) -> Option<Output> {
    let mut positions: Vec<Option<(&Bytes, Range<usize>)>> = vec![None; total];
    for (reply, ordinals) in replies.iter().zip(keys) {
        let reply = reply.as_ref().ok()?;
        let found = elements(reply)?;
        if found.len() != ordinals.len() {
            return None;
        }
        for (range, &ordinal) in found.into_iter().zip(ordinals) {
            *positions.get_mut(ordinal as usize)? = Some((reply, range));
        }
    }
    let mut out = Output::default();
    header(out.buffer(), b'*', total as i64);
    for (reply, range) in positions.into_iter().flatten() {
        out.extend_part(reply, &reply[range]);
    }
    Some(out)
}

/// [`Merge::Concat`]: concatenates the arrays of nodes, or their maps.
pub(super) fn concat(replies: &[NodeReply]) -> Option<Output> {
    let (mut all, mut count, mut bodies) = (b'*', 0, Vec::with_capacity(replies.len()));
    for reply in replies {
        let reply = reply.as_ref().ok()?;
        let (line, start) = first_line(reply)?;
        let (marker, length) = line.split_first().filter(|(marker, _)| b"*%".contains(marker))?;
        all = *marker;
        count += parse_int(length)?.max(0);
        // The reply is known to be complete, so the rest after the first line is its elements.
        bodies.push(reply.slice(start..));
    }
    let mut out = Output::default();
    header(out.buffer(), all, count);
    bodies.iter().for_each(|body| out.extend_shared(body));
    Some(out)
}

/// Picks one of the keys in the first half of the replies, weighted by the sizes in the second half. The size of a node
/// also counts the keys that are being copied to it, so a node without any other has a size but returns no key.
fn random(replies: &[Bytes]) -> Option<&[u8]> {
    let (keys, sizes) = replies.split_at(replies.len() / 2);
    let is_null = |key: &Bytes| key.starts_with(b"$-") || key.starts_with(b"_");
    let mut found = Vec::with_capacity(keys.len());
    for (key, size) in keys.iter().zip(sizes).filter(|(key, _)| !is_null(key)) {
        found.push((key, int(size)?.max(1)));
    }
    let mut number = fastrand::i64(0..found.iter().map(|(_, size)| size).sum::<i64>().max(1));
    for (key, size) in found {
        if number < size {
            return Some(key);
        }
        number -= size;
    }
    keys.first().map(Bytes::as_ref)
}

/// Fields of MEMORY STATS that are computed from others.
const RATIOS: [&[u8]; 3] = [b"dataset.percentage", b"peak.percentage", b"fragmentation"];

/// Adds up the numbers in arrays of alternating names and numbers.
fn counts(replies: &[Bytes], out: &mut BytesMut) -> Option<()> {
    let (first, rest) = replies.split_first()?;
    let names = elements(first)?;
    let mut numbers = Vec::new();
    for reply in std::iter::once(first).chain(rest) {
        let pairs = elements(reply)?;
        numbers.resize(pairs.len() / 2, 0);
        for (sum, pair) in numbers.iter_mut().zip(pairs.as_chunks::<2>().0) {
            *sum += int(&reply[pair[1].clone()])?;
        }
    }
    header(out, b'*', names.len() as i64);
    for (pair, sum) in names.as_chunks::<2>().0.iter().zip(numbers) {
        out.extend_from_slice(&first[pair[0].clone()]);
        header(out, b':', sum);
    }
    Some(())
}

/// Adds up maps of names to numbers; averages and ratios are recomputed. Leaves out other values, such as a
/// redis-server's descriptions of its databases.
fn fields(replies: &[Bytes], proto: Proto, out: &mut BytesMut) -> Option<()> {
    let mut sums: Vec<(Vec<u8>, Option<i64>)> = Vec::new();
    let mut rss = 0;
    for reply in replies {
        let (mut own_rss, mut estimate) = (None, 0);
        for pair in elements(reply)?.as_chunks::<2>().0 {
            let (name, value) = (text(&reply[pair[0].clone()])?, int(&reply[pair[1].clone()]));
            match name {
                b"rss.bytes" => own_rss = value,
                // A redis-server reports only the difference.
                b"total.allocated" | b"fragmentation.bytes" => estimate += value.unwrap_or(0),
                _ => {}
            }
            match sums.iter_mut().find(|(known, _)| known == name) {
                Some((_, sum)) => *sum = sum.zip(value).map(|(sum, value)| sum + value),
                None => sums.push((name.to_vec(), value)),
            }
        }
        rss += own_rss.unwrap_or(estimate);
    }
    let of = |wanted: &[u8]| {
        sums.iter().find(|(name, _)| name == wanted).and_then(|sum| sum.1).unwrap_or(0)
    };
    let divide = |part: i64, whole: i64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
    let ratio = |part: &[u8], whole: &[u8]| divide(of(part), of(whole));
    let is_shown = |name: &[u8], sum: Option<i64>| sum.is_some() || RATIOS.contains(&name);
    let shown: Vec<_> = sums.iter().filter(|(name, sum)| is_shown(name, *sum)).collect();
    let mut output = Output::default();
    let mut reply = Reply::new(&mut output, proto);
    reply.map(shown.len());
    for (name, sum) in shown {
        reply.bulk(name);
        match (name.as_slice(), sum) {
            (b"keys.bytes-per-key", _) => {
                reply.int(of(b"total.allocated").checked_div(of(b"keys.count")).unwrap_or(0));
            }
            (b"dataset.percentage", _) => {
                let filled = of(b"total.allocated") - of(b"startup.allocated");
                reply.double(100.0 * divide(of(b"dataset.bytes"), filled));
            }
            (b"peak.percentage", _) => {
                reply.double(100.0 * ratio(b"total.allocated", b"peak.allocated"));
            }
            (b"fragmentation", _) => {
                reply.double(divide(rss, of(b"allocator.allocated").max(of(b"total.allocated"))));
            }
            (_, sum) => reply.int((*sum)?),
        }
    }
    out.extend_from_slice(&output.take());
    Some(())
}

/// Adds the index of the node at which a SCAN continues to the cursor in the reply of `node`.
pub(super) fn cursor(
    node: usize,
    is_last: bool,
    replies: &[Bytes],
    out: &mut BytesMut,
) -> Option<()> {
    let reply = replies.first()?;
    let found = elements(reply)?;
    let [cursor, keys] = found.as_slice() else { return None };
    let inner: u64 = std::str::from_utf8(text(&reply[cursor.clone()])?).ok()?.parse().ok()?;
    let next = match inner {
        0 if is_last => 0,
        0 => node as u64 + 1,
        inner => inner.checked_mul(NODES_MAX as u64)?.checked_add(node as u64)?,
    };
    header(out, b'*', 2);
    put_bulk(out, next.to_string().as_bytes());
    out.extend_from_slice(&reply[keys.clone()]);
    Some(())
}

/// Returns the maximum number of entries in the merged log: the greatest limit in the replies to CONFIG GET
/// slowlog-max-len.
fn slowlog_limit(replies: &[Bytes]) -> Option<usize> {
    let limit = |reply: &Bytes| {
        let value = elements(reply)?.into_iter().nth(1)?;
        parse_int(text(&reply[value])?).map(|limit| usize::try_from(limit).unwrap_or(0))
    };
    replies.iter().map(limit).try_fold(0, |greatest, limit| Some(greatest.max(limit?)))
}

/// SLOWLOG GET: the newest `count` entries of all nodes, with unique and stable ids. Client names are followed by the
/// node. A server that `has_one_node` keeps ids and names as they are. The second half of the replies are the limits.
pub(super) fn slowlog(
    count: usize,
    nodes: &[(String, u16)],
    has_one_node: bool,
    replies: &[Bytes],
    out: &mut BytesMut,
) -> Option<()> {
    let (logs, limits) = replies.split_at(replies.len() / 2);
    let mut entries = Vec::new();
    for (reply, node) in logs.iter().zip(nodes) {
        for range in elements(reply)? {
            let entry = &reply[range];
            let found = elements(entry)?;
            let [id, time, us, args, addr, name, rest @ ..] = &found[..] else { return None };
            let [id, time, us] = [id, time, us].map(|range| int(&entry[range.clone()]));
            // A redis-server reports only seconds.
            let exact = rest.first().map(|range| int(&entry[range.clone()]));
            let when = exact.unwrap_or_else(|| time?.checked_mul(1_000_000))?;
            let (args, addr) = (&entry[args.clone()], &entry[addr.clone()]);
            entries.push((when, id?, node, time?, us?, args, addr, text(&entry[name.clone()])?));
        }
    }
    entries.sort_by_key(|&(when, id, node, ..)| std::cmp::Reverse((when, id, node)));
    entries.truncate(count.min(slowlog_limit(limits)?));
    header(out, b'*', entries.len() as i64);
    for (_, id, (node, number), time, us, args, addr, name) in entries {
        header(out, b'*', 6);
        let unique = id.checked_mul(NODES_MAX as i64)?.checked_add(i64::from(*number))?;
        header(out, b':', if has_one_node { id } else { unique });
        header(out, b':', time);
        header(out, b':', us);
        out.extend_from_slice(args);
        out.extend_from_slice(addr);
        let with_node = [name, b"@", node.as_bytes()].concat();
        put_bulk(out, if has_one_node { name } else { &with_node });
    }
    Some(())
}

/// CONFIG GET: this server's own parameters, those of the nodes with their common value or `mixed`, and the nodes that
/// are down, if any.
pub(super) fn config_get(
    own: &[u8],
    (down, adds_limits): (&[String], bool),
    replies: &[Bytes],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    let mut pairs: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut read = |reply: &[u8], of_nodes: bool| {
        for pair in elements(reply)?.as_chunks::<2>().0 {
            let (name, value) = (text(&reply[pair[0].clone()])?, text(&reply[pair[1].clone()])?);
            let param = config::find(name);
            if of_nodes != param.is_some_and(|param| param.is_read_from_nodes()) {
                continue;
            }
            match pairs.iter_mut().find(|(known, _)| known == name) {
                Some((_, known)) if adds_limits && name == b"maxmemory" => {
                    // One node without a limit leaves the cluster without one.
                    let (sum, more) = (parse_int(known)?, parse_int(value)?);
                    let sum = if sum.min(more) == 0 { 0 } else { sum.saturating_add(more) };
                    *known = sum.to_string().into_bytes();
                }
                Some((_, known)) if known == value => {}
                Some((_, known)) => *known = b"mixed".to_vec(),
                None => pairs.push((name.to_vec(), value.to_vec())),
            }
        }
        Some(())
    };
    read(own, false)?;
    for reply in replies {
        // A node with an error reply is ignored.
        if reply.first() != Some(&b'-') {
            read(reply, true)?;
        }
    }
    if replies.iter().all(|reply| reply.starts_with(b"-")) {
        read(own, true)?;
    }
    if !down.is_empty() {
        pairs.push((b"nodes-down".to_vec(), down.join(" ").into_bytes()));
    }
    map(out, proto, pairs.len());
    for (name, value) in &pairs {
        put_bulk(out, name);
        put_bulk(out, value);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Error;

    fn arrays(replies: &[&'static str]) -> Vec<NodeReply> {
        replies.iter().map(|reply| Ok(Bytes::from_static(reply.as_bytes()))).collect()
    }

    fn run(rule: Merge, replies: &[&'static str]) -> Option<String> {
        let replies: Vec<Bytes> =
            replies.iter().map(|reply| Bytes::from_static(reply.as_bytes())).collect();
        let mut out = BytesMut::new();
        merge(rule, &replies, Proto::Resp2, &mut out)?;
        Some(String::from_utf8(out.to_vec()).unwrap())
    }

    #[test]
    fn replies_stand_in_the_order_of_the_keys() {
        let keys = [vec![1, 3], vec![0], vec![2]];
        let replies = ["*2\r\n$1\r\nb\r\n$-1\r\n", "*1\r\n$1\r\na\r\n", "*1\r\n$4\r\nc\r\nc\r\n"];
        let merged = by_key(4, &keys, &arrays(&replies)).unwrap().take();
        assert_eq!(merged, "*4\r\n$1\r\na\r\n$1\r\nb\r\n$4\r\nc\r\nc\r\n$-1\r\n");
        let short = arrays(&["*1\r\n$1\r\nb\r\n", "*0\r\n", "*0\r\n"]);
        assert!(by_key(4, &keys, &short).is_none());
    }

    #[test]
    fn sums_and_lists() {
        assert_eq!(run(Merge::Sum, &[":1\r\n", ":0\r\n", ":41\r\n"]).unwrap(), ":42\r\n");
        assert_eq!(run(Merge::Sum, &["+x\r\n"]), None);
        let lists = ["*1\r\n$1\r\na\r\n", "*0\r\n", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"];
        let all = concat(&arrays(&lists)).unwrap().take();
        assert_eq!(all, "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n");
        assert!(concat(&arrays(&[lists[0], "-ERR no\r\n"])).is_none());
        assert!(concat(&[Err(Error::CLUSTER_DOWN.into())]).is_none());
        let maps = ["*2\r\n$1\r\na\r\n:1\r\n", "*2\r\n$1\r\na\r\n:2\r\n"];
        assert_eq!(run(Merge::Counts, &maps).unwrap(), "*2\r\n$1\r\na\r\n:3\r\n");
        assert_eq!(run(Merge::Fields, &maps).unwrap(), "*2\r\n$1\r\na\r\n:3\r\n");
        // Two redis-servers have passed on the same keyspace event.
        let channels = ["*2\r\n$1\r\nb\r\n$1\r\na\r\n", "*1\r\n$1\r\nb\r\n"];
        let merged = run(Merge::Distinct, &channels).unwrap();
        assert_eq!(merged, "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    }

    #[test]
    fn fields_that_are_no_numbers_are_left_out() {
        let redis = "*8\r\n$15\r\ntotal.allocated\r\n:8\r\n$4\r\ndb.0\r\n*2\r\n$1\r\nx\r\n:1\r\n\
                     $14\r\npeak.allocated\r\n:10\r\n$15\r\npeak.percentage\r\n$2\r\n80\r\n";
        assert_eq!(
            run(Merge::Fields, &[redis, redis]).unwrap(),
            "*6\r\n$15\r\ntotal.allocated\r\n:16\r\n$14\r\npeak.allocated\r\n:20\r\n\
             $15\r\npeak.percentage\r\n$2\r\n80\r\n"
        );
    }

    #[test]
    fn random_keys_come_from_nodes_that_have_some() {
        let replies = ["$-1\r\n", "$1\r\nk\r\n", ":0\r\n", ":5\r\n"];
        for _ in 0..20 {
            assert_eq!(run(Merge::RandomKey, &replies).unwrap(), "$1\r\nk\r\n");
        }
        assert_eq!(run(Merge::RandomKey, &["$-1\r\n", ":0\r\n"]).unwrap(), "$-1\r\n");
        // All keys of the larger node are copies, which it does not show yet.
        for null in ["$-1\r\n", "_\r\n"] {
            let replies = ["$1\r\nk\r\n", null, ":1\r\n", ":1000000\r\n"];
            assert_eq!(run(Merge::RandomKey, &replies).unwrap(), "$1\r\nk\r\n");
        }
    }

    #[test]
    fn a_walk_visits_one_node_after_another() {
        let step = |node, is_last, reply: &'static str| {
            let mut out = BytesMut::new();
            cursor(node, is_last, &[Bytes::from_static(reply.as_bytes())], &mut out).unwrap();
            String::from_utf8(out.to_vec()).unwrap()
        };
        let inner = "*2\r\n$1\r\n7\r\n*0\r\n";
        let end = "*2\r\n$1\r\n0\r\n*0\r\n";
        assert_eq!(step(2, false, inner), "*2\r\n$4\r\n7002\r\n*0\r\n");
        assert_eq!(step(2, false, end), "*2\r\n$1\r\n3\r\n*0\r\n");
        assert_eq!(step(5, true, end), "*2\r\n$1\r\n0\r\n*0\r\n");
    }

    #[test]
    fn slow_commands_of_all_nodes_by_time() {
        // The last entry is from a redis-server.
        let entry = |id: u64, time: u64, us: &str| {
            let count = if us.is_empty() { 6 } else { 7 };
            let text = "*1\r\n$3\r\nGET\r\n$1\r\na\r\n$1\r\nc\r\n";
            format!("*{count}\r\n:{id}\r\n:{time}\r\n:9\r\n{text}{us}")
        };
        let node =
            |entries: &[String]| Bytes::from(format!("*{}\r\n{}", entries.len(), entries.concat()));
        let limit = |most: u32| {
            let most = most.to_string();
            Bytes::from(format!("*2\r\n$1\r\nx\r\n${}\r\n{most}\r\n", most.len()))
        };
        let nodes = [("x:1".to_owned(), 3), ("y:1".to_owned(), 8)];
        let run = |count, limits: [u32; 2]| {
            let first = node(&[entry(5, 30, ":30000009\r\n"), entry(4, 30, ":30000001\r\n")]);
            let second = node(&[entry(7, 30, ":30000005\r\n"), entry(6, 20, "")]);
            let replies = [first, second, limit(limits[0]), limit(limits[1])];
            let mut out = BytesMut::new();
            slowlog(count, &nodes, false, &replies, &mut out).unwrap();
            String::from_utf8(out.to_vec()).unwrap()
        };
        let all = run(usize::MAX, [10, 10]);
        let positions: Vec<_> = [
            "*4\r\n",
            ":5003\r\n:30\r\n",
            ":7008\r\n:30\r\n",
            ":4003\r\n:30\r\n",
            ":6008\r\n:20\r\n",
        ]
        .iter()
        .map(|part| all.find(part).unwrap())
        .collect();
        assert!(positions.is_sorted(), "{all}");
        assert!(all.contains("$5\r\nc@x:1\r\n") && all.contains("$5\r\nc@y:1\r\n"), "{all}");
        assert!(!all.contains(":30000009"), "{all}");
        for (count, limits) in [(2, [10, 10]), (10, [1, 2])] {
            let two = run(count, limits);
            assert!(two.starts_with("*2\r\n") && !two.contains(":4003\r\n"), "{two}");
        }
        let counts =
            [":3\r\n", ":2\r\n", "*2\r\n$1\r\nx\r\n$1\r\n4\r\n", "*2\r\n$1\r\nx\r\n$1\r\n3\r\n"];
        assert_eq!(self::run(Merge::SlowlogLen, &counts).unwrap(), ":4\r\n");
    }

    #[test]
    fn parameters_of_nodes_are_given_where_they_agree() {
        let node = |limit: &str| {
            Bytes::from(format!(
                "*4\r\n$9\r\nmaxmemory\r\n${}\r\n{limit}\r\n$7\r\ntimeout\r\n$1\r\n9\r\n",
                limit.len()
            ))
        };
        let own = b"*2\r\n$7\r\ntimeout\r\n$1\r\n0\r\n";
        let run = |replies: &[Bytes], down: &[String]| {
            let mut out = BytesMut::new();
            config_get(own, (down, false), replies, Proto::Resp3, &mut out).unwrap();
            String::from_utf8(out.to_vec()).unwrap()
        };
        let same = run(&[node("10"), node("10")], &[]);
        assert_eq!(same, "%2\r\n$7\r\ntimeout\r\n$1\r\n0\r\n$9\r\nmaxmemory\r\n$2\r\n10\r\n");
        assert!(run(&[node("10"), node("11")], &[]).contains("$5\r\nmixed\r\n"));
        assert!(
            run(&[node("10")], &["a:1".into()]).ends_with("$10\r\nnodes-down\r\n$3\r\na:1\r\n")
        );
    }
}
