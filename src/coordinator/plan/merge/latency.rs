//! Merges the replies of nodes to LATENCY.

use crate::command::no_samples;
use crate::resp::raw::{elements, encode_error, header, int, text};
use crate::resp::{Output, Proto, Reply, put_bulk};
use crate::stats::{Sample, Series};
use bytes::{Bytes, BytesMut};

/// How to merge the nodes' replies.
pub(crate) enum Latency {
    /// LATEST: the events of these nodes.
    Latest { nodes: Vec<String> },
    /// HISTORY: the samples, ordered by time.
    History,
    /// GRAPH of an event: the replies to HISTORY, followed by those to LATEST, which contain the maximum.
    Graph { event: Vec<u8>, now_s: u64 },
}

/// Merges the replies. `None` if one has an unexpected format.
pub(super) fn merge(
    how: &Latency,
    replies: &[Bytes],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    match how {
        Latency::Latest { nodes } => {
            let mut events = Vec::new();
            for (node, reply) in nodes.iter().zip(replies) {
                events.extend(latest(reply)?.into_iter().map(|event| (node, event)));
            }
            events.sort_by_key(|(_, event)| std::cmp::Reverse(event.last.unix_s));
            header(out, b'*', events.len() as i64);
            for (node, event) in events {
                header(out, b'*', 4);
                put_bulk(out, &[event.name.as_slice(), b"@", node.as_bytes()].concat());
                for number in [event.last.unix_s, event.last.ms, event.max_ms] {
                    header(out, b':', number as i64);
                }
            }
        }
        Latency::History => {
            let samples = history(replies)?;
            header(out, b'*', samples.len() as i64);
            for sample in samples {
                header(out, b'*', 2);
                header(out, b':', sample.unix_s as i64);
                header(out, b':', sample.ms as i64);
            }
        }
        Latency::Graph { event, now_s } => {
            let (samples, latests) = replies.split_at(replies.len() / 2);
            let samples = history(samples)?;
            if samples.is_empty() {
                out.extend_from_slice(&encode_error(&no_samples(event)));
                return Some(());
            }
            let mut max_ms = 0;
            for reply in latests {
                let mut found = latest(reply)?.into_iter();
                let of_event = found.find(|found| found.name == *event);
                max_ms = max_ms.max(of_event.map_or(0, |found| found.max_ms));
            }
            let series = Series { samples: samples.into(), max_ms };
            let mut output = Output::default();
            let graph = series.graph(&String::from_utf8_lossy(event), *now_s);
            Reply::new(&mut output, proto).verbatim(&graph);
            out.extend_from_slice(&output.take());
        }
    }
    Some(())
}

/// Concatenates texts, each under its node's address.
pub(super) fn texts(
    nodes: &[String],
    replies: &[Bytes],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    let mut all = Vec::new();
    for (node, reply) in nodes.iter().zip(replies) {
        let text = String::from_utf8_lossy(text(reply)?).trim_end().to_owned();
        all.push(format!("# {node}\n{text}\n"));
    }
    let mut output = Output::default();
    Reply::new(&mut output, proto).verbatim(&all.join("\n"));
    out.extend_from_slice(&output.take());
    Some(())
}

/// An event in the reply to LATEST.
struct Latest {
    name: Vec<u8>,
    last: Sample,
    max_ms: u64,
}

fn number(reply: &[u8]) -> Option<u64> {
    u64::try_from(int(reply)?).ok()
}

/// Returns the events in a reply to LATEST.
fn latest(reply: &[u8]) -> Option<Vec<Latest>> {
    let events = elements(reply)?.into_iter().map(|range| {
        let entry = &reply[range];
        let [name, time, ms, max] = &elements(entry)?[..] else { return None };
        let [unix_s, ms, max_ms] = [time, ms, max].map(|range| number(&entry[range.clone()]));
        let last = Sample { unix_s: unix_s?, ms: ms? };
        Some(Latest { name: text(&entry[name.clone()])?.to_vec(), last, max_ms: max_ms? })
    });
    events.collect()
}

