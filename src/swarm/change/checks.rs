//! The checks of what lies outside the log and snapshots, before a change.

use std::path::PathBuf;

use super::keys::KeyState;
use super::rewrite::Reading;
use super::{Manager, ManagerChange};
use crate::error::{Misuse, Result};
use crate::swarm::clean::half_written;
use crate::swarm::finding::{Finding, FindingKind, Findings, at};
use crate::swarm::layout::NodeKind;
use crate::swarm::state::is_old_key;
use crate::swarm::{certificate, start};

impl ManagerChange<'_> {
    /// Returns `true` if the change replaces or removes the unlock key.
    const fn changes_lock(self) -> bool {
        matches!(self, Self::RotateUnlockKey { .. } | Self::Lock { .. } | Self::AutolockOff)
    }
}

impl Manager {
    /// Refuses a change of keys that would lose the only copy of some entries. Changes that get the node running again
    /// are not held up.
    pub(super) fn check_aside(&self, change: ManagerChange<'_>, reading: &Reading) -> Result<()> {
        let changes_keys = change.changes_lock() || matches!(change, ManagerChange::RotateDek);
        if changes_keys && reading.has_more_aside(&*self.fs) {
            let what = "a `.wal.broken` file has entries that the log lacks, which this change would \
                        lose: move it elsewhere, with a copy of the key file, or delete it";
            return Err(Misuse::State(what).into());
        }
        Ok(())
    }

    /// Returns the half-written files that the change removes. `mends` is `true` if it installs a certificate.
    pub(super) fn leftovers(
        &self,
        change: ManagerChange<'_>,
        reading: &Reading,
        mends: bool,
    ) -> Result<Vec<PathBuf>> {
        if !matches!(change, ManagerChange::Repair) {
            return Ok(Vec::new());
        }
        let mut leftovers = half_written(&*self.fs, &self.layout)?;
        let mut findings = Findings::default();
        self.check_certificate(reading, &mut findings)?;
        if !mends && findings.finish().iter().any(Finding::is_damage) {
            // One of them may hold the only intact TLS key.
            leftovers.retain(|path| !path.starts_with(&self.layout.certificates));
        }
        Ok(leftovers)
    }

    /// Reports problems outside the log and snapshots that the change does not resolve. `mends` is `true` if it
    /// installs a certificate.
    pub(super) fn remarks(
        &self,
        change: ManagerChange<'_>,
        reading: &Reading,
        state: &KeyState,
        mends: bool,
    ) -> Result<Vec<Finding>> {
        let mut findings = Findings::default();
        let (fs, layout, cluster) = (&*self.fs, &self.layout, reading.image.parsed_cluster()?);
        let forces = matches!(change, ManagerChange::ForceNewCluster { .. });
        let repairs = matches!(change, ManagerChange::Repair);
        if !repairs && !matches!(change, ManagerChange::ForceNewCluster { address: Some(_) }) {
            start::check(fs, layout.path(), NodeKind::Manager, &mut findings)?;
        }
        if !(repairs || forces && mends) {
            self.check_certificate(reading, &mut findings)?;
        }
        if matches!(change, ManagerChange::Lock { .. }) {
            let text = "the node's TLS key was stored unencrypted, and an earlier copy of it can ask \
                        dockerd for the new unlock key: run `docker swarm ca --rotate`, then rotate \
                        the unlock key";
            findings.warn(FindingKind::NotLocked, at(&layout.key_file(), None, None), text);
        }
        if !change.changes_lock() {
            let version = state.lifecycle.kek_version;
            let path = self.layout.key_file();
            let old = is_old_key(state.kek(), version, &cluster, &path, &mut findings);
            if forces && !old && state.kek().is_none() && cluster.unlock_key().is_some() {
                let text = "the key file is not locked, but the store still has an unlock key, with \
                            which dockerd would lock it again: `lock` it with a new one";
                findings.warn(FindingKind::UnlockKeyAhead, at(&path, None, None), text);
            }
        }
        Ok(findings.finish())
    }

    fn check_certificate(&self, reading: &Reading, findings: &mut Findings) -> Result<()> {
        let (cluster, tls_key) = (reading.image.parsed_cluster()?, self.state.node_keys().tls_key);
        let (member, clusters) = (Some(&reading.member), Some(vec![&cluster.facts]));
        certificate::check(&*self.fs, &self.layout, Some(&tls_key), member, clusters, findings)
    }
}
