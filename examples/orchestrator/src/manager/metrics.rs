//! Metrics in Prometheus' text format.

use std::fmt::Write;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Running;
use crate::Result;

impl Running {
    /// Answers any HTTP request with the metrics.
    pub(super) async fn report_metrics(self: Arc<Self>, mut stream: TcpStream) -> Result<()> {
        let _ = stream.read(&mut [0; 4096]).await;
        let body = self.metrics().await.unwrap_or_default();
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n";
        let answer = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        Ok(stream.write_all(answer.as_bytes()).await?)
    }

    /// Returns the orchestrator's own metrics, followed by the library's.
    pub(super) async fn metrics(&self) -> Result<String> {
        let cluster = self.manager.view().stats();
        let status = self.keyring(nodeseal::Keyring::status).await?;
        let exposed = status.exposed().len();
        let mut text = String::new();
        let mut put = |name: &str, kind: &str, help: &str, value: u64| {
            let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
        };
        let count = |value: usize| u64::try_from(value).unwrap_or(u64::MAX);
        put("nodeseal_leads", "gauge", "Whether this manager leads.", self.network.leads().into());
        let term = self.raft_metrics().vote.leader_id.term;
        put("nodeseal_raft_term", "gauge", "The term of the last durable vote.", term);
        put("nodeseal_commands_total", "counter", "Commands applied.", cluster.applied);
        put("nodeseal_refusals_total", "counter", "Commands refused.", cluster.refused);
        put("nodeseal_secrets", "gauge", "Secrets.", count(cluster.secrets));
        put("nodeseal_tasks", "gauge", "Tasks.", count(cluster.tasks));
        put(
            "nodeseal_payloads_to_reseal",
            "gauge",
            "Payloads under an old payload key.",
            count(cluster.to_reseal),
        );
        put("nodeseal_deks", "gauge", "DEKs in use.", count(status.deks.len()));
        put("nodeseal_exposed", "gauge", "Keys in use that were exposed.", count(exposed));
        Ok(text + &self.dir.health().metrics())
    }
}
