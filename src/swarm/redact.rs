//! A redacted copy of a manager's directory, for sharing.

mod fields;

use std::path::Path;

use crate::crypto::random;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs};
use crate::key::UnlockKey;
use crate::secret::{SecretBytes, SecretKey};
use crate::swarm::certificate::{self, MAX_CERTIFICATE};
use crate::swarm::finding::Finding;
use crate::swarm::inspect::inspect;
use crate::swarm::key_file::Contents;
use crate::swarm::layout::{Layout, is_linked};
use crate::swarm::log::{Entry, EntryKind, HardState, Keys, Members, RaftMember, SnapshotPoint};
use crate::swarm::record::{self, Cipher, Sealer};
use crate::swarm::staging::{Staging, check_free};
use crate::swarm::state::read_key_file;
use crate::swarm::{ec_key, snapshot};
use crate::wal::etcd::Draft;
use crate::wal::{self, RecordType, Segment, SegmentItem, SegmentReader};

/// The file that lists the findings about the original.
const NOTES: &str = "redacted.txt";
/// The marks of a private key, an unlock key and a join token in a file that should have none.
const KEYS: [&[u8]; 3] = [b"PRIVATE KEY", b"SWMKEY-", b"SWMTKN-"];
/// The longest of the other files that are copied, in bytes.
const MAX_FILE: usize = 1 << 20;

/// The result of [`Directory::redact`](super::Directory::redact).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Redacted {
    /// The number of entries and snapshots that were opened, redacted and re-sealed.
    pub redacted: u64,
    /// The number of entries and snapshots that could not be opened or parsed. In the copy, such entries contain random
    /// bytes and such snapshots are omitted.
    pub replaced: u64,
    /// The number of corrupted ranges of the log that were omitted.
    pub left_out: u64,
    /// The findings about the original directory. They are also written to `redacted.txt` in the copy.
    pub findings: Vec<Finding>,
}

/// Implements [`Directory::redact`](super::Directory::redact). `dir` is not changed.
pub(crate) fn redact(
    fs: &dyn Fs,
    dir: &Path,
    to: &Path,
    key: Option<&UnlockKey>,
) -> Result<Redacted> {
    let _locks = Layout::new(dir).lock_to_read(fs)?;
    let new = Staging::begin(fs, to)?;
    let report = copy(fs, dir, key, Some(&new))?;
    new.finish()?;
    Ok(report)
}

/// Returns the report that [`redact`] would return, without writing anything.
///
/// # Errors
///
/// Fails like [`redact`].
pub(crate) fn plan_redact(
    fs: &dyn Fs,
    dir: &Path,
    to: &Path,
    key: Option<&UnlockKey>,
) -> Result<Redacted> {
    let _locks = Layout::new(dir).lock_to_read(fs)?;
    check_free(fs, to)?;
    copy(fs, dir, key, None)
}

/// Returns `true` if the TLS key is that of a redacted copy. No real key has a scalar of zero.
fn is_redacted(tls_key: &SecretBytes) -> bool {
    let scalar = ec_key::scalar(tls_key.expose()).and_then(|range| tls_key.expose().get(range));
    scalar.is_some_and(|scalar| scalar.iter().fold(0, |bits, byte| bits | byte) == 0)
}

/// Refuses the TLS key of a redacted copy.
///
/// # Errors
///
/// Fails with [`Misuse::State`].
pub(crate) fn check_not_redacted(tls_key: &SecretBytes) -> Result<()> {
    let what = "the directory is a redacted copy, whose payloads and keys are zeros";
    if is_redacted(tls_key) { Err(Misuse::State(what).into()) } else { Ok(()) }
}

