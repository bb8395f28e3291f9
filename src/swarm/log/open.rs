//! The second pass, which opens every entry once and passes it to a visitor.

use core::ops::Range;
use std::collections::BTreeMap;

use super::message::Entry;
use super::scan::{EntryRecord, LogScan};
use crate::crypto::TAG_LEN;
use crate::error::{Error, ErrorLocation, Result};
use crate::fs::Fs;
use crate::secret::{SecretBytes, SecretKey};
use crate::swarm::finding::{DataLoss, FindingKind, Findings, at};
use crate::swarm::record::{self, Algorithm, Record};
use crate::wal::{BlockFile, Raw, read_raw, read_stated};

/// The keys of a key file, in the order in which they are tried.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) pending: Option<&'a SecretKey>,
    pub(crate) current: Option<&'a SecretKey>,
}

/// The key that opened a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenedBy {
    Pending,
    Current,
}

/// The reason why a record was not opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unopened {
    NoKeyOpens,
    Plaintext,
    NotARecord,
    UnknownAlgorithm,
}

impl Keys<'_> {
    /// Opens a sealed record with the first key that does.
    pub(crate) fn open(&self, sealed: &[u8]) -> Result<(SecretBytes, OpenedBy), Unopened> {
        let record = openable(sealed)?;
        self.each(|key| record.open(Some(key)))
    }

    /// Opens the sealed record at `at` in `buffer`, in place if possible.
    pub(crate) fn open_in_place(
        &self,
        mut buffer: SecretBytes,
        at: &Range<usize>,
    ) -> Result<SecretBytes, Unopened> {
        openable(buffer.expose().get(at.clone()).unwrap_or_default())?;
        self.each(|key| record::open_in_place(&mut buffer, at, key))?;
        Ok(buffer)
    }

    fn each<T>(
        &self,
        mut open: impl FnMut(&SecretKey) -> Result<T>,
    ) -> Result<(T, OpenedBy), Unopened> {
        let mut reason = Unopened::NoKeyOpens;
        for (key, by) in [(self.pending, OpenedBy::Pending), (self.current, OpenedBy::Current)] {
            match key.map(&mut open) {
                Some(Ok(opened)) => return Ok((opened, by)),
                Some(Err(Error::Corrupted { .. })) => reason = Unopened::NotARecord,
                Some(Err(_)) | None => {}
            }
        }
        Err(reason)
    }
}

/// Parses a record and checks that it is sealed with a known algorithm.
fn openable(sealed: &[u8]) -> Result<Record<'_>, Unopened> {
    let record = Record::parse(sealed).map_err(|_| Unopened::NotARecord)?;
    match record.algorithm {
        Algorithm::None => Err(Unopened::Plaintext),
        Algorithm::Other(_) => Err(Unopened::UnknownAlgorithm),
        Algorithm::SecretBox | Algorithm::Fernet => Ok(record),
    }
}

/// Counts of the log's entries, by algorithm and by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct EntryFacts {
    /// The number of entries, including those superseded by other entries or covered by a snapshot.
    pub total: u64,
    /// The number of entries by the unencrypted algorithm field of their record: `none`, `secretbox`, `fernet`,
    /// `unknown`, or `corrupted` if there is no valid record.
    pub by_algorithm: BTreeMap<&'static str, u64>,
    /// The entries that the pending DEK opened. Empty without keys.
    pub opened_by_pending: EntryRange,
    /// The entries that the current DEK opened. Empty without keys.
    pub opened_by_current: EntryRange,
    /// The entries that no key opened. Empty without keys.
    pub unopened: EntryRange,
}

/// A summary of a set of log entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct EntryRange {
    /// The number of entries.
    pub count: u64,
    /// The lowest index.
    pub first: Option<u64>,
    /// The highest index.
    pub last: Option<u64>,
}

impl EntryRange {
    pub(crate) fn add(&mut self, index: u64) {
        self.count += 1;
        self.first = Some(self.first.map_or(index, |first| first.min(index)));
        self.last = self.last.max(Some(index));
    }
}

/// Returns the name of the algorithm in a record's unencrypted header.
pub(crate) fn algorithm_name(sealed: &[u8]) -> &'static str {
    match Record::parse(sealed).map(|record| record.algorithm) {
        Ok(Algorithm::None) => "none",
        Ok(Algorithm::SecretBox) => "secretbox",
        Ok(Algorithm::Fernet) => "fernet",
        Ok(Algorithm::Other(_)) => "unknown",
        Err(_) => "corrupted",
    }
}

/// An entry visited by the second pass.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Visit<'a> {
    pub(crate) entry: &'a EntryRecord,
    pub(crate) location: &'a ErrorLocation,
    /// `None` without keys, or if the entry is corrupted.
    pub(crate) opened: Option<Result<&'a SecretBytes, Unopened>>,
    /// `true` if the entry is not superseded by a later entry or the snapshot.
    pub(crate) counts: bool,
}

