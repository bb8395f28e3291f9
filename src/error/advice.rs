//! The next step after an error.

use std::io;

use super::{Error, ErrorCause, Misuse, NotPlain, RecoveryFault};

const REPAIR: &str = "keep a copy of the data, then repair it or use an intact backup";
const OLDER_COPY: &str = "check whether a file was replaced with an older copy";

impl Error {
    /// Returns the operator's next step, in lower case and without a full stop.
    ///
    /// It is kept apart from the message so that a program can name its own commands instead, and so that an error
    /// within another has advice only once. Returns `None` if the message already says what to do, or if the mistake is
    /// the calling program's.
    ///
    /// # Examples
    ///
    /// ```
    /// let error = nodeseal::UnlockKey::from_text("SWMKEY-1-short").unwrap_err();
    /// match error.advice() {
    ///     Some(advice) => eprintln!("{error}; {advice}"),
    ///     None => eprintln!("{error}"),
    /// }
    /// # assert_eq!(error.advice(), Some("copy the key again"));
    /// ```
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        Some(match self {
            Self::WrongKey => "use the key that was current when the file was last written",
            Self::UnknownDek(_) => {
                "use a copy of this data's keys from the time when it was stored: older copies lack \
                 its DEK, and newer ones may have destroyed it"
            }
            Self::UnknownKeyspace(_) => {
                "check the store's name, and use the latest copy of its key file"
            }
            Self::KeyRequired => "pass the unlock key",
            Self::KeyText(_) => "copy the key again",
            Self::Saved(_) => "check which file you passed",
            Self::Recovery(fault) => return fault.advice(),
            Self::Corrupted { cause: Some(cause), .. }
            | Self::RolledBack { cause: Some(cause), .. }
            | Self::Unsupported { cause: Some(cause), .. } => return cause.advice(),
            Self::Unauthentic | Self::Corrupted { .. } => REPAIR,
            Self::RolledBack { .. } => OLDER_COPY,
            Self::Exposed(_) => "restore a backup, unless nobody else could write to the disk",
            Self::Unsupported { .. } => "check which program and version wrote the data",
            Self::EarlierRelease { .. } => {
                "convert it with `nodeseal upgrade --data-dir DIR`, or with the library's `upgrade` \
                 module"
            }
            Self::ExpectedLocked => {
                "unless the lock was removed on purpose, treat the file as forged"
            }
            Self::OtherIdentity { .. } => "check the paths and names that you passed",
            Self::Missing(path) if path.ends_with("node.keys") => {
                "check the path, and that its volume is mounted; if node.keys.spare is there, \
                 Keyring::restore_spare restores the key file"
            }
            Self::Exists(path) if path.ends_with("node.keys.spare") => {
                "it may be the last copy of this node's keys: call Keyring::restore_spare, or \
                 remove it if their data is gone"
            }
            Self::Missing(_) => "check the path, and that its volume is mounted",
            Self::Exists(_) => "choose a path that does not exist",
            Self::BackupRefused { why, .. } => why.advice(),
            Self::Busy(_) => "stop that process or wait for it, then try again",
            Self::Unprotected(_) => {
                "raise the limit on locked memory, or allow mlock and madvise in the sandbox"
            }
            Self::Unrecorded { .. } => "check that store's disk: its next change records the keys",
            Self::Unanchored(_) => "make the anchor's device available, then try again",
            Self::Io { op: "lock", path, source }
                if cfg!(not(target_os = "linux"))
                    && source.kind() == io::ErrorKind::Unsupported
                    && path.extension().is_some_and(|it| it == "wal") =>
            {
                "locking a Swarm manager's log needs Linux, so run this there"
            }
            Self::Io { source, .. } | Self::Stream(source) => after_io(source),
            Self::Unsynced(_) => "reopen the storage, then sweep again",
            Self::Random => "check that no sandbox blocks getrandom",
            Self::OutOfMemory => "free some memory, or raise this process's limit",
            Self::Misuse(Misuse::ReadOnly) => "use that version to change it",
            Self::TooCostly { .. }
            | Self::OutOfOrder { .. }
            | Self::Compacted { .. }
            | Self::Truncated { .. }
            | Self::Poisoned
            | Self::DataKeys(_)
            | Self::Database(_)
            | Self::Misuse(_) => return None,
        })
    }
}

impl ErrorCause {
    const fn advice(self) -> Option<&'static str> {
        Some(match self {
            Self::OlderKeyFile => {
                "if it is, move node.keys away and call Keyring::restore_spare; otherwise read the \
                 data with Accept::OlderKeyFile, and restore it under new keys"
            }
            Self::OlderLog | Self::LogBehindAudit | Self::OlderAuditFile => OLDER_COPY,
            Self::ForgottenLeak => {
                "if you restored a backup, unlock its keys again and repeat KeyChange::Leaked"
            }
            Self::EmptyFile => "check the command that wrote or copied it",
            Self::OtherFormat => {
                "if the file is compressed, archived or encoded, unpack it first; otherwise it is \
                 another file, or its start is damaged"
            }
            Self::LineBreaks => {
                "its line breaks were converted, so copy the backup again in binary mode"
            }
            Self::ShortStream | Self::OtherKeyspace | Self::NothingToSalvage => REPAIR,
            Self::Swap | Self::SelinuxContext => {
                "check the delivery's options against what this kernel supports"
            }
            Self::Propagation => {
                "deliver from outside the sandbox, or set DeliveryOptions::same_namespace if the runtime is inside it"
            }
            Self::OwnerOffset => "check the delivery's options against the runtime's namespaces",
            // These messages name their own remedy.
            Self::KeyCommand | Self::StoredKeys | Self::EncodedValue => return None,
        })
    }
}

impl RecoveryFault {
    const fn advice(self) -> Option<&'static str> {
        Some(match self {
            Self::Name => "check which file you passed",
            Self::Digit | Self::Length => "compare it with the original",
            Self::TooFew { .. } => "add more shares of the same set",
            Self::Twice => "pass each share once",
            Self::Altered => "try other shares of the same set",
            Self::Misread | Self::OtherSet => return None,
        })
    }
}

fn after_io(error: &io::Error) -> &'static str {
    use io::ErrorKind as Kind;
    match error.kind() {
        Kind::NotFound | Kind::NotADirectory | Kind::InvalidFilename => "check the path",
        Kind::IsADirectory => "pass the path of a file",
        Kind::AlreadyExists => "choose a path that does not exist",
        Kind::PermissionDenied => "check the owner and permissions",
        Kind::StorageFull | Kind::QuotaExceeded => "free some disk space",
        Kind::ReadOnlyFilesystem => "find out why it is read-only, then mount it for writing",
        Kind::BrokenPipe => "check the program that reads it",
        Kind::InvalidInput if error.get_ref().is_some_and(|it| it.is::<NotPlain>()) => {
            "use the file itself, or first save a pipe's data to a file"
        }
        // ENFILE and EMFILE, which have no kind.
        _ if cfg!(unix) && matches!(error.raw_os_error(), Some(23 | 24)) => {
            "raise the limit on open files"
        }
        _ => "check the file system or device",
    }
}