/// Returns the samples in replies to HISTORY, ordered by time.
fn history(replies: &[Bytes]) -> Option<Vec<Sample>> {
    let mut samples = Vec::new();
    for reply in replies {
        for range in elements(reply)? {
            let entry = &reply[range];
            let [time, ms] = &elements(entry)?[..] else { return None };
            let [unix_s, ms] = [time, ms].map(|range| number(&entry[range.clone()]));
            samples.push(Sample { unix_s: unix_s?, ms: ms? });
        }
    }
    samples.sort_by_key(|sample| sample.unix_s);
    Some(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<String> {
        vec!["x:1".to_owned(), "y:1".to_owned()]
    }

    fn run(how: &Latency, replies: &[&'static str]) -> Option<String> {
        let replies: Vec<Bytes> =
            replies.iter().map(|reply| Bytes::from_static(reply.as_bytes())).collect();
        let mut out = BytesMut::new();
        merge(how, &replies, Proto::Resp2, &mut out)?;
        Some(String::from_utf8(out.to_vec()).unwrap())
    }

    const X: &str =
        "*2\r\n*4\r\n$1\r\na\r\n:30\r\n:5\r\n:50\r\n*4\r\n$1\r\nb\r\n:10\r\n:6\r\n:60\r\n";
    const Y: &str = "*1\r\n*4\r\n$1\r\na\r\n:20\r\n:7\r\n:70\r\n";

    #[test]
    fn the_newest_event_comes_first() {
        let latest = run(&Latency::Latest { nodes: nodes() }, &[X, Y]);
        let entry = |name: &str, numbers: &str| format!("*4\r\n$5\r\n{name}\r\n{numbers}\r\n");
        let want = [
            "*3\r\n".to_owned(),
            entry("a@x:1", ":30\r\n:5\r\n:50"),
            entry("a@y:1", ":20\r\n:7\r\n:70"),
            entry("b@x:1", ":10\r\n:6\r\n:60"),
        ];
        assert_eq!(latest, Some(want.concat()));
        assert_eq!(run(&Latency::Latest { nodes: nodes() }, &[X, ":1\r\n"]), None);
    }

    #[test]
    fn samples_are_merged_by_time() {
        let samples = ["*2\r\n*2\r\n:10\r\n:3\r\n*2\r\n:30\r\n:5\r\n", "*1\r\n*2\r\n:20\r\n:7\r\n"];
        let history = run(&Latency::History, &samples);
        let want = "*3\r\n*2\r\n:10\r\n:3\r\n*2\r\n:20\r\n:7\r\n*2\r\n:30\r\n:5\r\n";
        assert_eq!(history.as_deref(), Some(want));
        assert_eq!(run(&Latency::History, &["*0\r\n", "*0\r\n"]).as_deref(), Some("*0\r\n"));
        let how = Latency::Graph { event: b"a".to_vec(), now_s: 40 };
        let graph = run(&how, &[samples[0], samples[1], X, Y]).unwrap();
        assert!(graph.contains("a - high 7 ms, low 3 ms (all time high 70 ms)\n"), "{graph}");
        assert!(graph.contains("321\n000\nsss\n"), "{graph}");
        let none = run(&how, &["*0\r\n", "*0\r\n", X, Y]);
        assert_eq!(none.as_deref(), Some("-ERR No samples available for event 'a'\r\n"));
    }

    #[test]
    fn texts_stand_under_their_nodes() {
        let mut out = BytesMut::new();
        let replies =
            [Bytes::from_static(b"=7\r\ntxt:o\n\n\r\n"), Bytes::from_static(b"$1\r\ne\r\n")];
        texts(&nodes(), &replies, Proto::Resp2, &mut out).unwrap();
        assert_eq!(out, "$17\r\n# x:1\no\n\n# y:1\ne\n\r\n");
    }
}
