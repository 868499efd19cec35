//! What a query takes of a server's memory and time.

use super::super::types::{TYPES, info, run};
use super::super::*;
use super::{CREATE, count, fill, found, slow_search};

/// Stores hashes with a number, one of five tags, and a value of this size that does not compress.
fn fill_large(conn: &mut Conn, keys: usize, bytes: usize) {
    let line = |it| {
        let body = String::from_iter(std::iter::repeat_with(fastrand::alphanumeric).take(bytes));
        format!("HSET k{it} n {it} g g{} body {body}", it % 5)
    };
    for lines in Vec::from_iter((0..keys).map(line)).chunks(500) {
        conn.send_all(lines);
        lines.iter().for_each(|_| _ = conn.read().int());
    }
}

/// The content of all rows up to each page, and the rows of the groups, are larger than `gather-max`.
fn only_the_reply_must_fit(conn: &mut Conn) {
    _ = [CREATE, "CONFIG SET gather-max 1mb"].map(|it| run(conn, it));
    fill_large(conn, 2000, 6000);
    for line in [
        "FT.SEARCH i * SORTBY n LIMIT 1990 10",
        "FT.AGGREGATE i * LOAD 1 body SORTBY 2 @n ASC LIMIT 1990 10",
    ] {
        let reply = run(conn, line);
        let rows = Vec::from_iter(reply.items().iter().filter(|it| matches!(it, Value::Array(_))));
        let numbers = rows.iter().map(|it| it.field("n").unwrap().text());
        assert!(numbers.eq((1990..2000).map(|it| it.to_string())), "{line}");
        assert!(rows.iter().all(|it| it.field("body").unwrap().text().len() == 6000), "{line}");
    }
    let all = "FT.SEARCH i * LIMIT 0 2000";
    assert!(conn.cmd(all).text().contains("gather-max"));
    run(conn, "CONFIG SET gather-max 64mb");
    assert_eq!(run(conn, all).items().len(), 4001);

    run(conn, "CONFIG SET gather-max 1mb");
    fill_large(conn, 40_000, 1);
    let groups = "FT.AGGREGATE i * GROUPBY 1 @g REDUCE COUNT 0 AS keys REDUCE MAX 1 @n AS last SORTBY 2 @g ASC TIMEOUT 0";
    let reply = run(conn, groups);
    let rows = reply.items()[1..].iter();
    let rows =
        rows.map(|row| ["g", "keys", "last"].map(|it| row.field(it).unwrap().text()).join(" "));
    assert!(rows.eq((0..5).map(|it| format!("g{it} 8000 {}", 39_995 + it))), "{reply:?}");
}

#[test]
fn one_server_needs_memory_only_for_the_reply() {
    only_the_reply_must_fit(&mut Server::lone(&[]).conn());
}

#[test]
fn three_servers_need_memory_only_for_the_reply() {
    only_the_reply_must_fit(&mut Site::new().three("")[0].conn());
}

#[test]
fn large_replies_wait_for_each_other() {
    const CLIENTS: usize = 16;
    let server = Server::lone(&["--gather-max", "8mb"]);
    let conn = &mut server.conn();
    run(conn, CREATE);
    fill_large(conn, 5000, 2000);
    assert_eq!(count(conn), 5000);
    let before_mb = server.peak_mb();
    std::thread::scope(|scope| {
        for mut conn in (0..CLIENTS).map(|_| server.conn()) {
            scope.spawn(move || {
                for (page, rows) in [("4990 10", 10), ("0 2500", 2500)] {
                    let line = format!("FT.SEARCH i * SORTBY n LIMIT {page} TIMEOUT 0");
                    assert_eq!(run(&mut conn, &line).items().len(), 1 + 2 * rows);
                }
            });
        }
    });
    // Side by side, the second queries would take three copies of 5 MB each.
    assert!(server.peak_mb() < before_mb + 120, "{before_mb} MB, then {}", server.peak_mb());
}

fn a_query_ends_with_its_client(server: &Server, nodes: &mut [Conn]) {
    let (conn, mut leaving) = (&mut server.conn(), server.conn());
    fill(conn, 0..10_000);
    run(conn, CREATE);
    assert_eq!(count(conn), 10_000);
    let has_failed_scan = |node: &mut Conn| {
        let stats = run(node, "INFO commandstats").text();
        stats
            .lines()
            .any(|it| it.starts_with("cmdstat_ft.search") && it.ends_with("failed_calls=1"))
    };
    leaving.send(&slow_search(60_000));
    assert_eq!(leaving.try_read(Duration::from_secs(2)), None);
    drop(leaving);
    // Each scan would fail by itself after a minute.
    crate::util::wait_within("all scans have ended", Duration::from_secs(30), || {
        nodes.iter_mut().all(has_failed_scan)
    });
}

