//! The high-water mark: a separate file that records how far the log has advanced.
//!
//! A log truncated at a change boundary still ends with a valid state cell, so only the high-water
//! mark reveals the loss. The mark is written after a change is durable and is not synced itself.
//! It therefore costs no fsync and is never ahead of the log, but it may lag by a few seconds after
//! a power cut, and for as long as a copy-on-write file system is full.
//!
//! `store.high-water` has two 512-byte sectors that are written alternately, so one is always
//! intact. Each holds the sequence number in a 57-byte cell (table `nodeseal/high-water`, empty
//! row). The greater number wins.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::fs::{self, File, Fs};
use crate::key::DekId;
use crate::length::wide;
use crate::seal::{Cells, SealedCell};

const TABLE: &str = "nodeseal/high-water";
pub(super) const FILE: &str = "store.high-water";

/// Length of a cell with a sequence, in bytes.
const CELL: usize = 57;
/// The size of an atomic disk write, in bytes.
const PLACE: usize = 512;

pub(super) struct HighWater {
    file: Arc<dyn File>,
    path: PathBuf,
    second: bool,
}

impl HighWater {
    pub(super) fn path(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// Writes a new file and makes it durable.
    pub(super) fn create(fs: &dyn Fs, dir: &Path, cells: &Cells, sequence: u64) -> Result<Self> {
        let path = Self::path(dir);
        let cell = Self::seal(cells, sequence)?;
        let mut bytes = cell.bytes().to_vec();
        bytes.resize(PLACE, 0);
        bytes.extend_from_slice(cell.bytes());
        fs::replace(fs, &path, &bytes)?;
        cell.durable();
        let file = fs.at(&path).open_write()?;
        Ok(Self { file: file.into(), path, second: false })
    }

    pub(super) fn file(&self) -> Arc<dyn File> {
        Arc::clone(&self.file)
    }

    /// Makes the existing file durable, with `sequence` in both sectors. This needs no free space.
    /// A missing, incomplete or oversized file is recreated.
    pub(super) fn settle(fs: &dyn Fs, dir: &Path, cells: &Cells, sequence: u64) -> Result<Self> {
        let path = Self::path(dir);
        let whole = wide(PLACE + CELL)..=wide(2 * PLACE);
        let file = match fs.open_write(&path) {
            Ok(file) if whole.contains(&file.at(&path).len()?) => file,
            _ => return Self::create(fs, dir, cells, sequence),
        };
        let [one, two] = Self::sealed(fs, dir)?.map(|cell| open(cells, &cell));
        // Keep the current cell until the other one is written.
        let second = match (one, two) {
            (Ok(one), Ok(two)) => two < one,
            (one, _) => one.is_ok(),
        };
        let mut high_water = Self { file: file.into(), path, second };
        high_water.write_both(cells, sequence)?;
        Ok(high_water)
    }

    /// Returns the sequence that the file holds.
    pub(super) fn read(fs: &dyn Fs, dir: &Path, cells: &Cells) -> Result<u64> {
        Self::read_under(fs, dir, cells, |_| true)
    }

    /// Returns the sequence that the file holds under DEKs that are `trusted`.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exposed`] if it is under none of them.
    pub(super) fn read_under(
        fs: &dyn Fs,
        dir: &Path,
        cells: &Cells,
        trusted: impl Fn(DekId) -> bool,
    ) -> Result<u64> {
        let found = Self::sealed(fs, dir)?.map(|cell| {
            let sequence = open(cells, &cell)?;
            let exposed = || Error::Exposed(Self::path(dir));
            trusted(Cells::dek_of(&cell)?).then_some(sequence).ok_or_else(exposed)
        });
        match found {
            [Ok(one), Ok(two)] => Ok(one.max(two)),
            [Ok(one), Err(_)] | [Err(_), Ok(one)] => Ok(one),
            [Err(error @ Error::Exposed(_)), Err(_)] | [Err(_), Err(error @ Error::Exposed(_))] => {
                Err(error)
            }
            [Err(error), Err(_)] => Err(error.in_file(&Self::path(dir))),
        }
    }

    /// Returns the two cells as they are stored.
    pub(super) fn sealed(fs: &dyn Fs, dir: &Path) -> Result<[Vec<u8>; 2]> {
        let bytes = fs::read(fs, &Self::path(dir), 2 * PLACE)?;
        let cell =
            |at: usize| bytes.get(at..).map(|rest| rest.get(..CELL).unwrap_or(rest).to_vec());
        Ok([0, PLACE].map(|at| cell(at).unwrap_or_default()))
    }

    fn seal(cells: &Cells, sequence: u64) -> Result<SealedCell> {
        cells.seal_regardless(TABLE, &sequence.to_le_bytes())
    }

    pub(super) fn write(&mut self, cells: &Cells, sequence: u64) -> Result<()> {
        let cell = Self::seal(cells, sequence)?;
        let place = if self.second { 512 } else { 0 };
        let written = self.file.write_all_at(cell.bytes(), place);
        written.map_err(|e| Error::io("write", &self.path, e))?;
        // Only now, because a failed write may have torn its sector, and the other must stay intact.
        self.second = !self.second;
        Ok(())
    }

    /// Writes both sectors, one after the other, and makes each durable.
    pub(super) fn write_both(&mut self, cells: &Cells, sequence: u64) -> Result<()> {
        for _ in 0..2 {
            self.write(cells, sequence)?;
            self.file.at(&self.path).sync()?;
        }
        Ok(())
    }
}

/// Opens one of the two cells.
pub(super) fn open(cells: &Cells, cell: &[u8]) -> Result<u64> {
    let plain = cells.open_any(TABLE, &[], cell)?;
    let sequence = plain.expose().try_into().map(u64::from_le_bytes);
    sequence.map_err(|_| Error::corrupted("malformed high-water mark"))
}
