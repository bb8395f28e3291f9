//! Changes of a file's owner. None is attempted that must fail: a hardened systemd unit kills the process for it.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// The bit of `CAP_CHOWN` in a set of capabilities.
const CAP_CHOWN: u64 = 1;
const GROUP_READS_AND_WRITES: u32 = 0o060;

/// Returns `false` if this thread lacks the privilege to give a file that `creator` has just made to `uid` and `gid`.
pub(crate) fn may_chown(creator: u32, (uid, gid): (u32, u32)) -> bool {
    // The system calls would need unsafe code.
    let status = match fs::read("/proc/thread-self/status") {
        Ok(status) => status,
        // Without procfs, only an attempt tells.
        Err(error) => return creator == 0 || !super::is_exhausted(&error),
    };
    let status = String::from_utf8_lossy(&status);
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let capabilities = u64::from_str_radix(field("CapEff:").trim(), 16).unwrap_or(CAP_CHOWN);
    let mut groups =
        field("Gid:").split_whitespace().skip(3).chain(field("Groups:").split_whitespace());
    capabilities & CAP_CHOWN != 0 || creator == uid && groups.any(|group| group.parse() == Ok(gid))
}

fn chown(file: &File, (uid, gid): (u32, u32)) -> io::Result<()> {
    let mine = file.metadata()?;
    if (mine.uid(), mine.gid()) == (uid, gid) {
        return Ok(());
    }
    if !may_chown(mine.uid(), (uid, gid)) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    match fchown(file, Some(uid), Some(gid)) {
        // This user namespace does not map one of the ids.
        Err(e) if e.kind() == ErrorKind::InvalidInput => fchown(file, Some(uid), None),
        changed => changed,
    }
}

/// Implements [`File::copy_owner_from`](super::File::copy_owner_from).
pub(super) fn copy(file: &File, other: &Metadata) -> io::Result<()> {
    let changed = chown(file, (other.uid(), other.gid()));
    let mine = file.metadata()?;
    let mut has_group = mine.gid() == other.gid();
    match changed {
        Err(e) if matches!(e.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {
            if mine.uid() != other.uid() && !other.is_dir() {
                // The previous owner can then reach the file only through its group.
                has_group = other.mode() & GROUP_READS_AND_WRITES == GROUP_READS_AND_WRITES
                    && chown(file, (mine.uid(), other.gid())).is_ok()
                    && file.metadata()?.gid() == other.gid();
                if !has_group {
                    return Err(e);
                }
            }
        }
        changed => changed?,
    }
    // Another group must not get the rights of that one.
    let mode = other.mode() & if has_group { 0o777 } else { 0o707 };
    if other.is_file() && mine.mode() & 0o777 != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Gives a file that root has just made at `path` to the owner of its directory, if it can. That user opens it at the next start.
pub(super) fn leave_to_dir(file: &File, path: &Path) {
    if file.metadata().is_ok_and(|mine| mine.uid() == 0)
        && let Ok(dir) = fs::metadata(super::parent_dir(path))
        && dir.uid() != 0
    {
        let _ = copy(file, &dir);
    }
}
