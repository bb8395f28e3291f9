//! The `swarm compare` command: finds the manager to recover a cluster from.

use core::fmt::Write as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nodeseal::console::Shown;
use nodeseal::swarm::objects::SwarmObjectKind;
use nodeseal::swarm::{Directory, FindingKind, ManagerState};

use crate::fail::{CORRUPTED, Failure, Result};
use crate::stdio;

/// The term and index of the last entry, as in an election. A complete state breaks a tie.
type Reach = (u64, u64, bool);

/// The maximum number of objects named in each list of differences.
const NAMED: usize = 10;

struct Manager<'a> {
    dir: &'a Path,
    /// The file with its unlock key.
    key_file: Option<&'a Path>,
    directory: Directory,
    state: ManagerState,
}

impl Manager<'_> {
    fn reach(&self) -> Reach {
        let raft = &self.state.raft;
        let last =
            raft.last_index.into_iter().chain(raft.snapshots.iter().filter_map(|it| it.index));
        (raft.last_term.unwrap_or(0), last.max().unwrap_or(0), self.state.is_complete())
    }

    /// Secrets and services by kind and id, with their names.
    fn objects(&self) -> Named<'_> {
        let objects = &self.state.objects;
        let secrets = objects.secrets.values().map(|one| &one.facts);
        let secrets = secrets.map(|one| ((SwarmObjectKind::Secret, &*one.id), &*one.name));
        let services = objects.services.values();
        secrets
            .chain(services.map(|one| ((SwarmObjectKind::Service, &*one.id), &*one.name)))
            .collect()
    }

    fn notes(&self) -> Vec<&'static str> {
        let has = |kind| self.state.findings.iter().any(|finding| finding.kind == kind);
        let notes = [
            (!self.state.is_complete(), "some data is lost"),
            (has(FindingKind::LogBehind), "its log was truncated or rolled back"),
            (
                has(FindingKind::KekVersionAhead) || has(FindingKind::UnlockKeyAhead),
                "its log is older than its unlock key: it was rolled back, or lags behind",
            ),
            (has(FindingKind::UnlockKeyBehind), "its unlock key is older than its store's"),
        ];
        notes.into_iter().filter(|(is_so, _)| *is_so).map(|(_, note)| note).collect()
    }
}

pub(super) fn run(dirs: &[PathBuf], key_files: &[PathBuf]) -> Result<ExitCode> {
    let keys = key_files.iter().map(|file| stdio::unlock_key(file)).collect::<Result<Vec<_>>>()?;
    let keys: Vec<_> = keys.iter().collect();
    let (mut managers, mut code) = (Vec::new(), ExitCode::SUCCESS);
    for dir in dirs {
        let opened = super::open::open_with(dir, &keys);
        match opened.and_then(|(directory, key)| Ok((directory.state()?, directory, key))) {
            Ok((state, directory, key)) => {
                let key_file = key_files.get(key).map(PathBuf::as_path);
                managers.push(Manager { dir, key_file, directory, state });
            }
            // The other managers can still be compared.
            Err(error) => {
                let failure = Failure::from(error);
                tell!("{}: {failure}", dir.display());
                code = failure.code();
            }
        }
    }
    managers.sort_by_key(|manager| core::cmp::Reverse(manager.reach()));
    let Some(newest) = managers.first() else { return Ok(code) };
    let clusters: BTreeSet<&str> =
        managers.iter().flat_map(|one| one.state.objects.clusters.keys()).map(|id| &**id).collect();
    if clusters.len() > 1 {
        return Err(Failure::Refused(
            "the directories belong to different clusters: pass the managers of one cluster"
                .to_owned(),
        ));
    }
    let known = newest.objects();
    let mut text = String::new();
    for manager in &managers {
        let ((term, last, _), raft) = (manager.reach(), &manager.state.raft);
        let commit = raft.hard_state.map_or(0, |state| state.commit);
        let node = Shown(raft.member.as_ref().map_or("?", |member| &*member.node_id));
        let count = manager.state.objects.secrets.len();
        // Writing to a string does not fail.
        let _ = writeln!(text, "{}", Shown(manager.dir.display()));
        let _ = writeln!(
            text,
            "  node {node}, last entry {last} of term {term}, committed {commit}, {count} secrets"
        );
        // With a single key, this line would add nothing.
        if let [_, _, ..] = key_files
            && let Some(file) = manager.key_file
        {
            let _ = writeln!(text, "  opens with the unlock key in {}", Shown(file.display()));
        }
        for note in manager.notes() {
            let _ = writeln!(text, "  {note}");
        }
        if raft.uncommitted > 0 {
            for change in uncommitted(&manager.directory, commit) {
                let _ = writeln!(text, "  perhaps committed: {}", Shown(change));
            }
        }
        let objects = manager.objects();
        difference(&mut text, "only here", &objects, &known);
        difference(&mut text, "not here", &known, &objects);
    }
    let unread = dirs.len() - managers.len();
    let of = if unread > 0 { " of those that could be read" } else { "" };
    let _ = writeln!(text, "the newest{of} is {}", Shown(newest.dir.display()));
    stdio::write_out(text.as_bytes())?;
    if unread > 0 {
        tell!(
            "{unread} of the directories could not be read and may be newer: change nothing \
             until all can be read (repeat --unlock-key-file to pass several keys)"
        );
        return Ok(code);
    }
    if newest.state.is_complete() {
        tell!(
            "if the quorum is lost, run `swarm force-new-cluster` on the newest manager, then \
             have the others rejoin"
        );
        return Ok(code);
    }
    tell!(
        "the newest manager has lost data: run `swarm salvage` on it, and pass the others to \
         --with"
    );
    Ok(ExitCode::from(CORRUPTED))
}

type Named<'a> = BTreeMap<(SwarmObjectKind, &'a str), &'a str>;

/// Lists the objects that are in `one` but not in `other`.
fn difference(text: &mut String, said: &str, one: &Named<'_>, other: &Named<'_>) {
    let mut missing = one.iter().filter(|(id, _)| !other.contains_key(*id));
    for ((kind, id), name) in missing.by_ref().take(NAMED) {
        // Writing to a string does not fail.
        let _ = writeln!(text, "  {said}: {kind} {} ({})", Shown(name), Shown(id));
    }
    let more = missing.count();
    if more > 0 {
        let _ = writeln!(text, "  {said}: {more} more");
    }
}

/// Returns the changes in entries that the node does not know to be committed.
fn uncommitted(directory: &Directory, commit: u64) -> Vec<String> {
    let listing = directory.log(commit + 1..=u64::MAX).unwrap_or_default();
    listing
        .entries
        .into_iter()
        .filter(|entry| entry.counts)
        .flat_map(|entry| entry.changes)
        .collect()
}
