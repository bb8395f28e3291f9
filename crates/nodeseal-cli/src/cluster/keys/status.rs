//! The `status` command.

use std::process::ExitCode;

use nodeseal::cluster::{Duty, PayloadKeyInfo, SecretInfo, UnlockKeyTask};
use nodeseal::keyring::{Exposed, SlotKind};
use nodeseal::secret::{self, ProtectionReport};
use nodeseal::time::Time;
use nodeseal::{Status, hazmat};
use serde::Serialize;

use super::advice;
use crate::cluster::view::View;
use crate::fail::Result;
use crate::method::Method;
use crate::stdio;

/// The output of `status`.
#[derive(Serialize)]
struct Shown<'a> {
    protection: String,
    keys: &'a Status,
    methods: Vec<Method>,
    payload_keys: Vec<PayloadKeyInfo>,
    /// Exposed keys and data that are still in use.
    exposed: Vec<String>,
    /// Actions that are due, in order.
    due: Vec<String>,
    /// The things left for the operator to do about the keys, in order.
    duties: &'a [Duty],
    memory: Memory,
    kernel: Kernel,
}

/// The code that seals and opens in this process.
#[derive(Serialize)]
struct Kernel {
    name: &'static str,
    reason: String,
    /// The kernel that failed its self-test.
    failed: Option<&'static str>,
}

/// The protection of this process's keys, in bytes.
#[derive(Serialize)]
struct Memory {
    locked: usize,
    swappable: usize,
    ordinary: usize,
    /// The protections that the system refused.
    refused: Vec<String>,
    /// The reason for each refusal.
    reasons: Vec<String>,
}

impl Memory {
    fn of(report: &ProtectionReport) -> Self {
        let refused = report.refused.iter().map(|(guard, _)| format!("{guard:?}").to_lowercase());
        let ProtectionReport { locked, swappable, ordinary, .. } = *report;
        let reasons = report.to_string().lines().skip(1).map(str::to_owned).collect();
        Self { locked, swappable, ordinary, refused: refused.collect(), reasons }
    }
}

pub(in crate::cluster) fn status(view: &View, json: bool) -> Result<ExitCode> {
    let (cluster, keys, now) = (&view.cluster, &view.keys, Time::now());
    let task = cluster.unlock_key_task().map(|task| match task {
        UnlockKeyTask::Confirm => Duty::ConfirmUnlockKey,
        _ => Duty::ChangeUnlockKey,
    });
    // The other steps are refused until the operator has presented the new key.
    let first = view.interrupted().filter(|_| view.awaits_new_key);
    let mut due = Vec::from_iter(first.map(String::from));
    let task = task.filter(|task| !view.duties.contains(task));
    due.extend(view.duties.iter().chain(&task).map(advice::duty));
    due.extend(view.interrupted().filter(|_| first.is_none()).map(Into::into));
    let named = |what: &str, secrets: Vec<SecretInfo>| -> Vec<String> {
        secrets.iter().map(|secret| format!("secret {} {what}", secret.name)).collect()
    };
    due.extend(named("is to be rotated", cluster.due_for_rotation(now)));
    due.extend(named("has expired", cluster.expired(now)));
    let mut exposed = keys.exposed();
    if cluster.recovery_is_exposed() && !exposed.contains(&Exposed::RecoveryKey) {
        exposed.push(Exposed::RecoveryKey);
    }
    let mut exposed: Vec<String> = exposed.iter().map(advice::exposed).collect();
    match cluster.under_exposed_key().len() {
        0 => {}
        count => exposed.push(format!(
            "versions of secrets under a payload key that leaked, {count}: the next change ends that"
        )),
    }
    exposed.extend(crate::cluster::upgrade::old_copy(view.dir()));
    let (report, payload_keys) = (secret::protection(), cluster.payload_keys());
    let (duties, memory) = (&*view.duties, Memory::of(&report));
    let (name, failed) = (hazmat::kernel(), hazmat::failed_kernel());
    let kernel = Kernel { name, reason: hazmat::kernel_reason(), failed };
    let methods = view.methods()?;
    let protection = format!("{:?}", keys.protection).to_lowercase();
    let shown =
        Shown { protection, keys, methods, payload_keys, exposed, due, duties, memory, kernel };
    if json {
        stdio::write_json(&shown)?;
    } else {
        stdio::write_out(shown.text(&report, now).as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}

impl Shown<'_> {
    fn text(&self, report: &ProtectionReport, now: Time) -> String {
        let age = |made: u64| (now.seconds().saturating_sub(made)) / 86_400;
        let mut text = format!("protection   {}\n", self.protection);
        text += &format!("unlock key   version {}\n", self.keys.kek_version);
        if self.keys.slots.iter().any(|slot| slot.kind == SlotKind::RecoveryKey) {
            text += "recovery key enrolled\n";
        }
        for dek in &self.keys.deks {
            let state = if dek.active { "active" } else { "retiring" };
            text += &format!("DEK          {} {state}, {} days old\n", dek.id, age(dek.made_at));
        }
        for PayloadKeyInfo { version, made, payloads, .. } in &self.payload_keys {
            text += &format!(
                "payload key  version {version}, {} days old, {payloads} payloads\n",
                age(made.seconds())
            );
        }
        let method = |Method { name, kind, settings, problem }: &Method| {
            let parts = [
                Some(&**name),
                (name != kind).then_some(*kind),
                Some(&**settings),
                problem.as_deref(),
            ];
            parts
                .into_iter()
                .flatten()
                .filter(|part| !part.is_empty())
                .collect::<Vec<_>>()
                .join(", ")
        };
        let methods = self.methods.iter().map(method).collect();
        text += &format!("kernel       {}: {}\n", self.kernel.name, self.kernel.reason);
        let memory = report.to_string().lines().map(str::to_owned).collect();
        for (name, lines) in [
            ("method", &methods),
            ("memory", &memory),
            ("exposed", &self.exposed),
            ("due", &self.due),
        ] {
            let line = |what| format!("{name:<12} {}\n", nodeseal::console::Shown(what));
            text.extend(lines.iter().map(String::as_str).map(line));
        }
        text
    }
}
