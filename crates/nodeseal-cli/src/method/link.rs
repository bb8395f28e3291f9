//! Asking a device for the secret of its slot.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{Keyring, LockPolicy, Opened};

use super::device::{self, Connection, Device};
use super::settings::Saved;
use super::trust;
use crate::key::Linked;
use crate::{keys, stdio};

/// The longest wait for a device without a message.
const QUIET: Duration = Duration::from_secs(2);

/// The context and the blob of a slot.
type Question = (Vec<u8>, Vec<u8>);

/// A provider whose slot is bound to its settings. Otherwise altered settings could have the slot renewed under a
/// weaker policy.
struct Bound {
    provider: Arc<dyn Provider>,
    settings: [u8; 32],
    /// A command may open the key file many times.
    known: OnceLock<(Question, SecretKey)>,
}

impl Provider for Bound {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        self.provider.wrap(&[context, &self.settings].concat(), secret)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let copy = |secret: &SecretKey| SecretKey::init(|it| it.copy_from_slice(secret.expose()));
        let question = (context.to_vec(), blob.to_vec());
        if let Some((_, secret)) = self.known.get().filter(|(known, _)| *known == question) {
            return Ok(copy(secret));
        }
        let secret = self.provider.unwrap(&[context, &self.settings].concat(), blob)?;
        self.known.get_or_init(|| (question, copy(&secret)));
        Ok(secret)
    }

    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        self.provider.try_is_stale(blob)
    }

    fn check_enrollment(&self) -> Result<(), WayError> {
        self.provider.check_enrollment()
    }
}

/// A provider that only passes the question on. The key file is not held while a device answers it, because a device
/// that hangs would keep out every change, even its own removal.
struct Relay(Sender<Question>);

impl Provider for Relay {
    fn wrap(&self, _: &[u8], _: &SecretKey) -> Result<Vec<u8>, WayError> {
        Err(WayError::NoSlot)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let _ = self.0.send((context.to_vec(), blob.to_vec()));
        Err(WayError::NoSlot)
    }
}

fn unusable(error: io::Error) -> WayError {
    WayError::Gone(error.to_string())
}

/// Returns the provider for these settings. With `generate_key`, a token first gets a new key.
pub(crate) fn connect(
    saved: &Saved,
    retry_pin: bool,
    generate_key: bool,
) -> Result<Arc<dyn Provider>, WayError> {
    let hardware = device::hardware().map_err(unusable)?;
    if retry_pin {
        // The check fails if the record stays.
        let _ = fs::remove_file(&saved.refusal);
    }
    saved.check_pin().map_err(unusable)?;
    let (mut device, mut pin) = (saved.device.clone(), SecretBytes::new());
    if let Device::Pkcs11(token) = &mut device {
        token.module = trust::library(&token.module).map_err(unusable)?;
        pin = stdio::pin(&token.pin_file).map_err(|failure| WayError::Gone(failure.to_string()))?;
    }
    let (timeout, refusal) = (saved.timeout, saved.refusal.clone());
    let provider = (hardware.connect)(Connection { device, timeout, pin, refusal, generate_key })?;
    Ok(Arc::new(Bound { provider, settings: saved.digest, known: OnceLock::new() }))
}

/// Asks the device of a method, and checks that its answer opens the key file in `dir`.
pub(crate) fn ask(dir: &Path, name: &str, retry_pin: bool) -> Result<Linked, WayError> {
    let saved = Saved::read(name).map_err(unusable)?;
    let (timeout, provider) = (saved.timeout, connect(&saved, retry_pin, false)?);
    let (context, blob) = question(dir, name, timeout)?;

    let (asked, (sender, answer)) = (Arc::clone(&provider), channel());
    let ask = move || sender.send(asked.unwrap(&context, &blob).map(drop));
    thread::Builder::new().spawn(ask).map_err(unusable)?;
    let answer = answer.recv_timeout(QUIET.min(timeout / 2)).or_else(|_| {
        tell!("waiting up to {timeout:?} for the unlock method {name}; a key's file would skip it");
        answer.recv_timeout(timeout - QUIET.min(timeout / 2))
    });
    answer.unwrap_or(Err(WayError::TimedOut))?;
    let linked = Linked { name: name.to_owned(), provider, timeout };
    try_on(dir, &linked).map(|()| linked)
}

/// Returns `true` if the device says that its slot is under a previous key, and that a new slot would not be.
pub(crate) fn is_stale(
    dir: &Path,
    Linked { name, provider, timeout }: Linked,
) -> Result<bool, WayError> {
    let (context, blob) = question(dir, &name, timeout)?;
    let (sender, answer) = channel();
    let ask = move || {
        let is_stale = provider.try_is_stale(&blob);
        let needs_trial = matches!(is_stale, Ok(true));
        let _ = sender.send(is_stale);
        if needs_trial {
            let trial = provider.wrap(&context, &SecretKey::init(|_| ()));
            let _ = sender.send(trial.and_then(|trial| provider.try_is_stale(&trial)));
        }
    };
    thread::Builder::new().spawn(ask).map_err(unusable)?;
    let next = || answer.recv_timeout(timeout).unwrap_or(Err(WayError::TimedOut));
    Ok(next()? && !next()?)
}

fn question(dir: &Path, name: &str, timeout: Duration) -> Result<Question, WayError> {
    let (relay, relayed) = channel();
    let relay = Linked { name: name.to_owned(), provider: Arc::new(Relay(relay)), timeout };
    let failed = try_on(dir, &relay).err();
    relayed.try_recv().map_err(|_| failed.unwrap_or(WayError::NoSlot))
}

fn try_on(dir: &Path, device: &Linked) -> Result<(), WayError> {
    match Keyring::open_read_only(dir, &keys::inspect(dir)?.identity, LockPolicy::Locked)? {
        Opened::Locked(locked) => device.unlock(locked).map(drop),
        Opened::Unlocked(_) => Err(WayError::NoSlot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Existing slots open only with this context.
    #[test]
    fn the_device_gets_the_context_and_then_the_digest() {
        let (relay, relayed) = channel();
        let bound =
            Bound { provider: Arc::new(Relay(relay)), settings: [7; 32], known: OnceLock::new() };
        assert!(bound.unwrap(b"context", b"blob").is_err());
        assert_eq!(relayed.recv().unwrap().0, [&b"context"[..], &[7; 32]].concat());
    }
}
