//! The system call `mount_setattr` (Linux 5.12), which rustix lacks. Only it can change a detached mount.
#![expect(unsafe_code, reason = "makes a system call")]

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use libc::c_long;
use rustix::io::Errno;
use rustix::mount::MountAttrFlags;

/// Makes one mount read-only or writable. Returns `false` if the kernel lacks the call or a filter denies it.
pub(super) fn set_read_only(mount: &OwnedFd, read_only: bool) -> Result<bool, Errno> {
    let flag = u64::from(MountAttrFlags::MOUNT_ATTR_RDONLY.bits());
    // `struct mount_attr`: the flags to set, those to clear, the propagation, and a user namespace.
    let change: [u64; 4] = if read_only { [flag, 0, 0, 0] } else { [0, flag, 0, 0] };
    // SAFETY: the kernel only reads the terminated path and the given size of `change`, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            c_long::from(mount.as_raw_fd()),
            c"".as_ptr(),
            c_long::from(libc::AT_EMPTY_PATH),
            change.as_ptr(),
            size_of_val(&change),
        )
    };
    if result == 0 {
        return Ok(true);
    }
    match Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO) {
        Errno::NOSYS | Errno::PERM => Ok(false),
        error => Err(error),
    }
}
