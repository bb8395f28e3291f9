//! The plaintext of a store's backup: writing it from one moment of a store, and filling an empty store from it.
//!
//! ```text
//! purged · committed · accepted · vote · metadata · (1 · id · entry)… · 0 · (0, or 1 · id · meta · snapshot)
//! ```
//!
//! Numbers have 8 bytes, and an id is index and era. Byte strings follow their length.

use std::io::{Read, Write};
use std::ops::ControlFlow;
use std::sync::MutexGuard;

use super::file::{cut_short, malformed};
use crate::error::{Error, Result};
use crate::fs::Positioned;
use crate::length::wide;
use crate::seal::{Era, LogId, STREAM_HEADER_LEN, StreamWriter};
use crate::secret::SecretBytes;
use crate::store::accept::{Accept, Accepted};
use crate::store::change::{Change, MAX_ENTRY, MAX_META};
use crate::store::format::{Meta, decode_meta, encode_meta};
use crate::store::log_writer::LogWriter;
use crate::store::loss::LOST_AT;
use crate::store::view::Seen;
use crate::store::{Cursor, SnapshotReader, Store};

/// The number of bytes that a restore reads or writes at a time.
const BATCH: usize = 1 << 20;
/// The accepted losses that a restored store inherits, and what they become. An older key file may have missed a leak.
const INHERITED: [(Accept, Accept); 5] = [
    (Accept::Snapshot, Accept::Snapshot),
    (Accept::Corruption, Accept::Corruption),
    (Accept::Floor, Accept::Floor),
    (Accept::Fence, Accept::Fence),
    (Accept::OlderKeyFile, Accept::Fence),
];

/// Everything that a store held at one moment.
pub(super) struct Moment<'a> {
    store: &'a Store,
    pub(super) seen: Seen,
    /// The sequence that was durable. A crash cannot put the store behind it.
    pub(super) durable: u64,
    entries: Cursor,
    snapshot: Option<SnapshotReader>,
    pause: Option<MutexGuard<'a, LogWriter>>,
}

impl<'a> Moment<'a> {
    /// With `pauses`, changes wait until the entries are written, so that none can remove them.
    pub(super) fn of(store: &'a Store, pauses: bool) -> Result<Self> {
        let inner = &*store.inner;
        loop {
            // The reader stays valid, whatever replaces the snapshot later.
            let snapshot = store.snapshot()?;
            let writer = inner.writer();
            let seen = inner.view.seen().clone();
            if seen.state.snapshot == snapshot.as_ref().map(|reader| reader.info().id) {
                let (durable, entries) = (inner.view.durable(), store.cursor(..)?);
                let pause = pauses.then_some(writer);
                return Ok(Self { store, seen, durable, entries, snapshot, pause });
            }
        }
    }

    fn covered(&self) -> LogId {
        self.snapshot.as_ref().map_or(LogId::START, |it| it.info().at)
    }

    /// Returns `true` if the snapshot and the entries hold the whole state.
    pub(super) fn is_whole(&self) -> bool {
        self.seen.accepted.bits() == 0 && self.seen.state.purged.index <= self.covered().index
    }

    /// Returns the last entry's id. A snapshot that has just arrived may be ahead of the entries.
    pub(super) fn end(&self) -> LogId {
        let (last, covered) = (self.seen.state.last, self.covered());
        if covered.index > last.index { covered } else { last }
    }

    /// Fails with [`Error::Compacted`] or [`Error::Truncated`] if a change overtakes it.
    pub(super) fn write(self, out: &mut StreamWriter<Positioned>) -> Result<LogId> {
        let Self { store, seen, mut entries, snapshot, pause, .. } = self;
        let mut out = Output(out);
        out.id(seen.state.purged)?;
        out.id(seen.state.committed)?;
        out.number(seen.accepted.bits().into())?;
        out.bytes(&seen.state.vote)?;
        out.bytes(encode_meta(&seen.meta)?.expose())?;
        entries.read(|id, entry| {
            out.number(1)?;
            out.id(id)?;
            out.bytes(entry).map(ControlFlow::Continue)
        })?;
        drop(pause);
        out.number(0)?;
        out.number(snapshot.is_some().into())?;
        if let Some(mut snapshot) = snapshot {
            let info = snapshot.info().clone();
            out.id(info.at)?;
            out.bytes(&info.meta)?;
            out.number(info.len)?;
            loop {
                match snapshot.next_chunk().map_err(|error| store.in_snapshot(info.id, error))? {
                    [] => break,
                    chunk => out.0.put(chunk)?,
                }
            }
        }
        Ok(seen.state.last)
    }
}

struct Output<'a>(&'a mut StreamWriter<Positioned>);

impl Output<'_> {
    fn number(&mut self, number: u64) -> Result<()> {
        self.0.put(&number.to_le_bytes())
    }

    fn id(&mut self, id: LogId) -> Result<()> {
        self.number(id.index)?;
        self.number(id.era.get())
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.number(wide(bytes.len()))?;
        self.0.put(bytes)
    }
}

