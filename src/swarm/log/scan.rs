//! The first pass, which scans the log without a key.

use std::path::{Path, PathBuf};

use super::message::{Entry, EntryKind, HardState, RaftMember, SnapshotPoint};
use crate::error::{Error, ErrorLocation, Result};
use crate::fs::Fs;
use crate::swarm::finding::{DataLoss, FindingKind, Findings, at};
use crate::wal::{self, Check, Record, RecordType, Segment, SegmentItem, SegmentReader, Tail};

/// A segment of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct SegmentFacts {
    /// File name.
    pub name: String,
    /// The segment's sequence number.
    pub sequence: u64,
    /// Index of the first entry that it can hold.
    pub first_index: u64,
    /// Length of the file, in bytes, most of which may be zeros.
    pub size: u64,
    /// The offset of the end of the last readable frame, in bytes.
    pub used: u64,
    /// The number of records of all types.
    pub records: u64,
    /// The number of records that are entries.
    pub entries: u64,
}

/// The location and status of an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EntryRecord {
    /// Number of the segment.
    pub(crate) segment: usize,
    pub(crate) offset: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) kind: EntryKind,
    /// Not corrupted, and no later entry replaced it.
    pub(crate) live: bool,
    /// Not corrupted.
    pub(crate) sound: bool,
    /// `true` if later corruption may hide another leader's entry that supersedes this one.
    pub(crate) doubtful: bool,
}

/// A record of any type visited by the first pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen<'a> {
    /// Number of the segment.
    pub(crate) segment: usize,
    pub(crate) record: Record,
    pub(crate) data: &'a [u8],
}

/// The result of the first pass.
#[derive(Debug, Default)]
pub(crate) struct LogScan {
    pub(crate) paths: Vec<PathBuf>,
    pub(crate) segments: Vec<SegmentFacts>,
    /// Files in the directory that are not segments.
    pub(crate) others: Vec<PathBuf>,
    pub(crate) member: Option<RaftMember>,
    pub(crate) hard_state: Option<HardState>,
    /// The greatest commit index that was ever written.
    pub(crate) committed: u64,
    pub(crate) snapshots: Vec<SnapshotPoint>,
    pub(crate) entries: Vec<EntryRecord>,
    /// The record that identifies the node, repeated in every segment.
    pub(crate) metadata: Option<Vec<u8>>,
    /// The CRC after the last frame, from which the log continues, or `None` if it was lost.
    pub(crate) chain: Option<u32>,
}

impl LogScan {
    /// Returns the term of the entry of this index, if it counts.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        let found = self.entries.iter().rev().find(|entry| entry.live && entry.index == index);
        found.map(|entry| entry.term)
    }

    /// Returns the index of the last entry that counts, if there is any.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.entries.iter().rev().find(|entry| entry.live).map(|entry| entry.index)
    }
}

/// Runs [`scan_observed`] without an observer.
#[cfg(test)]
pub(crate) fn scan(fs: &dyn Fs, dir: &Path, base: u64, findings: &mut Findings) -> Result<LogScan> {
    scan_observed(fs, dir, base, findings, &mut |_| {})
}

