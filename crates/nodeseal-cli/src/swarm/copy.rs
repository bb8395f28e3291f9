//! The commands that create a new directory and leave the source unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nodeseal::UnlockKey;
use nodeseal::keyring::KeyFileInspection;
use nodeseal::swarm::objects::SwarmObjectKind;
use nodeseal::swarm::{Directory, Migrated, Severity};
use nodeseal::upgrade::import_swarm_export;

use super::destination::Destination;
use super::findings;
use super::progress::Work;
use crate::args::State;
use crate::fail::{CORRUPTED, Failure, Result};
use crate::stdio;

/// Refuses a destination inside the source directory.
fn apart(dir: &Path, to: &Path) -> Result<()> {
    let above = to.parent().filter(|above| !above.as_os_str().is_empty());
    let above = above.unwrap_or(Path::new(".")).canonicalize();
    if above.ok().zip(dir.canonicalize().ok()).is_some_and(|(above, dir)| above.starts_with(dir)) {
        return Err(Failure::Refused(format!(
            "{} is inside {}: choose a destination outside it",
            to.display(),
            dir.display()
        )));
    }
    Ok(())
}

/// Prints the `chown` that the new directory needs: a rootless dockerd cannot read files that root created.
fn owner(from: &Path, to: &Path) {
    let of = |dir: &Path| fs::metadata(dir).map(|found| (found.uid(), found.gid())).ok();
    if let Some((uid, gid)) = of(from).filter(|owner| of(to).is_some_and(|new| new != *owner)) {
        tell!(
            "before you start dockerd from the new directory, run: chown -R {uid}:{gid} {}",
            to.display()
        );
    }
}

/// Salvages a manager, filling gaps from other managers' directories, which may have their own unlock keys.
pub(crate) fn salvage(
    state: &State,
    to: &Path,
    (with, their_keys): (&[PathBuf], &[PathBuf]),
    dry_run: bool,
) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let theirs =
        their_keys.iter().map(|file| stdio::unlock_key(file)).collect::<Result<Vec<_>>>()?;
    let keys: Vec<_> = theirs.iter().chain(&key).collect();
    let mut others = Vec::new();
    for dir in with {
        apart(dir, to)?;
        match super::open::open_with(dir, &keys) {
            Ok((other, _)) => others.push(other),
            // The remaining directories are still useful.
            Err(error) => tell!("skipping {}: {error}", dir.display()),
        }
    }
    let work = Work::new(state);
    work.phase("reading the intact data");
    apart(&state.state_dir, to)?;
    let directory = work.open(state, key.as_ref())?;
    let new = Destination::of(to)?;
    let salvage = directory.salvage(new.path(), &others)?;
    work.end();
    let report = salvage.report();
    for line in findings::lines(&report.findings) {
        say!("{line}")?;
    }
    for note in &report.notes {
        say!("note: {note}")?;
    }
    let whole = report.losses().next().is_none() && report.startable;
    let mut is_healthy = true;
    if dry_run {
        objects("would save", &report.objects)?;
    } else {
        let work = Work::new(state);
        work.phase("writing the new directory");
        let report = salvage.apply()?;
        work.end();
        new.finish()?;
        objects("saved", &report.objects)?;
        say!("written to {}", to.display())?;
        owner(&state.state_dir, to);
        is_healthy = passes_doctor(to, key.as_ref())?;
    }
    if whole {
        return Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::from(CORRUPTED) });
    }
    tell!(
        "the state is NOT complete: review the losses above; if you have other managers or \
         older copies, pass them to --with"
    );
    Ok(ExitCode::from(CORRUPTED))
}

/// Checks the result of a salvage, and reports what is wrong with it.
fn passes_doctor(dir: &Path, key: Option<&UnlockKey>) -> Result<bool> {
    let found = Directory::open(dir, key)?.diagnose()?;
    if !found.is_healthy() {
        let errors = found.inspection.findings.iter().filter(|it| it.severity == Severity::Error);
        findings::lines(errors).iter().for_each(|line| tell!("in the new directory: {line}"));
        tell!("the new directory does NOT pass `swarm doctor`: mend it before you start dockerd");
    }
    Ok(found.is_healthy())
}

pub(crate) fn redact(state: &State, to: &Path, dry_run: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    work.phase("copying without payloads and keys");
    apart(&state.state_dir, to)?;
    let directory = work.open(state, key.as_ref())?;
    let new = Destination::of(to)?;
    let plan = directory.redact(new.path())?;
    let done = if dry_run { plan.report().clone() } else { plan.apply()? };
    work.end();
    if !dry_run {
        new.finish()?;
    }
    let would = if dry_run { "would have " } else { "" };
    say!("{would}redacted {} entries and snapshots", done.redacted)?;
    if done.replaced > 0 {
        say!("{would}replaced {} that do not open", done.replaced)?;
    }
    if done.left_out > 0 {
        say!("{would}left out {} corrupted ranges", done.left_out)?;
    }
    say!("the copy still contains names, the keys of labels, host names and addresses")?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn export(state: &State, to: &Path, dry_run: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    work.phase("reading log and snapshots");
    apart(&state.state_dir, to)?;
    let directory = work.open(state, key.as_ref())?;
    let new = Destination::of(to)?;
    let plan = directory.export(new.path())?;
    if dry_run {
        work.end();
        migrated("would export", plan.report())?;
        return Ok(ExitCode::SUCCESS);
    }
    work.phase("writing the native keyring and store");
    let done = plan.apply()?;
    work.end();
    new.finish()?;
    migrated("exported", &done)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn import(from: &Path, state: &State, dry_run: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let (work, to) = (Work::new(state), &state.state_dir);
    work.phase(if dry_run { "reading the store" } else { "writing the manager's directory" });
    let new = Destination::of(to)?;
    let plan = import_swarm_export(work.at(from), new.path(), key.as_ref())?;
    let done = if dry_run { plan.report().clone() } else { plan.apply()? };
    work.end();
    if !dry_run {
        new.finish()?;
    }
    if let Err(damage) = KeyFileInspection::read(from.join("node.keys"))
        && !matches!(damage, nodeseal::Error::EarlierRelease { .. })
    {
        tell!("the key file's spare was read instead: {damage}");
    }
    migrated(if dry_run { "would import" } else { "imported" }, &done)?;
    Ok(ExitCode::SUCCESS)
}

fn migrated(verb: &str, done: &Migrated) -> Result<()> {
    objects(verb, &done.objects)?;
    if let Some(index) = done.snapshot {
        say!("snapshot up to entry {index}")?;
    }
    say!("{} entries, the last is {}", done.entries, done.last_index)?;
    say!("locked: {}", if done.locked { "yes" } else { "NO" })
}

fn objects(verb: &str, counts: &BTreeMap<SwarmObjectKind, usize>) -> Result<()> {
    let parts: Vec<_> = counts.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    say!("{verb}: {}", parts.join(", "))
}
