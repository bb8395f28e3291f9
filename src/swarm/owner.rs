//! File ownership. A rootless dockerd cannot use files that root created in its directory.
//!
//! Nothing here changes an owner: the directory's user could plant symbolic links and be given files elsewhere.
//! `chown -R` does not follow them.

use std::path::Path;

use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::swarm::finding::{FindingKind, Findings, at};
use crate::swarm::layout::{Layout, names};

/// Reports files that do not belong to the directory's user, unless that is root.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn check(fs: &dyn Fs, dir: &Path, findings: &mut Findings) -> Result<()> {
    let owner = |path: &Path| match fs.owner_of(path).map_err(|e| Error::io("stat", path, e)) {
        // Removed in between, or never there.
        Err(Error::Missing(_)) => Ok(None),
        found => found,
    };
    let Some((user, group)) = owner(dir)?.filter(|(user, _)| *user != 0) else { return Ok(()) };
    let layout = Layout::new(dir);
    let dirs = [dir, &layout.certificates, &layout.raft, &layout.log(), &layout.snapshots()]
        .map(Path::to_owned);
    let mut others = 0_usize;
    for inner in &dirs {
        let files = names(fs, inner)?.unwrap_or_default();
        for path in files.iter().map(|name| inner.join(name)).chain([inner.clone()]) {
            others += usize::from(owner(&path)?.is_some_and(|(other, _)| other != user));
        }
    }
    if others > 0 {
        let text = format!(
            "{others} files and directories do not belong to the user that dockerd runs as: chown \
             -R {user}:{group} {}",
            dir.display()
        );
        findings.error(FindingKind::Owner, at(dir, None, None), text, None);
    }
    Ok(())
}
