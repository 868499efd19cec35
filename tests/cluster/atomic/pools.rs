//! Clients that pop from the same keys of several nodes share their attempts.

use super::blocked::{block, flat};
use super::{counter, pipeline, three_nodes};
use crate::cluster::harness::Cluster;
use crate::util::{Conn, Value, wait_for};
use std::time::Duration;

const WORKERS: usize = 60;

#[test]
fn a_burst_of_jobs_is_served_in_order_by_few_transactions() {
    let (up, [a, b, c]) = three_nodes(&["--workers", "1"], 1);
    let (urgent, usual, mut conn) = (&a[0], &b[0], up.conn());
    let request = format!("BLPOP {urgent} {usual} {} 0", c[0]);
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| block(&up, &request).0));
    let before = counter(&mut conn, "transaction_round_trips");
    let jobs: String = (0..WORKERS / 2).map(|number| format!(" {number}")).collect();
    pipeline(&mut conn, &format!("MULTI;RPUSH {usual}{jobs} spare;RPUSH {urgent}{jobs};EXEC"));
    for (at, worker) in workers.iter_mut().enumerate() {
        let queue = if at < WORKERS / 2 { urgent } else { usual };
        assert_eq!(flat(&worker.read()), format!("{queue} {}", at % (WORKERS / 2)));
    }
    assert!(counter(&mut conn, "transaction_round_trips") - before < 20);
    assert_eq!(flat(&conn.cmd(&format!("LRANGE {usual} 0 -1"))), "spare");
}

#[test]
fn idle_workers_share_their_looks_at_the_keys() {
    let (up, [a, b, _]) = three_nodes(&["--workers", "1"], 1);
    let (request, mut conn) = (format!("BRPOP {} {}", a[0], b[0]), up.conn());
    let _oldest = block(&up, &format!("{request} 0"));
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| up.conn()));
    let before = counter(&mut conn, "transaction_round_trips");
    workers.iter_mut().for_each(|it| it.send_all(&vec![format!("{request} 0.2"); 3]));
    for worker in &mut workers {
        (0..3).for_each(|_| assert_eq!(worker.read(), Value::NullArray));
    }
    assert!(counter(&mut conn, "transaction_round_trips") - before < WORKERS as u64);
    // Only a look at the keys can show that.
    conn.cmd(&format!("SET {} other", b[0]));
    for timeout in ["0.001", "0"] {
        assert!(flat(&conn.cmd(&format!("{request} {timeout}"))).starts_with("WRONGTYPE"));
    }
}

#[test]
fn a_timeout_needs_a_reply_of_the_nodes() {
    let cluster = Cluster::start(2).patient();
    let (keys, server) = (cluster.owned_keys("list", 1), &cluster.authority().server);
    let (request, mut conn) = (format!("BLPOP {} {}", keys[0][0], keys[1][0]), cluster.conn());
    conn.cmd("FLUSHALL");
    let _oldest = block(server, &format!("{request} 0"));
    let mut node = Conn::tcp(&cluster.nodes[1].server.addr);
    wait_for("the pool waits", || {
        node.cmd("INFO clients").text().contains("total_blocking_keys:1")
    });
    // An element may have arrived just before, whose notification is still to come.
    cluster.nodes[1].server.freeze();
    conn.send(&format!("{request} 0.01"));
    assert_ne!(conn.try_read(Duration::from_millis(300)), Some(Value::NullArray));
}

#[test]
fn no_client_times_out_while_there_are_elements() {
    let cluster = Cluster::start(2);
    let keys = cluster.owned_keys("list", 1);
    let (full, empty, mut conn) = (&keys[0][0], &keys[1][0], cluster.conn());
    pipeline(&mut conn, &format!("FLUSHALL;RPUSH {full}{}", " job".repeat(WORKERS)));
    let mut workers = Vec::from_iter((0..WORKERS).map(|_| cluster.conn()));
    workers.iter_mut().for_each(|it| it.send(&format!("BLPOP {full} {empty} 0.001")));
    workers.iter_mut().for_each(|it| assert_eq!(flat(&it.read()), format!("{full} job")));
}
