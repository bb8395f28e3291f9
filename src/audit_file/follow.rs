//! Starting an audit file after lines that the caller has verified.

use std::path::{Path, PathBuf};

use sha2::Sha256;

use super::{AuditAnchor, AuditKey, End, FileSink, Tail, earlier};
use crate::audit::Event;
use crate::error::Result;
use crate::fs::{self, Fs};

impl FileSink {
    /// Returns the name of the first earlier file.
    pub(crate) fn first_earlier(path: &Path) -> PathBuf {
        earlier::name(path, 1)
    }

    /// Writes the second file of a history, whose first has `lines` lines and the hash `digest`. The file appears
    /// last, and whole. `events` must not be empty.
    pub(crate) fn follow(
        fs: &dyn Fs,
        path: &Path,
        key: &AuditKey,
        (lines, digest): (u64, Sha256),
        events: &[Event],
    ) -> Result<AuditAnchor> {
        let (mut tail, mut text, lines_key) =
            (Tail::begin(2, digest), Vec::new(), key.for_lines()?);
        tail.at.lines = lines;
        for event in events {
            tail.write(event, false, &lines_key, &mut text);
        }
        End::create(fs, path, key.for_end()?, &tail.at)?;
        fs::replace(fs, path, &text).map(|()| tail.at)
    }
}
