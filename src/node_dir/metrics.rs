//! A node's metrics. Their names, labels and types are as stable as the API.

use core::fmt::Write;
use std::collections::BTreeMap;

use super::problem::Problem;
use super::record::{Look, Record};
use crate::keyring::SlotKind;
use crate::length::wide;
use crate::secret::protection;

/// A metric's name, and its help.
type Metric = [&'static str; 2];

const READY: Metric = ["nodeseal_ready", "1 if the node can take requests."];
const NEEDS_RESTART: Metric = ["nodeseal_needs_restart", "1 if only a restart helps the node."];
const STARTED: Metric = ["nodeseal_start_timestamp_seconds", "When the node's latest start began."];
const PROBLEM: Metric = ["nodeseal_problem", "1 while the node has this problem."];
const PROVIDER: Metric =
    ["nodeseal_provider_can_unlock", "1 if this provider passed its latest test."];
const HEALED: Metric =
    ["nodeseal_healed_files_total", "Damaged files that were replaced with their other copy."];
const MEMORY: Metric =
    ["nodeseal_secret_memory_bytes", "Memory of the process that holds keys and secrets."];
const PENDING: Metric = ["nodeseal_pending_actions", "Steps that are left for an operator."];
const LEAK: Metric =
    ["nodeseal_leak_unfinished", "1 while something that a leak has exposed is still in use."];
const MEMBERS: Metric = ["nodeseal_raft_members", "Voters and learners that this manager knows."];
const DEK: Metric = [
    "nodeseal_active_dek_created_timestamp_seconds",
    "When the active data encryption key was made.",
];
const RETIRING: Metric = [
    "nodeseal_retiring_deks",
    "Old data encryption keys that are kept until the log is re-sealed.",
];
const RESEAL: Metric =
    ["nodeseal_reseal_remaining_bytes", "Log that was left to re-seal after the latest step."];
const VERSION: Metric =
    ["nodeseal_lock_record_version", "The key change that the key file has followed."];
const RECOVERY: Metric = ["nodeseal_recovery_keys", "Recovery keys that open the key file."];
const SYNCS: Metric = ["nodeseal_store_syncs_total", "Fsyncs of the log."];
const SYNC_TIME: Metric = ["nodeseal_store_sync_seconds_total", "Time spent in fsyncs of the log."];
const QUEUED: Metric = ["nodeseal_store_queued_changes", "Changes that wait for the disk."];
const ERRORS: Metric = ["nodeseal_store_errors_total", "Calls of the log that have failed."];

#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) name: &'static str,
    help: &'static str,
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) value: f64,
}

impl Sample {
    #[expect(clippy::cast_precision_loss, reason = "Prometheus's values are floats")]
    fn new([name, help]: Metric, value: impl Into<u64>) -> Self {
        Self { name, help, labels: Vec::new(), value: value.into() as f64 }
    }

    fn with(mut self, label: &'static str, text: &str) -> Self {
        self.labels.push((label, text.to_owned()));
        self
    }
}

/// Returns the samples, with those of one metric next to each other.
pub(super) fn samples(record: &Record, problems: &[(Problem, String)]) -> Vec<Sample> {
    let has = |holds: &dyn Fn(Problem) -> bool| problems.iter().any(|(kind, _)| holds(*kind));
    let mut all = vec![
        Sample::new(READY, !has(&Problem::prevents_requests)),
        Sample::new(NEEDS_RESTART, has(&Problem::needs_restart)),
        Sample::new(STARTED, record.started_at.seconds()),
    ];
    // A 0 for the recovery key ends its alert, so only a node that knows may send one.
    let is_known =
        |(kind, _): &(Problem, _)| *kind != Problem::RecoveryKeyLost || record.knows_duties();
    for (kind, label) in Problem::ALL.into_iter().filter(is_known) {
        all.push(Sample::new(PROBLEM, has(&|it| it == kind)).with("kind", label));
    }
    // Providers with one name share a series.
    let mut providers = BTreeMap::new();
    for (name, test) in record.providers() {
        *providers.entry(name).or_insert(true) &=
            !matches!(test.problem, Some((Problem::ProviderFailed, _)));
    }
    for (name, can_unlock) in providers {
        all.push(Sample::new(PROVIDER, can_unlock).with("provider", name));
    }
    all.push(Sample::new(HEALED, record.healed));
    let it = protection();
    for (bytes, label) in
        [(it.locked, "locked"), (it.swappable, "swappable"), (it.ordinary, "ordinary")]
    {
        all.push(Sample::new(MEMORY, wide(bytes)).with("protection", label));
    }
    all.extend(record.pending().map(|actions| Sample::new(PENDING, wide(actions.len()))));
    all.extend(record.has_open_leak().map(|has| Sample::new(LEAK, has)));
    let members = record.open().and(record.manager.as_ref()).and_then(|it| it.members);
    all.extend(members.map(|count| Sample::new(MEMBERS, wide(count))));
    all.extend(record.open().into_iter().flat_map(of_files));
    all
}

fn of_files(Look { keys, vitals, .. }: &Look) -> [Sample; 11] {
    let retiring = wide(keys.deks.len().saturating_sub(1));
    let slots = |kind| wide(keys.slots.iter().filter(|slot| slot.kind == kind).count());
    [
        Sample::new(DEK, keys.deks.first().map_or(0, |dek| dek.made_at)),
        Sample::new(RETIRING, retiring),
        Sample::new(RESEAL, if retiring == 0 { 0 } else { vitals.bytes_to_reseal }),
        Sample::new(VERSION, keys.kek_version),
        Sample::new(RECOVERY, slots(SlotKind::RecoveryKey)).with("scope", "cluster"),
        Sample::new(RECOVERY, slots(SlotKind::OwnRecoveryKey)).with("scope", "node"),
        Sample::new(SYNCS, vitals.syncs),
        Sample { value: vitals.sync_time.as_secs_f64(), ..Sample::new(SYNC_TIME, 0_u64) },
        Sample::new(QUEUED, vitals.queued_changes),
        Sample::new(ERRORS, vitals.io_errors).with("kind", "io"),
        Sample::new(ERRORS, vitals.corruptions).with("kind", "corrupted"),
    ]
}

/// Returns Prometheus's text format 0.0.4.
pub(super) fn text(samples: &[Sample]) -> String {
    let (mut out, mut previous) = (String::new(), "");
    // Writing to a string does not fail.
    for Sample { name, help, labels, value } in samples {
        if core::mem::replace(&mut previous, name) != *name {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        let labels = labels.iter().map(|(label, text)| {
            let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            format!("{label}=\"{text}\"")
        });
        let _ = match Vec::from_iter(labels).join(",").as_str() {
            "" => writeln!(out, "{name} {value}"),
            labels => writeln!(out, "{name}{{{labels}}} {value}"),
        };
    }
    out
}
