//! The `unlock-method` commands.

use std::path::Path;
use std::process::ExitCode;

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::cluster::{Duty, KeyRefusal};
use nodeseal::keyring::{Exposed, SlotKind, SlotStatus, Way, WayError};
use nodeseal::time::Time;
use nodeseal::{Costs, Keyring};

use crate::cluster::args::{Data, List, NewDevice, NewMethod, UnlockMethod};
use crate::cluster::files::Files;
use crate::cluster::list::{self, column};
use crate::cluster::session::{KeyChange, Session, in_key_change};
use crate::fail::{Failure, KEY, Result};
use crate::keys::Access;
use crate::method::device::{self, Device, Hardware};
use crate::method::settings::{self, Saved};
use crate::method::{self, Allowed, Method, PASSPHRASE, PEERS, link};
use crate::{confirm, stdio};

/// The number of providers that a key file holds at most.
const MAX_DEVICES: usize = 4;

pub(in crate::cluster) fn run(command: UnlockMethod) -> Result<ExitCode> {
    match command {
        UnlockMethod::Add(NewMethod::Passphrase { new_passphrase_file, data }) => {
            add_passphrase(&new_passphrase_file, &data)
        }
        UnlockMethod::Add(NewMethod::Tpm { chip, new }) => {
            add_device(Device::Tpm(chip), &new, false, false)
        }
        UnlockMethod::Add(NewMethod::Pkcs11 { token, generate_key, retry_pin, new }) => {
            add_device(Device::Pkcs11(token), &new, retry_pin, generate_key)
        }
        UnlockMethod::Add(NewMethod::Kms { plugin, new }) => {
            add_device(Device::Kms(plugin), &new, false, false)
        }
        UnlockMethod::Add(NewMethod::Transit { mut key, new }) => {
            key.complete(&new.data.data_dir, hardware()?.proxy_for)?;
            add_device(Device::Transit(key), &new, false, false)
        }
        UnlockMethod::Ls { list, data } => show(&list, &data),
        UnlockMethod::Test { names, retry_pin, data } => test(names, retry_pin, &data),
        UnlockMethod::Rm { name, data } => {
            let data = data.allowing(Allowed::AllBut(name.clone()));
            in_key_change(&data, KeyChange::Revokes, |session| remove(session, &name))
        }
    }
}

fn add_passphrase(file: &Path, data: &Data) -> Result<ExitCode> {
    let passphrase = stdio::new_passphrase(file, confirm::was_typed(Some(file)))?;
    add(data, PASSPHRASE, PASSPHRASE, |keyring| {
        keyring.add_passphrase(&passphrase, Costs::default())?;
        keyring.drill(Way::key(passphrase)).map_err(|error| failed(PASSPHRASE, error))
    })
}

fn hardware() -> Result<Hardware> {
    device::hardware().map_err(|error| Failure::Refused(error.to_string()))
}

fn add_device(
    device: Device,
    new: &NewDevice,
    retry_pin: bool,
    generate_key: bool,
) -> Result<ExitCode> {
    hardware()?;
    let name = new.name.as_deref().unwrap_or(device.kind());
    let dir = settings::dir_outside(&new.data.data_dir)?;
    add(&new.data, name, &format!("{name}: {device}"), |keyring| {
        // Before a token gets a new key, to which other stores would move.
        if keyring.status().slots.iter().filter(|it| it.provider.is_some()).count() >= MAX_DEVICES {
            let why = format!("a store has at most {MAX_DEVICES} devices: remove one first");
            return Err(Failure::Refused(why));
        }
        settings::write(&dir, name, device, new.timeout)?;
        // From the file, as every later command reads them.
        let saved = Saved::read(name).map_err(|error| WayError::Gone(error.to_string()));
        tell!("asking the device");
        let added = saved.and_then(|saved| {
            let provider = link::connect(&saved, retry_pin, generate_key)?;
            // It wraps the secret, and then proves that it can unwrap it.
            keyring.add_provider(name, &provider, saved.timeout * 2)
        });
        added.map_err(|error| {
            // After a failed write, the key file may have the slot.
            if !matches!(error, WayError::File(_)) {
                let _ = settings::discard(&dir, name);
            }
            failed(name, error)
        })
    })
}

fn add(
    data: &Data,
    name: &str,
    detail: &str,
    enroll: impl FnOnce(&Keyring) -> Result<()>,
) -> Result<ExitCode> {
    in_key_change(data, KeyChange::Waits, |session| {
        let keys = session.keyring().status();
        if keys.slots.is_empty() || !super::has(session, nodeseal::LockRecord::is_locked) {
            return Err(KeyRefusal::NotLocked.into());
        }
        if names(session).iter().any(|known| known == name) {
            let why =
                format!("the unlock method {name} exists: run `unlock-method rm {name}` first");
            return Err(Failure::Refused(why));
        }
        // The new slot would be exposed too, and hold up the replacement of these keys.
        let is_key = |it: &Exposed| matches!(it, Exposed::UnlockKey | Exposed::RecoveryKey);
        if session.cluster.recovery_is_exposed() || keys.exposed().iter().any(is_key) {
            let why = "an exposed key still opens the store: first replace it as `status` advises";
            return Err(Failure::Refused(why.to_owned()));
        }
        // First, so that no interruption leaves a way in that the audit file lacks.
        record(session, Action::UnlockMethodChanged, format!("add {detail}"))?;
        enroll(session.keyring()).inspect_err(|_| {
            let _ =
                record(session, Action::Refused, format!("adding the unlock method {name} failed"));
        })?;
        tell!(
            "added the unlock method {name}; keep the unlock key, because backups open only with a key"
        );
        Ok(ExitCode::SUCCESS)
    })
}

