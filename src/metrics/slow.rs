//! The slow requests that the page lists: the latest of SLOWLOG, without values.

use crate::inspect::keys::shown;
use anyhow::Result;
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString, Integer};
use serde::Serialize;

pub(super) const REQUEST: [&str; 3] = ["SLOWLOG", "GET", "64"];
/// What the page itself makes nodes do.
const OWN: [&str; 3] = ["LARDER STATS", "SLOWLOG GET", "MEMORY DOCTOR"];
/// Commands whose first argument is data, not a name.
const BEGIN_WITH_DATA: [&str; 5] = ["AUTH", "ECHO", "EVAL", "EVAL_RO", "PING"];

#[derive(Default, Serialize)]
pub(super) struct Log {
    entries: Vec<Entry>,
    /// Why it is not available.
    error: Option<String>,
}

#[derive(Serialize)]
struct Entry {
    at_s: i64,
    took_us: i64,
    /// The command and its first argument.
    request: String,
    /// Through a coordinator, it ends with `@` and the node.
    client_name: String,
    client: String,
}

impl Log {
    pub(super) fn of(reply: Result<OwnedFrame>) -> Self {
        match reply {
            Ok(Array(all)) => Log { entries: all.iter().filter_map(entry).collect(), error: None },
            Ok(_) => Log::default(),
            Err(error) => Log { entries: Vec::new(), error: Some(format!("{error:#}")) },
        }
    }
}

fn entry(frame: &OwnedFrame) -> Option<Entry> {
    let Array(fields) = frame else { return None };
    let [_, Integer(at_s), Integer(took_us), Array(args), client, name, ..] = &fields[..] else {
        return None;
    };
    let mut words = vec![text(args.first()?).to_ascii_uppercase()];
    if !BEGIN_WITH_DATA.contains(&words[0].as_str()) {
        words.extend(args.get(1).map(text));
    }
    let mut request = words.join(" ");
    if OWN.iter().any(|own| own.eq_ignore_ascii_case(&request)) {
        return None;
    }
    if args.len() > words.len() {
        request.push_str(" …");
    }
    Some(Entry {
        at_s: *at_s,
        took_us: *took_us,
        request,
        client_name: text(name),
        client: text(client),
    })
}

fn text(frame: &OwnedFrame) -> String {
    if let BulkString(bytes) = frame { shown(bytes) } else { String::new() }
}
