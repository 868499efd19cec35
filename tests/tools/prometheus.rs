//! Prometheus and promtool accept the output of `--metrics`, and Prometheus gets correct values.

use super::run;
use crate::metrics::{ON, addrs};
use crate::util::http::get;
use crate::util::{Server, free_addr, wait_for};
use std::process::Command;
use std::time::Duration;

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
    let [node, coordinator] = servers();
    let [of_node, of_coordinator] = [&node, &coordinator].map(|server| addrs(server).remove(0));
    let folder = tempfile::tempdir().unwrap();
    let config = format!(
        "global: {{scrape_interval: 200ms, scrape_timeout: 200ms}}\nscrape_configs:\n- job_name: larder\n  \
         static_configs:\n  - targets: ['{of_node}', '{of_coordinator}']\n"
    );
    let path = folder.path().join("prometheus.yml");
    std::fs::write(&path, config).unwrap();
    let addr = free_addr();
    let mut command = Command::new("prometheus");
    command.arg(format!("--config.file={}", path.display()));
    command.arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()));
    command.arg(format!("--web.listen-address={addr}")).current_dir(folder.path());
    let prometheus = Server::program(command, &addr);
    wait_for("Prometheus is ready", Duration::from_secs(30), || {
        get(&addr, "/-/ready").status == 200
    });

    // Returns the values of an expression, ordered by their labels.
    let query = |expression: &str| {
        let page = get(&addr, &format!("/api/v1/query?query={}", encoded(expression)));
        assert!(page.body.starts_with("{\"status\":\"success\""), "{expression}: {}", page.body);
        let values = page.body.split("\"value\":[").skip(1);
        values.map(|value| value.split('"').nth(1).unwrap().to_owned()).collect::<Vec<_>>()
    };
    wait_for("both are scraped", Duration::from_secs(30), || query("sum(up)") == ["2"]);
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
    let dashboard = get(&of_node, "/dashboard.json").body.replace("\\\"", "'");
    let expressions: Vec<&str> = dashboard.split("\"expr\": \"").skip(1).collect();
    assert!(expressions.len() > 20, "{dashboard}");
    for expression in expressions {
        let expression = expression.split('"').next().unwrap();
        let variables = ["$instance", "$job"]
            .iter()
            .fold(expression.replace("$__rate_interval", "1m"), |expression, variable| {
                expression.replace(variable, ".*")
            });
        query(&variables);
    }
    assert!(!prometheus.stderr().contains("level=error"), "{}", prometheus.stderr());
}

/// Encodes an expression for a URL.
fn encoded(expression: &str) -> String {
    expression.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
