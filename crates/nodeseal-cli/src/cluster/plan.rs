//! The `plan leak` command: derives the extent of a leak, and the steps that contain it, from the audit files and the
//! store's state.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use nodeseal::cluster::{Found, TaskState, UnlockKeyTask};
use nodeseal::grant::{Follow, Reference};
use nodeseal::id::SecretId;
use nodeseal::keyring::SlotKind;
use nodeseal::time::Time;
use serde::Serialize;

use super::args::{Data, Leaked, Plan as Command};
use super::keys;
use super::ledger::{Ledger, Period};
use super::session::{KeyChange, in_key_change};
use super::view::View;
use crate::fail::{CORRUPTED, Failure, Result};
use crate::new_key::{Home, Target};
use crate::shown::Shown;
use crate::stdio;

const CONFIRM: &str = "nodeseal unlock-key confirm --new-key-file FILE";

/// A step that the command can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Lock,
    ReplaceUnlockKey,
    DropRecoveryKey,
    ReplacePayloadKey,
}

#[derive(Default, Serialize)]
struct Plan {
    /// The copies and data that it opens.
    opens: String,
    /// The versions of secrets that can be read, by name.
    secrets: BTreeMap<String, Vec<u64>>,
    /// Steps that replace keys.
    #[serde(skip)]
    steps: Vec<Step>,
    /// All steps, as commands.
    commands: Vec<String>,
    /// Things that neither the audit files nor the state show.
    unseen: Vec<String>,
}

pub(super) fn run(command: &Command) -> Result<ExitCode> {
    let Command::Leak { what, at, node, act, to, to_command, json, data } = command;
    let to = Target::of(to.as_deref(), to_command.as_deref());
    if *act && data.unlock_key_file.as_deref() == Some(Path::new("-")) {
        let why = "--do reads the unlock key several times, so it cannot use standard input: pass \
             --unlock-key-file FILE";
        return Err(Failure::Usage(why.to_owned()));
    }
    let view = View::of(data)?;
    let mut plan = Plan::of(&view, *what, *at, node.as_deref())?;
    if *act {
        // The first step would finish that change, and the key may not open the store for the second.
        if view.key_file_lags() && !view.awaits_new_key {
            return Err(refused(
                "--do cannot continue an interrupted key change: omit it, and run the plan's commands one by one",
            ));
        }
        if plan.steps.is_empty() {
            tell!("nothing was changed: the plan has no step that --do can take");
        }
        if plan.steps.iter().any(|step| matches!(step, Step::Lock | Step::ReplaceUnlockKey)) {
            // Fail before an earlier step changes anything.
            let to = required(to)?;
            Home::Store(&data.data_dir).around(to)?;
            if let Target::File(to) = to
                && to.symlink_metadata().is_ok()
            {
                return Err(refused(&format!(
                    "{} already exists: choose another --to",
                    to.display()
                )));
            }
        }
        for step in plan.steps.clone() {
            let code = step.take(data, to)?;
            if code != ExitCode::SUCCESS {
                return Ok(code);
            }
            tell!("done: {}", step.command());
        }
        // With the old unlock key, the store may not open any more.
        plan.commands.retain(|command| !plan.steps.iter().any(|step| step.command() == *command));
    }
    if *json {
        stdio::write_json(&plan)?;
    } else {
        stdio::write_out(plan.text().as_bytes())?;
    }
    Ok(if plan.unseen.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(CORRUPTED) })
}

