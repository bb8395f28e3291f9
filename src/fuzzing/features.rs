//! The functions for the targets that are built with all features.

use std::path::Path;
use std::sync::Arc;

use crate::audit_file::{AuditAnchor, AuditKey, FileSink, Verified};
use crate::cluster::Replica;
use crate::delivery::Mounts;
use crate::error::{ErrorLocation, Result};
use crate::fs::SimFs;
use crate::secret::{SecretBytes, SecretKey};
use crate::store::Store;
use crate::swarm::{Certificate, Finding, Findings, Objects, Record, Replay};

/// Opens a Swarm record.
///
/// # Errors
///
/// Fails if the record cannot be parsed or opened.
pub fn swarm_record(message: &[u8], key: Option<&SecretKey>) -> Result<SecretBytes> {
    Record::parse(message)?.open(key)
}

/// Loads a snapshot's objects, applies `requests`, and returns the objects and the findings.
#[must_use]
pub fn swarm_objects(snapshot: &[u8], requests: &[&[u8]]) -> (Objects, Vec<Finding>) {
    let (mut objects, mut findings) = (Objects::default(), Findings::default());
    objects.load(snapshot, &ErrorLocation::default(), &mut findings);
    for request in requests {
        objects.apply(request, &ErrorLocation::default(), &mut findings);
    }
    (objects, findings.finish())
}

/// Parses a certificate. Returns its two dates, whether it is a worker's, and whether it passes as signed by `root`.
///
/// # Errors
///
/// Fails if either certificate cannot be parsed.
pub fn swarm_certificate(der: &[u8], root: &[u8]) -> Result<([String; 2], bool, bool)> {
    let certificate = Certificate::parse(der)?;
    let dates = [certificate.not_before, certificate.not_after].map(|date| date.to_string());
    Ok((dates, certificate.is_workers(), Certificate::parse(root)?.has_signed(&certificate)))
}

/// Finds a mount in `mountinfo`. Returns whether it is shared, is a whole tmpfs from `source`, and may swap.
#[must_use]
pub fn mount(mountinfo: &[u8], id: u64, source: &str) -> Option<[bool; 3]> {
    let mount = Mounts::new(mountinfo.to_vec()).get(id)?;
    Some([mount.shared, mount.is_whole("tmpfs", source), mount.swaps()])
}

/// Creates an audit file on a simulated disk.
///
/// # Errors
///
/// Fails like [`FileSink::create`].
pub fn create_audit(disk: &SimFs, path: &str, key: &AuditKey) -> Result<FileSink> {
    FileSink::create_on(Arc::new(disk.clone()), path.into(), key)
}

/// Opens an audit file on a simulated disk.
///
/// # Errors
///
/// Fails like [`FileSink::open`].
pub fn open_audit(
    disk: &SimFs,
    path: &str,
    key: &AuditKey,
    anchor: &AuditAnchor,
) -> Result<FileSink> {
    FileSink::open_on(Arc::new(disk.clone()), path.into(), key, Some(anchor))
}

/// Verifies an audit file on a simulated disk.
///
/// # Errors
///
/// Fails like [`FileSink::verify`].
pub fn verify_audit(disk: &SimFs, path: &str, key: &AuditKey) -> Result<Verified> {
    FileSink::verify_on(disk, Path::new(path), key, None)
}

/// Opens a replica whose audit file is on a simulated disk.
///
/// # Errors
///
/// Fails like [`Replica::open`].
pub fn open_replica(disk: &SimFs, store: Store, audit: &str) -> Result<Replica> {
    Replica::open_on(Arc::new(disk.clone()), store, audit.into())
}

/// Replaces a replica's entries, if it has any, with a snapshot before that is due.
///
/// # Errors
///
/// Fails like [`Store::install`].
pub fn compact_replica(replica: &Replica) -> Result<()> {
    let state = replica.store().state();
    if state.last == state.purged { Ok(()) } else { replica.compact(state.last) }
}

/// Feeds `data` to one of the readers of the first release's formats.
#[cfg(feature = "upgrade")]
pub fn upgrade(data: &[u8]) {
    crate::upgrade::fuzz::fuzz(data);
}

/// Fills an empty store from the plaintext of a store's backup.
///
/// # Errors
///
/// Fails if the plaintext is malformed, or describes no valid log.
pub fn fill_store(store: &Store, plaintext: &[u8]) -> Result<()> {
    store.fill(plaintext)
}
