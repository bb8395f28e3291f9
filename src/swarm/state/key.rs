//! Consistency checks of the key file against the log and snapshots.

use std::path::Path;

use super::RaftFacts;
use crate::key::UnlockKey;
use crate::swarm::finding::{FindingKind, Findings, at};
use crate::swarm::key_file::KeyFile;
use crate::swarm::objects::SwarmCluster;
use crate::swarm::replay::{Objects, Replay};

/// The maximum number of entries by which a manager's log can plausibly lag the cluster's.
pub(crate) const PLAUSIBLE_LAG: u64 = 1 << 32;

/// Reports a `kek-version` that the log and snapshots contradict.
pub(crate) fn compare_key(
    file: &KeyFile,
    path: &Path,
    raft: &RaftFacts,
    objects: &Objects,
    findings: &mut Findings,
) {
    let commit = raft.hard_state.map_or(0, |state| state.commit);
    let snapshots = raft.snapshots.iter().filter_map(|snapshot| snapshot.index);
    let reach = snapshots.chain(raft.last_index).chain([commit]).max().unwrap_or(0);
    let Some(version) = file.kek_version().filter(|version| *version > reach) else { return };
    let place = at(path, None, None);
    let text = format!("kek-version {version} is beyond the log, which ends at {reach}");
    // A manager gets the unlock key from the cluster when it joins and with each new certificate, so only a single
    // manager's log must have reached that version.
    if is_alone(raft, objects) || version > reach.saturating_add(PLAUSIBLE_LAG) {
        let text = format!(
            "{text}: the header was altered, or the log was truncated or rolled back; Swarm \
             ignores newer unlock keys up to that version"
        );
        findings.error(FindingKind::KekVersionAhead, place, text, None);
    } else {
        let text = format!(
            "{text}: the manager has just joined or lags behind, or the header was altered, or \
             the log was truncated or rolled back"
        );
        findings.warn(FindingKind::KekVersionAhead, place, text);
    }
}

/// Reports an unlock key that is older than the cluster's or, on a single manager, newer. With several managers, a
/// newer key may only mean that the log is lagging.
pub(crate) fn compare_unlock_key(
    file: &KeyFile,
    key: Option<&UnlockKey>,
    path: &Path,
    raft: &RaftFacts,
    objects: &Objects,
    findings: &mut Findings,
) {
    let kek = key.filter(|_| file.locked());
    let version = file.kek_version().unwrap_or(0);
    let Some(cluster) = objects.clusters.values().next() else { return };
    if !is_old_key(kek, version, cluster, path, findings)
        && is_alone(raft, objects)
        && kek.is_some_and(|kek| cluster.is_behind(kek, version))
    {
        let text = "the key file has a different unlock key from the cluster's, with a later \
                    version: a change was interrupted (run finish-rotation), or kek-version was \
                    altered; Swarm would restore the cluster's key when the cluster is next \
                    changed";
        findings.warn(FindingKind::UnlockKeyAhead, at(path, None, None), text);
    }
}

/// Reports a key file whose unlock key, or none, is older than the cluster's.
pub(crate) fn is_old_key(
    kek: Option<&UnlockKey>,
    version: u64,
    cluster: &SwarmCluster,
    path: &Path,
    findings: &mut Findings,
) -> bool {
    let same = match (kek, cluster.unlock_key()) {
        (Some(kek), Some(known)) => known.ct_eq(kek),
        (kek, known) => kek.is_none() && known.is_none(),
    };
    let old = !same && version <= cluster.facts.meta.version;
    if old {
        let text = "the key file has an older unlock key than the cluster, or none: the \
                    certificates were restored from a copy, or the manager lags behind; dockerd \
                    starts with it this once, and asks for the cluster's key from then on: save \
                    that key first (`docker swarm unlock-key`, or `rotate-unlock-key` here)";
        findings.warn(FindingKind::UnlockKeyBehind, at(path, None, None), text);
    }
    old
}

fn is_alone(raft: &RaftFacts, objects: &Objects) -> bool {
    raft.member.as_ref().is_some_and(|member| objects.is_sole_member(member.raft_id))
}