impl Plan {
    fn of(view: &View, what: Leaked, at: Time, node: Option<&str>) -> Result<Self> {
        let mut ledger =
            view.history().and_then(|(verified, lines)| Ledger::of(&lines, verified.deleted))?;
        let begun = ledger.begun.ok_or_else(|| {
            refused(
                "the audit file is empty, so there is no history to plan from: check --data-dir",
            )
        })?;
        if at > Time::now() {
            return Err(refused(
                "the time of the leak is in the future: check --at and this machine's clock",
            ));
        }
        if at < begun && !ledger.has_lost_lines() {
            return Err(refused(&format!(
                "the leak predates the store's first record: pass --at {begun} or later"
            )));
        }
        ledger.complete(view, begun);
        let mut plan = match node.filter(|node| *node != view.identity.node()) {
            Some(node) if what == Leaked::Node => Self::of_worker(view, &ledger, node)?,
            Some(_) => {
                return Err(refused(
                    "only the store's own node has keys: use --what node, or omit --node",
                ));
            }
            None => Self::of_store(view, &ledger, what, at)?,
        };
        if ledger.deleted > 0 {
            plan.unseen
                .push(format!("audit.log.{} and all before it were deleted", ledger.deleted));
        }
        if let Some(restored) = ledger.restored {
            plan.unseen.push(format!(
                "what was before {restored}, when the store was made from a backup: see the audit file of the other store"
            ));
        }
        if let Some(restarted) = ledger.restarted {
            plan.unseen.push(format!(
                "what was before {restarted}, when the audit file was restarted: the earlier files may be forged"
            ));
        }
        if view.awaits_new_key {
            plan.commands.insert(0, CONFIRM.to_owned());
        }
        if view.key_file_lags() {
            plan.unseen.push(
                "the last key change is unfinished, so the previous key still opens the store"
                    .to_owned(),
            );
        }
        if view.failed_unlocks()? > 0 {
            plan.unseen.push(
                "failed unlocks that are not in the audit file yet: see `audit verify`".to_owned(),
            );
        }
        // The keys of the store's own node were examined directly.
        let lagging = view.cluster.lagging_nodes().into_iter();
        for lag in lagging.filter(|lag| lag.node != *view.identity.node_id()) {
            plan.unseen.push(format!(
                "{} has not reported that it follows the last change of keys",
                lag.node
            ));
        }
        Ok(plan)
    }

    /// Plans for a node that only ran tasks.
    fn of_worker(view: &View, ledger: &Ledger, node: &str) -> Result<Self> {
        let given = ledger.assigned.iter().filter(|(to, ..)| to == node);
        let given: Vec<_> = given.map(|(_, version, _)| version.clone()).collect();
        let known = view.cluster.nodes().into_iter().find(|known| known.id.as_str() == node);
        if given.is_empty() && known.is_none() {
            return Err(refused(&format!(
                "the store has no record of node {node}: check the name with `node ls`"
            )));
        }
        let opens = format!("what tasks on {node} were given, also after the leak");
        let mut plan = Self { opens, ..Self::default() };
        if let Some(known) = known {
            let tasks = view.cluster.tasks_on(&known.id).into_iter();
            let running = tasks.filter(|task| task.state <= TaskState::Running);
            plan.commands.extend(running.map(|task| format!("nodeseal task stop {}", task.id)));
            plan.commands.push(format!("nodeseal node rm {node}"));
        }
        plan.reveal(view, ledger, given);
        Ok(plan)
    }

