//! The `swarm inspect` command.

use core::fmt::{self, Write as _};
use std::process::ExitCode;

use nodeseal::console::Shown;
use nodeseal::swarm::{FindingKind, KeyFacts, ManagerInspection, RaftFacts, Severity};
use nodeseal::{Error, ErrorKind};

use super::findings;
use super::progress::Work;
use crate::args::State;
use crate::fail::{CORRUPTED, KEY, Result};
use crate::stdio;

pub(crate) fn run(state: &State, json: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    let found = work.open(state, key.as_ref())?.inspect()?;
    work.end();
    if json {
        stdio::write_json(&found)?;
    } else {
        stdio::write_out(text(&found).as_bytes())?;
    }
    match &found.key_error {
        None => {}
        Some(Error::KeyRequired) => {
            tell!(
                "nothing was decrypted: pass the unlock key with --unlock-key-file for a full \
                 report"
            );
        }
        Some(error) => tell!("{error}"),
    }
    Ok(code(&found))
}

/// Returns the exit code. Omitting the key is not an error here: it only shortens the report.
fn code(found: &ManagerInspection) -> ExitCode {
    let damaged = found.findings.iter().any(|finding| finding.severity == Severity::Error);
    match &found.key_error {
        Some(error) if !matches!(error, Error::KeyRequired) && error.kind() == ErrorKind::Key => {
            ExitCode::from(KEY)
        }
        _ if damaged => ExitCode::from(CORRUPTED),
        _ => ExitCode::SUCCESS,
    }
}

fn text(found: &ManagerInspection) -> String {
    let mut text = Text::default();
    let (first, findings): (Vec<_>, Vec<_>) =
        found.findings.iter().partition(|one| one.kind == FindingKind::HarmfulStart);
    first.iter().for_each(|finding| text.line("finding", finding));
    if let Some(key) = &found.key {
        text.key(key);
    }
    text.raft(&found.raft);
    for (kind, count) in found.objects.iter().flatten() {
        text.line(&kind.to_string(), &count);
    }
    for line in findings::lines(findings) {
        text.line("finding", &line);
    }
    text.0
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn line(&mut self, name: &str, value: &dyn fmt::Display) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{name:<14} {}", Shown(value));
    }

    fn key(&mut self, key: &KeyFacts) {
        self.line("locked", &if key.locked { "yes" } else { "NO" });
        self.line("key form", &format_args!("{:?}", key.form));
        match key.kek_version {
            Some(version) => self.line("kek-version", &version),
            None => self.line("kek-version", &"unknown"),
        }
        let rotation = match (key.has_pending_dek, key.needs_rotation) {
            (false, false) => "none",
            (true, false) => "a pending DEK",
            (false, true) => "requested",
            (true, true) => "a pending DEK, and one more requested",
        };
        self.line("rotation", &rotation);
    }

    fn raft(&mut self, raft: &RaftFacts) {
        if let Some(member) = &raft.member {
            let who = format!("{} at {}", member.node_id, member.address);
            self.line("node", &format_args!("{who} (raft id {:x})", member.raft_id));
        }
        if let Some(state) = &raft.hard_state {
            let (term, commit) = (state.term, state.commit);
            self.line("raft", &format_args!("term {term}, committed up to {commit}"));
        }
        for segment in &raft.segments {
            self.line(
                "segment",
                &format_args!(
                    "{}: {} records, {} entries, {} of {} bytes used",
                    segment.name, segment.records, segment.entries, segment.used, segment.size
                ),
            );
        }
        for snapshot in &raft.snapshots {
            let used = if snapshot.used { ", used" } else { "" };
            let size = snapshot.size;
            match (snapshot.term, snapshot.index) {
                (Some(term), Some(index)) => self.line(
                    "snapshot",
                    &format_args!(
                        "{}: term {term}, index {index}, {size} bytes{used}",
                        snapshot.name
                    ),
                ),
                _ => self.line("snapshot", &format_args!("{}: {size} bytes", snapshot.name)),
            }
        }
        let algorithms: Vec<String> =
            raft.entries.by_algorithm.iter().map(|(name, n)| format!("{n} {name}")).collect();
        self.line("entries", &format_args!("{} ({})", raft.entries.total, algorithms.join(", ")));
        if raft.uncommitted > 0 {
            self.line("uncommitted", &raft.uncommitted);
        }
    }
}
