//! Transactions that wait for the same keys commit together, and none of them feels the others.

use super::blocked::{block, flat};
use super::recovery::{Coordinator, PATIENT_MS, key_sets};
use super::{Holder, counter, exec, pipeline, three_nodes};
use crate::cluster::harness::Cluster;
use crate::cluster::standbys;
use crate::tools::run_within;
use crate::util::{Conn, EVENTUALLY, Server, Value, larder, ok, wait_for};
use serde_json::Value as Json;

/// Runs a command on a key. Its text proves nothing, so its transaction takes locks.
const LOCKING: &str = "EVAL 'return redis.call(ARGV[1], KEYS[1])' 1";

/// A cluster whose key `hot` is locked, so that transactions with it pile up.
struct Jam {
    up: Server,
    keys: [Vec<String>; 3],
    hot: String,
    holder: Holder,
    conn: Conn,
    _readers: [Conn; 2],
}

impl Jam {
    /// `prepare` runs before the key is locked.
    fn new(prepare: impl FnOnce(&Server, &[Vec<String>; 3])) -> Jam {
        let (up, mut keys) = three_nodes(&["--workers", "1"], 44);
        let mut conn = up.conn();
        assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 0"), ok());
        let [hot, second, last] = [0, 1, 1].map(|node| keys[node].pop().unwrap());
        prepare(&up, &keys);
        let holder = Holder::start(&up, "", [&hot, &second, &last]);
        let reads = [
            "MULTI".to_owned(),
            format!("{LOCKING} {hot} GET"),
            format!("GET {last}"),
            "EXEC".to_owned(),
        ];
        // The statistics name a key from its second wait on.
        let readers = [0, 1].map(|_| up.conn()).map(|mut reader| {
            reader.send_all(&reads);
            reader
        });
        let mut jam = Jam { up, keys, hot, holder, conn, _readers: readers };
        wait_for("the key is named", || jam.waits() == 2);
        jam
    }

    /// Sends commands and then an increment of the locked key, in one transaction.
    fn queue(&mut self, mut conn: Conn, commands: &str) -> Conn {
        let id = conn.cmd("CLIENT ID").int();
        pipeline(&mut conn, &format!("MULTI;{commands};{LOCKING} {} INCR", self.hot));
        let waits = self.waits();
        conn.send("EXEC");
        wait_for(&format!("the EXEC of client {id}"), || self.waits() > waits);
        conn
    }

    fn statistics(&mut self) -> Json {
        let report: Json =
            serde_json::from_str(&self.conn.cmd("LARDER STATS JSON transactions").text()).unwrap();
        report["transactions"].clone()
    }

    /// Returns how many transactions have waited for the locked key.
    fn waits(&mut self) -> u64 {
        let statistics = self.statistics();
        let mut all = statistics["awaited_keys"].as_array().unwrap().iter();
        all.find(|it| it["key"] == self.hot).map_or(0, |it| it["waits"].as_u64().unwrap())
    }

    /// Unlocks the key. Returns the replies of these clients, and the number of batches that they have needed.
    fn end(mut self, clients: Vec<Conn>) -> (Server, Vec<Value>, u64) {
        let before = counter(&mut self.conn, "transaction_batches");
        self.holder.end(&self.up);
        let replies = clients.into_iter().map(|mut conn| conn.read()).collect();
        let batches = counter(&mut self.conn, "transaction_batches") - before - 1;
        (self.up, replies, batches)
    }
}

/// Returns the value of the popular key after a transaction.
fn turn(reply: &Value) -> i64 {
    reply.items().last().unwrap().int()
}