    fn of_store(view: &View, ledger: &Ledger, what: Leaked, at: Time) -> Result<Self> {
        let lock = in_use(&ledger.unlock_keys, at);
        // A node may have been compromised at any time since `at`, so an ordinary `lock` does not end that.
        let renewed = ledger.renewed_after(at, what != Leaked::Node);
        let is_locked = !view.keys.slots.is_empty() && view.lock_record.is_locked();
        let end = if is_locked { Step::ReplaceUnlockKey } else { Step::Lock };
        let until = |period: &Period| match period.until {
            Some(until) => format!("until {until}, when it was replaced"),
            None => "until now".to_owned(),
        };
        let keys =
            if what == Leaked::RecoveryKey { &ledger.recovery_keys } else { &ledger.unlock_keys };
        let leaked = in_use(&ledger.opening(keys), at);
        let is_partial = ledger.deleted > 0 || ledger.restored.is_some();
        let is_unknown = is_partial && leaked.is_none();
        let is_locking = ledger.locking.iter().any(|period| period.has(at));
        // A log keeps removed secrets until it is compacted, which a change of the unlock key ensures.
        let logged = lock.filter(|_| !is_locking).map_or_else(Time::default, |key| key.from);
        // A backup follows the log, and the audit file may not have the line of an interrupted `unlock` yet.
        let is_unlocking = view.key_file_lags() && !view.lock_record.is_locked();
        let is_clear = is_locking || is_unlocking && what == Leaked::Backup;
        let mut plan = Self::default();
        let period = match (what, lock) {
            // The history of the keys is lost, so assume the worst.
            _ if ledger.restarted.is_some() || is_unknown => {
                let is_recovery = what == Leaked::RecoveryKey;
                if is_recovery && is_locked && view.has_recovery() {
                    plan.steps.push(Step::DropRecoveryKey);
                }
                let period =
                    Period { from: Time::default(), until: renewed.filter(|_| !is_recovery) };
                plan.opens = format!("at worst, everything {}", until(&period));
                period
            }
            (Leaked::UnlockKey, _) => {
                let key = leaked.ok_or_else(|| {
                    refused("the store had no unlock key at that time: check --what and --at")
                })?;
                plan.opens =
                    format!("copies of the disk and backups from {} {}", key.from, until(&key));
                key
            }
            (Leaked::RecoveryKey, _) => {
                let key = leaked.ok_or_else(|| {
                    refused("the store had no recovery key at that time: check --what and --at")
                })?;
                plan.opens =
                    format!("copies of the disk and backups from {} {}", key.from, until(&key));
                if key.until.is_none() && is_locked {
                    plan.steps.push(Step::DropRecoveryKey);
                }
                key
            }
            (Leaked::KeyFile | Leaked::Disk | Leaked::Backup, Some(_)) if !is_clear => {
                plan.opens = "names, sizes and times; the rest with the unlock key of that time, or another key that \
                     opened the store"
                    .to_owned();
                let others = view.keys.slots.iter().any(|slot| {
                    !matches!(
                        slot.kind,
                        SlotKind::UnlockKey | SlotKind::PendingUnlockKey | SlotKind::RecoveryKey
                    )
                });
                if others {
                    plan.unseen.push("passphrases and providers that open the key file: whether they leaked, too".to_owned());
                }
                return Ok(plan);
            }
            (Leaked::KeyFile | Leaked::Disk | Leaked::Backup, _) => {
                plan.opens = "everything that was there: the store was not locked".to_owned();
                // Its keys open later copies until they are replaced.
                Period { from: if what == Leaked::Backup { at } else { logged }, until: renewed }
            }
            (Leaked::Node, _) => {
                let period = Period { from: logged, until: renewed };
                plan.opens = format!("everything that was there, and what came {}", until(&period));
                if renewed.is_some() {
                    plan.opens +=
                        "; if it may have leaked after that, plan again with a later --at";
                }
                period
            }
        };
        // An ordinary unlock key rotation keeps other keys that the old one revealed, such as those of other slots.
        if renewed.is_none() || plan.steps.contains(&Step::DropRecoveryKey) {
            plan.steps.push(end);
        }
        // An attacker who could read the log has the payload key stored in it.
        let payload_key = view.cluster.payload_keys().into_iter().next_back();
        let known =
            payload_key.is_some_and(|key| period.until.is_none_or(|until| key.made < until));
        if known && plan.steps.is_empty() {
            plan.steps.push(Step::ReplacePayloadKey);
        }
        plan.commands = plan.steps.iter().map(|step| step.command().to_owned()).collect();
        let exposes_recovery = view.cluster.recovery_is_exposed()
            || (view.lock_record.has_recovery() && plan.steps.contains(&Step::ReplaceUnlockKey));
        if exposes_recovery && !plan.steps.contains(&Step::DropRecoveryKey) {
            plan.commands.push(Step::DropRecoveryKey.command().to_owned());
        }
        let task = view.cluster.unlock_key_task();
        if plan.steps.is_empty() && task == Some(UnlockKeyTask::Confirm) {
            plan.commands.push(CONFIRM.to_owned());
        } else if plan.steps.contains(&end) || task.is_some() {
            if what == Leaked::Node && plan.steps.contains(&Step::Lock) {
                plan.commands.push(Step::ReplaceUnlockKey.command().to_owned());
            }
            // The first new key is in a log that the old keys open.
            plan.commands.push("nodeseal unlock-key rotate --to FILE".to_owned());
        }
        plan.reveal(view, ledger, ledger.versions_in(&period));
        for (name, removed) in ledger.unrecorded.iter().filter(|(_, at)| *at >= period.from) {
            plan.unseen.push(format!(
                "the versions of secret {name}, which was removed at {removed}: assume that all were read"
            ));
        }
        Ok(plan)
    }

