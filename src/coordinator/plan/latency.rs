//! Plans LATENCY. `command` is the event of all nodes, `command@127.0.0.1:5001` that of a single one.

use super::merge::{Join, Latency};
use super::{Part, Planned};
use crate::command::Merge;
use crate::resp::{Args, ArgsBuf};

/// Splits an event that names its node. Returns the node's index and the event's name there.
fn of_node<'a>(nodes: &[String], event: &'a [u8]) -> Option<(usize, &'a [u8])> {
    let at = event.iter().position(|&byte| byte == b'@')?;
    let node = nodes.iter().position(|node| node.as_bytes() == &event[at + 1..])?;
    Some((node, &event[..at]))
}

/// Returns whether this module plans requests with this merge rule.
pub(in crate::coordinator) fn has(merge: Merge) -> bool {
    let latency =
        [Merge::LatencyGraph, Merge::LatencyHistory, Merge::LatencyLatest, Merge::LatencyReset];
    latency.contains(&merge)
}

/// Plans a request. `now_s` is the Unix time.
pub(in crate::coordinator) fn plan(
    nodes: &[String],
    db: u8,
    args: Args<'_>,
    merge: Merge,
    now_s: u64,
) -> Planned {
    let part = |node, words: &[&[u8]]| Part::whole(node, db, ArgsBuf::build(words).args());
    let every = || (0..nodes.len()).map(|node| Part::whole(node, db, args));
    if merge == Merge::LatencyReset {
        let join = Join::Merge { merge: Merge::Sum, keys: 0 };
        let parts = if args.len() == 2 { every().collect() } else { resets(nodes, db, args) };
        return Planned::Parts(parts, join);
    }
    if merge == Merge::LatencyLatest {
        let join = Join::Latency(Latency::Latest { nodes: nodes.to_vec() });
        return Planned::Parts(every().collect(), join);
    }
    let event = args.at(2);
    if let Some((node, event)) = of_node(nodes, event) {
        return Planned::Parts(vec![part(node, &[args.at(0), args.at(1), event])], Join::Whole);
    }
    let history = (0..nodes.len()).map(|node| part(node, &[b"LATENCY", b"HISTORY", event]));
    if merge == Merge::LatencyHistory {
        return Planned::Parts(history.collect(), Join::Latency(Latency::History));
    }
    let latest = (0..nodes.len()).map(|node| part(node, &[b"LATENCY", b"LATEST"]));
    let join = Join::Latency(Latency::Graph { event: event.to_vec(), now_s });
    Planned::Parts(history.chain(latest).collect(), join)
}

/// Sends each node the events to reset there. Nodes without any are left out: RESET without arguments resets all.
fn resets(nodes: &[String], db: u8, args: Args<'_>) -> Vec<Part> {
    let mut parts = Vec::new();
    for node in 0..nodes.len() {
        let mut words = vec![args.at(0), args.at(1)];
        words.extend(args.from(2).filter_map(|event| match of_node(nodes, event) {
            Some((of, event)) => (of == node).then_some(event),
            None => Some(event),
        }));
        if words.len() > 2 {
            parts.push(Part::whole(node, db, ArgsBuf::build(&words).args()));
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::raw::{elements, text};

    fn nodes() -> Vec<String> {
        vec!["x:1".to_owned(), "y:1".to_owned()]
    }

    /// Returns the requests to each node, as text.
    fn parts(line: &str, merge: Merge) -> (Vec<(usize, String)>, Join) {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let args = ArgsBuf::build(&words);
        let Planned::Parts(parts, join) = plan(&nodes(), 0, args.args(), merge, 100) else {
            panic!("{line} is not sent to nodes")
        };
        let request = |part: &Part| {
            let request = part.request.front();
            let words = elements(request).unwrap().into_iter();
            let words = words.map(|range| text(&request[range]).unwrap());
            String::from_utf8(words.collect::<Vec<_>>().join(&b' ')).unwrap()
        };
        (parts.iter().map(|part| (part.node, request(part))).collect(), join)
    }

    #[test]
    fn an_event_may_name_its_node() {
        let to = |node: usize, request: &str| (node, request.to_owned());
        let all = |request: &str| vec![to(0, request), to(1, request)];
        let (sent, join) = parts("latency history command@y:1", Merge::LatencyHistory);
        assert!(matches!(join, Join::Whole));
        assert_eq!(sent, [to(1, "latency history command")]);
        let (sent, _) = parts("LATENCY HISTORY command@z:1", Merge::LatencyHistory);
        assert_eq!(sent, all("LATENCY HISTORY command@z:1"));
        let (sent, _) = parts("LATENCY GRAPH command", Merge::LatencyGraph);
        assert_eq!(sent, [all("LATENCY HISTORY command"), all("LATENCY LATEST")].concat());
        let (sent, _) = parts("LATENCY RESET", Merge::LatencyReset);
        assert_eq!(sent, all("LATENCY RESET"));
        let (sent, _) = parts("LATENCY RESET a@x:1 b", Merge::LatencyReset);
        assert_eq!(sent, [to(0, "LATENCY RESET a b"), to(1, "LATENCY RESET b")]);
        // A node without a named event must not reset all of its events.
        let (sent, _) = parts("LATENCY RESET a@x:1", Merge::LatencyReset);
        assert_eq!(sent, [to(0, "LATENCY RESET a")]);
    }
}
