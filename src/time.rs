//! Timestamps and their RFC 3339 form.

pub(crate) mod rfc3339;

use core::fmt;
use core::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use self::rfc3339::{read_rfc3339, write_rfc3339};
use crate::error::{Error, Misuse, Result};
use crate::secret::SecretBytes;
use crate::wire::{self, Reader, Wire};

const SECOND: u64 = 1_000_000_000;

/// A timestamp in nanoseconds since the Unix epoch (UTC), up to the year 2554.
///
/// The state machine has no clock and takes its timestamps from commands. The string form matches Docker's.
///
/// # Examples
///
/// ```
/// use nodeseal::time::Time;
///
/// assert_eq!(Time::from_seconds(951_782_400).to_string(), "2000-02-29T00:00:00Z");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(u64);

impl Time {
    /// Creates a timestamp from nanoseconds since the Unix epoch.
    #[must_use]
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Creates a timestamp from seconds since the Unix epoch.
    #[must_use]
    pub const fn from_seconds(seconds: u64) -> Self {
        Self(seconds.saturating_mul(SECOND))
    }

    /// Returns the current system time.
    #[must_use]
    pub fn now() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the nanoseconds since the Unix epoch.
    #[must_use]
    pub const fn nanos(self) -> u64 {
        self.0
    }

    /// Returns the whole seconds since the Unix epoch.
    #[must_use]
    pub const fn seconds(self) -> u64 {
        self.0 / SECOND
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = u32::try_from(self.0 % SECOND).unwrap_or_default();
        write_rfc3339(f, self.seconds().cast_signed(), nanos)
    }
}

/// Parses an RFC 3339 timestamp in any time zone.
impl FromStr for Time {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let wrong = Misuse::OutOfBounds(
            "a time must have the form 2026-01-31T12:00:00Z, and be between 1970 and 2554",
        );
        let (seconds, nanos) = read_rfc3339(text).ok_or_else(|| wrong.clone())?;
        let nanos = u64::try_from(seconds)
            .ok()
            .and_then(|s| s.checked_mul(SECOND)?.checked_add(nanos.into()));
        nanos.map(Self).ok_or_else(|| wrong.into())
    }
}

impl Wire for Time {
    fn put(&self, out: &mut SecretBytes) {
        wire::put_u64(out, self.0);
    }

    fn get(input: &mut Reader<'_>) -> Result<Self> {
        input.u64().map(Self)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
