//! Requests while slots move.

use super::bench::{Bench, Client, NEVER, PATIENCE};
use crate::cluster::slot_of;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

const DOWN: &str = "-CLUSTERDOWN Hash slot not served";
const SOON: Duration = Duration::from_millis(30);

fn replies(client: &mut Client, count: usize) -> Vec<String> {
    (0..count).map(|_| client.reply()).collect()
}

/// Requests that need a node.
const LINES: [&str; 7] =
    ["GET k", "MGET a b", "DBSIZE", "SCAN 0", "FLUSHALL", "SCRIPT KILL", "PSUBSCRIBE a*"];

#[test]
fn requests_wait_for_the_first_table() {
    let mut bench = Bench::start(1, 1, NEVER);
    let mut waiting = LINES.map(|line| {
        let mut client = bench.client();
        client.send(&[line]);
        (line, client)
    });
    for (line, client) in &mut waiting {
        assert_eq!(client.reply_within(SOON), None, "{line}");
    }
    let mut client = bench.client();
    assert_eq!(client.ask("PING"), "+PONG");
    assert!(client.ask("INFO nodes").contains("# Nodes"));
    bench.admit();
    bench.publish(&[(0..16384, Some(0))]);
    for (line, client) in &mut waiting {
        assert_ne!(client.reply(), DOWN, "{line}");
    }
}

/// Previously, nobody was asked for the script, and the node replied that there was none.
#[test]
fn a_script_is_looked_up_once_there_is_a_table() {
    let mut bench = Bench::start(1, 1, NEVER);
    let mut client = bench.client();
    let digest = "0".repeat(40);
    client.send(&[&format!("EVALSHA {digest} 1 k")]);
    assert_eq!(client.reply_within(SOON), None);
    bench.admit();
    bench.publish(&[(0..16384, Some(0))]);
    bench.fakes[0].received(&format!("LARDER SCRIPT {digest}"));
}

#[test]
fn without_a_table_waiting_ends() {
    let bench = Bench::start(1, 1, PATIENCE);
    let mut client = bench.client();
    for line in ["GET k", "DBSIZE"] {
        let began = Instant::now();
        assert_eq!(client.ask(line), DOWN, "{line}");
        assert!(began.elapsed() >= PATIENCE, "{line}");
    }
}

#[test]
fn nothing_is_served_without_nodes() {
    let mut bench = Bench::start(1, 1, NEVER);
    let mut client = bench.client();
    bench.publish(&[]);
    for line in LINES {
        assert_eq!(client.ask(line), DOWN, "{line}");
    }
    // With the first member, requests wait.
    bench.admit();
    bench.publish(&[]);
    bench.fakes[0].link(0);
    client.send(&["GET k"]);
    assert_eq!(client.reply_within(SOON), None);
    bench.publish(&[(0..16384, Some(0))]);
    assert_eq!(client.reply(), "$-1");
    assert_eq!(client.ask("DBSIZE"), ":1");
}

#[test]
fn requests_wait_for_a_primary_and_go_in_order() {
    let mut bench = Bench::with_members(2, 1);
    let (mut client, mut other) = (bench.client(), bench.client());
    assert_eq!(client.ask("SET other old"), "+OK");
    bench.give("k", None);
    bench.settle();
    let lines = ["SET k 1", "GET k", "MGET k other", "SET other new", "GET k", "SET free 1"];
    client.send(&lines);
    assert_eq!(client.reply_within(SOON), None);
    // Other clients that do not need these slots are not blocked.
    assert_eq!(other.ask("GET free"), "$1 1");
    bench.give("k", Some(1));
    let want = ["+OK", "$1 1", "*2 $1 1 $3 old", "+OK", "$1 1", "+OK"];
    assert_eq!(replies(&mut client, 6), want);
    assert_eq!(client.ask("GET other"), "$3 new");
    let link = bench.fakes[1].link(0);
    assert!(link.position_of("SET k 1") < link.position_of("GET k"));
    // Requests that depend on each other through several keys keep waiting if a new table changes nothing.
    bench.give("k", None);
    bench.settle();
    client.send(&["MSET k 2 a 1", "MSET a 2 b 1", "MSET b 2 c 1", "SET c 2", "MGET k a b c"]);
    bench.publish(&[]);
    assert_eq!(client.reply_within(SOON), None);
    bench.give("k", Some(0));
    assert_eq!(replies(&mut client, 4), ["+OK"; 4]);
    assert!(client.reply().starts_with("*4 $"));
}

