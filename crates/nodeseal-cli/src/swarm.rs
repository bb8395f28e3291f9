//! The `swarm` commands: dispatch, secrets and certificate renewal.

mod change;
mod compare;
mod copy;
mod destination;
mod doctor;
mod findings;
mod inspect;
mod manifest;
mod objects;
mod open;
mod progress;
mod which_key;

use core::fmt::Write as _;
use std::process::ExitCode;

use change::What;
use nodeseal::console::Shown;
use nodeseal::swarm::objects::{Secret, Timestamp};
use nodeseal::swarm::{Finding, FindingKind, Severity};
use nodeseal::time::Time;
use nodeseal::{Error, Rekey};
use open::{read, unlock_key};
use progress::Work;
use serde::Serialize;

use crate::args::{Changing, State, Swarm};
use crate::fail::{CORRUPTED, Failure, Result};
use crate::stdio;

pub(crate) fn run(command: Swarm) -> Result<ExitCode> {
    act(command).map_err(|failure| match failure {
        Failure::Library(Error::Busy(path)) => Failure::Refused(format!(
            "{} is locked by another process (dockerd or nodeseal): stop dockerd first",
            path.display()
        )),
        other => other,
    })
}

fn act(command: Swarm) -> Result<ExitCode> {
    match command {
        Swarm::Inspect { state, json } => inspect::run(&state, json),
        Swarm::Secrets { state, json } => secrets(&state, json),
        // clap has already required `--reveal`.
        Swarm::Secret { name, state, reveal: _ } => secret(name, &state),
        Swarm::Objects { kind, object, state, json } => {
            objects::objects(kind, object.as_deref(), &state, json)
        }
        Swarm::Config { name, state, reveal: _ } => objects::config(&name, &state),
        Swarm::Log { state, from, to, redact, json } => {
            objects::log(&state, (from, to), redact, json)
        }
        Swarm::Ca { state } => objects::ca(&state),
        Swarm::Compare { dirs, unlock_key_file } => compare::run(&dirs, &unlock_key_file),
        Swarm::Doctor { state, records, json } => doctor::doctor(&state, records, json),
        Swarm::Clean { state, remove, dry_run: _ } => doctor::clean(&state, remove),
        Swarm::Manifest { state, to } => manifest::create(&state, &to),
        Swarm::Verify { state, manifest, exact: _, dockerd_has_run, json } => {
            manifest::verify(&state, &manifest, dockerd_has_run, json)
        }
        Swarm::Salvage { state, to, with, with_unlock_key_file, dry_run } => {
            copy::salvage(&state, &to, (&with, &with_unlock_key_file), dry_run)
        }
        Swarm::Redact { state, to, dry_run } => copy::redact(&state, &to, dry_run),
        Swarm::Export { state, to, dry_run } => copy::export(&state, &to, dry_run),
        Swarm::Import { from, state, dry_run } => copy::import(&from, &state, dry_run),
        Swarm::RotateUnlockKey { of, new, keep_dek } => {
            let rekey = if keep_dek { Rekey::KeepDek } else { Rekey::NewDek };
            change::run(&of, What::RotateUnlockKey(rekey), Some(&new))
        }
        Swarm::Repair { of } => change::run(&of, What::Repair, None),
        Swarm::RotateDek { of } => change::run(&of, What::RotateDek, None),
        Swarm::Lock { of, new } => change::run(&of, What::Lock, Some(&new)),
        Swarm::AutolockOff { of } => change::run(&of, What::AutolockOff, None),
        Swarm::FinishRotation { of } => change::run(&of, What::FinishRotation, None),
        Swarm::RenewCertificate { of } => renew_certificate(&of),
        Swarm::ForceNewCluster { of, advertise_addr } => {
            change::run(&of, What::ForceNewCluster(advertise_addr), None)
        }
    }
}

