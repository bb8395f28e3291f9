//! An attacker who once copied the directory and its keys, and can write to the disk of a node that is
//! down. Of what they wrote nothing may be believed once the leak was declared.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use nodeseal::seal::{Era, LogId};
use nodeseal::{Error, Keyring, LockPolicy, Store};
use nodeseal_testkit::model::{ERA, Model};
use nodeseal_testkit::oracle::Oracle;
use nodeseal_testkit::tmpfs::files;
use nodeseal_testkit::workload::Draw;

use crate::storm::owner::{ATTACHED, Keys, Owner, STORES, Seen, open_with, options};

const LIE: &[u8] = b"written by another";

/// The files of a directory.
pub(crate) struct Copied(BTreeMap<PathBuf, Vec<u8>>);

impl Copied {
    pub(crate) fn of(dir: &Path) -> Self {
        let files = files(dir).into_iter();
        Self(files.map(|(path, bytes)| (path.strip_prefix(dir).unwrap().into(), bytes)).collect())
    }

    #[expect(clippy::disallowed_methods, reason = "an attacker's")]
    fn put(&self) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (path, bytes) in &self.0 {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        dir
    }
}

/// The attacker's copy from one point in time.
struct Stolen {
    /// The lock record that the node had applied, and whether the key file was locked.
    version: u64,
    locked: bool,
    /// The files as they were, and as they were changed with the keys of then.
    files: Vec<Copied>,
}

#[derive(Default)]
pub(crate) struct Thief(Vec<Stolen>);

impl Thief {
    pub(crate) fn steal(&mut self, owner: &Owner, seen: &Seen, draw: &mut Draw) {
        let mut files = vec![Copied::of(&owner.dir)];
        for changes in [draw.below(4), draw.below(200)] {
            let dir = files[0].put();
            lie(dir.path(), &Keys::read(&owner.said), changes);
            files.push(Copied::of(dir.path()));
        }
        let (version, locked) = (seen.status.applied_version, seen.key.is_some());
        self.0.push(Stolen { version, locked, files });
    }

    /// Puts some files of one earlier time in the place of those that were `found` after a kill. Returns how
    /// many of the stores opened; `None` if there was nothing to try.
    pub(crate) fn tries(
        &self,
        found: &Copied,
        seen: &Seen,
        draw: &mut Draw,
    ) -> Result<Option<usize>, String> {
        let (Some(key), false) = (seen.key, self.0.is_empty()) else { return Ok(None) };
        let stolen = one_of(&self.0, draw);
        // Until a leak is declared, what they write with the keys is as good as the owner's.
        let ended = seen.status.leak > stolen.version || !stolen.locked;
        let Copied(theirs) = if ended { one_of(&stolen.files, draw) } else { &stolen.files[0] };
        let paths: BTreeSet<_> = found.0.keys().chain(theirs.keys()).collect();
        let paths: Vec<_> = paths.into_iter().filter(|path| !is_lock(path)).collect();
        let one = *one_of(&paths, draw);
        let how = draw.below(4);
        let mut mixed = found.0.clone();
        let mut put = Vec::new();
        for path in paths {
            let taken = match how {
                0 => path == one,
                1 => path.parent() == one.parent(),
                2 => path.parent() == one.parent() && path != one,
                _ => draw.below(2) == 0,
            };
            if taken {
                put.push(path);
                match theirs.get(path) {
                    Some(bytes) => mixed.insert(path.clone(), bytes.clone()),
                    None => mixed.remove(path),
                };
            }
        }
        let opened = opened(Copied(mixed).put().path(), key, &seen.oracles);
        let version = stolen.version;
        opened.map(Some).map_err(|bad| format!("{bad}; {put:?} of version {version}"))
    }
}

fn one_of<'a, T>(all: &'a [T], draw: &mut Draw) -> &'a T {
    &all[usize::try_from(draw.below(u64::try_from(all.len()).unwrap())).unwrap()]
}

fn is_lock(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "lock")
}

/// Changes everything with the keys of then.
fn lie(dir: &Path, keys: &Keys, changes: u64) {
    let (keyring, _) = keys.open(dir, Keyring::open).unwrap();
    for name in STORES {
        let store = Store::open(dir.join(name), &keyring, options(name)).unwrap();
        for _ in 0..=changes {
            let state = store.state();
            let mut change = store.change();
            let era = Era::term(state.last.era.get().max(ERA + 1));
            let id = LogId::new(state.last.index + 1, era);
            change.push(id, |out| out.extend_from_slice(LIE)).unwrap();
            change.vote(LIE).put_meta("config", LIE).committed(id);
            store.apply(change).unwrap();
        }
        let mut writer = store.write_snapshot().unwrap();
        writer.write_all(LIE).unwrap();
        let snapshot = writer.finish(store.state().committed, b"").unwrap();
        store.install(snapshot, store.change()).unwrap();
    }
    match keyring.attach(ATTACHED, LIE) {
        Ok(()) | Err(Error::Unrecorded { .. }) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Opens what there is with the owner's key of now: what opens was once so.
fn opened(dir: &Path, key: u64, oracles: &[Oracle; 3]) -> Result<usize, String> {
    let Ok((keyring, _)) = open_with(dir, Keyring::open, LockPolicy::Locked, [key].into_iter())
    else {
        return Ok(0);
    };
    if keyring.attachment(ATTACHED).is_some_and(|bytes| bytes.expose() == LIE) {
        return Err("the attachment is theirs".to_owned());
    }
    let mut count = 0;
    for (name, oracle) in STORES.iter().zip(oracles) {
        let options = options(name).verify(|_| {});
        let Ok(store) = Store::open(dir.join(name), &keyring, options) else { continue };
        let found = Model::of(&store).map_err(|bad| format!("{name}: {bad}"))?;
        oracle.reached(0, &found).map_err(|bad| format!("{name}: {bad}"))?;
        count += 1;
    }
    Ok(count)
}
