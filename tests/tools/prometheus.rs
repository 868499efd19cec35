//! Prometheus and promtool accept the output of `--metrics`, and Prometheus gets correct values.

use super::run;
use crate::metrics::{ON, addrs};
use crate::util::Server;
use crate::util::http::get;
use crate::util::prometheus::{Prometheus, dashboard_queries};
use std::process::Command;

/// Starts a node and a coordinator, and generates some traffic.
fn servers() -> [Server; 2] {
    let node = Server::node(&ON);
    let coordinator = Server::coordinator(&[&node], &ON);
    let mut conn = coordinator.conn();
    for key in 0..40 {
        conn.cmd(&format!("SET user:{key} value"));
    }
    for key in 0..100 {
        conn.cmd(&format!("GET user:{key}"));
    }
    conn.cmd("INCR user:1");
    [node, coordinator]
}

#[test]
fn promtool_has_no_complaint() {
    for server in &servers() {
        let page = get(&addrs(server)[0], "/metrics");
        let checked =
            run(Command::new("promtool").args(["check", "metrics"]), page.body.as_bytes());
        assert_eq!((checked.code, &*checked.out, &*checked.err), (Some(0), "", ""));
    }
}

/// With a coordinator, only its errors count. Without one, those of nodes do.
#[test]
fn errors_of_clients_raise_one_alert() {
    let folder = tempfile::tempdir().unwrap();
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yml");
    let series = |role: &str, growth: u32| {
        format!(
            "    - {{series: 'larder_errors_total{{role=\"{role}\",code=\"OOM\"}}', values: '0+{growth}x20'}}\n    \
             - {{series: 'larder_build_info{{role=\"{role}\"}}', values: '1x20'}}\n"
        )
    };
    let [node, coordinator, quiet] =
        [series("node", 120), series("coordinator", 120), series("coordinator", 6)];
    let cases = [(node.clone(), 1), (node.clone() + &coordinator, 1), (node + &quiet, 0)];
    let mut text = format!("rule_files: ['{rules}']\nevaluation_interval: 1m\ntests:\n");
    for (series, alerts) in cases {
        let alert = "\n      - {exp_labels: {code: OOM}, exp_annotations: {summary: clients get OOM errors}}";
        text += &format!(
            "- interval: 1m\n  input_series:\n{series}  alert_rule_test:\n  - eval_time: 15m\n    \
             alertname: LarderErrors\n    exp_alerts: {}\n",
            if alerts == 0 { "[]" } else { alert }
        );
    }
    let path = folder.path().join("test.yml");
    std::fs::write(&path, text).unwrap();
    let tested = run(Command::new("promtool").args(["test", "rules"]).arg(&path), b"");
    assert_eq!(tested.code, Some(0), "{tested:#?}");
}

#[test]
fn prometheus_counts_the_traffic() {
    let servers = servers();
    let targets = servers.each_ref().map(|server| addrs(server).remove(0));
    let prometheus = Prometheus::scraping("/metrics", &targets);
    let query = |expression: &str| prometheus.query(expression);
    for (expression, value) in [
        ("larder_keyspace_hits_total", "40"),
        ("larder_keyspace_misses_total", "60"),
        ("larder_keys", "40"),
        ("sum(larder_commands_total{command='get'}) by (command)", "200"),
        ("larder_commands_total{command='get',role='coordinator'}", "100"),
        ("sum(larder_command_duration_seconds_count{command='get'})", "200"),
        ("larder_errors_total{code='ERR',role='coordinator'}", "1"),
        ("larder_node_up", "1"),
    ] {
        assert_eq!(query(expression), [value], "{expression}");
    }
    let median =
        query("histogram_quantile(0.5, larder_command_duration_seconds_bucket{command='set'})");
    assert!(
        median.iter().all(|median| (1e-7..1.0).contains(&median.parse::<f64>().unwrap())),
        "{median:?}"
    );
    // Prometheus accepts the queries of the dashboard.
    for expression in dashboard_queries(&targets[0]) {
        query(&expression);
    }
    let log = prometheus.process.stderr();
    assert!(!log.contains("level=error"), "{log}");
}
