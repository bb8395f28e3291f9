//! Ways to open a key file, each with a timeout.

use core::fmt;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use super::format::{KeyFile, SlotLine, Slots};
use super::slot::{Head, Opener, With};
use crate::error::Error;
use crate::key::{
    Costs, Credential, CredentialRef, RecoveryKey, SavedKey, SlotId, UnlockKey, read_all,
};
use crate::secret::SecretKey;

mod trial;

pub use trial::{Order, StillLocked, Tried, Unlocked};

/// The default timeout of a way.
const WITHIN: Duration = Duration::from_secs(30);
/// Longest reason of a provider that is shown, in characters.
const SHOWN: usize = 200;

/// A backend that keeps a slot's secret off the node's disk: in a TPM, on a token, or in a key management service.
///
/// Calls may block. Each runs on its own thread, which is abandoned if the call times out.
///
/// That thread belongs to no async runtime. For an async client, save tokio's `Handle` when you create the provider,
/// and call its `block_on`. From async code, unlock, enroll and drill inside `spawn_blocking`: on a runtime with one
/// thread, the call would otherwise time out. `SharedKeys` need no `spawn_blocking`.
///
/// # Security
///
/// The provider's operator, with the key file, can open that file and forge others. Anyone who can make a blob
/// that the provider unwraps can forge one too, so do not wrap with a public key.
///
/// # Examples
///
/// ```
/// # use std::{sync::Arc, time::Duration};
/// # use nodeseal::keyring::{Keyring, LockedKeyring, Order, Provider, Way};
/// # fn example(keyring: &Keyring, locked: LockedKeyring, tpm: Arc<dyn Provider>)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// // Once, with the key file open:
/// keyring.add_provider("tpm", &tpm, Duration::from_secs(30))?;
///
/// // After each restart:
/// let unlocked = locked.unlock_any(vec![Way::provider("tpm", tpm)], Order::InTurn)?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("KMS", "HSM", "TPM", "auto-unseal", "unlock method"))]
pub trait Provider: Send + Sync {
    /// Returns a blob of at most [`MAX_BLOB`](super::MAX_BLOB) bytes, from which [`Provider::unwrap`] recovers
    /// `secret`. The blob is stored unsealed in the key file, so nobody else must be able to recover the secret from
    /// it.
    ///
    /// `context` names the cluster, the node and the slot. A provider that can authenticate it with the blob should do
    /// so.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Gone`] or [`WayError::Refused`], with the reason.
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError>;

    /// Returns the secret of a blob that [`Provider::wrap`] made in this context.
    ///
    /// # Errors
    ///
    /// Returns the reason for the failure. After [`WayError::Changed`] the slot is enrolled again once another way has
    /// opened the file.
    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError>;

    /// Returns `true` if a blob that still opens should be replaced, as after a rotation of the provider's own key. It
    /// is called once the file is open, and for the status and the duties of [`SharedKeys`](crate::data_keys::SharedKeys).
    ///
    /// If the answer takes a request that can fail, implement [`Provider::try_is_stale`] instead.
    fn is_stale(&self, blob: &[u8]) -> bool {
        let _ = blob;
        false
    }

    /// Like [`Provider::is_stale`], which it calls by default. nodeseal asks only this method, so a provider that wraps another
    /// must forward it.
    ///
    /// # Errors
    ///
    /// Returns the reason why there is no answer. The slot then does not count as fresh.
    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        Ok(self.is_stale(blob))
    }

    /// Is called before an operator's enrollment, and not before a renewal that runs by itself. A provider that wraps another must
    /// forward this method.
    ///
    /// # Errors
    ///
    /// Refuses a set-up that works now, but would soon lock the node out.
    fn check_enrollment(&self) -> Result<(), WayError> {
        Ok(())
    }

    /// Returns `true` if a slot opens only in the phase of the boot in which it was made, as a TPM's may. A
    /// [`NodeDir`](crate::NodeDir) then checks it at the start alone, and never renews it. A provider that wraps another
    /// must forward this method, which must not block.
    fn depends_on_boot(&self) -> bool {
        false
    }
}

