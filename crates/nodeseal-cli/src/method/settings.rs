//! A device's files beside the key file: `NAME.method` with its settings in JSON, and for a token `NAME.refused`, which
//! is empty until it refuses the PIN.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::device::Device;
use super::trust;
use crate::fail::{Failure, Result};
use crate::stdio;

const VERSION: u32 = 1;
/// The size limit of the settings, in bytes.
const MAX: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    version: u32,
    timeout: u16,
    device: Device,
}

/// Settings that no other user could have written.
pub(crate) struct Saved {
    pub(crate) device: Device,
    pub(crate) timeout: Duration,
    /// The SHA-256 of the file.
    pub(super) digest: [u8; 32],
    pub(super) refusal: PathBuf,
}

fn paths(dir: &Path, name: &str) -> [PathBuf; 2] {
    ["method", "refused"].map(|end| dir.join(format!("{name}.{end}")))
}

/// Writes the settings of a method that has no slot yet. `timeout` is in seconds.
pub(crate) fn write(dir: &Path, name: &str, device: Device, timeout: u16) -> Result<()> {
    let [path, _] = paths(dir, name);
    let device = device.absolute().map_err(Failure::io(&path))?;
    let text = serde_json::to_vec(&Stored { version: VERSION, timeout, device });
    let text = text.map_err(|error| Failure::Io(path.clone(), error.into()))?;
    remove(dir, name)?;
    stdio::write_new(&path, &[&text, b"\n"])
}

/// Removes the files of a method that has no slot.
pub(crate) fn remove(dir: &Path, name: &str) -> Result<()> {
    paths(dir, name).into_iter().try_for_each(|path| match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::Io(path, error)),
        _ => Ok(()),
    })
}

impl Saved {
    pub(crate) fn read(dir: &Path, name: &str) -> io::Result<Self> {
        let [path, refusal] = paths(dir, name);
        let unusable = |why: &str| io::Error::other(format!("{} {why}", path.display()));
        let file = match trust::open(dir, &format!("{name}.method")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(unusable("is missing")),
            Err(error) if error.raw_os_error().is_some() => {
                Err(unusable(&format!("cannot be opened: {error}")))
            }
            opened => opened,
        }?;
        let mut text = Vec::new();
        file.take(MAX).read_to_end(&mut text)?;
        let stored =
            serde_json::from_slice::<Stored>(&text).ok().filter(|it| it.version == VERSION);
        let Stored { timeout, device, .. } =
            stored.ok_or_else(|| unusable("is corrupted, or from a later version"))?;
        let (timeout, digest) = (Duration::from_secs(timeout.into()), Sha256::digest(&text).into());
        Ok(Self { device, timeout, digest, refusal })
    }

    /// Fails if a token has refused the PIN. Its provider does not try it again, because the token would lock itself.
    pub(super) fn check_pin(&self) -> io::Result<()> {
        if fs::metadata(&self.refusal).is_ok_and(|found| found.len() > 0) {
            let why = "the token has refused the PIN: correct its file, then run `unlock-method test --retry-pin`";
            return Err(io::Error::other(why));
        }
        Ok(())
    }
}
