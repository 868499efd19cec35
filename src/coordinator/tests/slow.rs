//! Slow and large requests use separate links, and the control link decides whether a node is up.

use super::bench::{Bench, PATIENCE};
use super::fake::wait_for;
use crate::coordinator::link::class::LARGE_BYTES_MIN;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::sleep;
use std::time::{Duration, Instant};

const DOWN: &str = "-CLUSTERDOWN Hash slot not served";
const SOON: Duration = Duration::from_millis(30);

#[test]
fn a_slow_command_keeps_nobody_else_waiting() {
    let bench = Bench::with_timeout(2, 1, PATIENCE);
    let fake = bench.fakes[0].clone();
    fake.holds_keys.store(true, SeqCst);
    let (mut slow, mut other) = (bench.client(), bench.client());
    assert_eq!(slow.ask("SET k 0"), "+OK");
    // Later requests of the client follow KEYS on its link, since it must not see their effects.
    slow.send(&["KEYS *", "SET k 1", "GET k"]);
    let began = Instant::now();
    while began.elapsed() < PATIENCE * 3 {
        assert_eq!(other.ask("GET k"), "$1 0");
        assert_eq!(other.ask("DBSIZE"), ":2");
        sleep(Duration::from_millis(5));
    }
    assert_eq!(slow.reply_within(SOON), None);
    fake.holds_keys.store(false, SeqCst);
    assert_eq!([slow.reply(), slow.reply(), slow.reply()], ["*0", "+OK", "$1 1"]);
    let (fast, apart) = (fake.link(0).log(), fake.link(1).log());
    assert!(fast.contains(&"GET k".to_owned()) && !fast.contains(&"KEYS *".to_owned()));
    assert!(apart.contains(&"KEYS *".to_owned()) && apart.contains(&"SET k 1".to_owned()));
    let position_of = |start: &str| apart.iter().position(|line| line.starts_with(start));
    assert!(
        position_of("LARDER EPOCH ").is_some_and(|epoch| Some(epoch) < position_of("KEYS *")),
        "{apart:?}"
    );
}

#[test]
fn large_requests_and_replies_keep_nobody_else_waiting() {
    let bench = Bench::with_members(1, 1);
    let fake = &bench.fakes[0];
    let (mut writer, mut reader) = (bench.client(), bench.client());
    let value = "v".repeat(LARGE_BYTES_MIN);
    writer.send_words(&["SET", "k", &value]);
    assert_eq!(writer.reply(), "+OK");
    // The length of the first reply cannot be foreseen, but then the next one is expected to be as long.
    for _ in 0..2 {
        assert!(reader.ask("GET k").ends_with(&value));
    }
    // Nothing else is sent behind large requests, neither changes at all nodes nor slow commands.
    assert_eq!(reader.ask("SWAPDB 1 2"), "+OK");
    assert_eq!(reader.ask("SET other 1"), "+OK");
    assert_eq!(reader.ask("KEYS *"), "*0");
    let log = |link| -> Vec<String> {
        let starts = ["GET", "SET", "SWAPDB", "KEYS"];
        let log = fake.link(link).log().into_iter();
        let requests = log.filter(|line| starts.iter().any(|start| line.starts_with(start)));
        requests.map(|line| line.chars().take(5).collect()).collect()
    };
    assert_eq!(log(0), ["GET k", "SWAPD", "SET o"]);
    assert_eq!([log(1), log(2)], [vec!["SET k", "GET k"], vec!["KEYS "]]);
}

/// Previously, these used the link that all clients share.
#[test]
fn transactions_and_blocking_reads_with_large_replies_keep_nobody_else_waiting() {
    let bench = Bench::with_members(1, 1);
    let mut client = bench.client();
    let value = "v".repeat(LARGE_BYTES_MIN);
    client.send_words(&["SET", "k", &value]);
    assert_eq!(client.reply(), "+OK");
    assert!(client.ask("GET k").ends_with(&value));
    client.send(&["MULTI", "GET k", "EXEC"]);
    assert_eq!([client.reply(), client.reply()], ["+OK", "+QUEUED"]);
    assert!(client.reply().ends_with(&value));
    assert_eq!(client.ask("XREAD BLOCK 0 STREAMS s 0"), "+OK");
    let fast = bench.fakes[0].link(0).log();
    assert!(fast.iter().all(|line| line != "EXEC" && !line.starts_with("XREAD")));
    bench.fakes[0].link(1).position_of("XREAD STREAMS s 0");
}