/// Scans the log in `dir` and passes every readable record to `seen`. Entries up to `base` are in the snapshot, so they
/// never count as lost.
///
/// # Errors
///
/// Fails with [`Error::Missing`] when there is no such directory, or an I/O error. Corruption is reported as a finding.
pub(crate) fn scan_observed(
    fs: &dyn Fs,
    dir: &Path,
    base: u64,
    findings: &mut Findings,
    seen: &mut dyn FnMut(&Seen<'_>),
) -> Result<LogScan> {
    let (segments, others) = wal::list(fs, dir)?;
    let mut scanner = Scanner {
        base,
        findings,
        seen,
        log: LogScan { others, ..LogScan::default() },
        live: Vec::new(),
        doubts: Vec::new(),
        known: 0,
    };
    let mut chain = Some(0);
    let mut before: Option<&Segment> = None;
    for (number, segment) in segments.iter().enumerate() {
        if scanner.gap_between(before, segment) {
            chain = None;
        }
        chain = scanner.segment(fs, segment, number + 1 == segments.len(), chain)?;
        before = Some(segment);
    }
    scanner.end();
    scanner.log.chain = chain;
    Ok(scanner.log)
}

struct Scanner<'a> {
    base: u64,
    findings: &'a mut Findings,
    seen: &'a mut dyn FnMut(&Seen<'_>),
    log: LogScan,
    /// The positions of the entries currently in effect, by increasing index.
    live: Vec<usize>,
    /// Corruption since the last intact entry. The next intact entry determines the loss.
    doubts: Vec<Option<usize>>,
    /// The commit index before that corruption.
    known: u64,
}

