//! Servers that are stopped on purpose, with full caches. Nothing is written meanwhile, so no eviction has an excuse.

use super::*;
use crate::util::http::get;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const WITH_BOTH: &str = "--maxmemory 10mb --appendonly yes";
const WITH_STANDBYS: &str = "--maxmemory 10mb";
const WITH_LOGS: &str = "--maxmemory 10mb --appendonly yes --replicas 0";
const METRICS_PORT: u16 = 7579;

/// Writes a third more than three servers hold. Returns how many keys they keep.
pub(super) fn fill(server: &Server) -> i64 {
    fill_checking(server, |reply| assert_eq!(reply, ok()))
}

fn fill_checking(server: &Server, check: fn(Value)) -> i64 {
    let mut conn = server.conn();
    for batch in 0..80 {
        for number in 0..50 {
            let key = format!("{batch}:{number}");
            conn.send_raw(&crate::util::request(&[b"SET", key.as_bytes(), &random_bytes(10_000)]));
        }
        (0..50).for_each(|_| check(conn.read()));
    }
    let mut keys = 0;
    wait_for("the evictions of the last writes", || {
        std::thread::sleep(Duration::from_millis(500));
        std::mem::replace(&mut keys, conn.cmd("DBSIZE").int()) == keys
    });
    assert!((2000..3200).contains(&keys), "{keys}");
    keys
}

#[track_caller]
fn assert_size(servers: &[Server], keys: i64) {
    let mut size = Value::Null;
    wait_for("all nodes answer", || {
        size = servers[0].conn().cmd("DBSIZE");
        matches!(size, Value::Int(_))
    });
    assert_eq!(
        size.int(),
        keys,
        "{}",
        servers.iter().map(Server::stderr).collect::<Vec<_>>().join("\n")
    );
}

fn with_metrics(number: usize, flags: &str) -> String {
    format!("{flags} --metrics @{number}:{METRICS_PORT}")
}

fn health(site: &Site, number: usize) -> (u16, String) {
    let addr = format!("{}:{METRICS_PORT}", site.host(number));
    wait_for("it listens", || Conn::try_tcp(&addr).is_some());
    let page = get(&addr, "/healthz");
    (page.status, page.body)
}

/// `LARDER_HISTORY_SEED` and `LARDER_HISTORY_SECONDS` give other orders and spacings, and more of them.
#[test]
fn no_order_of_signals_evicts_a_key() {
    let variable = |name| std::env::var(name).map_or(0, |it| it.parse::<u64>().unwrap());
    let mut random = fastrand::Rng::with_seed(variable("LARDER_HISTORY_SEED"));
    for flags in [WITH_BOTH, WITH_STANDBYS, WITH_LOGS] {
        let site = Site::new();
        let mut servers = site.three(flags);
        let keys = fill(&servers[0]);
        let end = Instant::now() + Duration::from_secs(variable("LARDER_HISTORY_SECONDS") / 3);
        for round in (0..).take_while(|&round| round < 2 || Instant::now() < end) {
            let mut order = [0, 1, 2];
            random.shuffle(&mut order);
            println!("{flags}: stopping {order:?}");
            for at in order {
                servers[at].signal("TERM");
                if round == 0 {
                    servers[at].wait_exit();
                }
                let most_ms = 1 << random.u32(5..12);
                std::thread::sleep(Duration::from_millis(random.u64(..most_ms)));
            }
            servers.iter_mut().for_each(|it| assert!(it.wait_exit().success(), "{}", it.stderr()));
            if round > 0 {
                random.shuffle(&mut order);
            }
            let [first, second] = [order[0], order[1]].map(|at| site.machine(at + 1, flags));
            site.wait_status(order[0] + 1, |status| status["service"]["authority_heard"] == true);
            let third = site.machine(order[2] + 1, flags);
            for (at, starting) in order.into_iter().zip([first, second, third]) {
                servers[at] = starting.ready();
            }
            // The next round begins while standbys are being filled.
            assert_size(&servers, keys);
        }
    }
}

