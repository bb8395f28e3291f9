//! A cache of open segment files: a log can have more segments than a process has descriptors.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Inner;
use super::index::SegmentVersion;
use crate::error::{Error, Result};
use crate::fs::File;

/// The number of segments kept open for reading.
const HELD: usize = 16;

/// Recently read segments. A read swaps its segment with the last one, and the first one is closed to make room.
#[derive(Debug, Default)]
pub(super) struct Files(Mutex<Vec<(SegmentVersion, Arc<dyn File>)>>);

impl Files {
    fn held(&self) -> MutexGuard<'_, Vec<(SegmentVersion, Arc<dyn File>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, place: SegmentVersion) -> Option<Arc<dyn File>> {
        let mut held = self.held();
        let at = held.iter().rposition(|(other, _)| *other == place)?;
        let last = held.len() - 1;
        held.swap(at, last);
        held.last().map(|(_, file)| Arc::clone(file))
    }

    /// Holds a file that was opened elsewhere.
    pub(super) fn put(&self, place: SegmentVersion, file: Arc<dyn File>) {
        let mut held = self.held();
        if held.len() == HELD {
            held.remove(0);
        }
        held.push((place, file));
    }

    /// Closes a segment that is gone or was replaced; readers may hold it a little longer.
    pub(super) fn forget(&self, segment: u32) {
        self.held().retain(|(place, _)| place.segment != segment);
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.held().len()
    }
}

impl Inner {
    /// Opens a segment; `None` if another file has its name by now, or it is gone.
    pub(super) fn open_segment(
        &self,
        place: SegmentVersion,
        path: &Path,
    ) -> Result<Option<Arc<dyn File>>> {
        if let Some(file) = self.files.get(place) {
            return Ok(Some(file));
        }
        let opened = self.fs.open_read(path);
        // Check after opening, so that the opened file is known to be the requested version.
        // The lock is held until the file is cached, or one that is removed meanwhile would stay open.
        let index = self.index();
        if index.place(place.segment) != Some(place) {
            return Ok(None);
        }
        let file: Arc<dyn File> = opened.map_err(|e| Error::io("open", path, e))?.into();
        self.files.put(place, Arc::clone(&file));
        Ok(Some(file))
    }
}
