//! The causes that have a remedy of their own.

use super::Error;

/// The cause of an [`Error::Corrupted`], [`Error::RolledBack`] or [`Error::Unsupported`] that has a remedy of its own.
///
/// # Examples
///
/// See [`Error::exact_cause`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCause {
    /// The key file is older than its anchor, its spare or the data that it opens.
    OlderKeyFile,
    /// The log ends before a point that the store's other files or its anchor have recorded.
    OlderLog,
    /// The log ends before the last command in the audit file.
    LogBehindAudit,
    /// The audit file ends before its anchor.
    OlderAuditFile,
    /// The keys in a database know of fewer leaks than this node does.
    ForgottenLeak,
    /// The file that should be a backup is empty.
    EmptyFile,
    /// The file does not begin like a backup or a manifest, and may never have been one.
    OtherFormat,
    /// A backup's line breaks were converted, as by a transfer in text mode.
    LineBreaks,
    /// A stream ends within its header.
    ShortStream,
    /// A segment belongs to another store, or the key file does.
    OtherKeyspace,
    /// A committed key command does not decode, although the log has authenticated it.
    KeyCommand,
    /// The keys in a database are damaged. A running node may hold their last copy.
    StoredKeys,
    /// The sealed bytes of a row were turned into text, or put inside other data.
    EncodedValue,
    /// No record of a Swarm manager's log opens with its key file.
    NothingToSalvage,
    /// The delivery's options forbid swapping, and the tmpfs may be swapped.
    Swap,
    /// A delivery's mount would not reach the host.
    Propagation,
    /// A file's owner is out of range with the delivery's offset.
    OwnerOffset,
    /// The kernel refuses the delivery's SELinux context.
    SelinuxContext,
}

impl Error {
    /// Returns the cause, if it is one that has a remedy of its own.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::ErrorCause;
    /// use nodeseal::store::StoreBackup;
    ///
    /// # let file = tempfile::NamedTempFile::new()?;
    /// # let empty_file = file.path();
    /// let error = StoreBackup::open(empty_file).unwrap_err();
    /// assert_eq!(error.exact_cause(), Some(ErrorCause::EmptyFile));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub const fn exact_cause(&self) -> Option<ErrorCause> {
        match self {
            Self::Corrupted { cause, .. }
            | Self::RolledBack { cause, .. }
            | Self::Unsupported { cause, .. } => *cause,
            _ => None,
        }
    }

    /// Sets the cause of an error that can have one.
    pub(crate) const fn because(mut self, exact: ErrorCause) -> Self {
        if let Self::Corrupted { cause, .. }
        | Self::RolledBack { cause, .. }
        | Self::Unsupported { cause, .. } = &mut self
        {
            *cause = Some(exact);
        }
        self
    }
}