impl Scanner<'_> {
    fn gap_between(&mut self, before: Option<&Segment>, segment: &Segment) -> bool {
        let Some(before) = before else { return false };
        let expected = before.name.sequence.wrapping_add(1);
        if expected == segment.name.sequence {
            return false;
        }
        let text =
            format!("segments are missing before it: the sequence should continue at {expected}");
        let location = at(&segment.path, None, None);
        // The snapshot covers all that comes before, and dockerd does not open it.
        if segment.name.first_index.max(self.last().unwrap_or(0)) <= self.base {
            self.findings.warn(FindingKind::SegmentGap, location, text);
        } else {
            self.doubt(FindingKind::SegmentGap, location, text);
        }
        true
    }

    fn segment(
        &mut self,
        fs: &dyn Fs,
        segment: &Segment,
        last: bool,
        chain: Option<u32>,
    ) -> Result<Option<u32>> {
        let path = segment.path.as_path();
        let file = fs.at(path).open_read()?;
        let mut reader = SegmentReader::new(&*file, path, last, chain)?;
        let mut facts = SegmentFacts {
            name: segment.name.to_string(),
            sequence: segment.name.sequence,
            first_index: segment.name.first_index,
            size: reader.len(),
            used: 0,
            records: 0,
            entries: 0,
        };
        while let Some(step) = reader.next()? {
            match step {
                SegmentItem::Record(record) => {
                    facts.records += 1;
                    facts.entries += u64::from(record.kind == RecordType::Entry);
                    let segment = self.log.paths.len();
                    (self.seen)(&Seen { segment, record, data: reader.data() });
                    self.record(path, &record, reader.data());
                }
                SegmentItem::ChainBroken { offset } => {
                    let text = "the segment does not continue the one before it: one of the two \
                                was replaced or truncated";
                    self.doubt(FindingKind::ChainBroken, at(path, Some(offset), None), text);
                }
                SegmentItem::Corruption { offset, end, what, cuttable } => {
                    let mut text = format!("{what}, unreadable up to offset {end}");
                    if cuttable {
                        text.push_str("; Swarm would truncate the file here and lose what follows");
                    }
                    self.doubt(FindingKind::FrameCorrupted, at(path, Some(offset), None), text);
                }
                SegmentItem::End { offset, tail } => {
                    facts.used = offset;
                    self.tail(path, offset, tail);
                }
            }
        }
        self.log.paths.push(path.to_owned());
        self.log.segments.push(facts);
        Ok(reader.chain())
    }

    fn tail(&mut self, path: &Path, offset: u64, tail: Tail) {
        let location = at(path, Some(offset), None);
        match tail {
            Tail::Clean => {}
            Tail::Torn(what) => {
                let text = format!("{what}: a write that did not finish; a repair cuts it off");
                self.doubt(FindingKind::TornTail, location, text);
            }
            Tail::Corrupted(what) => {
                let text = format!("{what}; nothing after it can be read");
                self.doubt(FindingKind::FrameCorrupted, location, text);
            }
            Tail::Garbage { frame: true, .. } => {
                let text = "zeros where a frame should be, followed by one frame that cannot be \
                            verified";
                self.doubt(FindingKind::FrameCorrupted, location, text);
            }
            Tail::Garbage { at: from, frame: false } => {
                let location = at(path, Some(from), None);
                let text =
                    format!("unexpected bytes after the end of the segment, which is at {offset}");
                self.findings.warn(FindingKind::Garbage, location, text);
            }
        }
    }

    fn record(&mut self, path: &Path, record: &Record, data: &[u8]) {
        let location = at(path, Some(record.offset), None);
        if record.odd_word {
            let text = "bits of a length word were altered that its CRC does not cover";
            self.findings.warn(FindingKind::ChecksumCorrupted, location.clone(), text);
        }
        match record.check {
            Check::Good => {}
            Check::FieldAltered => {
                let text = "the CRC of a record was altered, the record itself was not";
                self.findings.warn(FindingKind::ChecksumCorrupted, location.clone(), text);
            }
            Check::DataAltered | Check::Unfollowed => {
                let text = match record.kind {
                    RecordType::Entry => "an entry was altered: its CRC is wrong",
                    _ => "a record was altered: its CRC is wrong",
                };
                let index = Entry::parse(data).ok().map(|entry| entry.index);
                let index = index.filter(|_| record.kind == RecordType::Entry);
                self.doubt(
                    FindingKind::RecordCorrupted,
                    ErrorLocation { index, ..location.clone() },
                    text,
                );
            }
            // It follows corruption, which was reported, and says nothing of its own.
            Check::Unverified => {}
        }
        let sound = record.check.is_sound();
        let parsed = match record.kind {
            RecordType::Entry => self.entry(path, record, data, sound),
            _ if !sound => Ok(()),
            RecordType::Metadata => self.metadata(&location, data),
            RecordType::State => HardState::parse(data).map(|state| self.state(&location, state)),
            RecordType::Snapshot => SnapshotPoint::parse_record(data).map(|point| {
                if point.index > 0 {
                    self.log.snapshots.push(point);
                }
            }),
            RecordType::Crc if data.is_empty() => Ok(()),
            RecordType::Crc => Err(Error::corrupted("a CRC record with data")),
            RecordType::Own(number) => Err(Error::unsupported("type of a log record", number)),
            RecordType::Other(number) => Err(Error::unsupported("type of a log record", number)),
        };
        if let Err(error) = parsed {
            let text = format!("a record is malformed although its CRC matches: {error}");
            self.doubt(FindingKind::RecordMalformed, location, text);
        }
    }

    fn metadata(&mut self, location: &ErrorLocation, data: &[u8]) -> Result<()> {
        match &self.log.metadata {
            None => {
                self.log.member = Some(RaftMember::parse(data)?);
                self.log.metadata = Some(data.to_owned());
            }
            Some(first) if first == data => {}
            Some(_) => {
                let text = "the log names a different node here than at its start";
                self.doubt(FindingKind::MetadataDiffers, location.clone(), text);
            }
        }
        Ok(())
    }

    fn state(&mut self, location: &ErrorLocation, state: HardState) {
        if state == HardState::default() {
            return;
        }
        let before = self.log.hard_state.unwrap_or_default();
        if state.commit < before.commit || state.term < before.term {
            let text = "the commit index or the term decreases";
            self.findings.error(FindingKind::RaftViolated, location.clone(), text, None);
        }
        self.log.hard_state = Some(state);
        self.log.committed = self.log.committed.max(state.commit);
    }

    fn entry(&mut self, path: &Path, record: &Record, data: &[u8], sound: bool) -> Result<()> {
        let entry = match Entry::parse(data) {
            Ok(entry) => entry,
            Err(_) if !sound => return Ok(()),
            Err(error) => return Err(error),
        };
        let sound = sound || record.check == Check::Unverified && self.continues(&entry);
        if sound {
            self.follow(&at(path, Some(record.offset), Some(entry.index)), &entry);
        }
        let number = self.log.entries.len();
        self.log.entries.push(EntryRecord {
            segment: self.log.paths.len(),
            offset: record.offset,
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            live: sound,
            sound,
            doubtful: false,
        });
        if sound {
            self.live.push(number);
        }
        Ok(())
    }

    /// Returns `true` if an entry that only its successor vouches for is the next one, or the next but one where what
    /// was lost was an entry too.
    fn continues(&self, entry: &Entry<'_>) -> bool {
        let last = self.live.last().and_then(|number| self.log.entries.get(*number));
        last.is_some_and(|last| {
            (1..=2).contains(&entry.index.saturating_sub(last.index)) && entry.term >= last.term
        })
    }

    /// Appends an intact entry to those currently in effect.
    fn follow(&mut self, location: &ErrorLocation, entry: &Entry<'_>) {
        let last = self.last().unwrap_or(0);
        let reach = last.max(self.base);
        // Before `base` nothing can be lost, and a follower's log has a gap where it was sent a
        // snapshot.
        let missing = entry.index > reach + 1;
        let loss =
            missing.then(|| DataLoss::Entries { first: reach + 1, last: Some(entry.index - 1) });
        self.record_loss(loss, entry.term);
        if missing {
            let text = match (reach + 1, entry.index - 1) {
                (first, last) if first == last => format!("entry {first} is missing"),
                (first, last) => format!("entries {first} to {last} are missing"),
            };
            self.findings.error(FindingKind::IndexGap, location.clone(), text, loss);
        }
        if entry.index <= last && entry.index <= self.log.committed {
            let text = "an entry replaces one that was committed";
            self.findings.error(FindingKind::RaftViolated, location.clone(), text, None);
        }
        while let Some(number) = self.live.last().copied() {
            let Some(top) = self.log.entries.get_mut(number) else { break };
            if top.index < entry.index {
                if top.term > entry.term {
                    let text = format!("term {} after term {}", entry.term, top.term);
                    self.findings.error(FindingKind::RaftViolated, location.clone(), text, None);
                }
                break;
            }
            top.live = false;
            self.live.pop();
        }
    }

    /// Records the loss caused by the corruption after the last entry. `term` is the term of the data that follows.
    fn record_loss(&mut self, loss: Option<DataLoss>, term: u64) {
        if self.doubts.is_empty() {
            return;
        }
        for doubt in self.doubts.drain(..) {
            self.findings.set_loss(doubt, loss);
        }
        // Within a term the leader's log only grows. A later leader may have replaced uncommitted entries.
        let entries = &mut self.log.entries;
        let last = self.live.last().and_then(|number| entries.get(*number));
        if last.is_some_and(|last| last.term < term) {
            for number in self.live.iter().rev() {
                match entries.get_mut(*number) {
                    Some(entry) if entry.index > self.known => entry.doubtful = true,
                    _ => break,
                }
            }
        }
    }

    fn last(&self) -> Option<u64> {
        let number = self.live.last().copied()?;
        self.log.entries.get(number).map(|entry| entry.index)
    }

    /// Reports corruption whose loss is not known yet.
    fn doubt(&mut self, kind: FindingKind, location: ErrorLocation, text: impl Into<String>) {
        if self.doubts.is_empty() {
            self.known = self.log.committed;
        }
        let finding = self.findings.error(kind, location, text, None);
        self.doubts.push(finding);
    }

    /// No entry follows, so whatever came after the last one may be lost.
    fn end(&mut self) {
        let reach = self.last().unwrap_or(0).max(self.base);
        let loss = Some(DataLoss::Entries { first: reach + 1, last: None });
        self.record_loss(loss, self.log.hard_state.map_or(0, |state| state.term));
    }
}
