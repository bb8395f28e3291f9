//! A real Prometheus scrapes the nodes, with the rules that we ship.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::cluster::{Cluster, http};
use crate::until;

struct Prometheus(Child, String);

impl Prometheus {
    fn start(cluster: &Cluster) -> Self {
        nodeseal_testkit::needs::program("prometheus");
        let targets = Vec::from_iter(cluster.members().into_iter().map(|id| cluster.probes(id)));
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/../../monitoring/alerts.yml")],
            "scrape_configs": [{ "job_name": "kv", "static_configs": [{ "targets": targets }] }],
        });
        serde_json::to_writer(File::create(cluster.path("prometheus.yml")).unwrap(), &config)
            .unwrap();
        let (mut command, address) = (Command::new("prometheus"), format!("{}:9090", cluster.host));
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=series",
            "--web.listen-address",
        ]);
        command.arg(&address).current_dir(cluster.path("")).stderr(Stdio::null());
        Self(command.spawn().unwrap(), address)
    }

    /// Returns the number of series that a query finds, or `None` while Prometheus starts.
    fn count(&self, query: &str) -> Option<usize> {
        let query = String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
        let body = http(&self.1, &format!("/api/v1/query?query={query}")).ok()?.1;
        Some(serde_json::from_str::<Value>(&body).ok()?["data"]["result"].as_array()?.len())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "nemesis: it needs Prometheus"]
fn a_leak_raises_an_alert_which_its_last_duty_ends() {
    const PENDING: &str = r#"ALERTS{alertname="NodesealActionPending"}"#;
    const LEAK: &str = r#"ALERTS{alertname="NodesealLeakUnfinished",severity="critical"}"#;
    let mut cluster = Cluster::of(3);
    let prometheus = Prometheus::start(&cluster);
    until(|| prometheus.count("nodeseal_ready == 1") == Some(3));
    until(|| prometheus.count(PENDING) == Some(0));
    let key = cluster.new_key();
    cluster.repeat(&format!("leak {key}"));
    let counts = || [PENDING, LEAK].map(|query| prometheus.count(query));
    let done = cluster.do_duties(|_, _| until(|| counts() == [Some(3); 2]));
    assert_eq!(done.len(), 5, "{done:?}");
    until(|| counts() == [Some(0); 2]);
    assert_eq!(prometheus.count("nodeseal_pending_actions == 0"), Some(3));
    cluster.verify();
}
