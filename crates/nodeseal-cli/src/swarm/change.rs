//! The commands that change a directory.

use core::fmt::Write as _;
use core::net::SocketAddr;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use nodeseal::console::Shown;
use nodeseal::swarm::{
    ChangeReport, ChangeStage, Directory, Finding, FindingKind, ManagerChange, Severity,
};
use nodeseal::{Protection, Rekey, UnlockKey};

use super::progress::Work;
use super::which_key::{after_failure, is_about_key, tell_keys};
use crate::args::{Changing, NewKey};
use crate::fail::{CORRUPTED, Failure, Result};
use crate::new_key::{Home, Target};
use crate::stdio;

/// A change, without its key.
#[derive(Clone, Copy)]
pub(crate) enum What {
    FinishRotation,
    Repair,
    RotateDek,
    AutolockOff,
    ForceNewCluster(Option<SocketAddr>),
    Lock,
    RotateUnlockKey(Rekey),
}

impl What {
    fn with(self, key: &UnlockKey) -> ManagerChange<'_> {
        match self {
            Self::FinishRotation => ManagerChange::FinishRotation,
            Self::Repair => ManagerChange::Repair,
            Self::RotateDek => ManagerChange::RotateDek,
            Self::AutolockOff => ManagerChange::AutolockOff,
            Self::ForceNewCluster(address) => ManagerChange::ForceNewCluster { address },
            Self::Lock => ManagerChange::Lock { new: key },
            Self::RotateUnlockKey(rekey) => ManagerChange::RotateUnlockKey { new: key, rekey },
        }
    }
}

/// Makes a change; `to` says where its new unlock key goes or comes from, if it has one.
pub(crate) fn run(of: &Changing, what: What, to: Option<&NewKey>) -> Result<ExitCode> {
    let old = super::open::unlock_key(&of.state)?;
    let given = to.and_then(|to| to.to_unlock_key_file.as_deref());
    let new = match given {
        Some(path) => stdio::new_unlock_key(path)?,
        None => UnlockKey::generate()?,
    };
    let work = Work::new(&of.state);
    let made = to.filter(|_| given.is_none());
    let file = made.and_then(|to| to.new_unlock_key_file.as_deref());
    // An interrupted attempt may have written it.
    let saved = file.filter(|it| it.is_file()).and_then(|it| stdio::unlock_key(it).ok());
    let other = given.map(|path| (path, &new)).or(file.zip(saved.as_ref()));
    let plan = match work.open(&of.state, old.as_ref()).and_then(|it| it.change(what.with(&new))) {
        Err(error) if other.is_some() || is_about_key(&error) => {
            work.end();
            tell_keys(of, old.as_ref(), other);
            return Err(error.into());
        }
        plan => plan?,
    };
    let target = made
        .map(|to| Target::of(file, to.new_unlock_key_command.as_deref()).unwrap_or(Target::Output));
    if let Some(kept) = target.or(given.filter(|it| *it != Path::new("-")).map(Target::File)) {
        kept.check(Home::Dir(&of.state.state_dir))?;
    }
    if let Some(Target::File(file)) = target
        && file.symlink_metadata().is_ok()
    {
        work.end();
        tell_keys(of, old.as_ref(), other);
        return Err(Failure::Refused(format!(
            "{} already exists, so this command did NOT change the unlock key: choose another file",
            file.display()
        )));
    }
    if of.dry_run {
        work.end();
        stdio::write_out(text(plan.report(), true).as_bytes())?;
        warn(plan.report());
        return Ok(ExitCode::SUCCESS);
    }
    // Hand over the new key before anything changes.
    target.map_or(Ok(()), |target| target.write(&new.to_text()))?;
    let done = plan.apply_with(&mut |progress| tell(&work, progress));
    work.end();
    if done.is_err() {
        after_failure(of, old.as_ref(), to.map(|_| &new), file);
    }
    let report = done?;
    let text = text(&report, false);
    // The change has been applied even if a write fails. An error would suggest discarding the new key.
    let has_key = matches!(target, Some(Target::Output));
    if has_key || stdio::write_out(text.as_bytes()).is_err() {
        let _ = std::io::stderr().write_all(text.as_bytes());
    }
    warn(&report);
    tell_losses(what, &report);
    if matches!(what, What::FinishRotation) {
        tell_keys(of, old.as_ref(), None);
    }
    Ok(if matches!(what, What::Repair) { left(of, old.as_ref())? } else { ExitCode::SUCCESS })
}

