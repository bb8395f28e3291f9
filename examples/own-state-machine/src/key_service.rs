//! An in-process stand-in for a key service. It protects nothing, and forgets its secrets when the process ends.
//!
//! A real node takes its `Provider` from `nodeseal-transit`, `nodeseal-kms`, `nodeseal-pkcs11` or `nodeseal-tpm`.

use std::sync::{Mutex, MutexGuard, PoisonError};

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;

#[derive(Default)]
pub struct KeyService(Mutex<State>);

#[derive(Default)]
pub struct State {
    pub is_down: bool,
    /// The version of the service's key that wraps.
    pub newest: u8,
    /// Earlier versions are retired, and unwrap nothing.
    pub oldest: u8,
    /// Each secret with its context. A blob is the key's version, and a position in this list.
    wrapped: Vec<(Vec<u8>, SecretKey)>,
}

impl KeyService {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect(&self) -> Result<MutexGuard<'_, State>, WayError> {
        let state = self.state();
        if state.is_down { Err(WayError::Gone("the service is down".into())) } else { Ok(state) }
    }
}

impl Provider for KeyService {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let mut state = self.connect()?;
        let blob = [&[state.newest][..], &state.wrapped.len().to_le_bytes()].concat();
        state.wrapped.push((context.to_vec(), copy(secret)));
        Ok(blob)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let state = self.connect()?;
        if blob.first() < Some(&state.oldest) {
            return Err(WayError::Refused("that version of the key is retired".into()));
        }
        match blob.last_chunk().and_then(|at| state.wrapped.get(usize::from_le_bytes(*at))) {
            Some((bound, secret)) if bound == context => Ok(copy(secret)),
            _ => Err(WayError::Wrong),
        }
    }

    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        Ok(blob.first() < Some(&self.connect()?.newest))
    }
}

fn copy(secret: &SecretKey) -> SecretKey {
    SecretKey::init(|bytes| bytes.copy_from_slice(secret.expose()))
}
