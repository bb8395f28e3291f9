//! Dropping a file from Linux's page cache.

#![expect(unsafe_code, reason = "the standard library does not wrap `posix_fadvise`")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Drops the clean pages of `file`. Those that a process has mapped stay.
pub(super) fn drop_pages(file: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    match unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}