/// Copies to `new`, or does a dry run if it is `None`.
fn copy(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&UnlockKey>,
    new: Option<&Staging<'_>>,
) -> Result<Redacted> {
    let layout = Layout::new(dir);
    let path = layout.key_file();
    let file = read_key_file(fs, &path)?;
    let keys = file.unlock(key).map_err(|error| error.in_file(&path))?;
    let found = inspect(fs, dir, key)?;
    let dek = random::key()?;
    let mut copy = Copy {
        fs,
        new,
        keys: Keys { pending: keys.pending.as_ref(), current: keys.current.as_ref() },
        dek: &dek,
        report: Redacted { findings: found.findings, ..Redacted::default() },
    };
    copy.key_file(file.kek_version(), &keys.tls_key)?;
    copy.files(dir, &layout, &keys.tls_key)?;
    for facts in &found.raft.snapshots {
        copy.snapshot(&layout.snapshots().join(&facts.name))?;
    }
    if !found.raft.segments.is_empty() {
        let log = new.map(|new| new.layout().log());
        if let Some(log) = &log {
            fs.at(log).create_dir()?;
        }
        let mut chain = 0;
        for segment in &wal::list(fs, &layout.log())?.0 {
            chain = copy.segment(segment, log.as_deref(), chain)?;
        }
    }
    Ok(copy.report)
}

struct Copy<'a> {
    fs: &'a dyn Fs,
    /// `None` in a dry run, which only counts.
    new: Option<&'a Staging<'a>>,
    keys: Keys<'a>,
    dek: &'a SecretKey,
    report: Redacted,
}

