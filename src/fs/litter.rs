//! The entries that file systems and desktops leave in directories.

use std::ffi::OsStr;

const NAMES: [&str; 21] = [
    "lost+found",
    "aquota.group",
    "aquota.user",
    "#recycle",
    ".snapshot",
    ".snapshots",
    ".zfs",
    "@eaDir",
    ".directory",
    ".DS_Store",
    ".DocumentRevisions-V100",
    ".fseventsd",
    ".localized",
    ".Spotlight-V100",
    ".TemporaryItems",
    ".Trash",
    ".Trashes",
    "$RECYCLE.BIN",
    "desktop.ini",
    "System Volume Information",
    "Thumbs.db",
];

/// Returns `true` for the name of an entry that file systems or desktops create unasked. A directory with nothing else
/// in it counts as empty.
///
/// # Examples
///
/// ```
/// use nodeseal::fs::is_litter;
///
/// assert!(is_litter("lost+found") && is_litter(".DS_Store") && !is_litter(".git"));
/// ```
#[must_use]
pub fn is_litter(name: impl AsRef<OsStr>) -> bool {
    let name = name.as_ref().as_encoded_bytes();
    NAMES.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
        || name.starts_with(b"._")
        || name.starts_with(b".Trash-")
}
