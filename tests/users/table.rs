//! Walks the whole command table.

use super::{at_each_role, refused, user};
use crate::util::{Server, Value};
use larder::command::{KeyRange, Route, entries, flag};
use larder::spec::Entry;

/// Returns a request of each command, with the key `1` wherever one can be.
fn requests(server: &Server) -> impl Iterator<Item = (&'static Entry, String)> {
    let has_debug = !matches!(server.conn().cmd("DEBUG HELP"), Value::Error(_));
    let is_checked = move |entry: &&Entry| {
        let is_command = entry.subcommands == 0 || entry.spec.accepts(1);
        is_command
            && !entry.spec.has(flag::NO_AUTH)
            && (has_debug || !entry.spec.has(flag::PROTECTED))
    };
    entries().iter().filter(is_checked).map(|entry| {
        let mut words: Vec<&str> = entry.full_name.split('|').collect();
        let least = usize::from(entry.spec.arity.unsigned_abs());
        words.resize(least + usize::from(entry.spec.has(flag::OPTIONAL_KEYS)), "1");
        if let [KeyRange::Half(word, at)] = *entry.spec.keys.ranges {
            words[at as usize] = word;
        }
        (entry, words.join(" "))
    })
}

/// Expects that a user's requests are refused alone, in a transaction and in a script.
fn all_refused(server: &Server, rules: &str, is_chosen: impl Fn(&Entry) -> bool, least: usize) {
    let chosen: Vec<_> = requests(server).filter(|(entry, _)| is_chosen(entry)).collect();
    assert!(chosen.len() >= least, "{rules}: {} commands", chosen.len());
    let mut conn = user(server, rules);
    chosen.iter().for_each(|(_, line)| refused(&mut conn, line, "NOPERM"));
    let mut conn = user(server, &format!("{rules} +multi +exec +eval_ro"));
    let without = |flags| chosen.iter().filter(move |(entry, _)| entry.spec.flags & flags == 0);
    for (_, line) in without(flag::NO_SCRIPT | flag::NO_MULTI) {
        refused(
            &mut conn,
            &format!("EVAL_RO \"return redis.call(unpack(ARGV))\" 0 {line}"),
            "ACL failure",
        );
    }
    conn.cmd("MULTI");
    for (_, line) in
        without(flag::IMMEDIATE | flag::NO_MULTI).filter(|(entry, _)| entry.full_name != "eval_ro")
    {
        refused(&mut conn, line, "NOPERM");
    }
    refused(&mut conn, "EXEC", "EXECABORT");
}

#[test]
fn every_command_needs_its_rule() {
    at_each_role(|server| all_refused(server, "~* &*", |_| true, 350));
}

#[test]
fn every_key_and_channel_needs_a_pattern() {
    at_each_role(|server| {
        all_refused(server, "+@all ~2 &*", |entry| !entry.spec.keys.is_none(), 180);
        // As in Redis, these count as reads.
        let reads = ["bitfield", "georadius", "georadiusbymember", "pfdebug", "sort", "xreadgroup"];
        let writes = |entry: &Entry| {
            entry.spec.has(flag::WRITE)
                && !entry.spec.keys.is_none()
                && !reads.contains(&entry.full_name)
        };
        all_refused(server, "+@all %R~* &*", writes, 100);
        let has_channels = |entry: &Entry| {
            entry.spec.route == Route::Subscribe || entry.full_name.ends_with("publish")
        };
        all_refused(server, "+@all ~* &2", has_channels, 5);
    });
}

#[test]
fn no_command_gets_around_the_patterns() {
    let harmless = [
        "cluster",
        "failover",
        "help",
        "leave",
        "purge",
        "rebalance",
        "settings",
        "stats",
        "stop",
        "unset",
        "upgrade",
        "voters",
    ];
    let reaches_all = |entry: &Entry| match entry.full_name.strip_prefix("larder|") {
        Some(name) => !harmless.contains(&name),
        None => ["monitor", "sync", "psync"].contains(&entry.full_name),
    };
    at_each_role(|server| {
        all_refused(server, "+@all ~1 &*", reaches_all, 25);
        let wraps =
            |entry: &Entry| ["larder|as", "larder|apply", "larder|try"].contains(&entry.full_name);
        all_refused(server, "+@all -del ~* &*", wraps, 3);
        let is_own = |entry: &Entry| {
            entry.full_name.starts_with("larder|") || entry.spec.has(flag::PROTECTED)
        };
        all_refused(server, "~* &* +@read +@write +@fast +@keyspace +@scripting", is_own, 30);
    });
}

#[test]
fn every_command_can_be_allowed_alone() {
    let node = Server::node(&["--enable-debug-command", "yes"]);
    let mut conn = node.conn();
    for (entry, line) in requests(&node) {
        conn.cmd(&format!("ACL SETUSER u reset ~1 &1 +{}", entry.full_name));
        let reply = conn.cmd(&format!("ACL DRYRUN u {line}")).text();
        let needs_more = entry.spec.has(flag::ADMIN) && reply.contains("which also needs");
        assert!(reply == "OK" || needs_more, "{line}: {reply}");
    }
}
