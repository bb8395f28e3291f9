//! The model accepts the sample storage, and rejects it with any one typical mistake.

use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::Fs;
use nodeseal::{Keyring, Sweep};

use super::sample::{DIR, Files, KEYSPACE, SETTINGS, TABLE};
use super::{Result, Storage, check, check_every};

const OPENS_UNSYNCED: u8 = 0;
const APPENDS_UNSYNCED: u8 = 1;
const APPENDS_DESPITE_ERRORS: u8 = 2;
const RESEALS_UNSYNCED: u8 = 3;
const RESEALS_IN_PLACE: u8 = 4;
const RESEALS_NO_SETTINGS: u8 = 5;
const HIDES_SETTINGS: u8 = 6;
const HIDES_LAST_VALUE: u8 = 7;
const KEEPS_OLD_COPIES: u8 = 8;
const KEEPS_PLAINTEXT: u8 = 9;

/// The end of the message for data whose DEK was dropped.
const DROPPED: &str = "which is not in the keyring";

/// The sample with one mistake.
struct Faulty<const MISTAKE: u8>(Files);

impl<const MISTAKE: u8> Storage for Faulty<MISTAKE> {
    fn create(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        Files::create(fs, keyring).map(Self)
    }

    fn open(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        match MISTAKE {
            OPENS_UNSYNCED => Files::new(fs, keyring).map(Self),
            _ => Files::open(fs, keyring).map(Self),
        }
    }

    fn append(&mut self, value: &[u8]) -> Result<()> {
        let files = &self.0;
        let name = files.next_name()?;
        let cell = files.cells.seal(TABLE, name.as_bytes(), value)?;
        match MISTAKE {
            APPENDS_UNSYNCED => files.replace(&name, cell.bytes()).map(|()| cell.durable()),
            APPENDS_DESPITE_ERRORS => files.store(&name, cell).or(Ok(())),
            KEEPS_PLAINTEXT => {
                set_aside(files, &name, value)?;
                files.store(&name, cell)
            }
            _ => files.store(&name, cell),
        }
    }

    fn read(&self) -> Result<Vec<Vec<u8>>> {
        self.0.read()
    }

    fn reseal(&mut self) -> Result<()> {
        let files = &self.0;
        for (name, sealed) in files.load()? {
            let Some(cell) = files.cells.reseal(TABLE, name.as_bytes(), &sealed)? else { continue };
            match MISTAKE {
                RESEALS_NO_SETTINGS if name == SETTINGS => cell.abandon(),
                RESEALS_UNSYNCED => files.replace(&name, cell.bytes()).map(|()| cell.durable())?,
                RESEALS_IN_PLACE => {
                    let file = files.fs.open_write(&Path::new(DIR).join(&name))?;
                    file.write_all_at(cell.bytes(), 0)?;
                    file.sync()?;
                    cell.durable();
                }
                KEEPS_OLD_COPIES => {
                    set_aside(files, &name, &sealed)?;
                    files.store(&name, cell)?;
                }
                _ => files.store(&name, cell)?,
            }
        }
        Ok(())
    }

    fn show(&self, sweep: &mut Sweep) -> Result<()> {
        let mut stored = self.0.load()?;
        match MISTAKE {
            HIDES_SETTINGS => stored.retain(|(name, _)| name != SETTINGS),
            HIDES_LAST_VALUE => drop(stored.pop()),
            _ => {}
        }
        stored.iter().try_for_each(|(_, sealed)| sweep.see(sealed))?;
        sweep.shown(KEYSPACE);
        Ok(())
    }
}

/// Writes a file outside the storage's directory.
fn set_aside(files: &Files, name: &str, bytes: &[u8]) -> Result<()> {
    Ok(files.fs.create_new(Path::new(name))?.write_all_at(bytes, 0)?)
}

/// A storage that encodes its values instead of sealing them, so that no search finds them.
struct Unsealed(Files);

fn inverted(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| !byte).collect()
}

impl Storage for Unsealed {
    fn create(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        fs.create_dir_all(Path::new(DIR))?;
        Self::open(fs, keyring)
    }

    fn open(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self> {
        Files::open(fs, keyring).map(Self)
    }

    fn append(&mut self, value: &[u8]) -> Result<()> {
        self.0.replace(&self.0.next_name()?, &inverted(value))?;
        self.0.sync()
    }

    fn read(&self) -> Result<Vec<Vec<u8>>> {
        Ok(self.0.load()?.iter().map(|(_, bytes)| inverted(bytes)).collect())
    }

    fn reseal(&mut self) -> Result<()> {
        Ok(())
    }

    fn show(&self, sweep: &mut Sweep) -> Result<()> {
        sweep.shown(KEYSPACE);
        Ok(())
    }
}

#[track_caller]
fn rejects<S: Storage>(parts: &[&str]) {
    let violation = check::<S>().unwrap_err();
    assert!(parts.iter().all(|part| violation.contains(*part)), "{violation}");
}

#[test]
fn the_sample_survives_its_crashes() {
    let stride = if crate::sample::is_long() { 1 } else { 3 };
    let checked = check_every::<Files>(stride).unwrap();
    println!("{checked:?}");
    assert!(checked.operations > 100 && checked.disks > checked.operations, "{checked:?}");
}

#[test]
fn reporting_before_the_sync_is_caught() {
    rejects::<Faulty<APPENDS_UNSYNCED>>(&["after Append", "1 expected, 0 read"]);
    rejects::<Faulty<RESEALS_UNSYNCED>>(&["after Finish", DROPPED]);
}

#[test]
fn an_ignored_error_is_caught() {
    rejects::<Faulty<APPENDS_DESPITE_ERRORS>>(&["at operation", "1 expected, 0 read"]);
}

#[test]
fn relying_on_the_writes_of_a_killed_process_is_caught() {
    rejects::<Faulty<OPENS_UNSYNCED>>(&["in Append, killed", "1 expected, 0 read"]);
}

#[test]
fn overwriting_the_only_copy_is_caught() {
    rejects::<Faulty<RESEALS_IN_PLACE>>(&["at operation", "in Finish"]);
}

#[test]
fn a_sweep_that_omits_a_value_or_a_kind_of_data_is_caught() {
    rejects::<Faulty<HIDES_LAST_VALUE>>(&["after Sweep", DROPPED]);
    rejects::<Faulty<HIDES_SETTINGS>>(&["after Sweep", DROPPED]);
}

#[test]
fn a_rotation_that_never_ends_is_caught() {
    rejects::<Faulty<RESEALS_NO_SETTINGS>>(&["still in use after re-sealing"]);
}

#[test]
fn data_that_is_left_to_a_thief_is_caught() {
    rejects::<Faulty<KEEPS_OLD_COPIES>>(&["a thief opens /settings"]);
    rejects::<Faulty<KEEPS_PLAINTEXT>>(&["a thief reads /value-00000001 in plaintext"]);
    rejects::<Unsealed>(&["a thief reads values with an old key file"]);
}
