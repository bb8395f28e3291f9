//! Verifies an audit file of the first release, and continues it.

use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::audit::{Action, Event};
use crate::audit_file::{AuditAnchor, AuditKey, FileSink};
use crate::crypto::{hkdf, hmac};
use crate::error::{Error, ErrorCause, ErrorLocation, Result};
use crate::fs::{self, Fs, Positioned, RealFs, with_suffix};
use crate::length::wide;
use crate::secret::SecretKey;
use crate::time::Time;

/// The longest line that the first release read: 1 MiB, and the rest of a block.
const MAX_LINE: u64 = (1 << 20) + (64 << 10);
/// The distance between the two marks of an end mark's file.
const PLACE: usize = 512;

/// An end mark or an anchor: `lines 8 · length 8 · chain 32`.
type Mark = [u8; 48];

/// Verifies the first release's audit file `old`, and continues it in a new file, `new`. Returns that file's anchor.
///
/// The old lines are copied to `<new>.1`. The first line of `new` binds them, so [`FileSink::verify`] and
/// [`FileSink::history`] cover both. `key` stays the same, and `old` does not change. `anchor` is the one that was kept
/// for `old`. After an error or a crash, either `new` is whole or the call can be repeated.
///
/// # Errors
///
/// Fails like [`FileSink::open`] for `old`, and with [`Error::Exists`] if `new` exists.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::audit_file::{AuditKey, FileSink};
///
/// # let key = AuditKey::generate()?;
/// let anchor = nodeseal::upgrade::convert_audit_file("audit.log", &key, None, "audit/events.log")?;
/// let sink = FileSink::open("audit/events.log", &key, Some(&anchor))?;
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub fn convert_audit_file(
    old: impl AsRef<Path>,
    key: &AuditKey,
    anchor: Option<&AuditAnchor>,
    new: impl AsRef<Path>,
) -> Result<AuditAnchor> {
    let (fs, old, new): (&dyn Fs, _, _) = (&RealFs, old.as_ref(), new.as_ref());
    let _old_lock = fs.at(&with_suffix(old, ".lock")).lock()?;
    match fs.open_read(new) {
        Err(e) if e.kind() == ErrorKind::NotFound => {}
        Err(e) => return Err(Error::io("open", new, e)),
        Ok(_) => return Err(Error::Exists(new.to_owned())),
    }
    let found = OldAudit::read(fs, old, key, anchor.map(AuditAnchor::to_bytes))?;
    // Only what an interrupted call has copied may be replaced.
    let copy = FileSink::first_earlier(new);
    if fs.open_read(&copy).is_ok() && hash(fs, &copy)? != found.digest.clone().finalize()[..] {
        return Err(Error::Exists(copy));
    }
    let anchor = found.continue_in(fs, new, key, &[Event::new(Action::Upgraded, Time::now())])?;
    FileSink::verify(new, key, Some(&anchor)).map(|_| anchor)
}

fn hash(fs: &dyn Fs, path: &Path) -> Result<[u8; 32]> {
    let (mut file, mut digest) = (lines_of(fs, path)?, Sha256::new());
    while let Some(line) = next_line(&mut file, path)? {
        digest.update(line);
    }
    Ok(digest.finalize().into())
}

/// The authentic lines of an audit file.
pub(super) struct OldAudit {
    path: PathBuf,
    pub(super) lines: u64,
    /// The highest index of an event.
    pub(super) last_index: Option<u64>,
    len: u64,
    chain: [u8; 32],
    /// Taken while verifying, so that a later change of the file is not vouched for.
    digest: Sha256,
}

impl OldAudit {
    /// Verifies every line up to the end mark and the anchor, and later lines until one is invalid.
    pub(super) fn read(
        fs: &dyn Fs,
        path: &Path,
        key: &AuditKey,
        anchor: Option<Mark>,
    ) -> Result<Self> {
        let derive = |label| hkdf::derive(key.expose(), label, &[]);
        let marked = end_mark(fs, &with_suffix(path, ".end"), &derive("nodeseal/v1/audit-end"))?;
        let (key, mut file) = (derive("nodeseal/v1/audit-line"), lines_of(fs, path)?);
        let (path, digest) = (path.to_owned(), Sha256::new());
        let mut found = Self { path, lines: 0, last_index: None, len: 0, chain: [0; 32], digest };
        while let Some(line) = next_line(&mut file, &found.path)? {
            if found.add(&line, &key).is_none() {
                break;
            }
            let mut marks = anchor.iter().chain([&marked]);
            if marks.any(|mark| lines(mark) == found.lines && mark[..] != found.mark()) {
                return Err(found.damaged("the line belongs to another audit file", 0));
            }
        }
        if found.lines < lines(&marked) {
            return Err(found.damaged("an audit line was altered or is missing", 1));
        }
        match anchor.as_ref().map(lines).filter(|expected| *expected > found.lines) {
            Some(expected) => Err(Error::rolled_back("audit file", found.lines, expected)
                .because(ErrorCause::OlderAuditFile)),
            None => Ok(found),
        }
    }

