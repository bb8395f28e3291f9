//! Writing a snapshot's file.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::{self, File, Fs, with_suffix};
use crate::length::wide;
use crate::secret::{SecretBytes, SecretKey};
use crate::swarm::log::{Keys, Members, SnapshotPoint};
use crate::swarm::record::{Sealed, Sealer};
use crate::wal::encode::{Message, field_len};

/// A snapshot that is durable under a temporary name, which Swarm ignores, until
/// [`Draft::publish`].
#[derive(Debug)]
pub(crate) struct Draft {
    dir: PathBuf,
    temp: PathBuf,
    path: PathBuf,
}

impl Draft {
    /// Seals `content`, writes it with `point` and reads it back, so that nothing is replaced by an unreadable file.
    /// Keeps only one copy of the store in memory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or with [`Error::Corrupted`] if the file cannot be read back.
    pub(crate) fn write(
        fs: &dyn Fs,
        dir: &Path,
        point: &SnapshotPoint,
        members: Members,
        with: Sealer<'_>,
        content: SecretBytes,
    ) -> Result<Self> {
        let path = dir.join(format!("{:016x}-{:016x}.snap", point.term, point.index));
        let temp = with_suffix(&path, ".tmp");
        fs::remove_if_there(fs, &temp)?;
        let file = fs::create_in_dir(fs, &temp)?;
        let draft = Self { dir: dir.to_owned(), temp, path };
        let written = Sealed::new(Some(with), content)
            .and_then(|sealed| draft.fill(&*file, &sealed, &point.encode_metadata(members)));
        drop(file);
        let written = written.and_then(|()| draft.read_back(fs, point, with.key));
        match written {
            Ok(()) => Ok(draft),
            Err(error) => {
                draft.discard(fs);
                Err(error)
            }
        }
    }

    fn read_back(&self, fs: &dyn Fs, point: &SnapshotPoint, key: &SecretKey) -> Result<()> {
        let keys = Keys { pending: None, current: Some(key) };
        match super::open_file(fs, &self.temp, keys)? {
            Some((_, found)) if found == *point => Ok(()),
            _ => {
                let what = "the snapshot that was just written cannot be read back";
                Err(Error::corrupted(what).in_file(&self.temp))
            }
        }
    }

    /// Writes the parts in sequence, to avoid copying the largest.
    fn fill(&self, file: &dyn File, sealed: &Sealed, metadata: &[u8]) -> Result<()> {
        let mut inner = Message::new();
        inner.head(1, sealed.len());
        let mut end = Message::new();
        end.bytes(2, metadata);
        let [head, body, tail] = sealed.parts();
        let parts = [inner.as_bytes(), head, body, tail, end.as_bytes()];
        let crc = parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
        let mut outer = Message::new();
        outer.uint(1, u64::from(crc));
        outer.head(2, field_len(1, sealed.len()) + field_len(2, metadata.len()));
        let mut at = 0;
        for part in [outer.as_bytes()].iter().chain(&parts) {
            file.at(&self.temp).write_all_at(part, at)?;
            at = at.saturating_add(wide(part.len()));
        }
        file.at(&self.temp).sync()
    }

    /// Renames the snapshot into place, replacing one for the same point. Unlike Swarm, it syncs the rename.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn publish(self, fs: &dyn Fs) -> Result<PathBuf> {
        fs.at(&self.temp).rename(&self.path)?;
        fs.at(&self.dir).sync_dir()?;
        Ok(self.path)
    }

    /// Removes what was written, after a failure.
    pub(crate) fn discard(self, fs: &dyn Fs) {
        let _ = fs.remove(&self.temp);
    }
}