#[test]
fn waiting_transactions_commit_together_in_their_order() {
    let mut jam = Jam::new(|_, _| {});
    let mut clients = Vec::new();
    for at in 0..30 {
        // The last ones need only the node of the popular key.
        let own = jam.keys[2 - at / 10][at].clone();
        let command = match at % 2 {
            0 => format!("SET {own} 1"),
            _ => format!("EVAL 'return redis.call(\"INCR\", KEYS[1])' 1 {own}"),
        };
        clients.push(jam.queue(jam.up.conn(), &command));
    }
    let (other, far) = (&jam.keys[0][40], &jam.keys[2][40]);
    let unrelated = pipeline(&mut jam.up.conn(), &format!("SET {other} 1;RENAME {other} {far}"));
    assert_eq!(unrelated, [ok(), ok()]);
    let (_, replies, batches) = jam.end(clients);
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), Vec::from_iter(1..=30));
    assert!(batches <= 5, "{batches}");
}

#[test]
fn scripts_commit_together_beside_a_monitor() {
    let mut jam = Jam::new(|_, _| {});
    let mut monitor = jam.up.conn();
    assert_eq!(monitor.cmd("MONITOR"), ok());
    let script = format!("EVAL 'return redis.call(\"INCR\", KEYS[1])' 1 {}", jam.keys[2][0]);
    let clients = (0..10).map(|_| jam.queue(jam.up.conn(), &script)).collect();
    let (_up, replies, batches) = jam.end(clients);
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), Vec::from_iter(1..=10));
    assert!(batches <= 3, "{batches}");
    for _ in 0..10 {
        while !monitor.read().text().contains("[0 lua] \"INCR\"") {}
    }
}

#[test]
fn a_request_that_cannot_share_a_batch_is_a_batch_of_one() {
    let (up, [a, b, _]) = three_nodes(&[], 1);
    let (mut conn, mut tracked, [a, b]) = (up.conn(), up.conn3(), [&a[0], &b[0]]);
    let library = "#!lua name=l\\nredis.register_function('f', function(keys) return #keys end)";
    assert_eq!(conn.cmd(&format!("FUNCTION LOAD \"{library}\"")).text(), "l");
    assert_eq!(tracked.cmd("CLIENT TRACKING ON"), ok());
    let (before, writes) =
        (counter(&mut conn, "transaction_batches"), format!("SET {a} 1;SET {b} 2"));
    assert_eq!(conn.cmd(&format!("FCALL f 2 {a} {b}")).int(), 2);
    assert_eq!(exec(&mut tracked, &writes).items(), [ok(), ok()]);
    assert_eq!(exec(&mut conn, &format!("{writes};PING")).items()[2].text(), "PONG");
    assert_eq!(conn.cmd(&format!("WATCH {a}")), ok());
    assert_eq!(exec(&mut conn, &format!("INCR {b}")).items(), [Value::Int(3)]);
    assert_eq!(conn.cmd("FLUSHALL"), ok());
    assert_eq!(counter(&mut conn, "transaction_batches") - before, 5);
}

#[test]
fn a_long_script_holds_the_queue_only_until_it_is_busy() {
    let (up, [a, b, _]) = three_nodes(&["--workers", "1"], 1);
    let (mut conn, mut runner, keys) = (up.conn(), up.conn(), format!("{} {}", a[0], b[0]));
    assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 300"), ok());
    // The RENAME may share the script's batch, or waits behind it.
    for pause_ms in [0, 100] {
        runner.send(&format!("EVAL 'while true do end' 2 {keys}"));
        std::thread::sleep(std::time::Duration::from_millis(pause_ms));
        wait_for("BUSY", || conn.cmd(&format!("RENAME {keys}")).text().starts_with("BUSY"));
        wait_for("the kill", || conn.cmd("SCRIPT KILL") == ok());
        assert!(runner.read().text().starts_with("ERR Script killed"));
    }
}

#[test]
fn statistics_show_batches_and_awaited_keys() {
    let mut jam = Jam::new(|up, _| _ = up.conn().cmd("ACL SETUSER other on nopass ~other* +@all"));
    let command = format!("GET {}", jam.keys[2][0]);
    let clients = (0..5).map(|_| jam.queue(jam.up.conn(), &command)).collect();
    let (hot, (up, ..)) = (jam.hot.clone(), jam.end(clients));
    let shown =
        run_within(&mut larder(&["stats", &up.addr]), b"", EVENTUALLY).out.replace('\n', " ");
    assert!(shown.contains("7 at most") && shown.contains(&format!("{hot} (7)")), "{shown}");
    let seen = pipeline(&mut up.conn(), "AUTH other any;LARDER STATS JSON transactions")[1].text();
    assert!(seen.contains("largest_batch") && !seen.contains(&format!("\"{hot}\"")), "{seen}");
}