    /// Records these versions as exposed, and adds a command for each secret that needs a new payload, and for
    /// each service that still uses an old one.
    fn reveal(&mut self, view: &View, ledger: &Ledger, mut versions: Vec<(String, u64)>) {
        versions.sort_unstable();
        versions.dedup();
        for (id, version) in versions.iter().cloned() {
            let name = ledger.names.get(&id).filter(|name| !name.is_empty()).unwrap_or(&id).clone();
            let current = match view.cluster.find_secret(&id) {
                Found::One(secret) if secret.id.as_str() == id => Some(secret.current),
                _ => None,
            };
            if current == Some(version) {
                self.commands.push(format!("nodeseal secret rotate {name} FILE"));
            }
            self.secrets.entry(name).or_default().push(version);
        }
        let is_exposed =
            |id: &SecretId, version| versions.binary_search(&(id.to_string(), version)).is_ok();
        for service in view.cluster.services() {
            let name = &service.name;
            for Reference { secret, name: pinned, follow, .. } in &service.references {
                if matches!(follow, Follow::Pinned(version) if is_exposed(secret, *version)) {
                    let change = format!("--secret-rm {pinned} --secret-add SECRET");
                    self.commands.push(format!("nodeseal service update {name} {change}"));
                }
            }
            let mut grants =
                view.cluster.tasks_of(&service.id).into_iter().flat_map(|task| task.grants);
            if grants.any(|grant| is_exposed(&grant.secret, grant.version)) {
                self.commands.push(format!("nodeseal task refresh --service {name}"));
            }
        }
    }

    fn text(&self) -> String {
        let mut text = format!("opens   {}\n", Shown(&self.opens));
        for (name, versions) in &self.secrets {
            let versions: Vec<_> = versions.iter().map(u64::to_string).collect();
            text += &format!("secret  {}, version {}\n", Shown(name), versions.join(", "));
        }
        self.commands.iter().for_each(|command| text += &format!("do      {}\n", Shown(command)));
        self.unseen.iter().for_each(|what| text += &format!("unseen  {}\n", Shown(what)));
        text
    }
}

/// Returns the time from the beginning of the first key that was in use to the end of the last one.
fn in_use(keys: &[Period], at: Time) -> Option<Period> {
    let keys = || keys.iter().filter(|key| key.has(at));
    let until = keys().map(|key| key.until).collect::<Option<Vec<_>>>();
    Some(Period { from: keys().next()?.from, until: until.and_then(|all| all.into_iter().max()) })
}

impl Step {
    const fn command(self) -> &'static str {
        match self {
            Self::Lock => "nodeseal lock --to FILE",
            Self::ReplaceUnlockKey => "nodeseal unlock-key rotate --leaked --to FILE",
            Self::DropRecoveryKey => "nodeseal recovery drop",
            Self::ReplacePayloadKey => "nodeseal payload-key rotate --leaked",
        }
    }

    /// Performs the step. An interrupted unlock key change must first be finished with the key that it wrote.
    fn take(self, data: &Data, to: Option<Target<'_>>) -> Result<ExitCode> {
        in_key_change(data, KeyChange::Waits, |session, was_open| match self {
            Self::Lock => keys::lock(session, was_open, required(to)?),
            Self::ReplaceUnlockKey => keys::rotate(session, required(to)?, true),
            Self::DropRecoveryKey => keys::drop_recovery(session),
            Self::ReplacePayloadKey => keys::rotate_payload_key(session, true),
        })
    }
}

fn required(to: Option<Target<'_>>) -> Result<Target<'_>> {
    let why = "--do needs a place for the new unlock key: add --to FILE or --to-command COMMAND";
    to.ok_or_else(|| Failure::Usage(why.to_owned()))
}

fn refused(why: &str) -> Failure {
    Failure::Refused(why.to_owned())
}
