//! The `swarm doctor` and `swarm clean` commands.

use core::fmt::Write as _;
use std::process::ExitCode;

use nodeseal::console::Shown;
use nodeseal::swarm::{
    Diagnosis, FileDiagnosis, Finding, FindingKind, Health, Leftover, RecordReport,
};
use nodeseal::{Error, ErrorKind};

use super::findings;
use super::progress::Work;
use crate::args::State;
use crate::fail::{CORRUPTED, KEY, Result};
use crate::stdio;

pub(crate) fn doctor(state: &State, records: bool, json: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    let found = work.open(state, key.as_ref())?.diagnose()?;
    work.end();
    if json {
        stdio::write_json(&found)?;
    } else {
        stdio::write_out(text(&found, records).as_bytes())?;
    }
    match &found.inspection.key_error {
        None => {}
        Some(Error::KeyRequired) => {
            tell!(
                "nothing was decrypted: pass the unlock key with --unlock-key-file for a full \
                 report"
            );
        }
        Some(error) => tell!("{error}"),
    }
    Ok(match &found.inspection.key_error {
        Some(error) if !matches!(error, Error::KeyRequired) && error.kind() == ErrorKind::Key => {
            ExitCode::from(KEY)
        }
        _ if !found.is_healthy() => ExitCode::from(CORRUPTED),
        _ => ExitCode::SUCCESS,
    })
}

fn text(found: &Diagnosis, records: bool) -> String {
    let mut text = String::new();
    let erased = |one: &&Finding| one.kind == FindingKind::HarmfulStart;
    for finding in found.inspection.findings.iter().filter(erased) {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{}", Shown(finding));
    }
    for file in &found.files {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{:<12} {}", status(file.status), Shown(file.path.display()));
        if let Some(why) = &file.text {
            let _ = writeln!(text, "             {}", Shown(why));
        }
        counts(&mut text, file);
        let wrong = |record: &&RecordReport| records || record.status >= Health::Leftover;
        for one in file.records.iter().filter(wrong) {
            let index = one.index.map_or_else(String::new, |index| format!(" {index}"));
            let why =
                one.text.as_deref().map_or_else(String::new, |why| format!(": {}", Shown(why)));
            let (offset, kind) = (one.offset, one.kind);
            let status = status(one.status);
            let _ = writeln!(text, "  {status:<12} {kind}{index} at {offset}{why}");
        }
    }
    let lost = found.inspection.findings.iter().filter(|finding| finding.loss.is_some());
    for line in findings::lines(lost) {
        let _ = writeln!(text, "{}", Shown(line));
    }
    text
}

/// Counts the records of a segment by their status.
fn counts(text: &mut String, file: &FileDiagnosis) {
    let mut seen: Vec<(Health, usize)> = Vec::new();
    for record in &file.records {
        match seen.iter_mut().find(|(status, _)| *status == record.status) {
            Some((_, count)) => *count += 1,
            None => seen.push((record.status, 1)),
        }
    }
    if !seen.is_empty() {
        seen.sort_unstable();
        let parts: Vec<_> =
            seen.into_iter().map(|(one, count)| format!("{count} {}", status(one))).collect();
        let _ = writeln!(text, "             records: {}", parts.join(", "));
    }
}

fn status(status: Health) -> &'static str {
    match status {
        Health::Good => "good",
        Health::Replaced => "replaced",
        Health::Sealed => "sealed",
        Health::Leftover => "leftover",
        Health::Foreign => "foreign",
        Health::Expired => "expired",
        Health::Truncated => "truncated",
        Health::OutOfChain => "out of chain",
        Health::WrongKey => "wrong key",
        Health::Corrupted => "corrupted",
        Health::Missing => "missing",
        _ => "unknown",
    }
}

pub(crate) fn clean(state: &State, remove: bool) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    let directory = work.open(state, key.as_ref())?;
    let plan = directory.clean()?;
    work.end();
    let verb = if remove { "remove" } else { "would remove" };
    for Leftover { path, size, kept, .. } in plan.report() {
        match kept {
            None => say!("{verb:<12} {} ({size} bytes)", path.display())?,
            Some(why) => say!("keep         {} ({size} bytes): {why}", path.display())?,
        }
    }
    let removes_some = remove && plan.report().iter().any(|one| one.kept.is_none());
    if remove {
        plan.apply()?;
    }
    if removes_some {
        tell!(
            "the removed files were overwritten first, on a best-effort basis: treat anything \
             they held in plaintext as exposed"
        );
    }
    Ok(ExitCode::SUCCESS)
}