/// The reason why a way does not open a key file. The strings are meant for humans.
#[derive(Debug)]
#[non_exhaustive]
pub enum WayError {
    /// The key file has no slot for this way.
    NoSlot,
    /// The key source is unreachable or missing.
    Gone(String),
    /// The key source refused the request.
    Refused(String),
    /// The key source did not answer in time.
    TimedOut,
    /// The secret does not open the slot.
    Wrong,
    /// Something that the slot is bound to has changed since it was made, such as the measurement of a TPM.
    Changed(String),
    /// The key file, or the call, is at fault.
    File(Error),
}

impl fmt::Display for WayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, why) = match self {
            Self::NoSlot => return f.write_str("the key file has no slot for it"),
            Self::TimedOut => return f.write_str("no answer in time"),
            Self::Wrong => return f.write_str("wrong key"),
            Self::File(error) => return error.fmt(f),
            Self::Gone(why) => ("not reached", why),
            Self::Refused(why) => ("refused", why),
            Self::Changed(why) => ("changed since it was enrolled", why),
        };
        let shown = why.chars().filter(|c| !c.is_control()).take(SHOWN);
        write!(f, "{what}: {}", shown.collect::<String>())
    }
}

impl std::error::Error for WayError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::File(error) => std::error::Error::source(error),
            _ => None,
        }
    }
}

impl From<Error> for WayError {
    fn from(error: Error) -> Self {
        match error {
            Error::WrongKey => Self::Wrong,
            error => Self::File(error),
        }
    }
}

/// A way to open a key file, with a timeout. The default is 30 seconds (see [`Way::within`]).
pub struct Way {
    source: Source,
    within: Duration,
}

enum Source {
    Ask(Box<dyn FnOnce() -> Result<Box<dyn Credential>, WayError> + Send>),
    /// Whichever of the two opens the file.
    Either(UnlockKey, RecoveryKey),
    Provider(String, Arc<dyn Provider>),
}

/// The answer of a way.
pub(crate) enum Answer {
    Credential(Box<dyn Credential>),
    Provided { slot: SlotId, secret: SecretKey },
}

impl Answer {
    pub(crate) fn with(&self) -> With<'_> {
        match self {
            Self::Credential(credential) => With::Secret(credential.secret()),
            Self::Provided { slot, secret } => With::Provided(*slot, secret),
        }
    }
}

impl Way {
    /// Creates a way that uses the given key or passphrase.
    #[must_use]
    pub fn key(key: impl Credential + 'static) -> Self {
        Self::ask(|| Ok(key))
    }

    /// Creates a way that uses the unlock key or the recovery key in a file or a pipe, whichever it holds. It reads now,
    /// like [`UnlockKey::read_saved`](crate::UnlockKey::read_saved).
    ///
    /// It takes every file that the command's `--unlock-key-file` takes. If the file has both kinds, both are tried.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::keyring::Way;
    ///
    /// # let path = tempfile::NamedTempFile::new()?;
    /// # std::fs::write(&path, nodeseal::RecoveryKey::generate()?.to_text())?;
    /// let way = Way::read_saved(std::fs::File::open(&path)?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`RecoveryKey::read_saved`](crate::RecoveryKey::read_saved) if it holds only a malformed recovery key,
    /// and otherwise like [`UnlockKey::read_saved`](crate::UnlockKey::read_saved).
    pub fn read_saved(reader: impl Read) -> Result<Self, Error> {
        Ok(match SavedKey::find(read_all(reader)?.expose())? {
            SavedKey::Unlock(key) => Self::key(key),
            SavedKey::Recovery(key) => Self::key(key),
            SavedKey::Both(one, other) => {
                Self { source: Source::Either(one, other), within: WITHIN }
            }
        })
    }

