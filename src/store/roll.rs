//! Rolling segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Inner;
use super::chain::Heads;
use super::change::Change;
use super::format::{Extra, MAGIC, SnapshotHeader, TABLE};
use super::frames::{put, put_header};
use super::index::Segment;
use super::log_writer::LogWriter;
use super::names;
use super::snapshot::STREAM;
use super::sync::Synced;
use super::table::{self, Part};
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::seal::{InFlight, Streams};
use crate::wal::{Appender, Frames, RecordType, SegmentName, Use};

/// A new segment whose contents are complete and durable, but whose name is not yet.
struct Begun {
    out: Appender,
    heads: Heads,
    temp: PathBuf,
    header: Option<SnapshotHeader>,
    in_flight: Vec<InFlight>,
}

impl Inner {
    /// Rolls the last segment if it is full or if `change` needs a new one. If there is no space
    /// for a new segment, a small change goes into the full one.
    pub(super) fn roll_before(&self, change: &Change) -> Result<()> {
        let mut synced = self.synced();
        let mut writer = self.writer();
        self.intact()?;
        // Another thread may have rolled it already.
        if self.leaves_damage(&writer, change) {
            return self.roll(&mut synced, &mut writer);
        }
        if writer.out.end() < self.segment_size {
            return Ok(());
        }
        match self.roll(&mut synced, &mut writer) {
            Err(Error::Io { source, .. })
                if change.use_of_room() == Use::Reserve && fs::is_full(&source) =>
            {
                self.intact()
            }
            rolled => rolled,
        }
    }

    /// Returns `true` if `change` clears the overrides while the last segment is corrupted. It then
    /// needs a new one: the last segment is never removed, and the next open would refuse it.
    pub(super) fn leaves_damage(&self, writer: &LogWriter, change: &Change) -> bool {
        change.clear_accepted
            && self.index().segments.get(&writer.segment).is_some_and(|last| last.damaged)
    }

    /// Closes the last segment and starts the next. The new segment repeats everything except
    /// entries, so only entries are read from earlier ones.
    ///
    /// If it fails without poisoning the store, the last segment is still in use.
    pub(super) fn roll(&self, synced: &mut Synced, writer: &mut LogWriter) -> Result<()> {
        let named = writer
            .named
            .checked_add(1)
            .ok_or(Misuse::OutOfBounds("the store has used up its segment numbers"))?;
        let segment = writer
            .segment
            .checked_add(1)
            .ok_or(Misuse::OutOfBounds("the store has used up its segment numbers"))?;
        let first_index = writer.state.last.index.saturating_add(1);
        let path = self.dir.join(SegmentName { sequence: named, first_index }.to_string());
        let parts = {
            let index = self.index();
            let mut parts = index.listed(writer.segment);
            let ended = index.segments.get(&writer.segment).map(Segment::part);
            parts.extend(ended.map(|part| Part { chains: vec![writer.heads.chain()], ..part }));
            parts
        };
        let begun = self.begin_segment(writer, (path, named), &parts)?;

        let closed = writer.out.close();
        let (id, path) = (writer.out.id(), Arc::clone(writer.out.path()));
        let kept = closed.and_then(|()| synced.named.check(&*self.fs, id, &path));
        let kept = kept.and_then(|()| self.note_durable(synced, writer.state.sequence));
        self.or_poison(kept)?;
        writer.in_flight.clear();
        synced.replaced.append(&mut writer.replaced);
        self.name_segment(writer, (segment, named), begun)
    }

    /// Creates the first segment from the initial state.
    pub(super) fn first_segment(&self, writer: &mut LogWriter) -> Result<()> {
        let path = self.dir.join(SegmentName { sequence: 1, first_index: 1 }.to_string());
        let begun = self.begin_segment(writer, (path, 1), &[])?;
        self.name_segment(writer, (writer.segment, 1), begun)
    }

