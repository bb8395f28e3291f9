//! Reads and verifies the current audit file line by line.

use std::path::Path;

use super::line::{self, Before, Line, MAX_LINE};
use super::{AuditAnchor, Tail};
use crate::error::{Error, ErrorCause, ErrorLocation, Result};
use crate::fs::{File, Fs};
use crate::secret::SecretKey;

/// The read size, in bytes.
const BLOCK: usize = 64 << 10;

/// A summary of a file's valid prefix.
pub(super) struct Found {
    pub(super) tail: Tail,
    /// The number of the first line.
    pub(super) first: u64,
    /// The first line's summary of the previous file.
    pub(super) before: Option<Before>,
    /// The lines after the end mark.
    pub(super) behind: Vec<u8>,
    /// The number of bytes after the last valid line.
    pub(super) unfinished: u64,
}

/// Verifies every line up to the mark, and later lines until one is invalid.
///
/// Lines under an earlier key come first. Nothing authenticates them until the first line under `key`,
/// which has the SHA-256 of all of them.
pub(super) fn check(
    fs: &dyn Fs,
    path: &Path,
    key: &SecretKey,
    marked: &AuditAnchor,
    anchor: Option<&AuditAnchor>,
    each: &mut dyn FnMut(&Line<'_>),
) -> Result<Found> {
    let file = fs.at(path).open_read()?;
    let mut reader = Reader::new(&*file, path);
    let mut found =
        Found { tail: Tail::start(), first: 1, before: None, behind: Vec::new(), unfinished: 0 };
    let mut keyed = false;
    let mut sought = [Some(marked), anchor].map(|at| at.filter(|at| at.lines > 0));
    while let Some(text) = reader.line()? {
        let tail = &found.tail;
        let whole = text.strip_suffix(b"\n");
        let line = whole.and_then(line::read);
        // Only the first release began a file without a summary.
        let is_bare = |line: &Line<'_>| line.before.is_none() && line.is_authentic(key, &[0; 32]);
        if tail.len == 0 && line.as_ref().is_some_and(is_bare) {
            return Err(Error::earlier("the audit file").in_file(path));
        }
        let next = line.and_then(|line| Some((tail.next(&line)?, line)));
        let authentic = next.as_ref().is_some_and(|(_, line)| {
            (keyed || line.before.is_some()) && line.is_authentic(key, &tail.at.chain)
        });
        keyed |= authentic;
        // The mark is also under `key`, so the key's first line cannot come after the mark.
        let earlier = |at: &AuditAnchor| at.file == marked.file && at.lines < marked.lines;
        let Some((at, line)) = next.filter(|(at, _)| authentic || !keyed && earlier(at)) else {
            if tail.at.place() >= marked.place() {
                break;
            }
            return Err(altered(path, tail, whole, keyed));
        };
        for one in &mut sought {
            if one.is_some_and(|one| one.place() == at.place()) {
                if *one != Some(&at) {
                    return Err(damaged(ANOTHER, path, tail));
                }
                *one = None;
            }
        }
        if at.place() > marked.place() {
            found.behind.extend_from_slice(text);
        }
        if found.before.is_none() {
            (found.first, found.before) = (line.n, line.before.clone());
        }
        each(&line);
        found.tail.read(&line, at, text);
    }
    let tail = &found.tail;
    if tail.at.place() < marked.place() {
        return Err(damaged("the audit file was truncated before this line", path, tail));
    }
    for at in sought.into_iter().flatten() {
        if at.place() > tail.at.place() {
            let (found, expected) = (tail.at.lines, at.lines);
            return Err(Error::rolled_back("audit file", found, expected)
                .because(ErrorCause::OlderAuditFile));
        }
        if at.file == tail.at.file {
            return Err(damaged(ANOTHER, path, &Tail::start()));
        }
    }
    let len = file.at(path).len()?;
    found.unfinished = len.saturating_sub(tail.len);
    Ok(found)
}

pub(super) const ANOTHER: &str = "the line belongs to another audit file";

/// Returns the error for the line after `tail`, or for an earlier line if none was `keyed` yet.
fn altered(path: &Path, tail: &Tail, line: Option<&[u8]>, keyed: bool) -> Error {
    if !keyed {
        let what = "the first audit line, or one from before the key was replaced, was altered";
        return damaged(what, path, &Tail::start());
    }
    let what = match line.and_then(line::claims) {
        Some(n) if n > tail.at.lines + 1 => "audit lines are missing before this one",
        Some(n) if n <= tail.at.lines => "an audit line is repeated here",
        _ => "an audit line was altered",
    };
    damaged(what, path, tail)
}

/// Returns a corruption error for the line after `tail`.
fn damaged(what: &'static str, path: &Path, tail: &Tail) -> Error {
    let (offset, index) = (Some(tail.len), Some(tail.at.lines + 1));
    Error::Corrupted {
        what,
        location: ErrorLocation { file: Some(path.to_owned()), offset, index },
        cause: None,
    }
}

pub(super) struct Reader<'a> {
    file: &'a dyn File,
    path: &'a Path,
    block: Vec<u8>,
    /// The offset of the next line in `block`.
    start: usize,
    /// The number of bytes read from the file.
    read: u64,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(file: &'a dyn File, path: &'a Path) -> Self {
        Self { file, path, block: Vec::new(), start: 0, read: 0 }
    }

    /// Returns the next line, including its newline if it has one, or `None` at the end of the file. An overlong line
    /// is returned in parts.
    pub(super) fn line(&mut self) -> Result<Option<&[u8]>> {
        let mut searched = self.start;
        let end = loop {
            let rest = self.block.get(searched..).unwrap_or_default();
            if let Some(at) = rest.iter().position(|byte| *byte == b'\n') {
                break searched + at + 1;
            }
            if self.block.len() - self.start > MAX_LINE {
                break self.block.len();
            }
            self.block.drain(..self.start);
            self.start = 0;
            searched = self.block.len();
            if self.more()? == 0 {
                break self.block.len();
            }
        };
        let line = self.block.get(self.start..end).filter(|line| !line.is_empty());
        self.start = end;
        Ok(line)
    }

    fn more(&mut self) -> Result<usize> {
        let len = self.block.len();
        self.block.resize(len + BLOCK, 0);
        loop {
            let rest = self.block.get_mut(len..).unwrap_or_default();
            match self.file.read_at(rest, self.read) {
                Ok(read) => {
                    self.block.truncate(len + read);
                    self.read += u64::try_from(read).unwrap_or(0);
                    return Ok(read);
                }
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(e) => return Err(Error::io("read", self.path, e)),
            }
        }
    }
}