#[test]
fn one_server_ends_a_query_with_its_client() {
    let server = Server::lone(&[]);
    a_query_ends_with_its_client(&server, &mut [server.conn()]);
}

#[test]
fn three_servers_end_a_query_with_its_client() {
    let site = Site::new();
    let servers = site.three("");
    a_query_ends_with_its_client(&servers[0], &mut [1, 2, 3].map(|it| site.node(it, 0)));
}

#[test]
fn many_slow_queries_let_a_quick_one_pass() {
    let server = Server::lone(&["--workers", "1"]);
    let conn = &mut server.conn();
    run(conn, CREATE);
    fill(conn, 0..5000);
    assert_eq!(count(conn), 5000);
    let mut slow = Vec::from_iter((0..6).map(|_| server.conn()));
    slow.iter_mut().for_each(|it| it.send(&slow_search(60_000)));
    assert_eq!(slow[5].try_read(Duration::from_secs(2)), None);
    assert_eq!(found(conn, "@g:{g7}"), ["k7"]);
    assert!(slow.iter_mut().all(|it| it.try_read(Duration::from_millis(1)).is_none()));
}

#[test]
fn a_new_index_evicts_compressed_keys() {
    let server = Server::lone(&["--maxmemory", "4mb", "--maxmemory-policy", "allkeys-lru"]);
    let (conn, mut numbers) = (&mut server.conn(), 0..);
    run(conn, CREATE);
    while info(conn, "evicted_keys") < 1000 {
        let line = |it| format!("HSET k{it} n {it} t 'cold u{it}' x {}", "y".repeat(700));
        let lines = Vec::from_iter(numbers.by_ref().take(500).map(line));
        conn.send_all(&lines);
        lines.iter().for_each(|_| _ = conn.read().int());
    }
    run(conn, &CREATE.replace(" i ", " j "));
    assert!(run(conn, "FT.SEARCH j * LIMIT 0 0 TIMEOUT 0").items()[0].int() > 1000);
}

#[test]
fn three_full_servers_keep_documents_filters_and_an_index_through_a_failover() {
    const HOT: usize = 20;
    let site = Site::new();
    let mut servers = site.three("--maxmemory 4mb --maxmemory-policy allkeys-lru");
    let conn = &mut servers[0].conn();
    run(conn, "FT.CREATE i ON JSON PREFIX 1 k SCHEMA $.n AS n NUMERIC $.g AS g TAG $.t AS t TEXT");
    let document = |name: &str, tag: &str, number: usize| {
        let words = String::from_iter((0..20).map(|_| format!("{:x} ", fastrand::u64(..))));
        format!(r#"JSON.SET k{name}{number} $ '{{"n":{number},"g":"{tag}","t":"{words}"}}'"#)
    };
    for number in 0..HOT {
        run(conn, &document("hot", "hot", number));
        run(conn, &TYPES[1].create(&format!("seen{number}"), 3000));
    }
    let hot = Vec::from_iter((0..HOT).map(|it| format!("khot{it}")));
    let mut round = 0;
    // Only queries use the hot documents, and only additions the filters.
    let mut churn = |conn: &mut Conn| {
        let mut lines = Vec::from_iter((0..200).map(|it| document("", "cold", 200 * round + it)));
        lines.extend((0..HOT).map(|it| format!("BF.ADD seen{it} {round}")));
        conn.send_all(&lines);
        lines.iter().for_each(|line| assert!(!matches!(conn.read(), Value::Error(_)), "{line}"));
        round += 1;
        assert_eq!(found(conn, "@g:{hot} SORTBY n"), hot);
        let newest = format!("'@n:[{} +inf] @g:{{cold}}'", 200 * round - 200);
        assert_eq!(found(conn, &newest).len(), 200);
        (0..HOT)
            .for_each(|it| assert_eq!(run(conn, &format!("BF.CARD seen{it}")).int(), round as i64));
    };
    while info(conn, "evicted_keys") < 3000 {
        churn(conn);
    }
    site.wait_even(&[1, 2, 3]);
    servers[2].kill();
    (0..10).for_each(|_| churn(conn));
    servers[2] = site.machine(3, "--maxmemory 4mb --maxmemory-policy allkeys-lru").ready();
    (0..10).for_each(|_| churn(conn));
    site.wait_even(&[1, 2, 3]);
    churn(&mut servers[2].conn());
    wait_for("the index has each document", || {
        count(conn) + HOT as i64 == run(conn, "DBSIZE").int()
    });
}