/// Reports the problems that still keep dockerd from starting after a repair.
fn left(of: &Changing, key: Option<&UnlockKey>) -> Result<ExitCode> {
    let found = Directory::open(&*of.state.state_dir, key)?.inspect()?.findings;
    let left: Vec<_> = found.iter().filter(|one| one.severity == Severity::Error).collect();
    left.iter().for_each(|finding| tell!("not repaired: {finding}"));
    if left.iter().any(|finding| finding.loss.is_some()) {
        tell!("data is lost: run `swarm salvage --to NEW` to copy the rest to a new directory");
    }
    Ok(if left.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(CORRUPTED) })
}

fn tell(work: &Work, progress: ChangeStage) {
    match progress {
        ChangeStage::Reading => work.phase("reading log and snapshots"),
        ChangeStage::Sealing { bytes } => work.phase(&format!("sealing {bytes} bytes of state")),
        ChangeStage::KeyFile => work.phase("replacing the key file"),
        ChangeStage::Replacing => work.phase("replacing log and snapshots"),
        _ => {}
    }
}

/// Warns about findings from before the change.
fn warn(report: &ChangeReport) {
    // Data under retired keys disappears with the replaced files.
    let told =
        |one: &&Finding| one.severity != Severity::Note && one.kind != FindingKind::RetiredKey;
    for finding in report.findings.iter().filter(told) {
        tell!("found before the change: {finding}");
    }
}

/// Says what the change has taken away for good.
fn tell_losses(what: What, report: &ChangeReport) {
    if !report.replaced.is_empty() {
        tell!(
            "replaced the log and the snapshots for good: only the latest state is left, and an \
             earlier manifest no longer fits"
        );
    }
    match what {
        What::RotateUnlockKey(_) => tell!(
            "the old unlock key no longer opens the manager: keep it for earlier copies of the directory"
        ),
        What::AutolockOff => {
            tell!(
                "removed the unlock key for good: anyone who can read the files has every secret"
            );
        }
        _ => {}
    }
    if !report.members_removed.is_empty() {
        tell!("removed the other managers for good: never start them alongside this one");
    }
}

fn text(report: &ChangeReport, planned: bool) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &dyn core::fmt::Display| {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{name:<14} {}", Shown(value));
    };
    let files = [&report.replaced, &report.start_files, &report.leftovers];
    let nothing = files.iter().all(|files| files.is_empty()) && !report.restores_certificate;
    let change = match (planned, nothing) {
        (true, _) => "planned only: nothing was changed",
        (false, true) => "none: there was nothing to do",
        (false, false) => "done",
    };
    line("change", &change);
    if report.restores_certificate {
        line("certificate", &"replaced: it was missing, expired or not signed by the CA");
    }
    for path in &report.start_files {
        let done = if path.ends_with("state.json") { "removed" } else { "recreated" };
        line(done, &path.display());
        if path.ends_with("docker-state.json") {
            line(
                "listens on",
                &"all addresses: to listen on only one, set ListenAddr in that file",
            );
        }
    }
    for path in &report.leftovers {
        line("removed", &format_args!("{}, which a crash left half-written", path.display()));
    }
    if report.finishes_rotation {
        line("rotation", &"finishes an interrupted rotation");
    }
    if report.finishes_unlock_key {
        line(
            "unlock key",
            &"finishes an interrupted change: the cluster adopts the key file's unlock key; if that \
              key was retired, `rotate-unlock-key` before dockerd starts",
        );
    }
    line("new DEK", &if report.new_dek { "yes" } else { "no" });
    let locked = match report.protection {
        Protection::Clear => "NO",
        _ => "yes",
    };
    line("locked", &locked);
    line("kek-version", &report.kek_version);
    line("snapshot", &format_args!("up to entry {}", report.snapshot_index));
    for (kind, count) in &report.objects {
        line(&kind.to_string(), count);
    }
    for member in &report.members_removed {
        line("removed", &format_args!("member {} at {}", member.node_id, member.address));
    }
    if report.entries_committed > 0 {
        line("now committed", &format_args!("{} uncommitted entries", report.entries_committed));
    }
    for change in &report.changes_committed {
        line("now committed", change);
    }
    for path in &report.replaced {
        line("replaced", &path.display());
    }
    text
}
