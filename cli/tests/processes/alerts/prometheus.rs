//! Runs Prometheus with the shipped rules.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::ALERTS;
use crate::harness::{Node, free, wait_until};
use crate::http::send;
use crate::secure::{SecureCluster, path};

pub(crate) struct Prometheus {
    address: String,
    pub(crate) config: PathBuf,
    _process: Node,
}

impl Prometheus {
    /// Scrapes insecure nodes at their HTTP addresses.
    pub(crate) fn watch(directory: &Path, targets: &[&str]) -> Prometheus {
        Prometheus::start(directory, targets, json!({}))
    }

    /// Scrapes the first nodes of a secure cluster.
    pub(crate) fn watch_secure(
        directory: &Path,
        cluster: &SecureCluster,
        nodes: usize,
    ) -> Prometheus {
        let job = json!({
            "scheme": "https",
            "basic_auth": { "username": "root", "password": cluster.password() },
            "tls_config": { "ca_file": cluster.ca() },
        });
        let targets = Vec::from_iter((0..nodes).map(|index| cluster.http_address(index)));
        Prometheus::start(directory, &targets, job)
    }

    /// Returns once the rules have been evaluated for complete scrapes of all targets.
    fn start(directory: &Path, targets: &[&str], mut job: Value) -> Prometheus {
        let [rules, config, data] =
            ["alerts.yml", "prometheus.yml", "prometheus"].map(|name| directory.join(name));
        job["job_name"] = json!("meridian");
        job["static_configs"] = json!([{ "targets": targets }]);
        let settings = json!({
            "global": { "scrape_interval": "2s", "evaluation_interval": "500ms" },
            "rule_files": [rules],
            "scrape_configs": [job],
        });
        fs::write(&rules, ALERTS).unwrap();
        fs::write(&config, settings.to_string()).unwrap();
        let ([address], mut command) = (free(), Command::new("prometheus"));
        command.args(["--config.file", path(&config), "--storage.tsdb.path", path(&data)]);
        command.args(["--web.listen-address", &address]);
        let _process = Node::spawn(command, &address, &data);
        let prometheus = Prometheus { address, config, _process };
        let scraped = "count(count_over_time(meridian_backup_failing[1m]) >= 2)";
        prometheus.await_result(&format!("{scraped} == {}", targets.len()));
        prometheus
    }

    fn has_result(&self, query: &str) -> bool {
        let query = utf8_percent_encode(query, NON_ALPHANUMERIC);
        let reply = send(&self.address, None, &format!("GET /api/v1/query?query={query}"), &[], "");
        reply.is_some_and(|it| it.status == 200 && it.json()["data"]["result"].get(0).is_some())
    }

    pub(crate) fn await_result(&self, query: &str) {
        wait_until(query, || self.has_result(query));
    }

    /// Waits until an alert's condition does not hold.
    pub(super) fn await_quiet(&self, alert: &str) {
        self.await_result(&format!("absent(ALERTS{{alertname='{alert}'}})"));
    }

    /// Repeats `work` until an alert's condition holds. It fires after the rule's `for` time.
    pub(super) fn await_alert_under(&self, alert: &str, mut work: impl FnMut()) {
        wait_until(alert, || {
            work();
            self.has_result(&format!("ALERTS{{alertname='{alert}'}}"))
        });
    }

    /// Asserts that the conditions of `alerts` hold after `fault`, and not before it.
    pub(super) fn expect<T>(&self, alerts: &[&str], fault: impl FnOnce() -> T) -> T {
        alerts.iter().for_each(|alert| self.await_quiet(alert));
        let result = fault();
        alerts.iter().for_each(|alert| self.await_alert_under(alert, || ()));
        result
    }

    /// Like [`Prometheus::expect`], for a fault that must be repeated.
    pub(super) fn expect_under(&self, alert: &str, fault: impl FnMut()) {
        self.await_quiet(alert);
        self.await_alert_under(alert, fault);
    }
}
