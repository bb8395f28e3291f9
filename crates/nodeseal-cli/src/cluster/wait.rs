//! Waiting for other commands that use the same store.

use core::str::FromStr;
use core::time::Duration;
use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Instant;

use crate::fail::{Failure, Result};

/// The pause between attempts. A command holds the store for about ten times as long.
const PAUSE: Duration = Duration::from_millis(10);

/// The maximum time that a command waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait(Duration);

/// A command's turn to change a store, released on drop. Holds `None` if the directory could not be locked.
pub(super) struct Turn(#[expect(dead_code, reason = "the lock is held")] Option<File>);

impl Wait {
    /// Waits for earlier writers of the store in `dir`, then retries like [`Wait::until_free`].
    pub(super) fn in_turn<T>(
        self,
        dir: &Path,
        attempt: impl FnMut() -> Result<T>,
    ) -> Result<(T, Turn)> {
        let begun = Instant::now();
        let turn = self.turn(dir);
        let rest = Self(self.0.saturating_sub(begun.elapsed()));
        rest.until_free(attempt).map(|done| (done, turn)).map_err(|failure| match failure {
            Failure::InUse { path, .. } => Failure::InUse { path, waited: self.0 },
            other => other,
        })
    }

    /// Locks the directory. The kernel admits waiting processes one at a time.
    ///
    /// Anyone who can read the directory can hold this lock, so after the timeout the store's own lock decides.
    pub(super) fn turn(self, dir: &Path) -> Turn {
        // Opening the store reports any problem with the directory.
        let Ok(file) = File::open(dir) else { return Turn(None) };
        match file.try_lock() {
            Ok(()) => return Turn(Some(file)),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(_)) => return Turn(None),
        }
        let (done, waiting) = channel();
        // `lock` has no timeout. If the wait expires, the process exits with this thread still blocked.
        thread::spawn(move || done.send(file.lock().map(|()| file)));
        Turn(waiting.recv_timeout(self.0).ok().and_then(io::Result::ok))
    }

    /// Retries `attempt` while another process holds the store, until the timeout.
    pub(super) fn until_free<T>(self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            match attempt() {
                Err(Failure::Library(nodeseal::Error::Busy(path))) => {
                    if begun.elapsed() >= self.0 {
                        return Err(Failure::InUse { path, waited: self.0 });
                    }
                    thread::sleep(PAUSE);
                }
                done => return done,
            }
        }
    }
}

impl FromStr for Wait {
    type Err = &'static str;

    fn from_str(text: &str) -> core::result::Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a duration like 10s, 500ms, 2m or 0";
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let number: u32 = number.parse().map_err(|_| EXPECTED)?;
        let unit = match unit {
            "ms" => Duration::from_millis(1),
            "s" => Duration::from_secs(1),
            "m" => Duration::from_secs(60),
            "" if number == 0 => Duration::ZERO,
            _ => return Err(EXPECTED),
        };
        Ok(Self(unit * number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        for (text, millis) in [("10s", 10_000), ("500ms", 500), ("2m", 120_000), ("0", 0)] {
            assert_eq!(text.parse(), Ok(Wait(Duration::from_millis(millis))), "{text}");
        }
        for text in ["", "10", "s", "-1s", "1h", "1 s", "99999999999s"] {
            assert!(text.parse::<Wait>().is_err(), "{text}");
        }
    }
}
