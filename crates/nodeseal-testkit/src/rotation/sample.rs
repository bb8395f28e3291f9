//! A storage that keeps its settings and each value as a cell in a file of its own.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::Fs;
use nodeseal::seal::{Cells, SealedCell};
use nodeseal::{Keyring, Sweep};

use super::{Result, Storage};

pub(super) const DIR: &str = "/data";
pub(super) const KEYSPACE: &str = "sample";
pub(super) const TABLE: &str = "files";
pub(super) const SETTINGS: &str = "settings";
const TEMP: &str = "/data/temp";

pub(super) struct Files {
    pub(super) fs: Arc<dyn Fs>,
    pub(super) cells: Cells,
}

impl Storage for Files {
    fn create(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        fs.create_dir_all(Path::new(DIR))?;
        let files = Self::new(fs, keyring)?;
        files.store(SETTINGS, files.cells.seal(TABLE, SETTINGS.as_bytes(), b"replicas=3")?)?;
        Ok(files)
    }

    fn open(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        let files = Self::new(fs, keyring)?;
        // A killed process may have renamed a file without syncing the directory.
        files.sync()?;
        Ok(files)
    }

    fn append(&mut self, value: &[u8]) -> Result<()> {
        let name = self.next_name()?;
        self.store(&name, self.cells.seal(TABLE, name.as_bytes(), value)?)
    }

    fn read(&self) -> Result<Vec<Vec<u8>>> {
        let mut values = Vec::new();
        for (name, sealed) in self.load()? {
            let plain = self.cells.open(TABLE, name.as_bytes(), &sealed)?;
            if name != SETTINGS {
                values.push(plain.expose().to_vec());
            }
        }
        Ok(values)
    }

    fn reseal(&mut self) -> Result<()> {
        for (name, sealed) in self.load()? {
            if let Some(cell) = self.cells.reseal(TABLE, name.as_bytes(), &sealed)? {
                self.store(&name, cell)?;
            }
        }
        Ok(())
    }

    fn show(&self, sweep: &mut Sweep) -> Result<()> {
        for (_, sealed) in self.load()? {
            sweep.see(&sealed)?;
        }
        sweep.shown(KEYSPACE);
        Ok(())
    }
}

impl Files {
    /// Opens the keyspace, and removes the file of an interrupted write.
    pub(super) fn new(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        match fs.remove(Path::new(TEMP)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(Self { fs, cells: keyring.keyspace(KEYSPACE)?.cells() }),
        }
    }

    pub(super) fn next_name(&self) -> Result<String> {
        Ok(format!("value-{:08}", self.fs.list(Path::new(DIR))?.len()))
    }

    /// Returns the name and contents of every file, sorted by name.
    pub(super) fn load(&self) -> Result<Vec<(String, Vec<u8>)>> {
        let mut files = Vec::new();
        for name in self.fs.list(Path::new(DIR))? {
            let file = self.fs.open_read(&Path::new(DIR).join(&name))?;
            let mut bytes = vec![0; usize::try_from(file.len()?)?];
            if file.read_at(&mut bytes, 0)? != bytes.len() {
                return Err("a file was read only in part".into());
            }
            files.push((name.to_string_lossy().into_owned(), bytes));
        }
        Ok(files)
    }

    pub(super) fn store(&self, name: &str, cell: SealedCell) -> Result<()> {
        let stored = self.replace(name, cell.bytes()).and_then(|()| self.sync());
        if stored.is_ok() {
            cell.durable()
        } else {
            cell.abandon()
        }
        stored
    }

    /// Replaces a file atomically. Its name is not durable before `sync`.
    pub(super) fn replace(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let file = self.fs.create_new(Path::new(TEMP))?;
        file.write_all_at(bytes, 0)?;
        file.sync()?;
        Ok(self.fs.rename(Path::new(TEMP), &Path::new(DIR).join(name))?)
    }

    pub(super) fn sync(&self) -> Result<()> {
        Ok(self.fs.sync_dir(Path::new(DIR))?)
    }
}
