//! Reads everything that still opens in a directory.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::secret::SecretBytes;
use crate::swarm::certificate;
use crate::swarm::finding::{Finding, FindingKind, Findings, at};
use crate::swarm::image::Image;
use crate::swarm::key_file::NodeKeys;
use crate::swarm::layout::{Layout, names};
use crate::swarm::record::Cipher;
use crate::swarm::redact::check_not_redacted;
use crate::swarm::replay::Replay;
use crate::swarm::state::{Gathered, gather, read_key_file};

/// A replay target for a salvage.
pub(super) trait Taken: Replay + Default {
    /// Returns `true` if nothing opened.
    fn is_empty(&self) -> bool;
}

impl Taken for Image {
    fn is_empty(&self) -> bool {
        self.counts().is_empty()
    }
}

/// Reads the log and snapshots, and returns them with the findings.
///
/// A snapshot that Swarm set aside is used only if that reduces the loss, so not if the log continued from an older
/// one.
fn read_all<T: Taken>(
    fs: &dyn Fs,
    dir: &Path,
    keys: &NodeKeys,
) -> Result<(T, Gathered, Vec<Finding>)> {
    let read = |set_aside| {
        let layout = Layout { set_aside, ..Layout::new(dir) };
        let (mut taken, mut findings) = (T::default(), Findings::default());
        let found = gather(fs, &layout, Some(keys), &mut taken, &mut findings)?;
        Ok::<_, Error>((taken, found, findings.finish()))
    };
    let losses = |findings: &[Finding]| findings.iter().filter(|one| one.loss.is_some()).count();
    let plain = match read(false) {
        // There may be nothing else.
        Err(Error::Missing(_)) => return read(true),
        plain => plain?,
    };
    let broken = plain.1.snapshots.others.iter().any(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().ends_with(".snap.broken"))
    });
    let lost = losses(&plain.2);
    if lost == 0 || !broken {
        return Ok(plain);
    }
    // Keep only one copy of the store in memory.
    drop(plain);
    let more = read(true)?;
    if losses(&more.2) < lost { Ok(more) } else { read(false) }
}

/// The keys that open the most data, and that data.
pub(super) struct Opening<T> {
    pub(super) keys: NodeKeys,
    /// `true` if the directory is locked, as of `kek_version`.
    pub(super) locked: bool,
    pub(super) kek_version: u64,
    pub(super) cipher: Cipher,
    pub(super) taken: T,
    pub(super) found: Gathered,
    pub(super) findings: Vec<Finding>,
}

/// A key file that opens and has a DEK.
struct Candidate {
    path: PathBuf,
    keys: NodeKeys,
    locked: bool,
    kek_version: u64,
    cipher: Cipher,
}

/// Reads all with the node's key file, or with one that a crash left beside it and that opens more.
///
/// # Errors
///
/// Fails with the errors of the node's key file, where no other can be used, and for a redacted copy.
pub(super) fn read_best<T: Taken>(
    fs: &dyn Fs,
    dir: &Path,
    layout: &Layout,
    key: Option<&UnlockKey>,
) -> Result<Opening<T>> {
    let (candidates, unusable) = candidates(fs, layout, key)?;
    let (mut best, mut read) = (None, None);
    for (number, candidate) in candidates.iter().enumerate() {
        // Keep only one copy of the store in memory.
        drop(read.take());
        let (taken, found, findings) = read_all::<T>(fs, dir, &candidate.keys)?;
        let lost = findings.iter().filter(|one| one.loss.is_some()).count();
        let uncertified = certificate::of_key(fs, layout, Some(&candidate.keys.tls_key))?.is_none();
        let rank = (taken.is_empty(), lost, uncertified);
        read = Some((number, taken, found, findings));
        if best.is_none_or(|(least, _)| rank < least) {
            best = Some((rank, number));
        }
        if rank == (false, 0, false) {
            break;
        }
    }
    let number = best.map(|(_, number)| number);
    let chosen = number.and_then(|number| candidates.into_iter().nth(number));
    let Some(Candidate { path, keys, locked, kek_version, cipher }) = chosen else {
        return Err(unusable.unwrap_or_else(|| Error::Missing(layout.key_file())));
    };
    check_not_redacted(&keys.tls_key)?;
    let (taken, found, more) = match read {
        Some((of, taken, found, more)) if Some(of) == number => (taken, found, more),
        other => {
            drop(other);
            read_all(fs, dir, &keys)?
        }
    };
    let mut findings = Findings::default();
    if path != layout.key_file() {
        let why = match &unusable {
            Some(error) => format!("the key file cannot be used ({error})"),
            None => "the key file opens less data".to_owned(),
        };
        let text = format!("{why}; this file is used instead");
        findings.warn(FindingKind::KeyFile, at(&path, None, None), text);
    }
    findings.extend(more);
    let findings = findings.finish();
    Ok(Opening { keys, locked, kek_version, cipher, taken, found, findings })
}

/// Returns the node's key file followed by those left by crashes, and the error if the node's is unusable.
fn candidates(
    fs: &dyn Fs,
    layout: &Layout,
    key: Option<&UnlockKey>,
) -> Result<(Vec<Candidate>, Option<Error>)> {
    let own = layout.key_file();
    let (mut candidates, mut without_dek, mut unusable) = (Vec::new(), None, None);
    match candidate(fs, &own, key) {
        Ok(opened) if opened.keys.current.is_some() => candidates.push(opened),
        Ok(opened) => {
            unusable = Some(Error::corrupted("the key file has no DEK").in_file(&own));
            without_dek = Some(opened);
        }
        Err(error @ (Error::Corrupted { .. } | Error::Missing(_) | Error::Unsupported { .. })) => {
            unusable = Some(error);
        }
        Err(error) => return Err(error),
    }
    for name in names(fs, &layout.certificates)?.unwrap_or_default() {
        if !name.to_string_lossy().starts_with(".tmp-swarm-node.key") {
            continue;
        }
        let opened = candidate(fs, &layout.certificates.join(&name), key);
        let Some(mut left) = opened.ok().filter(|left| left.keys.current.is_some()) else {
            continue;
        };
        // Only its DEKs may be newer than the node's own key file.
        if let Some(own) = candidates.first().filter(|one| one.path == own).or(without_dek.as_ref())
        {
            left.keys.tls_key = SecretBytes::from(own.keys.tls_key.expose());
            if own.locked || !left.locked {
                (left.locked, left.kek_version) = (own.locked, own.kek_version);
            }
        }
        candidates.push(left);
    }
    Ok((candidates, unusable))
}

fn candidate(fs: &dyn Fs, path: &Path, key: Option<&UnlockKey>) -> Result<Candidate> {
    let file = read_key_file(fs, path)?;
    let keys = file.unlock(key).map_err(|error| error.in_file(path))?;
    Ok(Candidate {
        path: path.to_owned(),
        keys,
        locked: file.locked(),
        kek_version: file.kek_version().unwrap_or(0),
        cipher: file.cipher(),
    })
}