#[test]
fn each_member_keeps_its_database_protocol_and_user() {
    let mut jam = Jam::new(|up, keys| {
        let user = "ACL SETUSER reader on nopass ~* +@all -hset";
        pipeline(&mut up.conn(), &format!("HSET {} f v;{user}", keys[1][0]));
    });
    let key = jam.keys[1][0].clone();
    let (mut selected, mut reader) = (jam.up.conn(), jam.up.conn());
    assert_eq!([selected.cmd("SELECT 1"), reader.cmd("AUTH reader any")], [ok(), ok()]);
    let read = format!("HGETALL {key}");
    let write = format!("EVAL 'return redis.call(\"HSET\", KEYS[1], \"g\", 1)' 1 {key}");
    let clients = vec![
        jam.queue(jam.up.conn3(), &read),
        jam.queue(selected, &read),
        jam.queue(jam.up.conn(), &read),
        jam.queue(reader, &write),
        jam.queue(jam.up.conn(), &write),
    ];
    let (_, replies, _) = jam.end(clients);
    let first = Vec::from_iter(replies.iter().map(|reply| reply.items()[0].clone()));
    assert!(matches!(&first[0], Value::Map(fields) if fields.len() == 1), "{first:?}");
    assert_eq!([flat(&first[1]), flat(&first[2])], ["", "f v"]);
    assert!(
        flat(&first[3]).contains("can't run this command")
            || flat(&first[3]).contains("NOPERM")
            || flat(&first[3]).contains("no permissions"),
        "{first:?}"
    );
    assert_eq!(first[4].int(), 1);
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), [1, 1, 2, 3, 4]);
}

#[test]
fn only_the_member_that_is_refused_gets_the_error() {
    let mut jam = Jam::new(|up, keys| {
        let fill = format!("SETRANGE {} 3000000 v", keys[2][0]);
        let limit = "CONFIG SET maxmemory-policy noeviction maxmemory 2mb";
        assert_eq!(pipeline(&mut up.conn(), &format!("{fill};{limit}"))[1], ok());
    });
    let mut clients = Vec::new();
    for at in 1..10 {
        let key = jam.keys[if at == 6 { 2 } else { 1 }][at].clone();
        clients.push(jam.queue(jam.up.conn(), &format!("SET {key} v")));
    }
    let (_, mut replies, _) = jam.end(clients);
    assert!(flat(&replies.remove(5)).contains("OOM"));
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), Vec::from_iter(1..=8));
}

#[test]
fn the_others_commit_without_a_killed_member() {
    let mut jam = Jam::new(|_, _| {});
    let (key, mut victim) = (jam.keys[2][0].clone(), jam.up.conn());
    let id = victim.cmd("CLIENT ID").int();
    let first = jam.queue(jam.up.conn(), &format!("APPEND {key} a"));
    let mut victim = jam.queue(victim, &format!("APPEND {key} b"));
    let last = jam.queue(jam.up.conn(), &format!("APPEND {key} c"));
    assert_eq!(jam.conn.cmd(&format!("CLIENT KILL ID {id}")).int(), 1);
    assert!(victim.closed());
    let (up, replies, _) = jam.end(vec![first, last]);
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), [1, 2]);
    assert_eq!(up.conn().cmd(&format!("GET {key}")).text(), "ac");
}

