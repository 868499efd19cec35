//! A pipeline costs a few round trips, however long it is. The servers count how often it has to wait for other machines.

use super::Site;
use crate::cluster::atomic::{counter, pipeline};
use crate::util::{Conn, Value, ok};
use std::collections::BTreeMap;

/// How often a group of commands is repeated in a pipeline, and the most waits that do not count as growing with that.
const LENGTH: usize = 60;
const WAITS_MAX: u64 = 16;

/// What stands between the commands: a write to any node, or a transaction across nodes.
const NEIGHBOURS: [&str; 2] = ["SET other@ v", "MULTI;SET other@ v;INCR total;EXEC"];

/// The commands with keys that may make a pipeline wait each time, and why.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin", "it may block"),
    ("fcall fcall_ro", "a repeated attempt would change the variables of its library twice"),
    ("leaseget leaseset leasedrop", "a fill lease exists only at its node"),
    ("pfdebug", "it is an administrator's command"),
    ("sort", "with STORE or patterns, it may use keys of other nodes"),
    (
        "xread xreadgroup",
        "streams on several nodes are not copied: their layout and ids depend on their node",
    ),
    ("watch", "it needs a connection of its own to the node"),
];
/// Other commands without keys are about the session, a server or all keys.
const WITHOUT_KEYS: [&str; 6] = ["echo", "ping", "publish", "select", "spublish", "time"];

const LIMITER: &str = "'local n = redis.call(\"INCR\", KEYS[1]) \
    if n == 1 then redis.call(\"EXPIRE\", KEYS[1], 900) end return n'";

/// Sends a group of commands many times at once, with another number for `@`. Returns the replies and the waits.
fn repeat(conn: &mut Conn, group: &str, count: usize) -> (Vec<Value>, u64) {
    let waits = |conn: &mut Conn| {
        counter(conn, "pipeline_waits") + counter(conn, "transaction_round_trips")
    };
    let all: String = (0..count).map(|at| group.replace('@', &at.to_string()) + ";").collect();
    // INFO itself may wait, always as often.
    let (earlier, before) = (waits(conn), waits(conn));
    let replies = pipeline(conn, &all);
    (replies, (waits(conn) - before).saturating_sub(before - earlier))
}

/// Returns whether a pipeline waits too often each time. On a busy machine, a batch may end early because it takes long.
fn is_always_above(most: u64, mut waits: impl FnMut() -> u64) -> bool {
    (0..5).all(|_| waits() > most)
}

/// Appends the required words of an argument from COMMAND DOCS. Keys are `a@`, `b@` and so on.
fn add_words(argument: &Value, words: &mut Vec<String>) {
    let text = |name| argument.field(name).map(|it| it.text());
    let flags = argument.field("flags").map_or(Vec::new(), |it| it.items().to_vec());
    let has = |flag| flags.iter().any(|it| it.text() == flag);
    if has("optional") {
        return;
    }
    words.extend(text("token"));
    let inner = argument.field("arguments").map_or(Vec::new(), |it| it.items().to_vec());
    let (name, kind) = (text("name").unwrap(), text("type").unwrap());
    let is_paired = kind == "key"
        || name == "id"
        || inner.iter().any(|it| it.field("type").unwrap().text() == "key");
    for _ in 0..if has("multiple") && is_paired { 2 } else { 1 } {
        let keys = words.iter().filter(|word| word.ends_with('@')).count() as u8;
        match (kind.as_str(), name.as_str()) {
            ("pure-token", _) => {}
            ("oneof", _) => add_words(&inner[0], words),
            ("block", _) => inner.iter().for_each(|it| add_words(it, words)),
            ("key", _) | (_, "channel" | "shardchannel") => {
                words.push(format!("{}@", char::from(b'a' + keys)))
            }
            (_, "numkeys") => words.push("2".into()),
            (_, "path") => words.push("$".into()),
            (_, "index") => words.push("0".into()),
            _ => words.push("1".into()),
        }
    }
}

/// Returns a request with a command, and one that gives its keys a value of the right type.
fn example(name: &str, docs: &Value, digest: &str) -> (String, &'static str) {
    let mut words = vec![name.replace('|', " ")];
    let arguments = docs.field("arguments").map_or(Vec::new(), |it| it.items().to_vec());
    arguments.iter().for_each(|it| add_words(it, &mut words));
    let request = match name {
        "eval" | "eval_ro" => format!("{name} 'return redis.call(\"GET\", KEYS[1])' 1 a@"),
        "evalsha" | "evalsha_ro" => format!("{name} {digest} 2 a@ b@"),
        "fcall" | "fcall_ro" => format!("{name} get 1 a@"),
        "xadd" => "xadd a@ * f v".into(),
        "sort" => "sort a@ STORE b@".into(),
        _ => words.join(" "),
    };
    let fill = match docs.field("group").unwrap().text().as_str() {
        _ if name.starts_with("json.") => "JSON.SET # $ [1]",
        _ if name.starts_with("bf.") => "BF.ADD # 1",
        _ if name.starts_with("sort") => "RPUSH # 1 2",
        "list" => "RPUSH # 1 2",
        "set" => "SADD # 1 2",
        "sorted-set" | "geo" => "ZADD # 1 1 2 2",
        "hash" => "HSET # 1 1",
        "stream" => "XADD # 1 f v;XGROUP CREATE # 1 0",
        "hyperloglog" => "PFADD # 1",
        _ => "SET # 1",
    };
    (request, fill)
}

