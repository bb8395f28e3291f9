//! Reports which unlock key opens a manager, so that the operator discards the right one.

use std::path::Path;

use nodeseal::swarm::Directory;
use nodeseal::{Error, UnlockKey};

use crate::args::Changing;

pub(super) const fn is_about_key(error: &Error) -> bool {
    matches!(error, Error::WrongKey | Error::KeyRequired | Error::ExpectedLocked)
}

/// Returns whether `key` opens the manager, or `None` if another error hides that.
fn opens(of: &Changing, key: Option<&UnlockKey>) -> Option<bool> {
    let found = Directory::open(&*of.state.state_dir, key).and_then(|it| it.inspect());
    found
        .map_or_else(Some, |found| found.key_error)
        .map_or(Some(true), |error| is_about_key(&error).then_some(false))
}

/// Reports whether the `given` key opens the manager, and the `new` one that an interrupted change may have set.
pub(super) fn tell_keys(
    of: &Changing,
    given: Option<&UnlockKey>,
    new: Option<(&Path, &UnlockKey)>,
) {
    if opens(of, None) == Some(true) {
        return tell!(
            "the manager is NOT locked: it opens without a key, and a new key's file is not in use"
        );
    }
    match given.map(|key| opens(of, Some(key))) {
        Some(Some(true)) => {
            tell!("the key from --unlock-key-file still opens the manager: keep the key")
        }
        Some(Some(false)) => tell!(
            "the key from --unlock-key-file does NOT open the manager: after an interrupted change, use the new one"
        ),
        Some(None) => tell!("it is unknown which key opens the manager: keep all of them"),
        None => {}
    }
    match new.and_then(|(file, key)| Some((file.display(), opens(of, Some(key))?))) {
        Some((file, true)) => tell!(
            "the key in {file} opens the manager: keep it, and run `swarm finish-rotation` with it before you start dockerd"
        ),
        Some((file, false)) => tell!("the key in {file} is not in use on this manager"),
        None => {}
    }
}

/// Reports which key opens the directory after a failed change.
pub(super) fn after_failure(
    of: &Changing,
    old: Option<&UnlockKey>,
    new: Option<&UnlockKey>,
    file: Option<&Path>,
) {
    let Some(new) = new else {
        tell!("the change did not finish: run the command again");
        return;
    };
    if opens(of, old) == Some(true) {
        tell!("the directory still opens as before");
        if let Some(file) = file {
            tell!("the key in {} is not in use", file.display());
        }
    } else if opens(of, Some(new)) == Some(true) {
        tell!(
            "the directory now opens with the NEW unlock key: run `swarm finish-rotation` \
             with that key before you start dockerd, and keep the previous key until then"
        );
    } else {
        tell!("it is unknown which key opens the directory: keep both");
    }
}
