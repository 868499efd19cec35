//! Three full servers of the latest release are upgraded one by one, while clients of every kind use the other two.

use super::failovers::Clients;
use super::stops::fill;
use super::types::run;
use super::*;
use crate::cluster::load::Stop;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// So many channels are almost certainly on all machines.
const CHANNELS: u64 = 12;

/// Publishes at one machine, and listens at another. A subscriber whose connection ends
/// subscribes again. While its connection lasts, it must get each message once and in order.
fn converse(publisher: &str, subscriber: &str, heard: &AtomicU64, is_stopped: &AtomicBool) {
    let mut publisher = Conn::tcp(publisher);
    let mut numbers = 0..;
    while !is_stopped.load(Relaxed) {
        let mut listener = Conn::tcp(subscriber);
        listener.send("PSUBSCRIBE news:*");
        if listener.try_read(EVENTUALLY).is_none_or(|reply| matches!(reply, Value::Error(_))) {
            continue;
        }
        for number in numbers.by_ref().take_while(|_| !is_stopped.load(Relaxed)) {
            let channel = format!("news:{}", number % CHANNELS);
            publisher.cmd(&format!("PUBLISH {channel} {number}")).int();
            let Some(message) = listener.try_read(EVENTUALLY) else {
                assert!(listener.closed(), "message {number} was lost silently");
                break;
            };
            assert_eq!(message.items()[3].text(), number.to_string());
            heard.fetch_add(1, Relaxed);
        }
    }
}

fn names(conn: &mut Conn) -> BTreeSet<String> {
    conn.cmd("KEYS *").items().iter().map(Value::text).collect()
}

#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_replaced_under_pipelines_transactions_and_subscribers() {
    const FLAGS: &str = "--maxmemory 10mb --appendonly yes";
    const CHANGE: &str = "CONFIG SET maxmemory-policy volatile-strings-lru";
    let policy = |conn: &mut Conn| setting(conn, "maxmemory-policy");
    let mut site = Site::new();
    let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
    let this = std::mem::replace(&mut site.program, latest);
    let mut servers = site.three(FLAGS);
    fill(&servers[0]);
    // The clients get just the room for their own keys, so that no eviction has an excuse.
    let conn = &mut servers[0].conn();
    names(conn).iter().step_by(8).for_each(|name| drop(run(conn, &format!("DEL {name}"))));
    let kept = names(conn);
    site.wait_even(&[1, 2, 3]);
    site.program = this;

    for number in 1..=3 {
        let others = [number % 3 + 1, (number + 1) % 3 + 1];
        let (clients, stop) = (Clients::start(&site, &others), Stop::default());
        let (heard, is_stopped) = (Arc::<AtomicU64>::default(), stop.flag());
        let (count, [from, to]) = (heard.clone(), others.map(|it| site.addr(it)));
        let conversation = std::thread::spawn(move || converse(&from, &to, &count, &is_stopped));
        let hear_all = || {
            let aim = heard.load(Relaxed) + 2 * CHANNELS;
            wait_for("messages", || heard.load(Relaxed) > aim || conversation.is_finished());
        };
        hear_all();
        assert!(servers[number - 1].terminate().success(), "{}", servers[number - 1].stderr());
        hear_all();
        servers[number - 1] = site.machine(number, FLAGS).ready();
        site.run(&format!("cluster rebalance {} --nodes 3", site.addr(number))).ok();
        hear_all();
        drop(stop);
        conversation.join().unwrap();
        clients.check(&servers);

        let conn = &mut servers[number - 1].conn();
        let found = names(conn);
        assert_eq!(kept.difference(&found).count(), 0, "after server {number}");
        found.difference(&kept).for_each(|name| drop(run(conn, &format!("DEL {name}"))));
        // Whichever release the leader has.
        assert!(conn.cmd(CHANGE).text().contains("larder cluster upgrade"));
        for node in [0, 1] {
            assert_eq!(policy(&mut site.node(number, node)), "allkeys-lru");
        }
    }

    let conn = &mut servers[0].conn();
    site.run(&format!("cluster upgrade {}", site.addr(1))).ok();
    site.wait_even(&[1, 2, 3]);
    assert_eq!(policy(conn), "allkeys-lru");
    run(conn, CHANGE);
    assert_eq!(names(conn), kept);
}
