//! Trying several ways to unlock a key file, in turn or concurrently.

use core::fmt;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::{Answer, Answers, Provider, Source, Way, WayError, is_stale, start};
use crate::keyring::format::KeyFile;
use crate::keyring::{Keyring, LockedKeyring};

/// Longest time that a way is waited for.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

/// The order in which ways are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// One after the other.
    InTurn,
    /// All concurrently. The first one that opens the file wins.
    AtOnce,
}

/// A key file that was opened by one of several ways.
#[derive(Debug)]
#[non_exhaustive]
pub struct Unlocked {
    /// The unlocked keyring.
    pub keyring: Keyring,
    /// The result of each way, in order.
    pub tried: Vec<Tried>,
}

/// The result of a way.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Tried {
    /// The name of the provider, if it is one.
    pub provider: Option<String>,
    /// The result of opening the file with it. `None` if the file was opened before it was asked, or before it
    /// answered.
    pub opened: Option<Result<(), WayError>>,
    /// The result of enrolling the provider again, if its slot was out of date or exposed.
    pub enrolled: Option<Result<(), WayError>>,
}

/// A key file that none of the ways has opened.
#[derive(Debug)]
#[non_exhaustive]
pub struct StillLocked {
    /// The result of each way, in order.
    pub tried: Vec<Tried>,
    /// The locked file, for another attempt.
    pub locked: LockedKeyring,
}

impl fmt::Display for StillLocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the key file is still locked")?;
        for (at, tried) in (1..).zip(&self.tried) {
            if let Some(Err(error)) = &tried.opened {
                match &tried.provider {
                    Some(name) => write!(f, "; provider {name}: {error}")?,
                    None => write!(f, "; way {at}: {error}")?,
                }
            }
        }
        Ok(())
    }
}

impl std::error::Error for StillLocked {}

/// A provider of the caller's list.
struct Listed {
    name: String,
    provider: Arc<dyn Provider>,
    within: Duration,
}

impl Listed {
    fn is_stale(&self, keyring: &Keyring) -> bool {
        let blob = keyring.provider_blob(&self.name);
        // A provider that does not answer is asked again after the next start.
        blob.is_some_and(|blob| is_stale(&self.provider, blob, self.within).unwrap_or(false))
    }
}

/// The ways that were begun.
struct Trial {
    tried: Vec<Tried>,
    /// In their order, if they are providers.
    listed: Vec<Option<Listed>>,
    /// The ways that have not answered, and their deadlines.
    waiting: Vec<(usize, Instant)>,
    sender: Answers<Answer>,
    answers: Receiver<(usize, Result<Answer, WayError>)>,
}

impl LockedKeyring {
    /// Tries several ways until one opens the file. The call waits for at most the sum of their timeouts, or for the
    /// longest timeout if they are tried [at once](Order::AtOnce).
    ///
    /// A provider whose slot was out of date is then enrolled again, with a fresh timeout. This applies to a provider
    /// that is bound to something that has [changed](WayError::Changed), and to one that opened the file and whose blob
    /// is [stale](Provider::is_stale) or whose slot was exposed. One whose answer was [wrong](WayError::Wrong) is not
    /// enrolled again: it may be an impostor. An impostor can report a change too, so pass only providers whose
    /// connection an attacker cannot take over.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::keyring::{Order, Way, WayError};
    /// use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, UnlockKey};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// # let dir = dir.path();
    /// let key = UnlockKey::generate()?;
    /// let me = Identity::new("prod", "m1")?;
    /// drop(Keyring::create(dir, &me, Protector::unlock_key(&key), &[])?);
    ///
    /// let Opened::Locked(locked) = Keyring::open(dir, &me, LockPolicy::Locked)? else { panic!() };
    /// let vault = || Err::<UnlockKey, _>(WayError::Gone("connection refused".to_owned()));
    /// let unlocked = locked.unlock_any(vec![Way::ask(vault), Way::key(key)], Order::InTurn)?;
    /// assert!(matches!(unlocked.tried[0].opened, Some(Err(WayError::Gone(_)))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`StillLocked`], which holds the file and the result of each way.
    pub fn unlock_any(self, ways: Vec<Way>, order: Order) -> Result<Unlocked, StillLocked> {
        let mut locked = self;
        let (mut trial, mut ways) = (Trial::new(&ways), ways.into_iter().enumerate());
        loop {
            while order == Order::AtOnce || trial.waiting.is_empty() {
                let Some((at, way)) = ways.next() else { break };
                trial.begin(at, way, locked.file());
            }
            if trial.waiting.is_empty() {
                return Err(StillLocked { tried: trial.tried, locked });
            }
            let Some((at, answer)) = trial.next() else { continue };
            match locked.unlock_with(answer.with()) {
                Ok(keyring) => {
                    trial.opened(at);
                    return Ok(Unlocked { tried: trial.enroll(&keyring), keyring });
                }
                Err(failed) => {
                    trial.failed(at, failed.error.into());
                    locked = failed.locked;
                }
            }
        }
    }
}

