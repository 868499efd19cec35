//! Compares Larder with what `tests/conformance/record.py` has recorded from Redis 8.8 and Valkey 9.1: in `recorded/`,
//! or in the folder `LARDER_TEST_RECORDED`.

use super::{Cluster, Value};
use crate::util::Server;
use std::collections::{BTreeMap, BTreeSet};

/// What COMMAND says differently from Redis, because it is different here.
const DIFFERENT: [(&str, &str); 8] = [
    ("monitor", "arity="),
    ("cluster|countkeysinslot", "no_multi"),
    ("cluster|getkeysinslot", "no_multi"),
    // As in Valkey.
    ("subscribe", "denyoom"),
    ("psubscribe", "denyoom"),
    ("ssubscribe", "denyoom"),
    // Redis has a key specification of the type `unknown` for the patterns.
    ("sort", "access="),
    ("sort_ro", "access="),
];

/// Returns the two columns of a file.
fn recorded(peer: &str, name: &str) -> Vec<(String, String)> {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/commands/recorded");
    let folder = std::env::var("LARDER_TEST_RECORDED").unwrap_or_else(|_| default.to_owned());
    let text = std::fs::read_to_string(format!("{folder}/{peer}/{name}.txt")).unwrap();
    assert!(!text.is_empty());
    let lines = text.lines().map(|line| line.split_once('\t').unwrap());
    lines.map(|(left, right)| (left.to_owned(), right.to_owned())).collect()
}

fn replay(server: &Server) {
    let mut conn = server.conn();
    for peer in ["redis", "valkey"] {
        conn.cmd("FLUSHALL");
        for (request, reply) in recorded(peer, "replies") {
            conn.send(&request);
            assert_eq!(conn.read_raw().escape_ascii().to_string(), reply, "{peer}: {request}");
        }
    }
}

#[test]
fn replies_of_a_node() {
    replay(&Server::node(&[]));
}

#[test]
fn replies_over_a_fixed_list() {
    replay(&Cluster::start(&[]).coordinator);
}

#[test]
fn replies_of_a_cluster() {
    replay(&Server::up(&[]));
}

/// `tests/conformance/modules.py` has recorded these from Redis 8.8 with its modules. Any error is `-` there.
#[test]
fn replies_for_documents_and_filters() {
    replay_modules([
        include_str!("recorded/modules/resp2.txt"),
        include_str!("recorded/modules/resp3.txt"),
    ]);
}

/// `tests/conformance/search.py` has recorded these in the same way, from RediSearch 2.10.20.
#[test]
fn replies_of_search() {
    replay_modules([
        include_str!("recorded/search/resp2.txt"),
        include_str!("recorded/search/resp3.txt"),
    ]);
}

/// These come from RediSearch 2.10.5, and also have documents, aggregations, and punctuation in texts.
#[test]
fn more_replies_of_search() {
    replay_modules([
        include_str!("recorded/more-search/resp2.txt"),
        include_str!("recorded/more-search/resp3.txt"),
    ]);
}

fn replay_modules(files: [&str; 2]) {
    for server in [Server::lone(&[]), Server::up(&[])] {
        for (file, protocol) in files.iter().zip(2..) {
            let mut conn = server.conn();
            conn.cmd("FLUSHALL");
            conn.cmd(&format!("HELLO {protocol}"));
            for (request, expected) in file.lines().map(|line| line.split_once('\t').unwrap()) {
                conn.send(request);
                let reply = conn.read_raw().escape_ascii().to_string();
                assert_eq!(
                    if reply.starts_with('-') { "-" } else { &reply },
                    expected,
                    "{request}: {reply}"
                );
            }
        }
    }
}

#[test]
fn restore_names_what_it_does_not_support() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    conn.cmd("SET k kept");
    for (name, payload) in recorded("redis", "unsupported") {
        let reply = conn.cmd(&format!("RESTORE k 0 \"{payload}\" REPLACE"));
        assert!(matches!(&reply, Value::Error(text) if text.contains(&name)), "{name}: {reply:?}");
        assert_eq!(conn.cmd("GET k").text(), "kept");
    }
}

/// Returns what a row of COMMAND says, in the form of `commands.txt`.
fn facts(row: &[Value]) -> BTreeSet<String> {
    let texts = |value: &Value| value.items().iter().map(Value::text).collect::<Vec<_>>();
    let access = row[8].items().iter().map(|spec| texts(&spec.field("flags").unwrap()).join(","));
    let mut facts = BTreeSet::from([
        format!("arity={}", row[1].int()),
        format!("keys={},{},{}", row[3].int(), row[4].int(), row[5].int()),
        format!("access={}", access.collect::<Vec<_>>().join(";")),
    ]);
    facts.extend([2, 6, 7].into_iter().flat_map(|at| texts(&row[at])));
    facts
}

#[test]
fn flags_and_tips() {
    // Where both have a command, Redis counts.
    let peers = ["valkey", "redis"].into_iter();
    let theirs: BTreeMap<_, _> = peers.flat_map(|peer| recorded(peer, "commands")).collect();
    let all = Server::node(&[]).conn().cmd("COMMAND");
    let subcommands = all.items().iter().flat_map(|row| row.items()[9].items());
    let mut differences = Vec::new();
    for row in all.items().iter().chain(subcommands).map(Value::items) {
        let name = row[0].text();
        let is_own =
            ["larder", "lease", "debug|", "sentinel"].iter().any(|own| name.starts_with(own));
        // The packages of both peers lack the modules.
        if is_own || facts(row).contains("module") {
            continue;
        }
        let wanted: BTreeSet<String> = theirs[&name].split(' ').map(str::to_owned).collect();
        for fact in facts(row).symmetric_difference(&wanted) {
            if !DIFFERENT.iter().any(|(of, known)| *of == name && fact.starts_with(known)) {
                let verb = if wanted.contains(fact) { "lacks" } else { "has" };
                differences.push(format!("{name} {verb} {fact}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
