//! A server with more keys than its new limit hands them to servers with room.

use super::types::{info, run};
use super::*;

const VALUE_BYTES: usize = 3000;

/// Writes keys until these take so many megabytes. Returns their number.
fn fill(conn: &mut Conn, megabytes: usize) -> usize {
    let count = (megabytes << 20) / (VALUE_BYTES + 200);
    for number in 0..count {
        let key = format!("key:{number}");
        assert_eq!(conn.args(&[b"SET", key.as_bytes(), &random_bytes(VALUE_BYTES)]), ok());
    }
    assert_eq!(info(conn, "evicted_keys"), 0);
    count
}

#[track_caller]
fn assert_kept(conn: &mut Conn, count: usize) {
    let keys = String::from_iter((0..count).map(|number| format!(" key:{number}")));
    assert_eq!(conn.cmd(&format!("EXISTS{keys}")), Value::Int(count as i64));
}

/// Starts a lone server that is nearly full, and has the address and key of the first machine.
fn lone(site: &Site, flags: &str) -> (Server, usize) {
    let server = site.alone(&format!("--dir 1 --cluster-key-file key --maxmemory 24mb {flags}"));
    let count = fill(&mut server.conn(), 22);
    (server, count)
}

/// Reads all keys again and again until three machines have settled, each within its limit.
fn assert_served_until_settled(site: &Site, count: usize) {
    let (conn, addresses) = (&mut Conn::tcp(&site.addr(1)), [1, 2, 3].map(|it| site.addr(it)));
    wait_ok(|| {
        assert_kept(conn, count);
        Settled::machines(3).with_standbys(3).check(&addresses)
    });
    for number in 1..=3 {
        let node = &mut site.node(number, 0);
        wait_for("the limit", || info(node, "used_memory") <= 12 << 20);
    }
    assert_kept(conn, count);
}

#[test]
fn the_new_servers_start_first_as_with_the_chart() {
    for flags in ["", "--appendonly yes --maxmemory-policy noeviction"] {
        let site = Site::new();
        let (first, count) = lone(&site, flags);
        let flags = format!("--maxmemory 12mb {flags}");
        let others = [3, 2].map(|number| site.machine(number, &flags));
        if flags.contains("appendonly") {
            site.wait_status(1, |status| status["machines"][2]["slots"].as_u64() > Some(0));
        }
        stop(first);
        let _first = site.machine(1, &flags).ready();
        let _others = others.map(Starting::ready);
        assert_served_until_settled(&site, count);
    }
}

#[test]
fn the_first_server_restarts_and_the_others_follow_one_by_one() {
    let site = Site::new();
    let (first, count) = lone(&site, "");
    stop(first);
    let first = site.machine(1, "--maxmemory 12mb").ready();
    // The earlier limit still has room for these.
    (0..200).for_each(|it| drop(run(&mut first.conn(), &format!("SET new:{it} {it:01000}"))));
    assert_kept(&mut first.conn(), count);
    let _second = site.machine(2, "--maxmemory 12mb").ready();
    site.wait_status(1, |status| status["machines"][1]["slots"].as_u64() > Some(5000));
    assert_kept(&mut first.conn(), count);
    let _third = site.machine(3, "--maxmemory 12mb").ready();
    assert_served_until_settled(&site, count);
}

#[test]
fn one_of_three_gets_a_lower_limit() {
    let site = Site::new();
    let servers = site.three("--maxmemory 24mb --replicas 0");
    let count = fill(&mut servers[0].conn(), 36);
    let wait_within_limit = |number: usize| {
        let node = &mut site.node(number, 0);
        wait_for("the limit", || info(node, "used_memory") <= 8 << 20);
        site.wait_even_with(&[1, 2, 3], 0);
    };
    run(&mut site.node(3, 0), "CONFIG SET maxmemory 8mb");
    wait_within_limit(3);
    assert_kept(&mut servers[0].conn(), count);

    // What fits nowhere is evicted.
    run(&mut servers[0].conn(), "CONFIG SET maxmemory 8mb");
    (1..=3).for_each(wait_within_limit);
    let left = run(&mut servers[0].conn(), "DBSIZE").int() as usize;
    assert!((count / 2..count * 3 / 4).contains(&left), "{left} of {count}");
}

#[test]
fn what_fits_nowhere_after_a_restart_is_evicted_without_a_write() {
    let site = Site::new();
    let (first, count) = lone(&site, "");
    stop(first);
    let servers =
        [1, 2, 3].map(|it| site.machine(it, "--maxmemory 5mb --replicas 0")).map(Starting::ready);
    site.wait_even_with(&[1, 2, 3], 0);
    wait_for("the limit", || info(&mut site.node(1, 0), "used_memory") <= 5 << 20);
    assert!(run(&mut servers[0].conn(), "DBSIZE").int() as usize > count / 3);
}
