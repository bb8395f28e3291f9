//! The running state at the end of an audit file, shared by reading and appending.

use sha2::{Digest, Sha256};

use super::AuditAnchor;
use super::line::{self, Applied, Before, Line};
use crate::audit::{Action, Event};
use crate::secret::SecretKey;

#[derive(Clone)]
pub(super) struct Tail {
    pub(super) at: AuditAnchor,
    /// The file's length, in bytes.
    pub(super) len: u64,
    pub(super) applied: Applied,
    /// The version of the last `lock.behind`, unless a `lock.follow` came after it.
    pub(super) lock_behind: Option<u64>,
    /// The first line's time.
    pub(super) since: String,
    /// Hash of the bytes read and written, regardless of later changes on disk. Before the first line, it covers the
    /// previous file.
    digest: Sha256,
}

impl Tail {
    /// Returns the beginning of the first file.
    pub(super) fn start() -> Self {
        Self {
            at: AuditAnchor::START,
            len: 0,
            applied: Applied::default(),
            lock_behind: None,
            since: String::new(),
            digest: Sha256::new(),
        }
    }

    /// Returns the beginning of file number `file`, whose first line binds the hash `before`.
    pub(super) fn begin(file: u64, before: Sha256) -> Self {
        Self { at: AuditAnchor { file, ..AuditAnchor::START }, digest: before, ..Self::start() }
    }

    /// Ends the file, so that the next line starts a new one.
    pub(super) fn turn(&mut self) {
        self.at = AuditAnchor { file: self.at.file + 1, chain: [0; 32], ..self.at };
        self.len = 0;
    }

    /// Appends an event's line to `out` and advances past it.
    pub(super) fn write(
        &mut self,
        event: &Event,
        first_under_key: bool,
        key: &SecretKey,
        out: &mut Vec<u8>,
    ) {
        let before = (first_under_key || self.len == 0).then(|| Before {
            file: self.at.file,
            applied: self.applied,
            sha256: sha256(&self.digest),
        });
        let (start, lines) = (out.len(), self.at.lines + 1);
        let chain = line::write(event, lines, before.as_ref(), key, &self.at.chain, out);
        if self.len == 0 {
            self.since = event.time.to_string();
        }
        let at = AuditAnchor { file: self.at.file, lines, chain };
        self.track_lock(event.action.name(), || event.version);
        self.add(at, event.index, out.get(start..).unwrap_or_default());
    }

    /// Returns the position of `line`, or `None` if it is out of sequence or does not match the preceding lines.
    pub(super) fn next(&self, line: &Line<'_>) -> Option<AuditAnchor> {
        let begins = self.len == 0;
        let file = match &line.before {
            Some(Before { file, sha256: said, .. }) => {
                let right = begins || *file == self.at.file && *said == sha256(&self.digest);
                right.then_some(*file)?
            }
            None if begins => return None,
            None => self.at.file,
        };
        // A file's first line sets the starting line number.
        let follows = begins || line.n == self.at.lines + 1;
        follows.then_some(AuditAnchor { file, lines: line.n, chain: line.chain })
    }

    /// Advances past a line with the bytes `text`, to the position returned by [`Tail::next`].
    pub(super) fn read(&mut self, line: &Line<'_>, at: AuditAnchor, text: &[u8]) {
        if let Some(before) = line.before.as_ref().filter(|_| self.len == 0) {
            self.applied = before.applied;
            line.time.clone_into(&mut self.since);
        }
        self.track_lock(line.action, || line.field("version"));
        self.add(at, line.index, text);
    }

    fn track_lock(&mut self, action: &str, version: impl FnOnce() -> Option<u64>) {
        self.lock_behind = match action {
            _ if action == Action::LockBehind.name() => version(),
            _ if action == Action::LockFollowed.name() => None,
            _ => self.lock_behind,
        };
    }

    fn add(&mut self, at: AuditAnchor, index: Option<u64>, text: &[u8]) {
        if self.len == 0 {
            self.digest = Sha256::new();
        }
        self.at = at;
        self.applied.add(index);
        self.len += u64::try_from(text.len()).unwrap_or(0);
        self.digest.update(text);
    }
}

/// Returns the SHA-256 of a digest's input without consuming the digest.
pub(super) fn sha256(digest: &Sha256) -> [u8; 32] {
    digest.clone().finalize().into()
}
