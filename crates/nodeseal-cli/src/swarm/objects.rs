//! The `swarm objects`, `config`, `log` and `ca` commands.

use core::fmt::Write as _;
use std::process::ExitCode;

use nodeseal::console::Shown;
use nodeseal::swarm::Listing;
use nodeseal::swarm::objects::SwarmObjectKind;
use serde_json::Value;

use super::findings;
use super::progress::Work;
use crate::args::State;
use crate::fail::{CORRUPTED, Failure, Result};
use crate::stdio;

pub(super) fn objects(
    kind: SwarmObjectKind,
    wanted: Option<&str>,
    state: &State,
    json: bool,
) -> Result<ExitCode> {
    let (key, work) = (super::open::unlock_key(state)?, Work::new(state));
    let mut table = work.open(state, key.as_ref())?.table(kind)?;
    work.end();
    if let Some(wanted) = wanted {
        table.objects.retain(|one| one.id == wanted || one.name == wanted);
    }
    if json {
        let objects = table.objects.iter().map(|one| parsed(&one.json));
        stdio::write_json(&objects.collect::<Result<Vec<_>>>()?)?;
    } else {
        let mut text = String::new();
        for one in &table.objects {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{}  {}", Shown(&one.id), Shown(&one.name));
        }
        stdio::write_out(text.as_bytes())?;
    }
    let code = findings::losses(&table.findings);
    match wanted {
        Some(wanted) if table.objects.is_empty() && code == ExitCode::SUCCESS => {
            Err(Failure::Refused(format!(
                "there is no {kind} {wanted:?}: pass a name or a whole ID from `swarm objects {kind}`"
            )))
        }
        _ => Ok(code),
    }
}

pub(super) fn config(name: &str, state: &State) -> Result<ExitCode> {
    let (key, work) = (super::open::unlock_key(state)?, Work::new(state));
    let directory = work.open(state, key.as_ref())?;
    let (payload, findings) = directory.config(name)?;
    // Only a lost removal leaves two with one name, so an intact log is read once.
    let has_namesakes = findings.iter().any(|finding| finding.loss.is_some())
        && directory
            .table(SwarmObjectKind::Config)
            .is_ok_and(|table| table.objects.iter().filter(|one| one.name == name).count() > 1);
    work.end();
    if has_namesakes {
        tell!(
            "several configs have this name, so this is the newest: `swarm objects config` lists them"
        );
    }
    // The config may be in the lost data.
    if payload.is_none() && findings::losses(&findings) != ExitCode::SUCCESS {
        tell!(
            "there is no config {name:?} in the readable data: try another manager or an older copy"
        );
        return Ok(ExitCode::from(CORRUPTED));
    }
    let payload = payload.ok_or_else(|| {
        Failure::Refused(format!(
            "there is no config {name:?}: pass a name or a whole ID from `swarm objects config`"
        ))
    })?;
    stdio::write_out(payload.expose())?;
    Ok(findings::losses(&findings))
}

pub(super) fn log(
    state: &State,
    (from, to): (u64, u64),
    redact: bool,
    json: bool,
) -> Result<ExitCode> {
    let (key, work) = (super::open::unlock_key(state)?, Work::new(state));
    let Listing { mut entries, findings, .. } = work.open(state, key.as_ref())?.log(from..=to)?;
    work.end();
    if redact {
        for change in entries.iter_mut().flat_map(|entry| &mut entry.changes) {
            // The verb and the kind.
            let end = change.match_indices(' ').nth(1).map_or(change.len(), |(at, _)| at);
            change.truncate(end);
        }
    }
    if json {
        stdio::write_json(&entries)?;
        return Ok(findings::losses(&findings));
    }
    let mut text = String::new();
    for entry in &entries {
        let what = match &*entry.changes {
            _ if !entry.readable => "cannot be read".to_owned(),
            [] => "nothing".to_owned(),
            changes => changes.join(", "),
        };
        let replaced =
            if entry.counts || !entry.readable { "" } else { " (replaced, or in the snapshot)" };
        let _ =
            writeln!(text, "{:>8}  term {:<4} {}{replaced}", entry.index, entry.term, Shown(what));
    }
    stdio::write_out(text.as_bytes())?;
    Ok(findings::losses(&findings))
}

pub(super) fn ca(state: &State) -> Result<ExitCode> {
    let state = super::open::read(state)?;
    let code = findings::losses(&state.findings);
    let Some(cluster) = state.objects.clusters.values().next().map(|one| &one.facts) else {
        tell!("the store has no cluster object: run `swarm doctor` to look for corruption");
        return Ok(ExitCode::from(CORRUPTED));
    };
    for line in cluster.root_ca_certificate.lines() {
        say!("{line}")?;
    }
    match cluster.cannot_sign() {
        None => tell!("the CA key is in the store: `renew-certificate` can sign with it"),
        Some(why) => tell!("`renew-certificate` cannot sign with this CA: {why}"),
    }
    if cluster.root_ca_rotates {
        tell!("the CA is being rotated");
    }
    if cluster.certificate_seconds > 0 {
        tell!("node certificates are valid for {} hours", cluster.certificate_seconds / 3600);
    }
    Ok(code)
}

fn parsed(json: &str) -> Result<Value> {
    serde_json::from_str(json).map_err(stdio::not_json)
}
