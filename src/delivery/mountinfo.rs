//! A parser for `/proc/thread-self/mountinfo` (proc_pid_mountinfo(5)).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{AtFlags, StatxFlags, statx};

const LIST: &str = "/proc/thread-self/mountinfo";

/// A snapshot of the mounts that the process sees. The list can be long, so it is read once for many lookups.
pub(crate) struct Mounts {
    text: Vec<u8>,
    /// The byte range of each mount's line, by mount id.
    lines: BTreeMap<u64, Range<usize>>,
}

impl Mounts {
    pub(super) fn read() -> io::Result<Self> {
        fs::read(LIST).map(Self::new)
    }

    pub(crate) fn new(text: Vec<u8>) -> Self {
        let mut lines = BTreeMap::new();
        let mut start = 0;
        for line in text.split(|byte| *byte == b'\n') {
            if let Some(id) = number(line) {
                lines.insert(id, start..start + line.len());
            }
            start += line.len() + 1;
        }
        Self { text, lines }
    }

    /// Returns the mount that an open file or directory is on.
    pub(super) fn of(&self, file: &OwnedFd) -> io::Result<Mount> {
        self.get(id(file)?).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(crate) fn get(&self, id: u64) -> Option<Mount> {
        Mount::parse(self.text.get(self.lines.get(&id)?.clone())?)
    }
}

/// One line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    /// The mounted subtree of the file system, or `/` for all of it.
    root: String,
    options: Vec<String>,
    /// `true` if mounts below this one propagate elsewhere.
    pub(crate) shared: bool,
    /// `true` if it receives mounts from a master, to which none propagate back.
    pub(crate) slave: bool,
    kind: String,
    source: String,
    super_options: Vec<String>,
}

impl Mount {
    /// Returns the mount that an open file or directory is on. Stops reading at its line. Older mounts come first.
    pub(super) fn of(file: &OwnedFd) -> io::Result<Self> {
        let id = id(file)?;
        for line in BufReader::new(File::open(LIST)?).split(b'\n') {
            let line = line?;
            if number(&line) == Some(id) {
                return Self::parse(&line).ok_or_else(|| io::ErrorKind::InvalidData.into());
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let line = String::from_utf8_lossy(line);
        let (before, after) = line.split_once(" - ")?;
        let mut fields = before.split(' ');
        let root = fields.nth(3)?.to_owned();
        let options = list(fields.nth(1)?);
        let shared = fields.clone().any(|field| field.starts_with("shared:"));
        let slave = fields.any(|field| field.starts_with("master:"));
        let mut fields = after.split(' ');
        let (kind, source) = (fields.next()?.to_owned(), fields.next()?.to_owned());
        let super_options = list(fields.next()?);
        Some(Self { root, options, shared, slave, kind, source, super_options })
    }

    /// Returns `true` if this mounts an entire file system of the given type and source.
    pub(crate) fn is_whole(&self, kind: &str, source: &str) -> bool {
        self.root == "/" && self.kind == kind && self.source == source
    }

    /// Returns `true` if its pages may reach swap.
    pub(crate) fn swaps(&self) -> bool {
        self.kind == "tmpfs" && !self.has("noswap")
    }

    /// Returns `true` if an option is set for the mount or for its file system.
    fn has(&self, option: &str) -> bool {
        self.options.iter().chain(&self.super_options).any(|set| set == option)
    }
}

/// Returns the number that a line begins with.
fn number(line: &[u8]) -> Option<u64> {
    let digits = line.split(|byte| *byte == b' ').next()?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}

/// Returns the number of the mount that an open file or directory is on.
pub(super) fn id(file: &OwnedFd) -> io::Result<u64> {
    // From Linux 5.8 on. Before 5.14, only root reads the `fdinfo` of a process that forbids core dumps.
    if let Ok(found) = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)
        && found.stx_mask & StatxFlags::MNT_ID.bits() != 0
        // qemu 7 passes on the kernel's mask, but not the number, so that all mounts would look the same.
        && found.stx_mnt_id != 0
    {
        return Ok(found.stx_mnt_id);
    }
    let text = fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd()))?;
    let id = text.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns whether any swap is in use, or `None` if the kernel does not report it.
pub(super) fn swap_in_use() -> Option<bool> {
    // The first line is a header.
    fs::read_to_string("/proc/swaps").ok().map(|text| text.lines().count() > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_with_and_without_optional_fields() {
        let line = b"63 43 0:39 / /run/a\\040b ro,nosuid,nodev shared:7 master:1 - tmpfs nodeseal rw,size=4k,noswap";
        let mount = Mount::parse(line).unwrap();
        assert!(mount.shared && mount.slave);
        assert!(mount.is_whole("tmpfs", "nodeseal"));
        assert!(mount.has("nosuid") && mount.has("noswap") && !mount.has("noexec"));
        let line = b"27 1 254:0 /sub / rw,relatime - ext4 /dev/vda rw";
        let mount = Mount::parse(line).unwrap();
        assert!(!mount.shared && !mount.slave && !mount.is_whole("ext4", "/dev/vda"));
        for short in ["", "1 2", "1 2 0:1 - a b c", "1 2 0:1 / / rw - tmpfs"] {
            assert_eq!(Mount::parse(short.as_bytes()), None, "{short:?}");
        }
    }

    #[test]
    fn swap_is_in_use_if_the_kernel_counts_any() {
        let memory = fs::read_to_string("/proc/meminfo").unwrap();
        let total = memory.lines().find_map(|line| line.strip_prefix("SwapTotal:"));
        let any = total.is_some_and(|total| total.trim() != "0 kB");
        assert_eq!(swap_in_use(), fs::exists("/proc/swaps").unwrap().then_some(any));
    }
}