    /// Copies the lines to the first earlier file of `new`, and starts `new` with `events`.
    pub(super) fn continue_in(
        self,
        fs: &dyn Fs,
        new: &Path,
        key: &AuditKey,
        events: &[Event],
    ) -> Result<AuditAnchor> {
        let kept = FileSink::first_earlier(new);
        let temp = with_suffix(&kept, ".tmp");
        fs::remove_if_there(fs, &temp)?;
        fs::copy(fs, &self.path, &temp)?;
        // An unfinished write may follow.
        let file = fs.at(&temp).open_write()?;
        file.at(&temp).set_len(self.len)?;
        file.at(&temp).sync()?;
        fs.at(&temp).rename(&kept)?;
        FileSink::follow(fs, new, key, (self.lines, self.digest), events)
    }

    /// Advances past a line, if it is the next one and authentic.
    fn add(&mut self, line: &[u8], key: &SecretKey) -> Option<()> {
        let (rest, digits) = line.strip_suffix(b"\"}\n")?.split_last_chunk::<64>()?;
        let (body, mut chain) = (rest.strip_suffix(b",\"chain\":\"")?, [0; 32]);
        base16ct::lower::decode(digits, &mut chain).ok()?;
        let body = hmac::is_code(key, &[&self.chain, body], &chain).then_some(body)?;
        let text = core::str::from_utf8(body).ok()?;
        let text = text.strip_prefix(&format!("{{\"n\":{},", self.lines + 1))?;
        let (_, fields) = text.split_once("\"action\":\"")?.1.split_once('"')?;
        let index = fields.strip_prefix(",\"index\":").and_then(|text| text.split(',').next());
        self.last_index = self.last_index.max(index.and_then(|index| index.parse().ok()));
        (self.lines, self.len, self.chain) = (self.lines + 1, self.len + wide(line.len()), chain);
        self.digest.update(line);
        Some(())
    }

    fn mark(&self) -> Vec<u8> {
        [&self.lines.to_le_bytes()[..], &self.len.to_le_bytes(), &self.chain].concat()
    }

    /// Returns the error for the line that is `ahead` of the last one.
    fn damaged(&self, what: &'static str, ahead: u64) -> Error {
        let (file, index) = (Some(self.path.clone()), Some(self.lines + ahead));
        Error::Corrupted {
            what,
            location: ErrorLocation { file, offset: None, index },
            cause: None,
        }
    }
}

fn lines(mark: &Mark) -> u64 {
    u64::from_le_bytes(core::array::from_fn(|at| mark[at]))
}

/// Returns the newer of the authentic marks.
fn end_mark(fs: &dyn Fs, path: &Path, key: &SecretKey) -> Result<Mark> {
    let bytes = fs::read(fs, path, 2 * PLACE)?;
    let marks = bytes.chunks(PLACE).filter_map(|place| {
        let (mark, rest) = place.split_first_chunk::<48>()?;
        hmac::is_code(key, &[mark], rest.get(..hmac::CODE_LEN)?).then_some(*mark)
    });
    let what = "the audit file's end mark was altered, or is under another key";
    marks.max_by_key(lines).ok_or_else(|| Error::corrupted(what).in_file(path))
}

fn lines_of(fs: &dyn Fs, path: &Path) -> Result<BufReader<Positioned>> {
    Ok(BufReader::with_capacity(64 << 10, Positioned::new(fs.at(path).open_read()?)))
}

/// Returns the next line with its newline, if it has one. An overlong line is returned in parts.
fn next_line(file: &mut BufReader<Positioned>, path: &Path) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    file.take(MAX_LINE).read_until(b'\n', &mut line).map_err(|e| Error::io("read", path, e))?;
    Ok(Some(line).filter(|line| !line.is_empty()))
}