/// Previously, a request that waited for another slot and held that of a channel disconnected its subscribers.
#[test]
fn waiting_requests_disturb_no_subscribers() {
    let mut bench = Bench::with_members(2, 1);
    let (mut subscriber, mut other, mut reader) = (bench.client(), bench.client(), bench.client());
    for client in [&mut subscriber, &mut other] {
        assert_eq!(client.ask("SUBSCRIBE news"), "*3 $9 subscribe $4 news :1");
    }
    bench.give("k", None);
    bench.settle();
    reader.send(&["MGET k news"]);
    assert_eq!(reader.reply_within(SOON), None);
    // The coordinator looks for the node of the channel when the number of its subscribers or the table changes.
    assert_eq!(other.ask("UNSUBSCRIBE news"), "*3 $11 unsubscribe $4 news :0");
    bench.publish(&[]);
    bench.settle();
    bench.give("k", Some(0));
    assert_eq!(reader.reply(), "*2 $-1 $-1");
    assert_eq!(subscriber.ask("PING"), "*2 $4 pong $0");
}

#[test]
fn nothing_overtakes_a_request_without_keys() {
    let mut bench = Bench::with_members(2, 1);
    let (mut client, mut other) = (bench.client(), bench.client());
    for line in ["SWAPDB 0 1", "FLUSHALL", "PUBLISH k x", "EVAL x 0"] {
        // An EVAL without keys belongs to slot 0.
        bench.publish(&[(0..1, None)]);
        bench.give("k", None);
        bench.settle();
        other.send(&["SET k 1"]);
        assert_eq!(other.reply_within(SOON), None);
        let write = format!("SET free {}", bench.epoch());
        client.send(&[line, &write]);
        assert_eq!(client.reply_within(SOON), None, "{line}");
        let is_sent = |bench: &Bench| {
            bench.fakes.iter().flat_map(|fake| fake.links()).any(|link| link.log().contains(&write))
        };
        assert!(!is_sent(&bench), "{write} has overtaken {line}");
        bench.publish(&[(0..1, Some(0))]);
        bench.give("k", Some(1));
        assert_eq!(replies(&mut client, 2), ["+OK", "+OK"], "{line}");
        assert_eq!(other.reply(), "+OK");
        assert!(is_sent(&bench));
    }
}

#[test]
fn waiting_ends() {
    let mut bench = Bench::with_timeout(2, 1, PATIENCE);
    bench.give("k", None);
    bench.settle();
    let mut client = bench.client();
    let began = Instant::now();
    client.send(&["GET k", "MGET k other", "SET other 1", "MULTI", "SET k 1", "EXEC"]);
    let want = [DOWN, DOWN, "+OK", "+OK", "+QUEUED", DOWN];
    assert_eq!(replies(&mut client, 6), want);
    let took = began.elapsed();
    assert!((PATIENCE..PATIENCE * 2).contains(&took), "{took:?}");
    assert!(!bench.fakes[0].link(0).log().contains(&"GET k".to_owned()));
    // No slot is held any more.
    assert_eq!(client.ask("GET other"), "$1 1");
    // A later request waits just as long, and a disconnected client does no harm.
    let mut gone = bench.client();
    gone.send(&["SET k gone", "SET k gone2"]);
    std::thread::sleep(SOON);
    drop(gone);
    client.send(&["GET k"]);
    assert_eq!(client.reply_within(SOON), None);
    bench.give("k", Some(1));
    let reply = client.reply();
    assert!(reply == "$5 gone2" || reply == "$-1", "{reply}");
}

