//! The causes of I/O errors that callers tell apart.

use std::io;

/// Returns `true` if a write failed because it did not fit, and so may fit once there is space. It is public for
/// `nodeseal-raft`.
#[doc(hidden)]
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// `ERROR_TOO_MANY_OPEN_FILES`, or Unix's `EMFILE` and `ENFILE`. `ErrorKind` has no name for them.
pub(super) const NO_DESCRIPTORS: &[i32] = if cfg!(windows) { &[4] } else { &[24, 23] };

/// Returns `true` if a call did nothing for lack of descriptors or memory, and may succeed later.
pub(crate) fn is_exhausted(error: &io::Error) -> bool {
    lacks_descriptor(error) || error.kind() == io::ErrorKind::OutOfMemory
}

pub(crate) fn lacks_descriptor(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| NO_DESCRIPTORS.contains(&code))
}

/// Returns `true` if this process lacks the permission or the resources for a call, which says nothing about the file.
pub(crate) fn lacks_means(error: &io::Error) -> bool {
    is_exhausted(error) || error.kind() == io::ErrorKind::PermissionDenied
}

/// Returns `true` if the device or the file system reports the data as bad.
pub(crate) fn is_bad_medium(error: &io::Error) -> bool {
    const BAD: &[i32] = if cfg!(target_os = "linux") {
        // `EIO`, `ENODATA`, `EBADMSG`, `EILSEQ` and `EUCLEAN`.
        &[5, 61, 74, 84, 117]
    } else if cfg!(windows) {
        // `ERROR_CRC`, `ERROR_IO_DEVICE` and `ERROR_FILE_CORRUPT`.
        &[23, 1117, 1392]
    } else {
        &[5]
    };
    error.raw_os_error().is_some_and(|code| BAD.contains(&code))
}