#[test]
fn the_health_check_holds_a_rolling_update_back() {
    let site = Site::new();
    let mut servers = site.three(WITH_BOTH);
    let keys = fill(&servers[0]);
    for at in 0..3 {
        let (mut reader, is_over) = (servers[(at + 1) % 3].conn(), AtomicBool::new(false));
        let end = Instant::now() + 2 * EVENTUALLY;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for number in
                    (0..50).cycle().take_while(|_| !is_over.load(Relaxed) && Instant::now() < end)
                {
                    assert_eq!(reader.cmd(&format!("STRLEN 79:{number}")), Value::Int(10_000));
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
            assert!(servers[at].terminate().success(), "{}", servers[at].stderr());
            // The last one returns at a new address.
            let number = if at == 2 { 4 } else { at + 1 };
            fs::rename(site.path(&(at + 1).to_string()), site.path(&number.to_string())).unwrap();
            let starting = site.machine(number, &with_metrics(number, WITH_BOTH));
            wait_for("it is healthy", || health(&site, number).0 == 200);
            let status = site.run(&format!("cluster status {} --json", site.addr(number))).out;
            let status: Json = serde_json::from_str(&status).unwrap();
            assert_eq!(status["standbys"]["unprotected_slots"], 0, "{status}");
            servers[at] = starting.ready();
            is_over.store(true, Relaxed);
        });
        assert!(
            !servers[at].stderr().contains("loading the append-only file"),
            "{}",
            servers[at].stderr()
        );
    }
    assert_size(&servers, keys);

    // As with stale DNS, the others look for it where it does not listen.
    assert!(servers[0].terminate().success());
    let _unreachable =
        site.machine(1, &with_metrics(1, &format!("{WITH_BOTH} --cluster-announce @9")));
    wait_for("the reason", || {
        let (status, body) = health(&site, 1);
        assert_eq!(status, 503, "{body}");
        body.contains("cannot connect")
    });
}

#[test]
fn the_last_server_to_stop_may_lose_its_disk() {
    let (site, flags) = (Site::new(), format!("{WITH_BOTH} --resume-timeout 5"));
    let servers = site.three(&flags);
    let keys = fill(&servers[0]);
    servers.into_iter().for_each(stop);
    fs::remove_dir_all(site.path("3")).unwrap();
    assert_size(&site.three(&flags), keys);
}

#[test]
fn a_late_server_does_not_advise_restoring_keys_that_its_standby_serves() {
    let site = Site::new();
    let mut servers = site.three(WITH_STANDBYS);
    store(&mut servers[0].conn(), 1000);
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let others = [2, 3].map(|number| site.machine(number, WITH_STANDBYS)).map(Starting::ready);
    assert_size(&others, 1000);
    let late = site.machine(1, WITH_STANDBYS).ready();
    site.wait_even_with(&[1, 2, 3], 1);
    assert!(!site.path("1/node-1/final.snapshot").exists());
    assert!(!late.stderr().contains("--unloaded"), "{}", late.stderr());
}

#[test]
fn slots_wait_for_a_server_that_has_saved_them() {
    let (site, flags) = (Site::new(), format!("{WITH_STANDBYS} --resume-timeout 1"));
    let servers = site.three(&flags);
    store(&mut servers[0].conn(), 1000);
    servers.into_iter().for_each(stop);
    let [first, second] = [1, 2].map(|number| site.machine(number, &flags));
    site.wait_status(1, |status| {
        status["warnings"].to_string().contains("They wait without limit.")
    });
    let servers = [first, second, site.machine(3, &flags)].map(Starting::ready);
    assert_size(&servers, 1000);
}

