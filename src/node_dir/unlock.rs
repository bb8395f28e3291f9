//! Unlocking a node's key file, with a typed key or by waiting for its providers.

use std::thread;
use std::time::{Duration, Instant};

use super::alert::{Alert, Reported};
use super::{KEYS, NodeDir, WITHIN};
use crate::error::{Error, Result};
use crate::keyring::{Answer, KeyFile, Keyring, Opened, Way, WayError};

/// The time between two attempts.
const PAUSE: Duration = Duration::from_secs(5);
/// The time between two questions to the caller during that pause.
const POLL: Duration = Duration::from_millis(50);

impl NodeDir {
    /// Unlocks the key file, and rejects one that is older than the anchor. It creates no key file, and renews no slot.
    ///
    /// `key`, such as an operator's unlock key, recovery key or passphrase in [`Way::key`], is tried once. Without it, the
    /// enrolled providers are tried every five seconds for as long as `keep_waiting` returns `true`, with an
    /// [`Alert::Waiting`] for each. Meanwhile, the key file is free for a start with a typed key.
    ///
    /// A file that is not locked opens without either, if the [policy](NodeDir::lock_policy) allows that.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`WayError::Wrong`] if `key` does not open the file.
    /// - [`WayError::NoSlot`] at once, if there is no `key` and no provider is enrolled. An alert names each.
    /// - The last provider's error, once `keep_waiting` returns `false`.
    /// - [`WayError::File`], which holds an error of [`Keyring::open`],
    ///   [`LockedKeyring::unlock`](crate::LockedKeyring::unlock) or [`Keyring::set_anchor`].
    pub fn unlock(
        &self,
        key: Option<Way>,
        keep_waiting: impl FnMut() -> bool,
    ) -> Result<Keyring, WayError> {
        let keyring = match key {
            Some(key) => {
                let answer = self.locked_file()?.map(|file| key.ask_for(&file)).transpose()?;
                self.unlock_with(answer.as_ref())?
            }
            None => self.wait_for_providers(keep_waiting)?,
        };
        self.report_healed(&keyring);
        self.note_policy(&keyring);
        if let Some(anchor) = self.find_anchor(&keyring)? {
            keyring.check_anchor(anchor, WITHIN)?;
        }
        Ok(keyring)
    }

    fn wait_for_providers(
        &self,
        mut keep_waiting: impl FnMut() -> bool,
    ) -> Result<Keyring, WayError> {
        let mut reported = vec![Reported::default(); self.providers.len()];
        loop {
            let Some(file) = self.locked_file()? else { return Ok(self.unlock_with(None)?) };
            let mut failed = Vec::new();
            for (number, (named, reported)) in self.providers.iter().zip(&mut reported).enumerate()
            {
                let error = match named.way().ask_for(&file) {
                    Ok(answer) => match self.unlock_with(Some(&answer)) {
                        Err(Error::WrongKey) => WayError::Wrong,
                        unlocked => {
                            return Ok(unlocked.inspect(|_| self.note_answer(number, None))?);
                        }
                    },
                    Err(WayError::NoSlot) => continue,
                    Err(error) => error,
                };
                let alert = Alert::Waiting { provider: named.name.clone(), error: copy_of(&error) };
                self.note_answer(number, Some(&alert));
                failed.push((named, reported, error));
            }
            let Some(last) = failed.last().map(|(.., error)| copy_of(error)) else {
                for (number, named) in self.providers.iter().enumerate() {
                    let alert =
                        Alert::Drill { provider: named.name.clone(), error: WayError::NoSlot };
                    self.note_answer(number, Some(&alert));
                    self.alert(alert);
                }
                return Err(WayError::NoSlot);
            };
            for (named, reported, error) in failed {
                if reported.is_due(self.tick) {
                    self.alert(Alert::Waiting { provider: named.name.clone(), error });
                }
            }
            let begun = Instant::now();
            while begun.elapsed() < PAUSE.min(self.tick) {
                if !keep_waiting() {
                    return Err(last);
                }
                thread::sleep(POLL);
            }
        }
    }

    /// Returns the key file if it is locked. No lock is held while a provider or an operator is asked.
    fn locked_file(&self) -> Result<Option<KeyFile>> {
        self.note_starting();
        Ok(match Keyring::open_read_only(self.at(KEYS), &self.me, self.policy)? {
            Opened::Locked(locked) => Some(locked.into_file()),
            Opened::Unlocked(_) => None,
        })
    }

    fn unlock_with(&self, answer: Option<&Answer>) -> Result<Keyring> {
        match Keyring::open(self.at(KEYS), &self.me, self.policy)? {
            // There is no answer if another process has locked the file meanwhile.
            Opened::Locked(locked) => {
                locked.unlock_unchanged(answer.ok_or_else(|| Error::Busy(self.dir.join(KEYS)))?)
            }
            Opened::Unlocked(keyring) => Ok(keyring),
        }
    }
}

fn copy_of(error: &WayError) -> WayError {
    match error {
        WayError::NoSlot => WayError::NoSlot,
        WayError::TimedOut => WayError::TimedOut,
        WayError::Wrong => WayError::Wrong,
        WayError::Gone(why) => WayError::Gone(why.clone()),
        WayError::Refused(why) => WayError::Refused(why.clone()),
        WayError::Changed(why) => WayError::Changed(why.clone()),
        // A file of the provider's own.
        WayError::File(error) => WayError::Gone(error.to_string()),
    }
}