fn show(list: &List, data: &Data) -> Result<ExitCode> {
    let files = Files::of(&data.data_dir);
    files.check_exists()?;
    let row = |Method { name, kind, settings, problem }| {
        [name, kind.to_owned(), settings, problem.unwrap_or_default()]
    };
    let fields = [
        column("Name", "NAME"),
        column("Kind", "KIND"),
        column("Settings", "SETTINGS"),
        column("Problem", "PROBLEM"),
    ];
    list::print(list, &fields, &method::list(&files.keys)?.into_iter().map(row).collect::<Vec<_>>())
}

fn test(names: Vec<String>, retry_pin: bool, data: &Data) -> Result<ExitCode> {
    let files = Files::of(&data.data_dir);
    files.check_exists()?;
    let known = method::names(&files.keys)?;
    if names.iter().any(|name| !known.contains(name)) {
        return Err(not_found());
    }
    if known.is_empty() {
        let why = "the store has no unlock methods: add one with `unlock-method add`";
        return Err(Failure::Refused(why.to_owned()));
    }
    let opens = |name: &str| {
        if name != PASSPHRASE {
            let device = link::ask(&files.keys, name, retry_pin).map_err(|it| it.to_string())?;
            let unknown = |error| {
                format!(
                    "it opens, but may be stale, so keep the device's previous key and test again: {error}"
                )
            };
            if link::is_stale(&files.keys, device).map_err(unknown)? {
                return Err(
                    "stale, so keep the device's previous key: let the method unlock a change \
                     such as `payload-key rotate`, or remove it and add it again"
                        .to_owned(),
                );
            }
            return Ok(());
        }
        let file = data.unlock.passphrase_file.as_deref().or(stdio::terminal());
        let file = file.ok_or("not tested: pass it with --passphrase-file")?;
        let key = method::passphrase(file, &files.keys);
        let opened = key.and_then(|key| files.keyring(Some(&key), Access::Read));
        opened.map(drop).map_err(|failure| failure.to_string())
    };
    let mut code = ExitCode::SUCCESS;
    for name in if names.is_empty() { known } else { names } {
        match opens(&name) {
            Ok(()) => say!("{name}")?,
            Err(why) => {
                tell!("unlock method {name}: {why}");
                code = ExitCode::from(KEY);
            }
        }
    }
    Ok(code)
}

fn remove(session: &mut Session, name: &str) -> Result<ExitCode> {
    if !names(session).iter().any(|known| known == name) {
        return Err(not_found());
    }
    removing(session, &[name.to_owned()], |session| {
        session.keyring().remove_slots(|slot| name_of(slot) == Some(name))?;
        super::maintain(session).inspect_err(|_| {
            tell!(
                "with an old copy of the key file, {name} opens the data until a change succeeds"
            );
        })
    })
}

/// Records that the methods in `to_record` go, runs the change, and reports those that it has removed, even if it fails.
pub(super) fn removing(
    session: &mut Session,
    to_record: &[String],
    change: impl FnOnce(&mut Session) -> Result<ExitCode>,
) -> Result<ExitCode> {
    let note = |session: &Session, name: &str| {
        let event = event(session, Action::UnlockMethodChanged, format!("remove {name}"));
        session.audit().record(&event).or_else(|error| {
            // Later writes report only that an earlier one has failed.
            tell!("warning: {}", session.explain(error));
            Files::of(session.dir()).attempts().note(&event)
        })
    };
    // First, so that no interruption hides a removal. But a revocation does not wait for the audit file.
    let unrecorded: Vec<_> = to_record.iter().filter(|name| note(session, name).is_err()).collect();
    let before = names(session);
    let done = change(session);
    let after = names(session);
    for name in before.iter().filter(|name| !after.contains(name)) {
        tell!("removed the unlock method {name}");
        let is_lost = !to_record.contains(name) && session.duties().contains(&Duty::RepairAudit);
        let recorded =
            if is_lost || unrecorded.contains(&name) { note(session, name) } else { Ok(()) };
        if let Err(failure) = recorded.and(settings::remove(name)) {
            tell!("warning: {failure}");
        }
    }
    for name in to_record.iter().filter(|name| after.contains(name)) {
        let _ = record(
            session,
            Action::Refused,
            format!("removing the unlock method {name} did not finish"),
        );
    }
    done
}

/// Returns the method that a slot belongs to.
pub(super) fn name_of(slot: &SlotStatus) -> Option<&str> {
    match slot.kind {
        SlotKind::Passphrase => Some(PASSPHRASE),
        _ => slot.provider.as_deref().filter(|name| *name != PEERS),
    }
}

pub(super) fn names(session: &Session) -> Vec<String> {
    session.keyring().status().slots.iter().filter_map(name_of).map(str::to_owned).collect()
}

fn record(session: &Session, action: Action, detail: String) -> Result<()> {
    Ok(session.audit().record(&event(session, action, detail))?)
}

fn event(session: &Session, action: Action, detail: String) -> Event {
    let mut event = Event::new(action, Time::now());
    (event.by, event.detail) = (session.by().to_owned(), Some(detail));
    event
}

fn failed(name: &str, error: WayError) -> Failure {
    match error {
        WayError::File(error) => error.into(),
        error => Failure::Refused(format!("unlock method {name}: {error}")),
    }
}

/// The name is not repeated, because it may be a passphrase.
fn not_found() -> Failure {
    Failure::Refused(
        "there is no such unlock method: run `unlock-method ls` to list them".to_owned(),
    )
}