#[test]
fn large_replies_end_a_batch() {
    let mut jam =
        Jam::new(|up, keys| _ = up.conn().cmd(&format!("SETRANGE {} 5999999 v", keys[2][0])));
    let read = format!("GET {}", jam.keys[2][0]);
    let clients = (0..12).map(|_| jam.queue(jam.up.conn(), &read)).collect();
    let (_, replies, batches) = jam.end(clients);
    assert!(replies.iter().all(|reply| reply.items()[0].text().len() == 6_000_000));
    assert_eq!(Vec::from_iter(replies.iter().map(turn)), Vec::from_iter(1..=12));
    assert!(batches >= 3, "{batches}");
}

#[test]
fn a_member_does_not_pop_what_a_blocked_client_is_owed() {
    let (up, [near, far, _]) = three_nodes(&[], 2);
    let (list, beside, far) = (&near[0], &near[1], &far[0]);
    let in_script = format!("EVAL 'return redis.call(\"LPOP\", KEYS[1])' 2 {list} {far}");
    let in_exec = format!("MULTI;INCR {far};LPOP {list};EXEC");
    let moving = format!("BLMOVE {list} {{{list}}}active LEFT LEFT 0");
    for request in [format!("BLPOP {list} 0"), format!("BLPOP {beside} {list} 0"), moving] {
        for pop in [&format!("LPOP {list}"), &in_exec, &in_script] {
            let (mut blocked, _) = block(&up, &request);
            let push = format!("MULTI;RPUSH {list} owed spare;INCR {far};EXEC");
            let replies = pipeline(&mut up.conn(), &format!("{push};{pop}"));
            assert_eq!(flat(replies.last().unwrap()).trim(), "spare", "{pop}");
            assert!(flat(&blocked.read()).ends_with("owed"), "{request}");
        }
    }
}

#[test]
fn a_dead_node_fails_only_the_members_that_need_it() {
    let mut cluster = Cluster::start(3);
    let keys = cluster.owned_keys("k", 1);
    let (mut conn, [a, b, dead]) = (cluster.conn(), [0, 1, 2].map(|node| &keys[node][0]));
    pipeline(&mut conn, &format!("SET {a} 0;MULTI;GET {a};GET {b};GET {dead};EXEC"));
    cluster.nodes[2].server.freeze();
    let with = |other: &str| format!("MULTI;INCR {a};GET {other};EXEC;");
    let all = [with(b), with(b), with(dead), with(b)].concat();
    conn.send_all(&Vec::from_iter(all.split_terminator(';')));
    cluster.nodes[2].server.kill();
    let replies = Vec::from_iter((0..16).map(|_| conn.read()).skip(3).step_by(4));
    // The slots of the dead node may have got a new owner meanwhile.
    let is_refused = matches!(replies[2], Value::Error(_));
    let turns = [0, 1, 3].map(|at| replies[at].items()[0].int());
    assert_eq!(turns, [1, 2, 4 - i64::from(is_refused)], "{replies:?}");
}

#[test]
fn a_huge_reply_does_not_drop_the_kept_replies_of_the_others() {
    let mut cluster = Cluster::start(2);
    let [keys] = key_sets(&cluster);
    let huge = format!("{{{}}}huge", keys[0]);
    cluster.conn().cmd(&format!("SETRANGE {huge} 20000000 v"));
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    (0..2).for_each(|_| _ = standbys::add_standby(&mut cluster, &[]));
    standbys::wait_in_sync(&cluster, 2);
    let id = coordinator.write(&keys, 0, &[]);
    // The last two bytes of a mode are the position of a later member.
    for (mode, command) in [(&b"\0\x02\0"[..], "GET"), (b"\0\x02\0\x01\0", "STRLEN")] {
        let words = [b"QUEUE", mode, b"", command.as_bytes(), huge.as_bytes()];
        assert_eq!(coordinator.say(0, id, &words), ok());
    }
    (0..2).for_each(|node| assert_eq!(coordinator.prepare(node, id), ok()));
    assert_eq!(coordinator.say(0, id, &[b"COMMIT", b"100000000"]).items().len(), 3);
    let outcome = coordinator.say(0, id, &[b"OUTCOME"]);
    let text = format!("{outcome:?}");
    assert!(text.len() < 1000 && text.contains("20000001"), "{text}");
}