#[test]
fn a_server_with_a_log_hands_over_only_what_fits() {
    let site = Site::new();
    let mut servers = site.three(WITH_LOGS);
    store(&mut servers[0].conn(), 1000);
    assert!(servers[2].terminate().success());
    assert_stored(&mut servers[0].conn(), 1000);
    servers[2] = site.machine(3, WITH_LOGS).ready();
    site.wait_even_with(&[1, 2, 3], 0);

    // The others have room for the huge key together, but neither has alone.
    let mut conn = servers[0].conn();
    assert_eq!(conn.args(&[b"SET", b"huge", &random_bytes(7 << 20)]), ok());
    let mut nodes =
        [1, 2, 3].map(|number| Conn::tcp(&format!("{}:{}", site.host(number), PORT + 11_000)));
    let at = nodes.iter_mut().position(|node| node.cmd("EXISTS huge") == Value::Int(1)).unwrap();
    for node in [1, 2].map(|next| (at + next) % 3) {
        let writes = (0..).map(|it| {
            nodes[node].args(&[b"SET", format!("{it}").as_bytes(), &random_bytes(100_000)])
        });
        writes.filter(|reply| *reply == ok()).take(35).for_each(drop);
    }
    assert!(servers[at].terminate().success(), "{}", servers[at].stderr());
    assert!(servers[at].stderr().contains("the rest is saved"), "{}", servers[at].stderr());
    servers[at] = site.machine(at + 1, WITH_LOGS).ready();
    assert_size(&servers, 1071);
}

#[test]
fn a_plain_cache_counts_what_its_handover_evicts() {
    let site = Site::new();
    let start =
        |number| site.machine(number, &with_metrics(number, "--maxmemory 10mb --replicas 0"));
    let [first, second, third] = [1, 2, 3].map(start).map(Starting::ready);
    site.wait_even_with(&[1, 2, 3], 0);
    let keys = fill(&first);
    stop(third);
    let counted = |number| {
        let page = get(&format!("{}:{}", site.host(number), METRICS_PORT + 1000), "/metrics");
        page.sample("larder_migration_evicted_keys_total").unwrap() as i64
    };
    let evicted = counted(1) + counted(2);
    assert!(evicted > keys / 4);
    assert_eq!(first.conn().cmd("DBSIZE").int(), keys - evicted);
    wait_for("warnings", || {
        [&first, &second].iter().all(|it| it.stderr().contains("keys were evicted"))
    });
}

/// The writes change values in place, so they give no excuse for an eviction either.
#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_replaced_with_a_full_cache() {
    for flags in [WITH_BOTH, WITH_STANDBYS] {
        let mut site = Site::new();
        let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
        let this = std::mem::replace(&mut site.program, latest.clone());
        let mut servers = site.three(flags);
        // The latest release refuses requests when a lease is renewed late, as on a busy disk.
        let keys = fill_checking(&servers[0], |reply| {
            if reply != ok() {
                assert!(reply.text().contains("no lease"), "{reply:?}");
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        site.wait_even(&[1, 2, 3]);
        let names = servers[0].conn().cmd("KEYS *");
        let names = Vec::from_iter(names.items().iter().map(Value::text));
        // Until the feature level is raised, a server may also go back.
        for (at, program) in [(0, &this), (1, &this), (2, &this), (0, &latest), (0, &this)] {
            site.program.clone_from(program);
            let stop = crate::cluster::load::Stop::default();
            let (is_stopped, names) = (stop.flag(), names.clone());
            let mut conn = servers[(at + 1) % 3].conn();
            let writer = std::thread::spawn(move || {
                let mut written = std::collections::BTreeMap::new();
                let writes = names.iter().cycle().zip(10_000_000..);
                for (name, stamp) in writes.take_while(|_| !is_stopped.load(Relaxed)) {
                    match conn.cmd(&format!("SETRANGE {name} 0 {stamp}")) {
                        Value::Int(10_000) => written.insert(name.clone(), stamp),
                        // The latest release does not hide an election from its clients.
                        Value::Error(_) => written.remove(name),
                        reply => panic!("{name} was lost: {reply:?}"),
                    };
                }
                written
            });
            assert!(servers[at].terminate().success(), "{}", servers[at].stderr());
            servers[at] = site.machine(at + 1, flags).ready();
            site.program.clone_from(&this);
            site.run(&format!("cluster rebalance {} --nodes 3", site.addr(at + 1))).ok();
            drop(stop);
            let (written, mut conn) = (writer.join().unwrap(), servers[at].conn());
            assert!(written.len() > 20);
            for (name, stamp) in written {
                assert_eq!(conn.cmd(&format!("GETRANGE {name} 0 7")).text(), stamp.to_string());
            }
            assert_size(&servers, keys);
        }
        site.run(&format!("cluster upgrade {}", site.addr(1))).ok();
        site.wait_even(&[1, 2, 3]);
        assert_size(&servers, keys);
    }
}
