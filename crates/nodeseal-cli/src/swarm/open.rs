//! Opening a manager's directory with the keys that the arguments name.

use std::path::Path;

use nodeseal::swarm::{self, Directory};
use nodeseal::{Error, UnlockKey};

use super::progress::Work;
use crate::args::State;
use crate::fail::Result;
use crate::stdio;

/// Opens the directory with the first matching key, or else the last one, and returns that key's index.
pub(super) fn open_with(dir: &Path, keys: &[&UnlockKey]) -> nodeseal::Result<(Directory, usize)> {
    let last = keys.len().saturating_sub(1);
    for (number, key) in keys.iter().enumerate().take(last) {
        let directory = Directory::open(dir, Some(key))?;
        if !matches!(directory.inspect(), Ok(found) if matches!(found.key_error, Some(Error::WrongKey)))
        {
            return Ok((directory, number));
        }
    }
    Ok((Directory::open(dir, keys.last().copied())?, last))
}

pub(super) fn unlock_key(state: &State) -> Result<Option<UnlockKey>> {
    state.unlock_key_file.as_deref().map(stdio::unlock_key).transpose()
}

pub(super) fn read(state: &State) -> Result<swarm::ManagerState> {
    let key = unlock_key(state)?;
    let work = Work::new(state);
    Ok(work.open(state, key.as_ref())?.state()?)
}