impl Copy<'_> {
    fn key_file(&self, kek_version: Option<u64>, tls_key: &SecretBytes) -> Result<()> {
        // Replace the scalar but keep the public point, which is in the certificate.
        let mut other = ec_key::to_pkcs8(tls_key)?;
        let scalar = ec_key::scalar(other.expose())
            .ok_or_else(|| Error::corrupted("the TLS key is malformed"))?;
        if let Some(scalar) = other.expose_mut().get_mut(scalar) {
            scalar.fill(0);
        }
        let contents = Contents {
            tls_key: &other,
            kek_version: kek_version.unwrap_or(0),
            current: Some(self.dek),
            pending: None,
            needs_rotation: false,
            cipher: Cipher::SecretBox,
        };
        self.file(Path::new("certificates/swarm-node.key"), contents.encode(None)?.expose())
    }

    /// Returns a secretbox sealer, regardless of the original's cipher.
    fn sealer(&self) -> Sealer<'_> {
        Sealer { cipher: Cipher::SecretBox, key: self.dek }
    }

    fn file(&self, name: &Path, content: &[u8]) -> Result<()> {
        self.new.map_or(Ok(()), |new| new.file(name, content))
    }

    /// Writes the certificates, the address files and the findings.
    fn files(&self, dir: &Path, layout: &Layout, tls_key: &SecretBytes) -> Result<()> {
        let held = certificate::of_key(self.fs, layout, Some(tls_key))?;
        let certificates =
            [layout.certificate(), layout.root_certificate()].map(|path| (path, MAX_CERTIFICATE));
        let states = ["docker-state.json", "state.json"].map(|name| (dir.join(name), MAX_FILE));
        let mut notes = String::from("Found in the directory before it was redacted:\n");
        for (path, limit) in certificates.into_iter().chain(states) {
            let name = path.strip_prefix(dir).unwrap_or(&path);
            let held = held.as_ref().filter(|_| path == layout.certificate());
            // These files are copied verbatim, and a link could lead to any file.
            if is_linked(self.fs, dir, held.map_or(&path, |held| &held.path))? {
                notes.push_str(&name.to_string_lossy());
                notes.push_str(" is reached through a symbolic link, and is left out\n");
                continue;
            }
            let read = || fs::read(self.fs, &path, limit);
            let content = match held.map_or_else(read, |held| Ok(held.text.clone())) {
                Err(Error::Missing(_) | Error::Corrupted { .. }) => continue,
                content => SecretBytes::from_vec(content?),
            };
            if KEYS.iter().any(|mark| certificate::contains(content.expose(), mark)) {
                notes.push_str(&name.to_string_lossy());
                notes.push_str(" contains a key, and is left out\n");
                continue;
            }
            self.file(name, content.expose())?;
        }
        for finding in &self.report.findings {
            notes.push_str(&finding.to_string());
            notes.push('\n');
        }
        self.file(Path::new(NOTES), notes.as_bytes())
    }

    fn snapshot(&mut self, path: &Path) -> Result<()> {
        let Some((content, point)) = snapshot::open_file(self.fs, path, self.keys)? else {
            self.report.replaced += 1;
            return Ok(());
        };
        let redacted = fields::redacted(content.expose(), fields::SNAPSHOT);
        drop(content);
        let Ok(redacted) = redacted else {
            self.report.replaced += 1;
            return Ok(());
        };
        self.report.redacted += 1;
        self.new.map_or(Ok(()), |new| new.snapshot(&point, self.sealer(), redacted))
    }

    /// Copies a segment's records into the directory `log` and returns the CRC after them.
    fn segment(&mut self, segment: &Segment, log: Option<&Path>, chain: u32) -> Result<u32> {
        let path = segment.path.as_path();
        let file = self.fs.at(path).open_read()?;
        let mut reader = SegmentReader::new(&*file, path, true, None)?;
        // `None` before the metadata record, then the draft, or `Some(None)` in a dry run.
        let mut draft: Option<Option<Draft<'_>>> = None;
        while let Some(step) = reader.next()? {
            let record = match step {
                SegmentItem::Record(record) => record,
                SegmentItem::Corruption { .. } => {
                    self.report.left_out += 1;
                    continue;
                }
                SegmentItem::ChainBroken { .. } | SegmentItem::End { .. } => continue,
            };
            let data = reader.data();
            match (record.kind, &mut draft) {
                (RecordType::Crc, _) => {}
                (RecordType::Metadata, None) => {
                    let data = encoded_again(RecordType::Metadata, data).unwrap_or_else(|| {
                        self.report.left_out += 1;
                        RaftMember::default().encode()
                    });
                    let begin = |log| Draft::begin(self.fs, log, segment.name, chain, &data, 0);
                    draft = Some(log.map(begin).transpose()?);
                }
                // Swarm's segments have no records before the metadata.
                (_, None) => self.report.left_out += 1,
                (RecordType::Entry, Some(draft)) => match Entry::parse(data) {
                    Ok(entry) => {
                        let sealed = self.entry(&entry)?;
                        if let Some(draft) = draft {
                            let head = entry.head(sealed.len());
                            draft.put(RecordType::Entry, &[&head, sealed.expose()])?;
                        }
                    }
                    Err(_) => self.report.left_out += 1,
                },
                (
                    kind @ (RecordType::Metadata | RecordType::State | RecordType::Snapshot),
                    Some(draft),
                ) => match encoded_again(kind, data) {
                    Some(data) => {
                        draft.as_mut().map_or(Ok(()), |draft| draft.put(kind, &[&data]))?
                    }
                    None => self.report.left_out += 1,
                },
                (RecordType::Own(_) | RecordType::Other(_), Some(_)) => self.report.left_out += 1,
            }
        }
        let Some(mut draft) = draft.flatten() else { return Ok(chain) };
        draft.sync()?;
        let chain = draft.chain();
        draft.publish()?;
        Ok(chain)
    }

    /// Returns an entry's content, redacted and sealed again.
    fn entry(&mut self, entry: &Entry<'_>) -> Result<SecretBytes> {
        let schema = match entry.kind {
            EntryKind::Normal => Some(fields::REQUEST),
            EntryKind::Membership => Some(fields::MEMBERSHIP),
            EntryKind::Other(_) => None,
        };
        let opened = self.keys.open(entry.data).ok();
        let redacted = opened
            .zip(schema)
            .and_then(|((content, _), schema)| fields::redacted(content.expose(), schema).ok());
        match redacted {
            Some(content) => {
                self.report.redacted += 1;
                record::seal(Some(self.sealer()), content)
            }
            // It does not open in the copy either.
            None => {
                self.report.replaced += 1;
                let len = entry.data.len().saturating_sub(46);
                let mut filler = SecretBytes::new();
                filler.resize(len);
                let key = random::key()?;
                record::seal(Some(Sealer { key: &key, ..self.sealer() }), filler)
            }
        }
    }
}

/// Returns the known fields of a record other than an entry, or `None` if it is malformed. The CRC does not cover a
/// record's type, so its bytes could be those of an entry.
fn encoded_again(kind: RecordType, data: &[u8]) -> Option<Vec<u8>> {
    match kind {
        RecordType::Metadata => Some(RaftMember::parse(data).ok()?.encode()),
        RecordType::State => Some(HardState::parse(data).ok()?.encode()),
        RecordType::Snapshot => {
            let point = SnapshotPoint::parse_record(data).ok()?;
            let members =
                if point.voters.is_empty() { Members::Voters } else { Members::VotersNotJoint };
            Some(point.encode_record(members))
        }
        _ => None,
    }
}