    /// Creates a way that calls `ask` for a key or passphrase, for example from a prompt or another machine.
    #[must_use]
    pub fn ask<C: Credential + 'static>(
        ask: impl FnOnce() -> Result<C, WayError> + Send + 'static,
    ) -> Self {
        let ask = || ask().map(|key| Box::new(key) as Box<dyn Credential>);
        Self { source: Source::Ask(Box::new(ask)), within: WITHIN }
    }

    /// Creates a way that uses the provider that was enrolled under this name
    /// ([`Keyring::add_provider`](super::Keyring::add_provider)).
    #[must_use]
    pub fn provider(name: &str, provider: Arc<dyn Provider>) -> Self {
        Self { source: Source::Provider(name.to_owned(), provider), within: WITHIN }
    }

    /// Sets the timeout.
    #[must_use]
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = time;
        self
    }

    /// Asks for what opens `file`, and waits.
    pub(crate) fn ask_for(self, file: &KeyFile) -> Result<Answer, WayError> {
        let time = self.within;
        within(time, self.question(file)?)
    }

    /// Returns the slot of `file` that this way opens.
    pub(crate) fn drill(self, file: &KeyFile) -> Result<SlotId, WayError> {
        let answer = self.ask_for(file)?;
        let (file_key, slot) = file.file_key(answer.with(), &Costs::CEILING)?;
        file.set(&file_key)?;
        Ok(slot)
    }

    /// Returns a closure that fetches the answer, without a timeout.
    fn question(self, file: &KeyFile) -> Result<Question, WayError> {
        Ok(match self.source {
            Source::Ask(ask) => Box::new(move || ask().map(Answer::Credential)),
            Source::Either(unlock, recovery) => {
                let with = With::Secret(CredentialRef::UnlockKey(&unlock));
                let key: Box<dyn Credential> = match file.file_key(with, &Costs::CEILING) {
                    Err(Error::WrongKey) => Box::new(recovery),
                    _ => Box::new(unlock),
                };
                Box::new(move || Ok(Answer::Credential(key)))
            }
            Source::Provider(name, provider) => {
                let head = slot_of(file, &name).ok_or(WayError::NoSlot)?;
                let (slot, blob) = (head.id, head.blob.clone());
                let context = head.bound_to(&file.header.identity);
                Box::new(move || {
                    let secret = provider.unwrap(&context, &blob)?;
                    Ok(Answer::Provided { slot, secret })
                })
            }
        })
    }
}

type Question = Box<dyn FnOnce() -> Result<Answer, WayError> + Send>;

fn slot_of<'a>(file: &'a KeyFile, name: &str) -> Option<&'a Head> {
    let Slots::Wrapped(slots) = &file.header.slots else { return None };
    slots.iter().find_map(|line| match line {
        SlotLine::Known(slot) => {
            matches!(&slot.head.kind, Opener::Provider(known) if known == name)
                .then_some(&slot.head)
        }
        SlotLine::Unknown(_) => None,
    })
}

/// Asks the provider whether this blob is stale, and waits for at most `time`.
pub(crate) fn is_stale(
    provider: &Arc<dyn Provider>,
    blob: Vec<u8>,
    time: Duration,
) -> Result<bool, WayError> {
    let provider = Arc::clone(provider);
    within(time, move || provider.try_is_stale(&blob))
}

/// Lets the provider refuse an operator's enrollment, and waits for at most `time`.
pub(crate) fn check_enrollment(
    provider: &Arc<dyn Provider>,
    time: Duration,
) -> Result<(), WayError> {
    let provider = Arc::clone(provider);
    within(time, move || provider.check_enrollment())
}

/// Runs `ask` on a thread of its own, and waits for at most `time`.
pub(super) fn within<T: Send + 'static>(
    time: Duration,
    ask: impl FnOnce() -> Result<T, WayError> + Send + 'static,
) -> Result<T, WayError> {
    let (sender, answer) = mpsc::channel();
    start(sender, 0, ask)?;
    answer.recv_timeout(time).map_or(Err(WayError::TimedOut), |(_, answer)| answer)
}

type Answers<T> = Sender<(usize, Result<T, WayError>)>;

/// Sends the result of `ask` with the number `at`.
fn start<T: Send + 'static>(
    answers: Answers<T>,
    at: usize,
    ask: impl FnOnce() -> Result<T, WayError> + Send + 'static,
) -> Result<(), WayError> {
    let run = move || {
        let answer = catch_unwind(AssertUnwindSafe(ask));
        let answer = answer.unwrap_or_else(|_| Err(WayError::Gone("it panicked".to_owned())));
        // The receiver is gone after a timeout.
        let _ = answers.send((at, answer));
    };
    let started = thread::Builder::new().name("nodeseal-way".to_owned()).spawn(run);
    started.map(drop).map_err(|error| WayError::Gone(error.to_string()))
}

impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let provider = match &self.source {
            Source::Ask(_) | Source::Either(..) => None,
            Source::Provider(name, _) => Some(name),
        };
        f.debug_struct("Way").field("provider", &provider).field("within", &self.within).finish()
    }
}
