//! A device's files: `NAME.method` with its settings in JSON, and for a token `NAME.refused`, which is empty until it
//! refuses the PIN.
//!
//! They name code to load, files to read and the device to believe, all before anything is authenticated. So they are
//! never in the data directory, where an attacker with the disk would choose them.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::device::Device;
use super::trust;
use crate::fail::{Failure, Result};
use crate::keys::{METHODS_DIR, methods_dir};
use crate::stdio;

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

/// Returns the directory that the operator has named for these files.
pub(crate) fn dir() -> io::Result<PathBuf> {
    let why = "to this store's directory for device settings, on another volume than its data";
    methods_dir().ok_or_else(|| io::Error::other(format!("set {METHODS_DIR} {why}")))
}

/// Like [`dir`], for new settings. Refuses a directory inside `data`.
pub(crate) fn dir_outside(data: &Path) -> Result<PathBuf> {
    let dir = dir().map_err(|error| Failure::Refused(error.to_string()))?;
    let resolved = fs::canonicalize(&dir).map_err(Failure::io(&dir))?;
    if fs::canonicalize(data).is_ok_and(|data| resolved.starts_with(data)) {
        let why = "is inside the data directory: move it to another volume";
        return Err(Failure::Refused(format!("{METHODS_DIR} {why}")));
    }
    Ok(dir)
}

/// Returns the lowest version that holds these settings, so that they survive a rollback if they can.
fn version_for(device: &Device) -> u32 {
    if matches!(device, Device::Transit(key) if key.needs_version_2()) { 2 } else { 1 }
}

fn paths(dir: &Path, name: &str) -> [PathBuf; 2] {
    ["method", "refused"].map(|end| dir.join(format!("{name}.{end}")))
}

/// Writes the settings of a method that has no slot yet. `timeout` is in seconds.
pub(crate) fn write(dir: &Path, name: &str, device: Device, timeout: u16) -> Result<()> {
    let [path, _] = paths(dir, name);
    let device = device.absolute().map_err(Failure::io(&path))?;
    let text = serde_json::to_vec(&Stored { version: version_for(&device), timeout, device });
    let text = text.map_err(|error| Failure::Io(path.clone(), error.into()))?;
    discard(dir, name)?;
    stdio::write_new(&path, &[&text, b"\n"])
}

/// Removes settings that got no slot. A refusal stays, or each repetition would cost the token a try.
pub(crate) fn discard(dir: &Path, name: &str) -> Result<()> {
    let [path, _] = paths(dir, name);
    remove_file(path)
}

/// Removes the files of a method whose slot was removed.
pub(crate) fn remove(name: &str) -> Result<()> {
    dir().map_or(Ok(()), |dir| paths(&dir, name).into_iter().try_for_each(remove_file))
}

fn remove_file(path: PathBuf) -> Result<()> {
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::Io(path, error)),
        _ => Ok(()),
    }
}

impl Saved {
    pub(crate) fn read(name: &str) -> io::Result<Self> {
        let dir = dir()?;
        let [path, refusal] = paths(&dir, name);
        let unusable = |why: &str| io::Error::other(format!("{} {why}", path.display()));
        let file = match trust::open(&dir, &format!("{name}.method")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(unusable("is missing")),
            Err(_) if path.is_symlink() => {
                Err(unusable("is a symbolic link: put the file itself there"))
            }
            Err(error) if error.raw_os_error().is_some() => {
                Err(unusable(&format!("cannot be opened: {error}")))
            }
            opened => opened,
        }?;
        let mut text = Vec::new();
        file.take(MAX).read_to_end(&mut text)?;
        Self::parse(&text, refusal).ok_or_else(|| unusable("is corrupted, or from a later version"))
    }

    fn parse(text: &[u8], refusal: PathBuf) -> Option<Self> {
        let Stored { timeout, device, .. } = serde_json::from_slice::<Stored>(text)
            .ok()
            .filter(|it| it.version == version_for(&it.device))?;
        let (timeout, digest) = (Duration::from_secs(timeout.into()), Sha256::digest(text).into());
        Some(Self { device, timeout, digest, refusal })
    }

    /// Fails if a token has refused the PIN. Its provider does not try it again, because the token would lock itself.
    pub(super) fn check_pin(&self) -> io::Result<()> {
        let is_token = matches!(self.device, Device::Pkcs11(_));
        if is_token && fs::metadata(&self.refusal).is_ok_and(|found| found.len() > 0) {
            let why = "the token has refused the PIN: correct its file, then pass --retry-pin to `unlock-method test` or `add`";
            return Err(io::Error::other(why));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KMS: &str =
        r#"{"version":1,"timeout":10,"device":{"kms":{"socket":"/s","key_ids":[""]}}}"#;

    fn parse(text: &str) -> Option<Saved> {
        Saved::parse(text.as_bytes(), PathBuf::new())
    }

    #[test]
    fn the_digest_is_that_of_the_whole_file() {
        let digest = parse(&format!("{KMS}\n")).unwrap().digest;
        // From sha256sum.
        let expected = "1eb8ebced0498f2319be2199ee1681853e2685fd4f7cffaf33e5c9bcc85bf81c";
        assert_eq!(digest.map(|byte| format!("{byte:02x}")).concat(), expected);
    }

    #[test]
    fn a_transit_key_has_version_2_only_if_it_needs_that() {
        for (fields, version) in [
            (r#","token_file":"/t""#, 1),
            ("", 2),
            (r#","token_file":"/t","proxy":"http://p:3128""#, 2),
            (r#","kubernetes_role":"r","client_cert_file":"/c","client_key_file":"/k""#, 2),
        ] {
            for tried in 1..=3 {
                let device =
                    format!(r#"{{"transit":{{"address":"a","key":"k","mount":"m"{fields}}}}}"#);
                let text = format!(r#"{{"version":{tried},"timeout":10,"device":{device}}}"#);
                assert_eq!(parse(&text).is_some(), tried == version, "{text}");
            }
        }
    }

    #[test]
    fn other_versions_and_fields_are_refused() {
        for (from, to) in
            [(":1,", ":2,"), (":10,", ":65536,"), (":10,", ":10,\"a\":1,"), ("kms", "other")]
        {
            assert!(parse(&KMS.replace(from, to)).is_none(), "{to}");
        }
    }
}