#[test]
fn a_request_that_waits_ends_with_its_killed_client() {
    let mut bench = Bench::with_members(2, 1);
    bench.give("k", None);
    bench.settle();
    let (mut killed, mut other) = (bench.client(), bench.client());
    let id = killed.ask("CLIENT ID");
    killed.send(&["SET k late"]);
    assert_eq!(killed.reply_within(SOON), None);
    assert_eq!(other.ask(&format!("CLIENT KILL ID {}", &id[1..])), ":1");
    other.send(&["GET k"]);
    assert_eq!(other.reply_within(SOON), None);
    bench.give("k", Some(1));
    assert_eq!(other.reply(), "$-1");
}

#[test]
fn transactions_wait_as_a_whole() {
    let mut bench = Bench::with_members(2, 1);
    bench.give("k", None);
    bench.settle();
    let mut client = bench.client();
    let lines = ["MULTI", "SET other 1", "SELECT 3", "SET k 2", "PING", "MGET other k", "EXEC"];
    client.send(&lines);
    // These follow the transaction, in the database that it selects.
    client.send(&["GET other", "SET free x"]);
    assert_eq!(client.reply(), "+OK");
    assert_eq!(replies(&mut client, 5), ["+QUEUED"; 5]);
    assert_eq!(client.reply_within(SOON), None);
    let link = bench.fakes[0].link(0);
    assert!(!link.log().iter().any(|line| line.contains("other") || line.contains("free")));
    bench.give("k", Some(1));
    assert_eq!(client.reply(), "*5 +OK +OK +OK +PONG *2 $1 1 $1 2");
    assert_eq!(replies(&mut client, 2), ["$1 1", "+OK"]);
    let log = link.log();
    let exec = link.position_of("EXEC");
    assert_eq!(log[exec - 4..exec], ["MULTI", "SET other 1", "SELECT 3", "MGET other"]);
    assert!(exec < link.position_of("GET other"));
    assert_eq!(log[exec + 1..], ["SELECT 3", "GET other", "SET free x"]);
    let sent = bench.fakes[1].link(0).log();
    let exec = sent.iter().position(|line| line == "EXEC").unwrap();
    assert_eq!(sent[exec - 4..exec], ["SELECT 3", "MULTI", "SET k 2", "MGET k"]);
}

#[test]
fn a_transaction_that_waits_in_vain_changes_nothing() {
    let mut bench = Bench::with_timeout(2, 1, PATIENCE);
    bench.give("k", None);
    bench.settle();
    let mut client = bench.client();
    client.send(&["MULTI", "SELECT 3", "CLIENT SETNAME x", "SET k 1", "SET other 1", "EXEC"]);
    assert_eq!(client.reply(), "+OK");
    assert_eq!(replies(&mut client, 4), ["+QUEUED"; 4]);
    let began = Instant::now();
    assert_eq!(client.reply(), DOWN);
    assert!(began.elapsed() < PATIENCE * 2);
    assert!(
        client.ask("CLIENT INFO").contains(" name= ")
            && client.ask("CLIENT INFO").contains(" db=0 ")
    );
    assert_eq!(client.ask("GET other"), "$-1");
    // A later one is executed as soon as the slot is served, and a disconnected client does no harm.
    let mut gone = bench.client();
    gone.send(&["MULTI", "SET k gone", "EXEC"]);
    assert_eq!(replies(&mut gone, 2), ["+OK", "+QUEUED"]);
    client.send(&["MULTI", "SELECT 3", "SET k 1", "EXEC", "GET k"]);
    assert_eq!(replies(&mut client, 3), ["+OK", "+QUEUED", "+QUEUED"]);
    assert_eq!(client.reply_within(SOON), None);
    drop(gone);
    bench.give("k", Some(1));
    assert_eq!(client.reply(), "*2 +OK +OK");
    assert!(client.reply().starts_with('$'));
    assert!(client.ask("CLIENT INFO").contains(" db=3 "));
}

