//! The `init` command. It saves the unlock key before locking anything with it, and can be repeated if it is killed.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nodeseal::fs::hand_over::hand_over;
use nodeseal::fs::{Fs, Lock, RealFs, is_litter};
use nodeseal::id::SecretId;
use nodeseal::{Error, Identity, UnlockKey};

use super::args::Init;
use super::files::{Files, MAX_MARKER, RESTORE, unfinished};
use super::session;
use crate::fail::{Failure, Result};
use crate::new_key::{Home, Target};
use crate::stdio;

/// A file whose lock is held while a store is made.
const LOCK: &str = "init.lock";

pub(super) fn run(init: &Init) -> Result<ExitCode> {
    // Two stores with the same name would mistake each other's deliveries for their own.
    let cluster = init.cluster.clone().map_or_else(random_name, Ok)?;
    let me = Identity::new(&cluster, &init.node)?;
    let target = target(init)?;
    let begun = Begun::at(&init.data_dir, &[])?;
    if begun.earlier.as_ref().is_some_and(|noted| noted.ends_with(RESTORE)) {
        return Err(unfinished(&begun.files));
    }
    let key = begun.key_for(target)?;
    begun.clear()?;
    session::create(&begun.files, &me, key.as_ref())?;
    begun.end()?;
    if let Some(Target::File(file)) = target {
        tell!(
            "created the store; only the unlock key in {} opens it: keep a copy in a safe place",
            file.display()
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a store with `store`, in a new or empty directory. It gets a new unlock key if there is a `target` for one.
/// Can be repeated after an interruption.
pub(super) fn restore(
    dir: &Path,
    target: Option<Target<'_>>,
    store: impl FnOnce(&Files, Option<&UnlockKey>) -> Result<()>,
) -> Result<()> {
    let begun = Begun::at(dir, RESTORE)?;
    let key = begun.key_for(target)?;
    begun.clear()?;
    store(&begun.files, key.as_ref())?;
    begun.end()
}

fn random_name() -> Result<String> {
    Ok(SecretId::random()?.to_string())
}

/// Returns the receiver of the unlock key, or `None` for a store that is not locked.
fn target(init: &Init) -> Result<Option<Target<'_>>> {
    let file = init.unlock_key_file.as_deref();
    // For clap, the variable would conflict, too.
    let variable = std::env::var_os("NODESEAL_UNLOCK_KEY_FILE");
    if init.to_command.is_some() && file.map(Path::as_os_str) != variable.as_deref() {
        return Err(Failure::Usage("pass either --unlock-key-file or --to-command".to_owned()));
    }
    let target =
        Target::of(file, init.to_command.as_deref()).or(init.autolock.then_some(Target::Output));
    let why = match (target, init.no_lock) {
        (None, false) => {
            "say where the unlock key goes, with --unlock-key-file FILE, --to-command COMMAND or --autolock; \
             for a store that opens without a key, pass --no-lock"
        }
        (Some(_), true) => {
            "--no-lock makes no key: omit it, or omit the key's options and unset NODESEAL_UNLOCK_KEY_FILE"
        }
        _ => return Ok(target),
    };
    Err(Failure::Usage(why.to_owned()))
}

fn hand_over_key(target: Target<'_>) -> Result<UnlockKey> {
    let key = UnlockKey::generate()?;
    if matches!(target, Target::Output) {
        tell!(
            "save this unlock key; it is shown only once, and the store cannot be opened without it:"
        );
    }
    target.write(&key.to_text())?;
    Ok(key)
}

/// A store under construction. Until it is finished, a marker file holds the digests of the unlock keys that were
/// written to files for it.
struct Begun {
    files: Files,
    /// The contents of the marker file that an interrupted attempt left.
    earlier: Option<Vec<u8>>,
    /// The end of each note in the marker file, which tells the commands apart.
    mark: &'static [u8],
    _lock: Box<dyn Lock>,
}

impl Begun {
    fn at(dir: &Path, mark: &'static [u8]) -> Result<Self> {
        let files = Files::of(dir);
        // Check first, so that nothing is created in a directory that is in use.
        earlier(&files)?;
        RealFs::default().create_dir_all(dir).map_err(Failure::io(dir))?;
        let lock = dir.join(LOCK);
        let held = RealFs::default().try_lock(&lock).map_err(Failure::io(&lock))?;
        let held = held.ok_or(Error::Busy(lock))?;
        Ok(Self { earlier: earlier(&files)?, files, mark, _lock: held })
    }

    /// Marks the store as unfinished, and returns an unlock key that `target` has saved.
    fn key_for(&self, target: Option<Target<'_>>) -> Result<Option<UnlockKey>> {
        target.map_or(Ok(()), |target| target.check(Home::Dir(&self.files.dir)))?;
        if let Some(Target::File(file)) = target {
            return self.key_in(file).map(Some);
        }
        self.note(&[])?;
        target.map(hand_over_key).transpose()
    }

    /// Writes a new unlock key to a file that must not exist, unless an earlier attempt did so.
    fn key_in(&self, file: &Path) -> Result<UnlockKey> {
        if let (Some(earlier), Ok(found)) = (&self.earlier, fs::symlink_metadata(file)) {
            if found.is_file() && found.len() == 0 {
                fs::remove_file(file).map_err(Failure::io(file))?;
            } else if file.is_file()
                && let Ok(key) = stdio::unlock_key(file)
                && earlier.windows(32).any(|digest| *digest == digest_of(&key))
            {
                // That attempt may have been killed before it synced the file, and may have been an `init`.
                stdio::sync(file).map_err(Failure::io(file))?;
                self.note(&[])?;
                return Ok(key);
            }
        }
        if file.exists() {
            return Err(Error::Exists(file.to_owned()).into());
        }
        if self
            .earlier
            .as_ref()
            .is_some_and(|noted| noted.chunks(RESTORE.len()).any(|it| it != RESTORE))
        {
            tell!(
                "an earlier attempt was interrupted: the unlock key that it wrote to another \
                 file opens nothing"
            );
        }
        let key = UnlockKey::generate()?;
        self.note(&digest_of(&key))?;
        Target::File(file).write(&key.to_text())?;
        Ok(key)
    }

    fn note(&self, digest: &[u8]) -> Result<()> {
        let path = &self.files.unfinished;
        let noted = File::options().append(true).create(true).mode(0o600).open(path);
        noted
            .and_then(|mut file| {
                file.write_all(&[digest, self.mark].concat()).and_then(|()| file.sync_all())
            })
            .and_then(|()| RealFs::default().sync_dir(&self.files.dir))
            .map_err(Failure::io(path))
    }

    /// Removes what an earlier attempt made. No command has used it.
    fn clear(&self) -> Result<()> {
        let Files { keys, log, audit, .. } = &self.files;
        let end = audit.with_extension("log.end");
        for (path, remove) in [
            (keys, fs::remove_dir_all as fn(PathBuf) -> _),
            (log, fs::remove_dir_all),
            (audit, fs::remove_file),
            (&end, fs::remove_file),
        ] {
            match remove(path.clone()) {
                Err(e) if e.kind() != ErrorKind::NotFound => return Err(Failure::io(path)(e)),
                _ => {}
            }
        }
        Ok(())
    }

    fn end(self) -> Result<()> {
        let dir = &self.files.dir;
        let is_made =
            |name: &str| ["keys", "log", LOCK].contains(&name) || name.starts_with("audit.log");
        if let Some(user) = hand_over(dir, &is_made).map_err(Failure::io(dir))? {
            tell!(
                "the store belongs to user {user}, like its directory: run commands as that user"
            );
        }
        let path = &self.files.unfinished;
        let ended =
            fs::remove_file(path).and_then(|()| RealFs::default().sync_dir(&self.files.dir));
        ended.map_err(Failure::io(path))
    }
}

/// Returns what an earlier attempt noted. A directory with anything else in it is refused.
fn earlier(files: &Files) -> Result<Option<Vec<u8>>> {
    match stdio::bounded(&files.unfinished, MAX_MARKER) {
        Ok(noted) => return Ok(Some(noted)),
        Err(e) if e.kind() != ErrorKind::NotFound => return Err(Failure::io(&files.unfinished)(e)),
        Err(_) => {}
    }
    // The caller clears a directory that passes, so one that cannot be listed must not.
    let entries = match fs::read_dir(&files.dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(Failure::io(&files.dir))?,
    };
    if entries.iter().any(|entry| entry.file_name() != LOCK && !is_litter(entry.file_name())) {
        if let Err(error @ Error::EarlierRelease { .. }) = crate::keys::inspect(&files.keys) {
            return Err(error.into());
        }
        let why = match files.keys.exists() {
            true => "already has a store: use it, or choose another --data-dir",
            false => "is not empty: choose a new or empty --data-dir",
        };
        return Err(Failure::Refused(format!("{} {why}", files.dir.display())));
    }
    Ok(None)
}

fn digest_of(key: &UnlockKey) -> [u8; 32] {
    nodeseal::hazmat::sha256(key.to_text().as_bytes())
}