/// All that comes before the entries.
pub(crate) struct Head {
    pub(crate) purged: LogId,
    committed: LogId,
    pub(crate) accepted: u64,
    vote: Vec<u8>,
    pub(crate) meta: Meta,
}

/// A reader of the head, then of each entry, and then of the snapshot.
pub(crate) struct Input<R> {
    pub(crate) from: R,
    buffer: SecretBytes,
}

impl<R: Read> Input<R> {
    pub(super) fn begin(from: R) -> Result<(Head, Self)> {
        let mut input = Self { from, buffer: SecretBytes::new() };
        let (purged, committed, accepted) = (input.id()?, input.id()?, input.number()?);
        let vote = input.bytes(STREAM_HEADER_LEN)?.to_vec();
        // A value with a name of one byte takes five more.
        let meta = decode_meta(input.bytes(6 * MAX_META + 5)?)?;
        Ok((Head { purged, committed, accepted, vote, meta }, input))
    }

    pub(crate) fn entry(&mut self) -> Result<Option<(LogId, &[u8])>> {
        if self.flag()? { Ok(Some((self.id()?, self.bytes(MAX_ENTRY)?))) } else { Ok(None) }
    }

    /// Returns the snapshot's last entry, metadata and length. Its bytes follow.
    pub(crate) fn snapshot(&mut self) -> Result<Option<(LogId, Vec<u8>, u64)>> {
        if !self.flag()? {
            return Ok(None);
        }
        Ok(Some((self.id()?, self.bytes(STREAM_HEADER_LEN)?.to_vec(), self.number()?)))
    }

    fn number(&mut self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.from.read_exact(&mut bytes).map_err(cut_short)?;
        Ok(u64::from_le_bytes(bytes))
    }

    fn flag(&mut self) -> Result<bool> {
        let number = self.number()?;
        if number > 1 { Err(malformed()) } else { Ok(number == 1) }
    }

    fn id(&mut self) -> Result<LogId> {
        Ok(LogId::new(self.number()?, Era::term(self.number()?)))
    }

    fn bytes(&mut self, limit: usize) -> Result<&[u8]> {
        let len = usize::try_from(self.number()?).ok().filter(|len| *len <= limit);
        self.take(len.ok_or_else(malformed)?)
    }

    /// Reads in parts, because a short file can announce a long entry.
    fn take(&mut self, len: usize) -> Result<&[u8]> {
        self.buffer.clear();
        for at in (0..len).step_by(BATCH) {
            self.buffer.resize(len.min(at + BATCH));
            self.from.read_exact(&mut self.buffer.expose_mut()[at..]).map_err(cut_short)?;
        }
        Ok(self.buffer.expose())
    }
}

impl Store {
    /// Fills this empty store with the plaintext of a backup, in many changes.
    pub(crate) fn fill(&self, from: impl Read) -> Result<()> {
        let (Head { purged, committed, accepted, vote, meta }, mut input) = Input::begin(from)?;
        self.inherit(accepted);
        let mut change = Change::new();
        change.vote(&vote);
        for (name, value) in meta {
            change.put_meta(&name, value.expose());
        }
        // The restore is a later loss, which the next opening stamps if it finds no time.
        change.remove_meta(LOST_AT);
        if committed.position() < purged.position() {
            // The log began at a later index. Unlike a purge, that commits nothing, and only an entry can do it.
            let first = purged.index.saturating_add(1);
            change.push(LogId::new(first, Era::NONE), |_| {})?;
            self.apply(core::mem::take(&mut change))?;
            change.truncate(first);
        } else if purged != LogId::START {
            change.restart_after(purged);
        }
        self.apply(change)?;

        let mut change = self.change();
        while let Some((id, entry)) = input.entry()? {
            change.push(id, |out| out.extend_from_slice(entry))?;
            if change.len() >= BATCH {
                self.apply(change)?;
                change = self.change();
            }
        }
        change.committed(committed);
        self.apply(change)?;

        if let Some((at, meta, mut left)) = input.snapshot()? {
            let mut snapshot = self.write_snapshot()?;
            while left > 0 {
                let part = input.take(usize::try_from(left).unwrap_or(BATCH).min(BATCH))?;
                let written = snapshot.write_all(part);
                written.map_err(|e| Error::io("write", &self.inner.dir, e))?;
                left -= wide(part.len());
            }
            self.install(snapshot.finish(at, &meta)?, Change::new())?;
        }
        Ok(())
    }

    /// Has the next change record the losses among `bits`, and that of everything after the backup.
    fn inherit(&self, bits: u64) {
        let mut writer = self.inner.writer();
        writer.extra.accepted.add(Accept::HighWater);
        for (loss, inherited) in INHERITED {
            let mut alone = Accepted::default();
            alone.add(loss);
            if bits & u64::from(alone.bits()) != 0 {
                writer.extra.accepted.add(inherited);
            }
        }
    }
}
