//! `--replicas 2`.

use super::local_reads::places;
use super::machines::Writers;
use super::types::info;
use super::*;
use crate::cluster::atomic::pipeline;
use std::collections::BTreeSet;

const TWO: &str = "--replicas 2";

/// Returns the machines of each primary and its standbys, the primary's first.
fn holders(site: &Site, status: &Json) -> Vec<Vec<usize>> {
    let machine = |address: &Json| {
        let host = address.as_str().unwrap().split(':').next().unwrap();
        (1..10).find(|&number| site.host(number) == host)
    };
    let pairs = status["standbys"]["pairs"].as_array().unwrap();
    let of_primary = |pairs: &[Json]| {
        let in_sync = pairs.iter().filter(|it| it["state"] == "in-sync").map(|it| &it["standby"]);
        [&pairs[0]["owner"]].into_iter().chain(in_sync).filter_map(machine).collect()
    };
    pairs.chunk_by(|one, other| one["owner"] == other["owner"]).map(of_primary).collect()
}

#[test]
fn clients_and_operators_see_both_standbys() {
    let site = Site::new();
    let servers = site.three(&format!("{TWO} --min-replicas-to-write 2"));
    let mut conn = servers[0].conn();
    store(&mut conn, 1000);
    assert_eq!(conn.cmd("WAIT 2 0").int(), 2);
    assert_eq!(conn.cmd("WAIT 3 50").int(), 2);
    assert_eq!(info(&mut site.node(1, 0), "connected_slaves"), 2);
    assert_eq!(site.node(1, 0).cmd("ROLE").items()[2].items().len(), 2);
    let text = site.run(&format!("cluster status {}", site.addr(1))).ok();
    assert!(text.contains("Standbys: 6/6 in sync"), "{text}");
    servers.iter().for_each(assert_no_warning);

    let [_first, _second, third] = servers;
    drop(third);
    wait_for(
        "a refusal",
        || matches!(conn.cmd("SET k v"), Value::Error(text) if text.starts_with("NOREPLICAS")),
    );
    assert_stored(&mut conn, 1000);
    site.wait_status(1, |it| it["warnings"].to_string().contains("no_second_standby"));
    assert_eq!(conn.cmd("CONFIG SET min-replicas-to-write 1"), ok());
    wait_for("writes", || (0..30).all(|key| conn.cmd(&format!("SET {key} v")) == ok()));
    assert_eq!(conn.cmd("WAIT 2 50").int(), 1);
}

#[test]
fn two_servers_are_told_that_a_second_standby_needs_a_third() {
    let site = Site::new();
    let start = |number| {
        let own = format!("--bind @{number} --port {PORT} --dir {number} --maxmemory 64mb");
        let line = format!("server {own} {TWO} --join @1,@2 --cluster-key-file key");
        site.launch(&line, site.addr(number))
    };
    let _servers = [1, 2].map(start).map(Starting::ready);
    site.run(&format!("cluster rebalance {} --nodes 2", site.addr(1))).ok();
    site.wait_status(1, |it| it["warnings"].to_string().contains("at least three servers"));
    assert_eq!(site.status(1)["standbys"]["unprotected_slots"], 0);
}

#[test]
fn after_a_failover_the_other_standby_continues_with_its_copy() {
    let site = Site::new();
    let mut servers = site.three(TWO);
    let mut conn = servers[0].conn();
    let value = |_| random_bytes(10_000);
    for (key, value) in (0..3000).map(value).enumerate() {
        assert_eq!(conn.args(&[b"SET", format!("large:{key}").as_bytes(), &value]), ok());
    }
    let writers = Writers::start(&site);
    writers.wait_progress();
    // The bytes that each primary has sent in its current streams.
    let sent = || {
        let pairs = site.status(1)["standbys"]["pairs"].as_array().unwrap().clone();
        let of_pair =
            |it: &Json| info(&mut Conn::tcp(it["owner"].as_str().unwrap()), "master_repl_offset");
        Vec::from_iter(pairs.iter().map(of_pair))
    };
    assert!(sent().iter().all(|&bytes| bytes > 5_000_000), "{:?}", sent());
    servers[2].kill();
    wait_ok(|| {
        let status = ask_overview(&site.addr(1))?;
        let all = holders(&site, &status);
        let is_done = all.len() == 3 && all.iter().all(|it| it.len() == 2 && !it.contains(&3));
        (is_done && status["standbys"]["unprotected_slots"] == 0)
            .then_some(())
            .ok_or(format!("{all:?}"))
    });
    writers.wait_progress();
    // A full sync would have taken 10 MB.
    assert!((1..2_000_000).contains(sent().iter().min().unwrap()), "{:?}", sent());

    // That copy takes over when the new primary fails.
    servers[2] = site.machine(3, TWO).ready();
    site.wait_even_with(&[1, 2, 3], 2);
    for number in [1, 2] {
        servers[number - 1].kill();
        writers.wait_progress();
        servers[number - 1] = site.machine(number, TWO).ready();
        site.wait_even_with(&[1, 2, 3], 2);
    }
    let large = String::from_iter((0..3000).map(|key| format!(" large:{key}")));
    assert_eq!(servers[0].conn().cmd(&format!("EXISTS{large}")).int(), 3000);
    writers.check(&servers[0]);
}