#[test]
fn only_the_listed_commands_make_a_pipeline_wait() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    let both = "'return {redis.call(\"GET\", KEYS[1]), redis.call(\"GET\", KEYS[2])}'";
    let digest = conn.cmd(&format!("SCRIPT LOAD {both}")).text();
    let function = "redis.register_function{function_name='get', flags={'no-writes'}, \
        callback=function(keys) return redis.call('GET', keys[1]) end}";
    assert_eq!(conn.cmd(&format!("FUNCTION LOAD \"#!lua name=l\\n{function}\"")).text(), "l");
    let mut commands = conn.cmd("COMMAND DOCS").pairs();
    let inner = commands.iter().filter_map(|(_, docs)| docs.field("subcommands"));
    commands.extend(Vec::from_iter(inner.flat_map(|it| it.pairs())));
    let (mut slow, mut tried) = (BTreeMap::new(), 0);
    for (name, docs) in commands {
        let (name, (request, fill)) = (name.text(), example(&name.text(), &docs, &digest));
        let is_internal = name.starts_with("larder|") || name.starts_with("debug|");
        let is_about_session = name.contains("subscribe") || name.starts_with("cluster|");
        if is_internal
            || is_about_session
            || !request.contains('@') && !WITHOUT_KEYS.contains(&&*name)
        {
            continue;
        }
        tried += 1;
        for neighbour in NEIGHBOURS {
            let mut conn = servers[0].conn();
            let fills = ["a@", "b@", "c@"].into_iter().filter(|key| request.contains(key));
            let fills: String =
                fills.map(|key| format!(";DEL {key};{}", fill.replace('#', key))).collect();
            let group = format!("{request};{neighbour}");
            let waits = || {
                repeat(&mut conn, &format!("PING{fills}"), LENGTH);
                let (replies, waits) = repeat(&mut conn, &group, LENGTH);
                // Such a request would never have left its server.
                let is_malformed = |text: &String| text.contains("wrong number of arguments");
                assert!(
                    !matches!(&replies[0], Value::Error(text) if is_malformed(text)),
                    "{group}"
                );
                waits
            };
            if !slow.contains_key(&name) && is_always_above(WAITS_MAX, waits) {
                slow.insert(name.clone(), group);
            }
        }
    }
    assert!(tried > 200, "{tried}");
    let listed = EXCEPTIONS.iter().flat_map(|(names, _)| names.split(' '));
    let needless = Vec::from_iter(listed.filter(|&name| slow.remove(name).is_none()));
    assert!(slow.is_empty() && needless.is_empty(), "slow: {slow:#?}\nnot slow: {needless:?}");
}

#[test]
fn common_pipelines_wait_a_few_times() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    repeat(&mut conn, "SADD t@ a b @", 300);
    // The text of this script proves nothing, but it has used only its declared key before.
    let unproven = "'return redis.call(ARGV[1], KEYS[1])'";
    for atomicity in ["strict", "transactions"] {
        assert_eq!(conn.cmd(&format!("CONFIG SET atomicity {atomicity}")), ok());
        for group in [
            "SET s@ v;PUBLISH ch@ s@",
            "GET s@;SET s@ v",
            "HGETALL h@;EXPIRE h@ 900",
            "MULTI;INCR c@;EXPIRE c@ 900;EXEC",
            &format!("EVAL {LIMITER} 1 r@"),
            &format!("EVAL {LIMITER} 1 r@;GET s@"),
            &format!("EVAL {unproven} 1 r@ INCR;GET s@"),
            "SETBIT m@ 9 1;BITCOUNT m@",
            "MULTI;SET s@ v;SADD index s@;EXEC",
            "SINTER t@ t0",
            "SET tmp@ v;RENAME tmp@ s@",
            "SELECT 1;SET tmp@ v;RENAME tmp@ s@;SELECT 0;GET s@",
        ] {
            let waits = || {
                let (replies, waits) = repeat(&mut conn, group, 200);
                assert!(!replies.iter().any(|it| matches!(it, Value::Error(_))), "{replies:?}");
                waits
            };
            assert!(!is_always_above(2 * WAITS_MAX, waits), "{atomicity}: {group}");
        }
    }
}

/// They are the exceptions that do not depend on the command.
#[test]
fn undeclared_keys_and_large_values_across_nodes_cost_round_trips() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    repeat(&mut conn, "SETRANGE large@ 100000 v", LENGTH);
    let undeclared = "EVAL 'return redis.call(\"INCR\", ARGV[1])' 1 a@ b@";
    for group in [undeclared, "RENAME large@ renamed@"] {
        let (replies, waits) = repeat(&mut conn, group, LENGTH);
        assert!(replies.iter().all(|it| *it == ok() || *it == Value::Int(1)), "{replies:?}");
        assert!(waits > WAITS_MAX, "the manual lists {group} as slow");
    }
}

/// A client whose threads share a connection always has requests in flight. Under `strict`, those stay in batches.
#[test]
fn a_busy_connection_returns_to_the_fast_paths() {
    let site = Site::new();
    let servers = site.three("--atomicity transactions");
    let mut conn = servers[0].conn();
    let batched = counter(&mut conn, "transaction_batched_requests");
    let sets = |count: usize| String::from_iter((0..count).map(|at| format!("SET s{at} v;")));
    let transaction = format!("MULTI;{}EXEC;", sets(20));
    pipeline(&mut conn, &format!("{transaction}{}", sets(10_000)));
    assert!(counter(&mut conn, "transaction_batched_requests") - batched < 5000);
    let waits = counter(&mut conn, "pipeline_waits");
    pipeline(
        &mut conn,
        &format!(
            "SETBIT m 9 1;{}",
            "BITCOUNT s1;BITCOUNT s2;BITCOUNT s3;BITCOUNT s4;".to_owned() + &sets(10_000)
        ),
    );
    let waits = counter(&mut conn, "pipeline_waits") - waits;
    // There is no wait at all if `m` is on this server, and the slow requests are answered between two reads.
    assert!(waits < WAITS_MAX, "{waits}");
}