fn renew_certificate(Changing { state, dry_run }: &Changing) -> Result<ExitCode> {
    let (key, work) = (unlock_key(state)?, Work::new(state));
    let directory = work.open(state, key.as_ref())?;
    // With a wrong clock, the new certificate would be expired or not yet valid.
    let dated = |one: &&Finding| {
        one.kind == FindingKind::CertificateDates && one.severity == Severity::Error
    };
    for finding in directory.inspect()?.findings.iter().filter(dated) {
        let file = finding.location.file.as_deref();
        if file.is_some_and(|file| file.ends_with("swarm-root-ca.crt")) {
            return Err(Failure::Refused(finding.to_string()));
        }
        tell!("according to this machine's clock: {finding}");
    }
    let plan = directory.renew_certificate(Time::now())?;
    work.end();
    if *dry_run {
        say!("the certificate would be valid until {}", plan.report())?;
    } else {
        say!("the certificate is valid until {}", plan.apply()?)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A secret as `swarm secrets` lists it.
#[derive(Serialize)]
struct Listed<'a> {
    id: &'a str,
    name: &'a str,
    /// Only the keys, because some tools keep a hash of the payload in a value.
    labels: Vec<&'a String>,
    version: u64,
    created: String,
    updated: String,
    size: usize,
    /// The plugin that has the payload. The store then has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    driver: Option<&'a str>,
}

impl<'a> Listed<'a> {
    fn of(secret: &'a Secret) -> Self {
        let (facts, payload) = (&secret.facts, secret.payload.expose());
        Self {
            id: &facts.id,
            name: &facts.name,
            labels: facts.labels.keys().collect(),
            version: facts.meta.version,
            created: time(facts.meta.created),
            updated: time(facts.meta.updated),
            size: payload.len(),
            driver: facts.driver.as_ref().map(|driver| &*driver.name),
        }
    }
}

fn secrets(state: &State, json: bool) -> Result<ExitCode> {
    let state = read(state)?;
    let mut listed: Vec<Listed<'_>> = state.objects.secrets.values().map(Listed::of).collect();
    listed.sort_by(|a, b| a.name.cmp(b.name));
    if json {
        stdio::write_json(&listed)?;
    } else {
        let mut text = String::new();
        for one in &listed {
            let payload = match one.driver {
                Some(driver) => format!("from the driver {}", Shown(driver)),
                None => format!("{:>6} bytes", one.size),
            };
            // Writing to a string does not fail.
            let _ = writeln!(
                text,
                "{}  {:<32} version {:<6} {payload}",
                Shown(&one.id),
                Shown(one.name).to_string(),
                one.version,
            );
        }
        stdio::write_out(text.as_bytes())?;
    }
    Ok(findings::losses(&state.findings))
}

fn secret(name: String, state: &State) -> Result<ExitCode> {
    let state = read(state)?;
    // If two secrets share a name, the removal of the older one was lost.
    let named = state.objects.secrets.values().filter(|secret| secret.facts.name == name);
    if named.clone().count() > 1 {
        tell!("several secrets have this name, so this is the newest: `swarm secrets` lists them");
    }
    let newest = named.max_by_key(|secret| secret.facts.meta.version);
    if let Some(secret) = newest.or_else(|| state.objects.secrets.get(&name)) {
        if let Some(driver) = &secret.facts.driver {
            let why =
                format!("the payload is not in the store: ask the driver {:?} for it", driver.name);
            return Err(Failure::Refused(why));
        }
        stdio::write_out(secret.payload.expose())?;
        return Ok(findings::losses(&state.findings));
    }
    // The secret may be in the lost data.
    if findings::losses(&state.findings) != ExitCode::SUCCESS {
        tell!(
            "there is no secret named {name:?}, or with that whole ID, in the readable data: try another manager or \
             an older copy"
        );
        return Ok(ExitCode::from(CORRUPTED));
    }
    Err(Failure::NoSuchSecret(name))
}

/// Formats a time as Docker does, or returns an empty string.
fn time(time: Option<Timestamp>) -> String {
    time.map_or_else(String::new, |time| time.to_string())
}