/// Either standby may take over, so each of them is once the one that lacks the last round.
#[test]
fn a_full_cache_keeps_its_keys_through_a_failover() {
    let site = Site::new();
    let mut servers = site.three(&format!("{TWO} --maxmemory 6mb --compression no"));
    let (mut conn, value) = (servers[0].conn(), "v".repeat(1000));
    for round in 0..80 {
        pipeline(
            &mut conn,
            &String::from_iter((0..300).map(|at| format!("SET {round}:{at} {value};"))),
        );
    }
    assert!(info(&mut conn, "evicted_keys") > 1000);
    let names =
        |conn: &mut Conn| BTreeSet::from_iter(conn.cmd("KEYS *").items().iter().map(Value::text));
    let before = names(&mut conn);
    servers[2].kill();
    wait_for("writes", || (0..30).all(|key| conn.cmd(&format!("DEL none:{key}")) == Value::Int(0)));
    for server in &servers[..2] {
        let mut conn = server.conn();
        let after = names(&mut conn);
        assert!(after == before, "{} of {} keys", after.len(), before.len());
        let reads = String::from_iter(before.iter().map(|key| format!("STRLEN {key};")));
        assert!(pipeline(&mut conn, &reads).iter().all(|it| it.int() == 1000));
    }
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn standbys_that_differ_at_a_takeover_become_equal() {
    for behind in [2, 3] {
        let site = Site::with_network();
        let mut servers = site.three(&format!("{TWO} --protected-mode no --standby-timeout 5000"));
        let mut primary = site.node(1, 0);
        let all = (0..).map(|it| format!("key:{it}"));
        let keys = all.filter(|key| primary.cmd(&format!("GET {key}")) == Value::Null).take(20);
        let keys = Vec::from_iter(keys);
        let for_each =
            |lines: &str| String::from_iter(keys.iter().map(|it| lines.replace('@', it)));
        pipeline(&mut primary, &for_each("RPUSH @ a b c;"));
        site.set_dropped(1, behind, true);
        primary.send_all(&Vec::from_iter(keys.iter().map(|key| format!("SET {key} text"))));
        assert_eq!(primary.try_read(Duration::from_millis(300)), None);
        servers[0].kill();

        // These wait for the takeover. Each edit that succeeds at the new primary would fail on the other value.
        site.visit(2);
        let mut conns = [servers[1].conn(), servers[2].conn()];
        pipeline(&mut conns[0], &for_each("LSET @ 1 new;APPEND @ new;"));
        let read = |conn: &mut Conn| {
            let before = places(conn)[1];
            let lines = for_each("LRANGE @ 0 -1;GET @;");
            let values = Vec::from_iter(lines.split_terminator(';').map(|line| conn.cmd(line)));
            let local = places(conn)[1] - before;
            (local == values.len() as u64).then_some(values).ok_or(format!("{local} local reads"))
        };
        let [one, other] = conns.each_mut().map(|conn| wait_ok(|| read(conn)));
        assert_eq!(one, other);
        let logs = servers[1].stderr() + &servers[2].stderr();
        assert!(logs.contains("continues with its copy") && !logs.contains("keys=0"), "{logs}");
        assert!(!logs.contains("the primary's stream has ended: the standby"), "{logs}");
    }
}

#[test]
fn of_five_servers_two_with_the_same_keys_may_fail() {
    let site = Site::new();
    let start = |number| site.machine(number, &format!("{TWO} --cluster-node-timeout 1500"));
    let mut servers = [1, 2, 3, 4, 5].map(start).map(Starting::ready);
    site.wait_even_with(&[1, 2, 3, 4, 5], 2);
    store(&mut servers[0].conn(), 5000);
    let writers = Writers::start(&site);
    let mut of_key = holders(&site, &site.status(1)).swap_remove(fastrand::usize(..5));
    fastrand::shuffle(&mut of_key);
    let survivor = of_key.pop().unwrap();
    for number in of_key {
        writers.wait_progress();
        servers[number - 1].kill();
        // If the second is a voter too, another server must have the vote of the first by then.
        site.wait_status(survivor, |status| {
            let voters = status["status"]["group"]["voters"].as_array().into_iter().flatten();
            let up = voters.filter(|it| {
                it["is_voter"] == true && it["is_up"] == true && it["address"] != site.addr(number)
            });
            up.count() >= 3
                && machines(status)
                    .iter()
                    .any(|it| it.starts_with(&format!("{} down", site.addr(number))))
        });
    }
    writers.wait_progress();
    assert_stored(&mut servers[survivor - 1].conn(), 5000);
    writers.check(&servers[survivor - 1]);
}

#[test]
fn each_key_is_in_three_zones() {
    let site = Site::new();
    let start =
        |number: usize| site.machine(number, &format!("{TWO} --zone z{}", number.div_ceil(2)));
    let _servers = [1, 2, 3, 4, 5, 6].map(start).map(Starting::ready);
    site.wait_even_with(&[1, 2, 3, 4, 5, 6], 2);
    wait_ok(|| {
        let all = holders(&site, &site.status(1));
        let zones = |machines: &Vec<usize>| {
            BTreeSet::from_iter(machines.iter().map(|it| it.div_ceil(2))).len()
        };
        all.iter().all(|it| zones(it) == 3).then_some(()).ok_or(format!("{all:?}"))
    });
}

#[test]
fn a_running_cluster_goes_from_one_standby_to_two_and_back() {
    let site = Site::new();
    let mut servers = site.three("");
    store(&mut servers[0].conn(), 5000);
    let writers = Writers::start(&site);
    for standbys in [2, 1] {
        for number in 1..=3 {
            assert!(servers[number - 1].terminate().success(), "{}", servers[number - 1].stderr());
            servers[number - 1] = site.machine(number, &format!("--replicas {standbys}")).ready();
            site.run(&format!("cluster rebalance {} --nodes 3", site.addr(number))).ok();
            writers.wait_progress();
        }
        site.wait_even_with(&[1, 2, 3], standbys);
        assert_eq!(servers[0].conn().cmd("WAIT 2 50").int(), standbys as i64);
    }
    assert_stored(&mut servers[0].conn(), 5000);
    writers.check(&servers[0]);
}