    /// Fills a new segment with everything except entries and makes it durable under a temporary
    /// name.
    fn begin_segment(
        &self,
        writer: &LogWriter,
        (path, named): (PathBuf, u64),
        parts: &[Part],
    ) -> Result<Begun> {
        let (mut frames, mut heads) = (Frames::new(0), Heads::new(named));
        let mut in_flight = Vec::new();
        frames.put_crc()?;
        put(&mut frames, &mut heads, RecordType::Metadata, &[MAGIC, self.keyspace.id_bytes()])?;
        put(&mut frames, &mut heads, TABLE, &[&table::encode(parts)?])?;
        if writer.extra.meta != 0 {
            let cell = self.put_meta(&mut frames, &mut heads, &writer.meta, writer.extra.meta)?;
            in_flight.push(cell.into_in_flight());
        }
        let mut header = writer.snapshot.clone();
        if let Some(header) = &mut header {
            let file = match self.with_room(|| self.streams.reseal_header(STREAM, header)) {
                // Under its exposed DEK until a rotation has copied the snapshot under another content key.
                Err(Error::Misuse(Misuse::ExposedStream)) => writer.snapshot_file,
                resealed => {
                    in_flight.extend(resealed?);
                    None
                }
            };
            put_header(&mut frames, &mut heads, header, file)?;
        }
        let durable = writer.state.sequence;
        let extra = Extra { chain: heads.chain(), ..writer.extra };
        let cell = self.put_state(&mut frames, &writer.state, &extra, durable)?;
        in_flight.push(cell.into_in_flight());

        let (mut out, temp) = match self.take_next() {
            Some(prepared) => {
                (Appender::new(prepared.file, path, (0, prepared.allocated), 0), prepared.temp)
            }
            None => {
                let temp = self.temp();
                let file = names::create(&*self.fs, &temp)?;
                (Appender::new(file.into(), path, (0, 0), 0), temp)
            }
        };
        let written = self.fill(&mut out, &frames, &temp);
        if let Err(error) = written {
            // If this fails too, the next open removes it.
            let _ = self.fs.remove(&temp);
            return Err(error);
        }
        Ok(Begun { out, heads, temp, header, in_flight })
    }

    /// Writes and syncs a segment's initial frames. A failure affects only that file.
    fn fill(&self, out: &mut Appender, frames: &Frames, temp: &Path) -> Result<()> {
        use crate::wal::Unwritten::{Full, Unknown};
        let mut written = out.append(frames, self.segment_size, Use::Entries);
        if matches!(written, Err(Full(_))) && self.give_back() {
            written = out.append(frames, self.segment_size, Use::Entries);
        }
        written.map_err(|(Full(error) | Unknown(error))| error)?;
        out.file().at(temp).sync_data()
    }

    /// Gives a new segment its name, durably: from then on it is the last.
    fn name_segment(
        &self,
        writer: &mut LogWriter,
        (segment, named): (u32, u64),
        begun: Begun,
    ) -> Result<()> {
        let Begun { out, heads, temp, header, in_flight } = begun;
        if let Err(e) = self.fs.rename(&temp, out.path()) {
            let full = fs::is_full(&e);
            let renamed = Err(Error::io("rename", &temp, e));
            if full && self.fs.remove(&temp).is_ok() {
                return renamed;
            }
            return self.or_poison(renamed);
        }
        self.sync_dir()?;

        let mut entry = Segment::new(out.path().to_path_buf(), named);
        for held in in_flight {
            entry.deks.insert(held.dek());
            held.durable();
        }
        let resealed = header.is_some();
        if let Some(header) = &header {
            // It may have been under the active DEK already.
            entry.deks.insert(Streams::dek_of(&header[..])?);
        }
        let mut index = self.index_mut();
        let dead = index.dead_but_listed(writer.segment);
        index.unlist(&dead);
        if let Some(ended) = index.segments.get_mut(&writer.segment) {
            (ended.listed, ended.chains) = (true, vec![writer.heads.chain()]);
        }
        index.segments.insert(segment, entry);
        drop(index);
        (writer.segment, writer.named, writer.snapshot) = (segment, named, header);
        writer.heads = heads;
        writer.out = out;
        // Appends to a prepared segment never enlarge it.
        self.has_grown.store(true, Ordering::Relaxed);
        self.view.show(writer, false, resealed);
        Ok(())
    }
}