/// Rereads every entry in on-disk order, opens it if `keys` are given, and passes it to `show`.
///
/// # Errors
///
/// Fails on an I/O error. An entry that does not open is a finding.
pub(crate) fn open_entries(
    fs: &dyn Fs,
    log: &LogScan,
    keys: Option<Keys<'_>>,
    base: u64,
    findings: &mut Findings,
    mut show: impl FnMut(&Visit<'_>, &mut Findings),
) -> Result<EntryFacts> {
    let mut facts = EntryFacts::default();
    let mut retired = Retired::default();
    let mut contents = BTreeMap::new();
    let mut body = SecretBytes::new();
    let mut entries = log.entries.iter().peekable();
    for (number, path) in log.paths.iter().enumerate() {
        let file = fs.at(path).open_read()?;
        let mut file = BlockFile::new(&*file, path)?;
        while let Some(entry) = entries.next_if(|entry| entry.segment == number) {
            facts.total += 1;
            let location = at(path, Some(entry.offset), Some(entry.index));
            let raw = match read_raw(&mut file, entry.offset, &mut body)? {
                Raw::Frame(frame) => Raw::Frame(frame),
                // As in the first pass, whose CRC proved it.
                _ => read_stated(&mut file, entry.offset, &mut body)?,
            };
            let Raw::Frame(frame) = raw else { return Err(changed(&location)) };
            let message = body.expose().get(frame.data.unwrap_or(0..0)).unwrap_or_default();
            let sealed = match Entry::parse(message) {
                Ok(again) if again.index == entry.index && again.term == entry.term => again.data,
                _ => return Err(changed(&location)),
            };
            *facts.by_algorithm.entry(algorithm_name(sealed)).or_default() += 1;
            let counts = entry.live && entry.index > base;
            if entry.sound {
                copied(&mut contents, sealed, entry, &location, findings);
            }
            let opened = keys.filter(|_| entry.sound).map(|keys| keys.open(sealed));
            match &opened {
                None => {}
                Some(Ok((_, OpenedBy::Pending))) => facts.opened_by_pending.add(entry.index),
                Some(Ok((_, OpenedBy::Current))) => facts.opened_by_current.add(entry.index),
                Some(Err(reason)) => {
                    facts.unopened.add(entry.index);
                    if *reason == Unopened::NoKeyOpens && !counts {
                        retired.entries.add(entry.index);
                        retired.location.get_or_insert_with(|| location.clone());
                    } else {
                        report(findings, location.clone(), entry.index, *reason, counts);
                    }
                }
            }
            let opened = opened.as_ref().map(|opened| match opened {
                Ok((plaintext, _)) => Ok(plaintext),
                Err(reason) => Err(*reason),
            });
            show(&Visit { entry, location: &location, opened, counts }, findings);
        }
    }
    retired.report(findings);
    Ok(facts)
}

/// Reports copied records: nonces are unique, so equal records are copies. Nothing is lost if a later entry superseded
/// one of the two.
fn copied(
    contents: &mut BTreeMap<[u8; TAG_LEN], (u64, bool)>,
    sealed: &[u8],
    entry: &EntryRecord,
    location: &ErrorLocation,
    findings: &mut Findings,
) {
    let tag = Record::parse(sealed).ok().and_then(|record| record.tag());
    let Some((other, live)) = tag.and_then(|tag| contents.insert(tag, (entry.index, entry.live)))
    else {
        return;
    };
    let text = format!(
        "entries {other} and {} have the same sealed content: one is a copy, and the content that \
         it replaced is missing",
        entry.index
    );
    if live && entry.live {
        let loss = Some(DataLoss::Unknown);
        findings.error(FindingKind::RecordCopied, location.clone(), text, loss);
    } else {
        findings.warn(FindingKind::RecordCopied, location.clone(), text);
    }
}

fn changed(location: &ErrorLocation) -> Error {
    Error::Corrupted {
        what: "the log was changed while it was read",
        location: location.clone(),
        cause: None,
    }
}

fn report(
    findings: &mut Findings,
    location: ErrorLocation,
    index: u64,
    reason: Unopened,
    counts: bool,
) {
    let (kind, text) = match reason {
        Unopened::NoKeyOpens => (
            FindingKind::EntryUnopened,
            "no key in the key file opens the entry: it was altered, or sealed under another key",
        ),
        Unopened::Plaintext => (
            FindingKind::EntryPlaintext,
            "the entry is not sealed, which no manager writes; it is not used",
        ),
        Unopened::NotARecord => {
            (FindingKind::EntryNotARecord, "the entry's content is not a sealed record")
        }
        Unopened::UnknownAlgorithm => {
            (FindingKind::EntryNotARecord, "the entry is sealed with an unknown algorithm")
        }
    };
    if counts {
        let loss = DataLoss::Entries { first: index, last: Some(index) };
        findings.error(kind, location, text, Some(loss));
    } else {
        findings.warn(kind, location, text);
    }
}

/// Superseded entries that no key opens, as left behind by a rotation.
#[derive(Default)]
struct Retired {
    entries: EntryRange,
    /// The location of the first one.
    location: Option<ErrorLocation>,
}

impl Retired {
    fn report(self, findings: &mut Findings) {
        let EntryRange { count, first: Some(first), last: Some(last) } = self.entries else {
            return;
        };
        let text = format!(
            "no key in the key file opens {count} entries between {first} and {last}, which a \
             snapshot or later entries replaced: anyone who kept their old key can still read \
             them"
        );
        findings.warn(FindingKind::RetiredKey, self.location.unwrap_or_default(), text);
    }
}
