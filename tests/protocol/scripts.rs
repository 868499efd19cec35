//! Runs the scripts of `conformance/scripts.lua`, and compares the replies with those of redis-server, which the file
//! contains. Its first lines describe the format.

use super::{escape, unescape};
use crate::commands::Cluster;
use crate::util::{Server, request};
use std::fmt::Write;
use std::path::PathBuf;

/// Hexadecimal digits that an address has at least.
const DIGITS_MIN: usize = 6;

struct Case {
    script: String,
    /// The replies in RESP2 and RESP3. Very long ones are not recorded.
    replies: [Option<Vec<u8>>; 2],
}

/// Returns the requests to send before each script, and the scripts.
fn read_file() -> (Vec<String>, Vec<Case>) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/conformance/scripts.lua");
    let (mut before, mut cases) = (Vec::new(), Vec::<Case>::new());
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let reply = |mark: &str| line.strip_prefix(mark).map(unescape);
        if let Some(request) = line.strip_prefix("--> ") {
            before.push(request.to_owned());
        } else if let Some(case) = cases.last_mut().filter(|_| line.starts_with("--")) {
            let of_both = reply("--< ");
            for (known, mark) in case.replies.iter_mut().zip(["--2< ", "--3< "]) {
                *known = known.take().or(of_both.clone()).or_else(|| reply(mark));
            }
        } else if let Some(more) = line.strip_prefix("    ") {
            cases.last_mut().unwrap().script.push_str(&format!("\n{more}"));
        } else if !line.starts_with("--") {
            cases.push(Case { script: line.to_owned(), replies: [None, None] });
        }
    }
    (before, cases)
}

/// Removes the digits of addresses, as the file does.
fn without_addresses(reply: &[u8]) -> Vec<u8> {
    let (mut out, mut rest) = (Vec::new(), reply);
    while let Some((&first, after)) = rest.split_first() {
        out.push(first);
        rest = after;
        if out.ends_with(b"0x") {
            let digits = rest.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
            rest = &rest[if digits >= DIGITS_MIN { digits } else { 0 }..];
        }
    }
    out
}

fn replay(server: &Server, in_exec: bool) {
    let (before, cases) = read_file();
    let (mut count, mut differences) = (0, String::new());
    for (at, mut conn) in [server.conn(), server.conn3()].into_iter().enumerate() {
        for Case { script, replies } in &cases {
            let Some(want) = &replies[at] else { continue };
            conn.send_raw(format!("{}\r\n", before.join("\r\n")).as_bytes());
            before.iter().for_each(|_| drop(conn.read()));
            let eval: &[&[u8]] = &[b"EVAL", script.as_bytes(), b"1", b"{t}k"];
            let got = without_addresses(&if in_exec {
                conn.cmd("MULTI");
                conn.args(eval);
                conn.send("EXEC");
                conn.read_raw().split_off(b"*1\r\n".len())
            } else {
                conn.send_raw(&request(eval));
                conn.read_raw()
            });
            count += 1;
            if got != *want {
                let (got, want) = (escape(&got), escape(want));
                writeln!(differences, "{script}\n  got  {got}\n  want {want}").unwrap();
            }
        }
    }
    assert!(count > 500, "only {count} replies");
    assert!(differences.is_empty(), "different from redis-server:\n{differences}");
}

#[test]
fn node_replies_to_scripts_as_recorded() {
    replay(&Server::node(&[]), false);
}

#[test]
fn coordinator_replies_to_scripts_as_recorded() {
    replay(&Cluster::start(&[]).coordinator, false);
}

#[test]
fn scripts_in_transactions_across_nodes_reply_as_recorded() {
    replay(&Server::up(&["--nodes", "3"]), true);
}
