//! Reading and writing secrets, without a copy in a buffer that is not wiped.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use nodeseal::UnlockKey;
use nodeseal::console::read_file;
use nodeseal::keyring::Way;
use nodeseal::secret::SecretBytes;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::Result;

/// The most bytes in a file or on the standard input.
const MAX_INPUT: usize = 1 << 20;

/// Bytes in a message that are wiped when it is dropped.
#[derive(Serialize, Deserialize)]
pub(crate) struct Secret(#[serde(with = "nodeseal::secret::exposed")] pub(crate) SecretBytes);

impl Secret {
    /// Reads the unlock key in a file.
    pub(crate) fn unlock_key(path: &Path) -> Result<Self> {
        let saved = read_file(path, "unlock key").map_err(|it| at(path, it))?;
        let key = UnlockKey::from_saved(saved.expose()).map_err(|it| at(path, it))?;
        Ok(Self(key.to_text().as_bytes().into()))
    }

    /// Reads a file that has the unlock key, the recovery key or both.
    pub(crate) fn any_key(path: &Path) -> Result<Self> {
        let saved = read_file(path, "backup's key").map_err(|it| at(path, it))?;
        Way::read_saved(saved.expose()).map_err(|it| at(path, it))?;
        Ok(Self(saved))
    }

    pub(crate) fn to_key(&self) -> Result<UnlockKey> {
        Ok(UnlockKey::from_saved(self.0.expose())?)
    }
}

pub(crate) fn at(path: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
}

pub(crate) fn read(path: &Path) -> Result<SecretBytes> {
    Ok(File::open(path).and_then(read_all).map_err(|it| at(path, it))?)
}

/// Reads a file that an editor may have saved with a byte order mark.
pub(crate) fn read_text(path: &Path) -> Result<SecretBytes> {
    Ok(nodeseal::key::decode_saved(read(path)?.expose()).0)
}

/// Returns `true` if `path` leads to the file or pipe that is the standard input.
pub(crate) fn is_stdin(path: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(path).is_some_and(|it| Some(it) == id(Path::new("/dev/stdin")))
}

/// Like [`create`], for a file that must not be inside a node's directory.
pub(crate) fn create_key(path: &Path, bytes: &[u8]) -> Result {
    let dir = path.with_file_name(".").canonicalize().unwrap_or_default();
    if dir.ancestors().any(|dir| dir.join("keys/node.keys").exists()) {
        return Err(
            "every copy of that node's directory would have the key: choose a path outside it"
                .into(),
        );
    }
    create(path, bytes)
}

/// `io::stdin` would keep what it has read.
pub(crate) fn read_stdin() -> Result<SecretBytes> {
    Ok(read_all(io::stdin().as_fd().try_clone_to_owned()?.into())?)
}

fn read_all(mut file: File) -> io::Result<SecretBytes> {
    let (mut bytes, mut len) = (SecretBytes::new(), 0);
    bytes.resize(MAX_INPUT + 1);
    while let more @ 1.. = file.read(&mut bytes.expose_mut()[len..])? {
        len += more;
    }
    bytes.resize(len);
    if len > MAX_INPUT { Err(io::Error::other("the input exceeds 1 MiB")) } else { Ok(bytes) }
}

/// Writes a new file durably, for its owner alone. It never replaces one, which may be the last copy of a key.
pub(crate) fn create(path: &Path, bytes: &[u8]) -> Result {
    write(path, bytes, |file| file.persist_noclobber(path))
}

/// Replaces a file that has no secret. Root gives it to the owner of its directory, who reads it at the next start.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result {
    write(path, bytes, |file| {
        if rustix::process::geteuid().is_root()
            && let Ok(dir) = path.with_file_name(".").metadata()
            && dir.uid() != 0
        {
            // A root without that privilege keeps the file.
            let _ = fchown(&file, Some(dir.uid()), Some(dir.gid()));
        }
        file.persist(path)
    })
}

fn write(
    path: &Path,
    bytes: &[u8],
    rename: impl FnOnce(NamedTempFile) -> Result<File, tempfile::PersistError>,
) -> Result {
    let dir = path.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
    let written = NamedTempFile::new_in(dir).and_then(|mut file| {
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        rename(file)?;
        File::open(dir)?.sync_all()
    });
    Ok(written.map_err(|it| at(path, it))?)
}
