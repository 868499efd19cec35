//! redis_exporter, which exports the data of INFO, CONFIG and similar commands to Prometheus. It finds the same data
//! here as on a redis-server.

use super::on_both;
use crate::util::http::{Page, get};
use crate::util::{Server, free_addr};
use std::collections::BTreeSet;
use std::process::Command;

/// Returns the metrics that it exports for a server, and its log.
fn exported(server: &Server) -> (Page, String) {
    let addr = free_addr();
    let mut command = Command::new("prometheus-redis-exporter");
    command.args([
        "-redis.addr",
        &format!("redis://{}", server.addr),
        "-web.listen-address",
        &addr,
    ]);
    command.args(["-include-system-metrics", "-include-config-metrics", "-export-client-list"]);
    command.args(["-check-keys", "db0=user:*", "-count-keys", "db0=user:*", "-ping-on-connect"]);
    let exporter = Server::program(command, &addr);
    let page = get(&addr, "/metrics");
    (page, exporter.stderr())
}

/// Causes activity for all metrics.
fn use_it(server: &Server) {
    let mut conn = server.conn();
    // Without this, nodes may choose different limits.
    conn.cmd("CONFIG SET slowlog-log-slower-than 0 maxmemory 100mb latency-monitor-threshold 1");
    for line in [
        "SET user:1 v",
        "SET user:2 v EX 1000",
        "GET user:1",
        "GET nosuch",
        "INCR user:1",
        "DEBUG SLEEP 0.01",
    ] {
        conn.cmd(line);
    }
}

fn families(page: &Page) -> BTreeSet<&str> {
    let types = page.body.lines().filter_map(|line| line.strip_prefix("# TYPE redis_"));
    types.filter_map(|line| line.split(' ').next()).collect()
}

/// Returns the errors in its log, without the times.
fn errors(log: &str) -> Vec<&str> {
    let lines = log.lines().filter_map(|line| line.split_once("level=").map(|(_, rest)| rest));
    lines.filter(|line| !line.starts_with("info") && !line.starts_with("debug")).collect()
}

#[test]
fn shows_what_it_shows_for_redis_server() {
    let redis = Server::redis(&[]);
    use_it(&redis);
    let (theirs, their_log) = exported(&redis);
    assert!(families(&theirs).len() > 100, "{}", theirs.body);
    on_both(|server| {
        use_it(server);
        let (ours, log) = exported(server);
        assert_eq!(ours.sample("redis_up"), Some(1.0), "{log}");
        assert_eq!(errors(&log), errors(&their_log), "{log}");
        assert_eq!(ours.sample("redis_config_maxmemory"), ours.sample("redis_memory_max_bytes"));
        assert_eq!(server.conn().cmd("CONFIG GET maxmemory").items()[1].text(), "104857600");
        let (all, own) = (families(&theirs), families(&ours));
        let missing: BTreeSet<&str> = all.difference(&own).copied().collect();
        assert!(missing.is_empty(), "families that are missing: {missing:?}");
        for (name, value) in [
            ("redis_keyspace_hits_total", 1.0),
            ("redis_keyspace_misses_total", 1.0),
            ("redis_db_keys{db=\"db0\"}", 2.0),
            ("redis_db_keys_expiring{db=\"db0\"}", 1.0),
            ("redis_commands_total{cmd=\"get\"}", 2.0),
            ("redis_commands_failed_calls_total{cmd=\"incr\"}", 1.0),
            ("redis_exporter_last_scrape_error{err=\"\"}", 0.0),
        ] {
            assert_eq!(ours.sample(name), Some(value), "{name} in\n{}", ours.body);
            assert_eq!(theirs.sample(name), Some(value), "{name} in\n{}", theirs.body);
        }
    });
}
