//! One scrape of each server gives Prometheus all that the dashboard and the alerts need, and nothing twice.

use super::{Site, Starting, assert_stored, store};
use crate::tools::run;
use crate::util::http::get;
use crate::util::prometheus::{Prometheus, dashboard_queries};
use crate::util::{Conn, busy, ok, wait_for};
use std::process::Command;

const PATH: &str = "/metrics/server";
const KEYS: usize = 3000;

fn flags(number: usize) -> String {
    format!("--metrics @{number}:7579 --appendonly yes --stats-sample-every 1")
}

fn target(site: &Site, number: usize) -> String {
    format!("{}:7579", site.host(number))
}

/// Sends requests to one of the servers, and checks what Prometheus makes of them.
fn check_scrapes(conn: &mut Conn, targets: &[String]) -> Prometheus {
    store(conn, KEYS);
    assert_stored(conn, KEYS);
    conn.cmd("LPUSH key:1 wrong");
    let prometheus = Prometheus::scraping(PATH, targets);
    for (expression, value) in [
        ("sum(larder_keys)", KEYS),
        ("sum(larder_prefix_keys)", KEYS),
        ("sum(larder_keyspace_hits_total)", KEYS),
        ("sum(larder_commands_total{command='mget'})", 1),
        ("sum(larder_errors_total{code='WRONGTYPE'})", 1),
        ("count(process_cpu_seconds_total)", targets.len()),
        ("count(larder_memory_max_bytes)", targets.len()),
        ("absent(ALERTS)", 1),
    ] {
        prometheus.wait_value(expression, value);
    }
    for query in dashboard_queries(&targets[0]) {
        // Some lines are hidden while they are 0, and a lone server has no standby.
        let query = query.trim_end_matches(" > 0");
        if targets.len() > 1 || !query.starts_with("larder_standby_memory") {
            wait_for(query, || {
                let is_filled = !prometheus.query(query).is_empty();
                if !is_filled {
                    // Estimates appear only after enough reads.
                    assert_stored(conn, KEYS);
                    conn.cmd("GET key:1");
                }
                is_filled
            });
        }
    }
    let rules = include_str!("../../deploy/alerts.yml").replace(", ", ",");
    let selectors =
        rules.split([' ', '\n', '(', ')', '[']).filter(|word| word.starts_with("larder_"));
    conn.cmd("NOSUCHCOMMAND");
    // The errors of nodes count only where there is no coordinator.
    let selectors = selectors.filter(|selector| !selector.contains("role=\"node\""));
    // Only a machine that is slow has this series.
    for selector in selectors.filter(|&selector| selector != "larder_slow_machine") {
        prometheus.wait_value(&format!("group({selector})"), 1);
    }
    let page = get(&targets[0], PATH);
    run(Command::new("promtool").args(["check", "metrics"]), page.body.as_bytes()).ok();
    prometheus
}

fn wait_alert(prometheus: &Prometheus, name: &str) {
    prometheus.wait_value(&format!("group(ALERTS{{alertname='{name}'}})"), 1);
}

#[test]
fn scrapes_a_lone_server() {
    let site = Site::new();
    let server = site.alone(&format!("--dir data {}", flags(1)));
    let mut conn = server.conn();
    let prometheus = check_scrapes(&mut conn, &[target(&site, 1)]);

    // At `/metrics`, each member still has only its own series.
    let node = format!("{}:8579", site.host(1));
    assert!(!get(&target(&site, 1), "/metrics").body.contains("larder_keys"));
    assert_eq!(get(&node, "/metrics").sample("larder_keys"), Some(KEYS as f64));
    assert_eq!(get(&node, PATH).status, 404);

    std::fs::rename(site.path("data/node-1"), site.path("moved")).unwrap();
    std::fs::write(site.path("data/node-1"), "not a directory").unwrap();
    assert_ne!(conn.cmd("SAVE"), ok());
    wait_alert(&prometheus, "LarderSnapshotFailing");
}

#[test]
fn scrapes_three_servers() {
    let site = Site::new();
    let mut servers =
        [1, 2, 3].map(|number| site.machine(number, &flags(number))).map(Starting::ready);
    site.wait_even(&[1, 2, 3]);
    let targets = [1, 2, 3].map(|number| target(&site, number));
    let prometheus = check_scrapes(&mut servers[0].conn(), &targets);

    servers[2].kill();
    for name in ["LarderDown", "LarderNodeDown", "LarderVoterDown", "LarderNoStandby"] {
        wait_alert(&prometheus, name);
    }
    // One of the servers has two owners now.
    prometheus.wait_value("max(count by (instance) (larder_keys))", 2);
    prometheus.wait_value("sum(larder_keys)", KEYS);
    servers[1].kill();
    wait_alert(&prometheus, "LarderDoesNotServe");
}

#[test]
fn scrapes_during_a_long_script_leave_the_health_check_alone() {
    let site = Site::new();
    let server = site.alone("--metrics @1:7579 --busy-reply-threshold 10");
    let _script = busy::begin(server.conn(), &mut server.conn());
    let addr = target(&site, 1);
    std::thread::scope(|scope| {
        // More than may wait for the keys at once.
        for _ in 0..20 {
            scope.spawn(|| assert!(get(&addr, PATH).body.contains("larder_cluster_serving{node=")));
        }
    });
    assert_eq!(get(&addr, "/healthz").status, 200);
}
