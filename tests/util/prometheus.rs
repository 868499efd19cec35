//! A real Prometheus that scrapes servers of a test.

use super::http::get;
use super::{Server, free_addr, wait_for, wait_ok};
use serde_json::Value as Json;
use std::process::Command;

pub struct Prometheus {
    pub process: Server,
    _folder: tempfile::TempDir,
}

impl Prometheus {
    /// Starts Prometheus with the rules of `deploy/alerts.yml`, and waits until it has scraped `path` at all targets.
    pub fn scraping(path: &str, targets: &[String]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yml");
        let config = serde_json::json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": [rules],
            "scrape_configs": [
                {"job_name": "larder", "metrics_path": path, "static_configs": [{"targets": targets}]},
            ],
        });
        std::fs::write(folder.path().join("prometheus.yml"), config.to_string()).unwrap();
        let addr = free_addr();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={addr}")).current_dir(folder.path());
        let prometheus = Prometheus { process: Server::program(command, &addr), _folder: folder };
        wait_for("Prometheus is ready", || get(&addr, "/-/ready").status == 200);
        prometheus.wait_value("sum(up)", targets.len());
        prometheus
    }

    /// Returns the values of an expression, in which the variables of the dashboard select everything.
    pub fn query(&self, expression: &str) -> Vec<String> {
        let expression = expression
            .replace("$__rate_interval", "5m")
            .replace("$instance", ".*")
            .replace("$job", ".*");
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let page = get(&self.process.addr, &format!("/api/v1/query?query={encoded}"));
        let answer: Json = serde_json::from_str(&page.body).unwrap();
        assert_eq!(answer["status"], "success", "{expression}: {answer}");
        let series = answer["data"]["result"].as_array().unwrap();
        series.iter().map(|one| one["value"][1].as_str().unwrap().to_owned()).collect()
    }

    /// Waits until an expression has just this value.
    #[track_caller]
    pub fn wait_value(&self, expression: &str, expected: usize) {
        wait_ok(|| {
            let values = self.query(expression);
            let has_it = values == [expected.to_string()];
            has_it
                .then_some(())
                .ok_or_else(|| format!("{expression} is {values:?}, not {expected}"))
        });
    }
}

/// Returns the queries of all panels of the dashboard that a metrics port serves.
pub fn dashboard_queries(addr: &str) -> Vec<String> {
    let dashboard: Json = serde_json::from_str(&get(addr, "/dashboard.json").body).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries: Vec<_> =
        targets.map(|target| target["expr"].as_str().unwrap().to_owned()).collect();
    assert!(queries.len() > 20, "{dashboard}");
    queries
}
