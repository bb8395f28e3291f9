//! The ways in which an operation on a simulated disk fails.

use std::io;

/// A fault that [`SimFs::inject`](super::SimFs::inject) injects into one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The machine stops before the operation, and after the previous one. All later ones fail.
    Crash,
    /// Like [`Fault::Crash`], but after a partial write.
    CrashAmid,
    /// `ENOSPC`: nothing is written. Data that a sync should have written may be lost.
    Full,
    /// `EDQUOT`, like [`Fault::Full`].
    Quota,
    /// `ENOSPC` after a partial write.
    ShortWrite,
    /// `EIO` after a partial write. Data that a sync should have written may be lost.
    Broken,
    /// `EINTR`: the operation did nothing.
    Interrupted,
    /// `EMFILE`: the operation did nothing.
    NoDescriptors,
}

/// An operation that does not complete.
pub(super) struct Failure {
    pub(super) error: io::Error,
    /// A write is done in part.
    pub(super) tears: bool,
    /// No later sync makes durable what this one had to.
    pub(super) loses: bool,
}

impl Fault {
    /// Every fault.
    pub const ALL: &'static [Self] = &[
        Self::Crash,
        Self::CrashAmid,
        Self::Full,
        Self::Quota,
        Self::ShortWrite,
        Self::Broken,
        Self::Interrupted,
        Self::NoDescriptors,
    ];

    /// Returns every combination of one of `operations` and a fault.
    pub fn at_each(operations: impl IntoIterator<Item = u64>) -> impl Iterator<Item = (u64, Self)> {
        operations.into_iter().flat_map(|n| Self::ALL.iter().map(move |fault| (n, *fault)))
    }

    pub(super) fn failure(self) -> Failure {
        let error = match self {
            Self::Crash | Self::CrashAmid => io::Error::other("the power is cut"),
            Self::Full | Self::ShortWrite => io::ErrorKind::StorageFull.into(),
            Self::Quota => io::ErrorKind::QuotaExceeded.into(),
            Self::Broken => io::ErrorKind::Other.into(),
            Self::Interrupted => io::ErrorKind::Interrupted.into(),
            Self::NoDescriptors => {
                io::Error::from_raw_os_error(crate::fs::cause::NO_DESCRIPTORS[0])
            }
        };
        let tears = matches!(self, Self::CrashAmid | Self::ShortWrite | Self::Broken);
        let loses = matches!(self, Self::Full | Self::Quota | Self::ShortWrite | Self::Broken);
        Failure { error, tears, loses }
    }
}