#[test]
fn a_scan_continues_at_the_primary_of_its_slot() {
    let mut bench = Bench::with_members(2, 1);
    let mut client = bench.client();
    let cursor = u64::from(crate::cluster::slot_of(b"k")) << 22 | 7;
    for node in [0, 1, 0] {
        bench.give("k", Some(node));
        let key = format!("of-{node}-at-{cursor}");
        let scan = format!("SCAN {cursor} COUNT 5");
        super::fake::wait_for("the next primary", || client.ask(&scan).ends_with(&key));
    }
}

/// Slots move back and forth as in a cluster: the new primary serves a slot after the old one has released it, which
/// waits until all links have announced the table. No request reaches a wrong node, and clients read their writes.
#[test]
fn nothing_is_lost_or_reordered_while_tables_change() {
    const CLIENTS: usize = 6;
    const FLIPS: usize = 400;
    let mut bench = Bench::with_members(3, 2);
    // On a busy machine, requests that need both halves may wait for many tables.
    // The two halves of the slots move separately, and MGET uses keys of both.
    let halves = [0..8192u16, 8192..16384];
    let mut primary = [0u16, 0];
    let all = |primary: [u16; 2]| {
        (0..16384u16).map(move |slot| (slot, primary[usize::from(slot >= 8192)].into()))
    };
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| bench.client()).collect();
    clients.iter_mut().skip(CLIENTS / 2).for_each(|client| drop(client.ask("HELLO 3")));
    // Nodes do not wait for links that are not up yet, so their requests could be refused. Hence, open all links first.
    for primary in [2, 1, 0] {
        bench.publish(&[(0..16384, Some(primary))]);
        bench.fakes[usize::from(primary)].all_links_at(bench.epoch());
        for (number, client) in clients.iter_mut().enumerate() {
            talk(client, number, 0);
        }
    }
    bench.world.primaries.lock().unwrap().extend(all(primary));
    let over = AtomicBool::new(false);
    let rounds: u64 = std::thread::scope(|scope| {
        let over = &over;
        let talking = |(number, mut client): (usize, Client)| {
            scope.spawn(move || {
                let mut round = 0u64;
                while !over.load(SeqCst) {
                    round += 1;
                    talk(&mut client, number, round);
                }
                round
            })
        };
        let threads: Vec<_> = clients.into_iter().enumerate().map(talking).collect();
        for flip in 0..FLIPS {
            let half = flip % 2;
            let next = (primary[half] + 1 + (flip / 2 % 2) as u16) % 3;
            bench.publish(&[(halves[half].clone(), None)]);
            bench.fakes[usize::from(primary[half])].all_links_at(bench.epoch());
            primary[half] = next;
            bench.world.primaries.lock().unwrap().extend(all(primary));
            bench.publish(&[(halves[half].clone(), Some(next))]);
            // Every other time, the coordinator sees both halves with a primary. Otherwise, the next table usually
            // replaces this one before it is adopted.
            if half == 0 {
                bench.settle();
            }
        }
        over.store(true, SeqCst);
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(*bench.world.strays.lock().unwrap(), Vec::<String>::new());
    assert!(rounds > 100, "{rounds}");
    assert!(!bench.fakes.iter().any(|fake| fake.has_lost_any()));
}

/// Sends a pipeline of requests for the client's own keys, and checks that each reply reflects the previous requests.
fn talk(client: &mut Client, number: usize, round: u64) {
    // One key in each half of the slots.
    let [a, b] = keys(number);
    let mut lines = Vec::new();
    let mut want = Vec::new();
    for step in 0..8 {
        let value = format!("{round}.{step}");
        let bulk = format!("${} {value}", value.len());
        lines.extend([format!("SET {a} {value}"), format!("GET {a}"), format!("MSET {b} {value}")]);
        want.extend(["+OK".to_owned(), bulk.clone(), "+OK".to_owned()]);
        lines.push(format!("MGET {a} {b}"));
        want.push(format!("*2 {bulk} {bulk}"));
        lines.extend([
            "MULTI".into(),
            format!("SET {b} x"),
            format!("MGET {b} {a}"),
            "EXEC".into(),
        ]);
        want.extend(["+OK", "+QUEUED", "+QUEUED"].map(str::to_owned));
        want.push(format!("*2 +OK *2 $1 x {bulk}"));
        lines.push(format!("GET {b}"));
        want.push("$1 x".to_owned());
    }
    client.send(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    let got = replies(client, want.len());
    for ((line, want), got) in lines.iter().zip(&want).zip(&got) {
        assert_eq!(got, want, "{line} in {lines:?}: {got:?}");
    }
}

fn keys(number: usize) -> [String; 2] {
    let in_half = |half: bool| {
        let mut names = (0..).map(|tail| format!("{{{number}.{tail}}}"));
        names.find(|name| (slot_of(name.as_bytes()) >= 8192) == half).unwrap()
    };
    [in_half(false), in_half(true)]
}

#[test]
fn a_flush_is_repeated_by_the_next_table_before_later_requests() {
    let mut bench = Bench::with_members(2, 1);
    bench.fakes[1].flushes_from.store(bench.epoch() as usize + 1, SeqCst);
    let mut client = bench.client();
    // KEYS uses the same links.
    client.send(&["FLUSHDB", "KEYS *"]);
    bench.fakes[1].received("FLUSHDB");
    assert_eq!(client.reply_within(Duration::from_millis(50)), None);
    bench.publish(&[]);
    assert_eq!([client.reply(), client.reply()], ["+OK", "*0"]);
    for link in bench.fakes.iter().flat_map(|fake| fake.links()) {
        let mut later = link.log().into_iter().skip_while(|line| line != "KEYS *");
        assert!(!later.any(|line| line == "FLUSHDB"), "{:?}", link.log());
    }
}

#[test]
fn blocking_commands_do_not_take_a_moving_key_for_empty() {
    for line in ["BLPOP a 0.01", "BLPOP a b 0", "XREAD BLOCK 10 STREAMS a $"] {
        let mut bench = Bench::with_members(1, 1);
        bench.give("a", None);
        bench.settle();
        let mut client = bench.client();
        client.send(&[line]);
        assert_eq!(client.reply_within(PATIENCE), None, "{line}");
        bench.give("a", Some(0));
        assert_eq!(client.reply(), "+OK", "the node replies to {line}");
    }
}

#[test]
fn a_read_that_has_waited_for_its_slot_is_invalidated() {
    let mut bench = Bench::with_members(1, 1);
    bench.give("a", None);
    bench.settle();
    let mut client = bench.client();
    client.ask("HELLO 3");
    assert_eq!(client.ask("CLIENT TRACKING ON"), "+OK");
    client.send(&["GET a"]);
    assert_eq!(client.reply_within(PATIENCE), None);
    bench.give("a", Some(0));
    // The value, and an invalidation because of this table.
    replies(&mut client, 2);
    bench.give("a", None);
    assert!(client.reply().contains("invalidate"));
}

/// On another connection, an invalidation may precede a value that is in flight, so it does not cover later changes.
#[test]
fn each_table_invalidates_the_cache_of_a_client_that_redirects() {
    let mut bench = Bench::with_members(1, 1);
    let [mut client, mut other] = [bench.client(), bench.client()];
    other.ask("HELLO 3");
    let id = other.ask("CLIENT ID");
    assert_eq!(client.ask(&format!("CLIENT TRACKING ON REDIRECT {}", &id[1..])), "+OK");
    for primary in [None, Some(0)] {
        bench.give("a", primary);
        assert!(other.reply().contains("invalidate"));
    }
}
