//! Counters and gauges for metrics.

use super::Cluster;

/// Counters since this value was created. They are not part of the encoded state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) applied: u64,
    pub(super) refused: u64,
    /// Total length of the sealed payloads, in bytes. Unlike the others, it is derived from the state.
    pub(super) payload_bytes: u64,
}

/// A cluster's metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct ClusterStats {
    /// The number of commands that this instance has applied, including refused ones.
    pub applied: u64,
    /// The number of those commands that were refused.
    pub refused: u64,
    /// The number of secrets.
    pub secrets: usize,
    /// The number of secret versions.
    pub versions: usize,
    /// Length of all sealed payloads, in bytes.
    pub payload_bytes: u64,
    /// The number of versions sealed under an old payload key.
    pub to_reseal: usize,
    /// The number of services.
    pub services: usize,
    /// The number of tasks.
    pub tasks: usize,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of embedder-defined objects that refer to secrets.
    pub referrers: usize,
}

impl Cluster {
    /// Returns the cluster's metrics.
    #[must_use]
    pub fn stats(&self) -> ClusterStats {
        let sealed = |held: &super::keys::HeldKey| held.seals.len();
        let versions = self.keys.payload.iter().map(sealed).sum();
        ClusterStats {
            applied: self.counters.applied,
            refused: self.counters.refused,
            secrets: self.secrets.len(),
            versions,
            payload_bytes: self.counters.payload_bytes,
            to_reseal: versions - self.keys.current().map_or(0, sealed),
            services: self.services.len(),
            tasks: self.tasks.len(),
            nodes: self.nodes.len(),
            referrers: self.referrers.len() - self.reserved_referrers(),
        }
    }
}
