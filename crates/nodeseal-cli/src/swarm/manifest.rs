//! The `swarm manifest` and `swarm verify` commands.

use std::path::Path;
use std::process::ExitCode;

use nodeseal::swarm::Severity;
use nodeseal::upgrade::read_attestation;

use super::progress::Work;
use crate::args::State;
use crate::fail::{CORRUPTED, Failure, Result};
use crate::stdio;

/// Longest manifest that is read, in bytes.
const MAX: u64 = 64 << 20;

pub(crate) fn create(state: &State, to: &Path) -> Result<ExitCode> {
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    let manifest = work.open(state, key.as_ref())?.manifest()?;
    work.end();
    stdio::write_new(to, &[manifest.to_text().as_bytes()])?;
    say!("{} records in the manifest", manifest.records())?;
    if let Some(last) = manifest.last_index() {
        say!("up to entry {last}")?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn verify(state: &State, from: &Path, has_run: bool, json: bool) -> Result<ExitCode> {
    let text = match stdio::bounded(from, MAX) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            tell!("{} is not a manifest: {error}", from.display());
            return Ok(ExitCode::from(CORRUPTED));
        }
        text => text.map_err(Failure::io(from))?,
    };
    let manifest = read_attestation(&text)
        .inspect_err(|_| tell!("{} cannot be read as a manifest", from.display()))?;
    let key = super::open::unlock_key(state)?;
    let work = Work::new(state);
    let found = work.open(state, key.as_ref())?.verify(&manifest);
    work.end();
    let found = found.inspect_err(|error| {
        if matches!(error, nodeseal::Error::WrongKey) {
            tell!("if the unlock key is right, the manifest was made under other keys");
        }
    })?;
    if json {
        stdio::write_json(&found)?;
    } else {
        say!(
            "{} of {} records in the manifest are unchanged",
            found.unchanged,
            found.manifest_records
        )?;
        if let Some(last) = found.manifest_last_index {
            say!("the manifest ends with entry {last}")?;
        }
        if found.compacted > 0 {
            say!("{} were removed with segments that a snapshot covers", found.compacted)?;
        }
        say!("{} records were added since", found.added)?;
        for finding in found.findings.iter().filter(|one| one.severity < Severity::Error) {
            say!("{finding}")?;
        }
        for fault in found.faults() {
            say!("{fault}")?;
        }
    }
    if found.is_intact() {
        if has_run || (found.added, found.compacted) == (0, 0) {
            return Ok(ExitCode::SUCCESS);
        }
        tell!("if dockerd has run since the manifest was written, pass --dockerd-has-run");
    }
    tell!(
        "the directory does NOT match the manifest: review the differences before you start \
         dockerd"
    );
    Ok(ExitCode::from(CORRUPTED))
}
