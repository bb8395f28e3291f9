//! The `plan leak` command: prints the library's assessment of a leak, with its steps as commands.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::rc::Rc;

use nodeseal::cluster::{Leak, LeakFinding};
use nodeseal::console::Shown;
use nodeseal::id::NodeId;
use nodeseal::time::Time;
use nodeseal::{Error, Misuse, Store};
use serde::Serialize;

use super::args::{Data, Leaked, Plan as Command};
use super::keys;
use super::session::{KeyChange, Session, within};
use super::view::View;
use crate::fail::{CORRUPTED, Failure, Result};
use crate::key::Key;
use crate::method::{self, Allowed, Method, PASSPHRASE};
use crate::new_key::{Home, Target};
use crate::stdio;

mod deliveries;
mod versions;

const CONFIRM: &str = "nodeseal unlock-key confirm --new-key-file FILE";

/// A step that the command can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Lock,
    ReplaceUnlockKey,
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
    let to = match Target::of(to.as_deref(), to_command.as_deref()) {
        Some(Target::Command(command)) if *json => Some(Target::QuietCommand(command)),
        to => to,
    };
    // A pipe can be read only once.
    let mut key = data.unlock_key()?.map(Rc::new);
    let (view, store) = View::with_key(data, key.as_deref())?;
    let mut plan = Plan::of(&view, store, *what, *at, node.as_deref())?;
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
            to.check(Home::Dir(&data.data_dir))?;
            if let Target::File(to) = to
                && to.symlink_metadata().is_ok()
            {
                return Err(refused(&format!(
                    "{} already exists, so nothing was changed: keep it, and choose another --to",
                    to.display()
                )));
            }
        }
        for step in plan.steps.clone() {
            let code = step.take(data, &mut key, to)?;
            if code != ExitCode::SUCCESS {
                return Ok(code);
            }
            tell!("done: {}", step.command());
            if step == Step::ReplaceUnlockKey {
                tell!("the new unlock key has replaced all earlier ones: pass it from now on");
            }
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
    fn of(view: &View, store: Store, what: Leaked, at: Time, node: Option<&str>) -> Result<Self> {
        let leak = leak(what, node, view.identity.node_id())?;
        let found = view.assess_leak(&store, &leak, at).map_err(|failure| match failure {
            Failure::Library(Error::Misuse(Misuse::State(why))) => {
                let (begun, now) = (begun(view).unwrap_or_default(), Time::now());
                refused(&match (begun..=now).contains(&at) {
                    true => format!("{why}: check --what, --at and --node"),
                    false => format!("{why}: give --at a time from {begun} to {now}"),
                })
            }
            other => other,
        })?;
        let mut plan = Self::default();
        let ends = found.iter().any(|it| matches!(it, LeakFinding::Period { until: Some(_), .. }));
        let mut nodes = deliveries::due(view, &leak, &found)?;
        let removal = versions::removal(&view.cluster, &found);
        found.into_iter().for_each(|found| plan.add(found, &mut nodes));
        if !plan.unseen.is_empty() {
            tell!(
                "if audit history is missing, the plan cannot name secrets or versions that were removed in that time"
            );
        }
        plan.commands.extend(nodes.iter().map(deliver).chain(removal));
        let methods = view.methods()?;
        if plan.steps.contains(&Step::ReplaceUnlockKey) && !methods.is_empty() {
            tell!(
                "the plan removes all unlock methods: add again only those that are yours and have not leaked"
            );
            plan.commands.extend(methods.iter().map(add_again));
        }
        if !plan.commands.is_empty() || !plan.secrets.is_empty() || ends {
            // Nothing records a backup, so this step is listed even if it was taken.
            plan.commands.push("nodeseal backup FILE".to_owned());
        }
        // These steps take the place of an interrupted change. All others are refused until that is finished.
        if view.awaits_new_key
            && !matches!(plan.steps.first(), Some(Step::Lock | Step::ReplaceUnlockKey))
        {
            plan.commands.insert(0, CONFIRM.to_owned());
        }
        if ends && what == Leaked::Node {
            plan.opens += "; if it may have leaked after that, plan again with a later --at";
        }
        if view.failed_unlocks()? > 0 {
            plan.unseen.push(
                "failed unlocks that are not in the audit file yet: the next change adds them"
                    .to_owned(),
            );
        }
        Ok(plan)
    }

    /// `nodes` are those that still need a delivery.
    fn add(&mut self, found: LeakFinding, nodes: &mut BTreeSet<NodeId>) {
        let command = match found {
            LeakFinding::Opens(opens) => return self.opens = opens,
            LeakFinding::Period { .. } => return,
            LeakFinding::Secret { name, version, .. } => {
                return self.secrets.entry(name).or_default().push(version);
            }
            LeakFinding::Unseen(what) => return self.unseen.push(what),
            LeakFinding::Lock => self.step(Step::Lock),
            LeakFinding::DeclareLeak => self.step(Step::ReplaceUnlockKey),
            LeakFinding::ReplacePayloadKey => self.step(Step::ReplacePayloadKey),
            LeakFinding::ReplaceRecoveryKey => "nodeseal recovery drop".to_owned(),
            LeakFinding::ConfirmUnlockKey => CONFIRM.to_owned(),
            LeakFinding::RotateUnlockKey => {
                self.commands.push("nodeseal unlock-key rotate --to FILE".to_owned());
                CONFIRM.to_owned()
            }
            LeakFinding::StopTask(task) => format!("nodeseal task stop {task}"),
            LeakFinding::RemoveNode(node) => {
                // This withdraws the secrets of its stopped tasks.
                self.commands.extend(nodes.take(&node).as_ref().map(deliver));
                format!("nodeseal node rm {node}")
            }
            LeakFinding::RotateSecret(name) => format!("nodeseal secret rotate {name} FILE"),
            LeakFinding::Unpin { service, secret, .. } => {
                format!(
                    "nodeseal service update {service} --secret-rm {secret} --secret-add SECRET"
                )
            }
            LeakFinding::RefreshTasks(name) => format!("nodeseal task refresh --service {name}"),
            other => return self.unseen.push(format!("{other:?}")),
        };
        self.commands.push(command);
    }

    /// Adds a step for `--do`, and returns its command.
    fn step(&mut self, step: Step) -> String {
        // `--to` takes one key.
        if !self.steps.contains(&Step::Lock) {
            self.steps.push(step);
        }
        step.command().to_owned()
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

/// Returns the time of the audit files' first line.
fn begun(view: &View) -> Option<Time> {
    let lines = view.history().ok()?;
    let times = lines.iter().filter_map(|line| {
        serde_json::from_str::<serde_json::Value>(line).ok()?["time"].as_str()?.parse().ok()
    });
    times.min()
}

fn deliver(node: &NodeId) -> String {
    format!("nodeseal deliver --node {node} --dir DIR")
}

/// Only the operator knows which methods have leaked, so this step does not run as it is printed.
fn add_again(Method { name, kind, .. }: &Method) -> String {
    let method = match *kind {
        PASSPHRASE => "passphrase --new-passphrase-file FILE".to_owned(),
        method::UNKNOWN => format!("KIND --name {name} OPTIONS"),
        kind => format!("{kind} --name {name} OPTIONS"),
    };
    format!("nodeseal unlock-method add {method}")
}

fn leak(what: Leaked, node: Option<&str>, own: &NodeId) -> Result<Leak> {
    Ok(match (what, node.filter(|node| *node != own.as_str())) {
        (Leaked::Node, Some(node)) => Leak::Node(NodeId::new(node).map_err(|_| {
            refused(&format!(
                "the store has no record of node {node}: check the name with `node ls`"
            ))
        })?),
        (_, Some(_)) => {
            let why = "only the store's own node has keys: use --what node, or omit --node";
            return Err(refused(why));
        }
        (Leaked::Node, None) => Leak::Node(own.clone()),
        (Leaked::UnlockKey, None) => Leak::UnlockKey,
        (Leaked::RecoveryKey, None) => Leak::RecoveryKey,
        (Leaked::KeyFile, None) => Leak::KeyFile,
        (Leaked::Disk, None) => Leak::Disk,
        (Leaked::Backup, None) => Leak::Backup,
    })
}

impl Step {
    const fn command(self) -> &'static str {
        match self {
            Self::Lock => "nodeseal lock --to FILE",
            Self::ReplaceUnlockKey => "nodeseal unlock-key rotate --leaked --to FILE",
            Self::ReplacePayloadKey => "nodeseal payload-key rotate --leaked",
        }
    }

    /// Performs the step. An interrupted unlock key change must first be finished with the key that it wrote.
    fn take(
        self,
        data: &Data,
        key: &mut Option<Rc<Key>>,
        to: Option<Target<'_>>,
    ) -> Result<ExitCode> {
        let revokes = self == Self::ReplaceUnlockKey;
        if revokes && key.as_deref().is_some_and(Key::is_method) {
            *key = data.allowing(Allowed::None).unlock_key()?.map(Rc::new);
        }
        let change = if revokes { KeyChange::Revokes } else { KeyChange::Waits };
        within(Session::open_keeping(data, key.clone(), change)?, |session| match self {
            Self::Lock => keys::lock(session, required(to)?),
            Self::ReplaceUnlockKey => keys::rotate(session, required(to)?, true),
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