/// Previously, the connection was closed while its last request waited, if the end of the input had been read ahead.
#[test]
fn the_last_request_is_executed_after_the_end_of_the_input() {
    const READS: usize = 40;
    let bench = Bench::with_members(1, 1);
    let fake = bench.fakes[0].clone();
    let mut client = bench.client();
    let value = "v".repeat(LARGE_BYTES_MIN);
    client.send_words(&["SET", "k", &value]);
    assert_eq!(client.reply(), "+OK");
    fake.holds_keys.store(true, SeqCst);
    client.send(&["GET k"; READS]);
    client.send(&["MULTI", "KEYS *", "PING", "EXEC"]);
    client.end();
    // The requests of a client that does not read its replies are read ahead.
    sleep(Duration::from_millis(100));
    for _ in 0..READS {
        assert!(client.reply().ends_with(&value));
    }
    let want = ["+OK", "+QUEUED", "+QUEUED"];
    assert_eq!(want.map(|_| client.reply()), want);
    assert_eq!(client.reply_within(SOON), None);
    fake.holds_keys.store(false, SeqCst);
    assert_eq!(client.reply(), "*2 *0 +PONG");
}

#[test]
fn slow_links_are_opened_when_they_are_needed() {
    let bench = Bench::with_members(1, 1);
    let fake = &bench.fakes[0];
    let mut client = bench.client();
    assert_eq!(client.ask("SET k 0"), "+OK");
    assert_eq!(fake.links().len(), 1);
    assert_eq!(client.ask("FLUSHALL"), "+OK");
    client.send(&["MULTI", "KEYS *", "GET k", "EXEC", "GET k"]);
    let want = ["+OK", "+QUEUED", "+QUEUED", "*2 *0 $1 0", "$1 0"];
    assert_eq!(want.map(|_| client.reply()), want);
    assert_eq!(fake.links().len(), 2);
    // A transaction uses the slow link if any of its commands is slow.
    let log = fake.link(1).log();
    let exec = log.iter().position(|line| line == "EXEC").unwrap();
    assert_eq!(log[exec - 3..exec], ["MULTI", "KEYS *", "GET k"]);
    // A slow link announces tables as well.
    let mut bench = bench;
    bench.publish(&[]);
    bench.settle();
}

#[test]
fn a_node_that_is_silent_fails_all_links() {
    let bench = Bench::with_timeout(1, 1, PATIENCE);
    let fake = bench.fakes[0].clone();
    let (mut slow, mut other) = (bench.client(), bench.client());
    assert_eq!(slow.ask("KEYS *"), "*0");
    let began = Instant::now();
    fake.holds.store(true, SeqCst);
    slow.send(&["KEYS *"]);
    other.send(&["SET k 1"]);
    for client in [&mut slow, &mut other] {
        let reply = client.reply();
        assert!(reply.contains("did not answer within 400 ms; the command may"), "{reply}");
    }
    assert!(began.elapsed() < PATIENCE * 3, "{:?}", began.elapsed());
    assert_eq!(other.ask("SET k 1"), DOWN);
    assert_eq!(slow.ask("KEYS *"), DOWN);
    fake.holds.store(false, SeqCst);
    wait_for("the node is back", || other.ask("SET k 2") == "+OK");
    wait_for("the slow link is back", || slow.ask("KEYS *") == "*0");
}

/// The node may still execute received requests, so they do not fail before the node has closed its end.
#[test]
fn requests_on_a_connection_that_broke_fail_when_the_next_one_is_open() {
    let bench = Bench::with_members(1, 1);
    let fake = bench.fakes[0].clone();
    let mut client = bench.client();
    assert_eq!(client.ask("KEYS *"), "*0");
    let broken = fake.link(1);
    // If a new connection breaks, unsent requests fail as well, so let it get older.
    sleep(Duration::from_millis(150));
    fake.holds_keys.store(true, SeqCst);
    client.send(&["KEYS *"]);
    wait_for("the request", || broken.log().iter().filter(|line| *line == "KEYS *").count() >= 2);
    fake.holds_openings.store(true, SeqCst);
    broken.cut();
    assert_eq!(client.reply_within(SOON * 3), None);
    fake.holds_openings.store(false, SeqCst);
    let reply = client.reply();
    assert!(reply.contains("closed the connection; the command may or may not"), "{reply}");
    fake.holds_keys.store(false, SeqCst);
    assert_eq!(client.ask("KEYS *"), "*0");
    wait_for("the old connection ends", || broken.is_closed());
    let opening = |log: Vec<String>| {
        let line = log.into_iter().find(|line| line.starts_with("LARDER LINK "));
        let line = line.expect("LARDER LINK in the handshake");
        let (name, generation) = line.rsplit_once(' ').unwrap();
        (name.to_owned(), generation.parse::<u64>().unwrap())
    };
    let (before, after) = (opening(broken.log()), opening(fake.link(1).log()));
    assert_eq!(before.0, after.0, "the same link");
    assert!(before.1 < after.1, "a later generation");
}