impl Trial {
    fn new(ways: &[Way]) -> Self {
        let listed = ways.iter().map(|way| match &way.source {
            Source::Ask(_) | Source::Either(..) => None,
            Source::Provider(name, provider) => Some(Listed {
                name: name.clone(),
                provider: Arc::clone(provider),
                within: way.within,
            }),
        });
        let listed: Vec<_> = listed.collect();
        let tried = listed.iter().map(|listed| {
            let provider = listed.as_ref().map(|listed| listed.name.clone());
            Tried { provider, ..Tried::default() }
        });
        let (sender, answers) = mpsc::channel();
        Self { tried: tried.collect(), listed, waiting: Vec::new(), sender, answers }
    }

    fn begin(&mut self, at: usize, way: Way, file: &KeyFile) {
        let until = Instant::now() + way.within.min(LONGEST);
        let begun = way.question(file).and_then(|ask| start(self.sender.clone(), at, ask));
        match begun {
            Ok(()) => self.waiting.push((at, until)),
            Err(error) => self.failed(at, error),
        }
    }

    /// Waits for the next answer, which may come from a way whose time was over. Returns `None` if there was none.
    fn next(&mut self) -> Option<(usize, Answer)> {
        let until = self.waiting.iter().map(|(_, until)| *until).min()?;
        match self.answers.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok((at, answer)) => {
                self.waiting.retain(|(waiting, _)| *waiting != at);
                answer.map_err(|error| self.failed(at, error)).ok().map(|answer| (at, answer))
            }
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                let now = Instant::now();
                let over = self.waiting.extract_if(.., |(_, until)| *until <= now);
                for (at, _) in over.collect::<Vec<_>>() {
                    self.failed(at, WayError::TimedOut);
                }
                None
            }
        }
    }

    fn failed(&mut self, at: usize, error: WayError) {
        if let Some(tried) = self.tried.get_mut(at) {
            tried.opened = Some(Err(error));
        }
    }

    fn opened(&mut self, at: usize) {
        if let Some(tried) = self.tried.get_mut(at) {
            tried.opened = Some(Ok(()));
        }
    }

    /// Enrolls the providers again whose slots were out of date or exposed.
    fn enroll(mut self, keyring: &Keyring) -> Vec<Tried> {
        // A write would replace a newer spare.
        if !keyring.shared().is_writable() || keyring.shared().writer().copies.is_spare_kept() {
            return self.tried;
        }
        let slots = keyring.status().slots;
        // Two providers can share a slot.
        let opened = self.tried.iter().find(|tried| matches!(tried.opened, Some(Ok(()))));
        let opened = opened.and_then(|tried| tried.provider.clone());
        let exposed = |name: &str| {
            slots.iter().any(|slot| slot.exposed && slot.provider.as_deref() == Some(name))
        };
        keyring.shared().writer().renews = true;
        for (tried, listed) in self.tried.iter_mut().zip(&self.listed) {
            let Some(listed) = listed else { continue };
            let Listed { name, provider, within } = listed;
            let due = match &tried.opened {
                Some(Ok(())) => exposed(name) || listed.is_stale(keyring),
                Some(Err(WayError::Changed(_))) => opened.as_ref() != Some(name),
                _ => false,
            };
            tried.enrolled =
                due.then(|| keyring.replace_provider(name, provider, *within, |_| false));
        }
        keyring.shared().writer().renews = false;
        self.tried
    }
}
