//! The reasons not to try a PIN, and the file that remembers a refusal across restarts.

use core::fmt;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use cryptoki::error::RvError as Code;
use nodeseal::keyring::WayError;

/// The reason why a provider does not log in. It takes an operator to remove it, so a restart does not help.
///
/// [`Pkcs11Provider::pin_refusal`](crate::Pkcs11Provider::pin_refusal) has an example.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PinRefusal {
    /// The token refused the PIN as wrong.
    Wrong,
    /// The token refused the PIN as expired.
    Expired,
    /// The token's user is locked.
    Locked,
    /// The provider's [file](crate::Pkcs11Builder::recording_refusal_in) records an earlier refusal.
    Recorded,
    /// The token reports that one more wrong PIN would lock it.
    LastTry,
}

impl PinRefusal {
    pub(crate) const fn of(code: Code) -> Option<Self> {
        match code {
            Code::PinIncorrect | Code::PinInvalid | Code::PinLenRange => Some(Self::Wrong),
            Code::PinExpired => Some(Self::Expired),
            Code::PinLocked => Some(Self::Locked),
            _ => None,
        }
    }
}

impl fmt::Display for PinRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Wrong => "the token refused the PIN, which is not tried again: correct it",
            Self::Expired => "the token's PIN has expired: change it",
            Self::Locked => "the token's user is locked: have its security officer unlock it",
            Self::Recorded => "the token refused the PIN before: correct it",
            Self::LastTry => "one more wrong PIN would lock the token: log in by hand first",
        })
    }
}

impl std::error::Error for PinRefusal {}

/// A file that is empty until a PIN is refused. It is locked until this is dropped, so processes try one at a time.
pub(crate) struct Record<'a>(File, &'a Path);

impl<'a> Record<'a> {
    /// Returns `None` if the file records a refusal.
    pub(crate) fn open(path: &'a Path) -> Result<Option<Self>, WayError> {
        let open = || -> io::Result<_> {
            let mut options = OpenOptions::new();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
            let file = options.write(true).create(true).truncate(false).open(path)?;
            file.lock()?;
            Ok((file.metadata()?.len() == 0).then_some(Self(file, path)))
        };
        open().map_err(|error| {
            let why = "no PIN is tried, because a refusal could not be recorded";
            WayError::Refused(format!("{why}: {error}: {}", path.display()))
        })
    }

    /// Records a refusal as a length alone, which needs no space on a full disk.
    pub(crate) fn refuse(&self) -> io::Result<()> {
        self.0.set_len(1)?;
        self.0.sync_all()?;
        // The file may be new.
        if cfg!(unix) { File::open(self.1.with_file_name("."))?.sync_all() } else { Ok(()) }
    }
}
