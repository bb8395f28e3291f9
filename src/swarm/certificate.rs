//! Checks of the node's certificate against the key, the log, the cluster and the clock.
//!
//! The certificate contains the public key, the node id and the cluster id verbatim. They are long and random enough to
//! be found by a byte search.

mod ca;
mod validity;
pub(super) mod x509;

use core::time::Duration;
use std::path::{Path, PathBuf};

use super::ec_key;
use super::finding::{FindingKind, Findings, at};
use super::layout::{LEGACY, Layout, NodeKind, names};
use super::objects::ClusterFacts;
use super::pem::Block;
use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::secret::SecretBytes;
use crate::time::Time;
pub(crate) use ca::Ca;
pub(crate) use validity::{REJOIN, check};
use x509::{Certificate, Manager, is_corrupted_key};

/// The maximum certificate size, in bytes.
pub(crate) const MAX_CERTIFICATE: usize = 1 << 20;
const MISSING: &str = "the certificate is missing";
const CORRUPTED_KEY: &str = "the TLS key in the key file is corrupted: restore the key file";
/// The time by which a new certificate is backdated, to allow for clock skew.
const BACKDATED: Duration = Duration::from_secs(3600);

/// Reports files without which dockerd must not be started (moby 20.10 to 28.5): it deletes a directory that has no
/// certificate of the node, and creates another key or CA where one is missing.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn check_place(
    fs: &dyn Fs,
    layout: &Layout,
    kind: NodeKind,
    findings: &mut Findings,
) -> Result<()> {
    let there = names(fs, &layout.certificates)?.unwrap_or_default();
    for (path, harm, remedy) in [
        (
            layout.certificate(),
            "delete the whole directory, because the node's certificate is missing",
            "`renew-certificate`",
        ),
        (
            layout.root_certificate(),
            "create another CA and a foreign node, because the CA's certificate is missing",
            "`repair`",
        ),
        (
            layout.key_file(),
            "create another key and be unable to read the log, because the key file is missing",
            "put it back",
        ),
    ] {
        if !there.iter().any(|name| path.ends_with(name)) {
            let remedy = if kind == NodeKind::Worker { REJOIN } else { remedy };
            let text = format!("do not start dockerd: it would {harm}: {remedy}");
            findings.error(FindingKind::HarmfulStart, at(&path, None, None), text, None);
        }
    }
    Ok(())
}

fn is_there(fs: &dyn Fs, layout: &Layout) -> Result<bool> {
    Ok(names(fs, &layout.certificates)?
        .is_some_and(|names| names.iter().any(|name| name == "swarm-node.crt")))
}

/// Finds a certificate that a crash left under its temporary name. Returns `None` if one is already in place.
///
/// # Errors
///
/// Returns [`Error::Corrupted`] if no certificate matches the node's key: dockerd would delete the directory.
pub(crate) fn misplaced(
    fs: &dyn Fs,
    layout: &Layout,
    tls_key: &SecretBytes,
) -> Result<Option<PathBuf>> {
    if is_there(fs, layout)? {
        return Ok(None);
    }
    let held = of_key(fs, layout, Some(tls_key))?;
    let held = held.ok_or_else(|| {
        let what =
            "the node has no certificate (`renew-certificate`), and dockerd would delete the \
             whole directory at startup";
        Error::corrupted(what).in_file(&layout.certificate())
    })?;
    Ok(Some(held.path))
}

/// Renames `from` to the path of the node's certificate, durably.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn put_in_place(fs: &dyn Fs, layout: &Layout, from: &Path) -> Result<()> {
    fs.at(from).rename(&layout.certificate())?;
    fs.at(&layout.certificates).sync_dir()
}

/// Returns `true` if `der` is not the cluster's CA certificate. During a CA rotation there are two, so any is accepted.
fn is_other_root(der: &[u8], cluster: &ClusterFacts) -> bool {
    let known = Block::parse(cluster.root_ca_certificate.as_bytes());
    !cluster.root_ca_rotates && known.is_ok_and(|known| known.body.expose() != der)
}

/// Returns the path of the CA's certificate if it is not there, or not the cluster's.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn unfit_root(
    fs: &dyn Fs,
    layout: &Layout,
    cluster: &ClusterFacts,
) -> Result<Option<PathBuf>> {
    let path = layout.root_certificate();
    let fits = read(fs, &path)?.is_ok_and(|der| !is_other_root(&der, cluster));
    Ok((!fits && !cluster.root_ca_certificate.is_empty()).then_some(path))
}

/// Issues a certificate for the node's key from the cluster's own CA, whose certificate is `root`.
///
/// As in Swarm, it has the cluster's certificate lifetime and is valid from an hour before `now`. Returns it in PEM,
/// with its expiry time.
///
/// # Errors
///
/// - [`Error::Corrupted`] if `root` is not a certificate, or the node's key is corrupted.
/// - [`Error::Unsupported`] if the CA's key is not in the cluster object or does not match `root`, or if a key is not
///   of the type that Swarm uses.
pub(crate) fn issue(
    ca: &Ca,
    root: &[u8],
    tls_key: &SecretBytes,
    node: &str,
    now: Time,
) -> Result<(SecretBytes, Time)> {
    let key = ca.key.as_ref().ok_or_else(|| Error::unsupported("CA", "external"))?;
    let root =
        Block::parse(root).map_err(|_| Error::corrupted("the CA's certificate is damaged"))?;
    let root = root.body.expose();
    if !ec_key::point(key.expose()).is_some_and(|point| contains(root, point)) {
        return Err(Error::unsupported("key of the CA", "not that of swarm-root-ca.crt"));
    }
    if is_corrupted_key(tls_key) {
        return Err(Error::corrupted(CORRUPTED_KEY));
    }
    let point = ec_key::point(tls_key.expose()).unwrap_or_default();
    let manager = Manager { cluster: &ca.cluster, node: node.as_bytes(), point };
    let from = Duration::from_secs(now.seconds()).saturating_sub(BACKDATED);
    let long = ca.expiry.saturating_add(BACKDATED);
    let der = Certificate::parse(root)?.sign(key, manager, from, long)?;
    let body = SecretBytes::from(&*der);
    let (label, headers) = (b"CERTIFICATE".to_vec(), Vec::new());
    let text = Block { label, headers, body, repeated: false, surrounded: false }.encode();
    Ok((text, Time::from_seconds(now.seconds().saturating_add(ca.expiry.as_secs()))))
}

/// Returns `true` if the node is a worker by its certificate.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn is_workers(fs: &dyn Fs, layout: &Layout) -> Result<bool> {
    let held = of_key(fs, layout, None)?;
    Ok(held.is_some_and(|held| held.is_workers()))
}

/// A certificate read from a file.
pub(crate) struct Held {
    pub(crate) path: PathBuf,
    pub(crate) text: Vec<u8>,
    pub(crate) der: Vec<u8>,
}

impl Held {
    pub(crate) fn is_workers(&self) -> bool {
        Certificate::parse(&self.der).is_ok_and(|it| it.is_workers())
    }

    /// Returns `true` if the expiry date and the signature allow dockerd to start with this certificate.
    pub(crate) fn is_fit(&self, ca: Option<&Ca>, now: Time) -> bool {
        Certificate::parse(&self.der).is_ok_and(|it| {
            Duration::from_secs(now.seconds()) < it.not_after.unix_duration()
                && ca.is_none_or(|ca| ca.rotates || self.is_signed_by(&ca.certificate))
        })
    }

    /// Returns `true` if the CA whose PEM certificate is `root` signed it, or if that cannot be checked.
    fn is_signed_by(&self, root: &[u8]) -> bool {
        let (Ok(root), Ok(own)) = (Block::parse(root), Block::parse(&self.text)) else {
            return true;
        };
        match (Certificate::parse(root.body.expose()), Certificate::parse(&self.der)) {
            (Ok(ca), Ok(it)) if ca.is_issuer_of(&it) => ca.has_signed(&it),
            // The issuer may be a further certificate in either file.
            (Ok(_), Ok(_)) => root.surrounded || own.surrounded,
            _ => true,
        }
    }
}

/// Returns the certificate that matches a TLS key: the node's, or one that a crash left under its temporary name, which
/// Swarm moves into place at startup. Without a key, returns the first that parses.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn of_key(
    fs: &dyn Fs,
    layout: &Layout,
    tls_key: Option<&SecretBytes>,
) -> Result<Option<Held>> {
    let point = tls_key.and_then(|key| ec_key::point(key.expose()));
    for path in [layout.certificate(), layout.certificates.join(".swarm-node.crt")] {
        if let Ok(der) = read(fs, &path)?
            && point.is_none_or(|point| contains(&der, point))
        {
            let text = fs::read(fs, &path, MAX_CERTIFICATE)?;
            return Ok(Some(Held { path, text, der }));
        }
    }
    Ok(None)
}

/// Returns the CA's certificate in DER, or `None` if there is none.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn root(fs: &dyn Fs, layout: &Layout) -> Result<Option<Vec<u8>>> {
    Ok(read(fs, &layout.root_certificate())?.ok())
}

/// Returns the certificate's DER, or what is wrong with the file.
fn read(fs: &dyn Fs, path: &Path) -> Result<Result<Vec<u8>, &'static str>> {
    let text = match fs::read(fs, path, MAX_CERTIFICATE) {
        Ok(text) => text,
        Err(Error::Missing(_)) => return Ok(Err(MISSING)),
        Err(Error::Corrupted { .. }) => return Ok(Err("the file is too large for a certificate")),
        Err(error) => return Err(error),
    };
    Ok(match Block::parse(&text) {
        Ok(block) if block.label == b"CERTIFICATE" => Ok(block.body.expose().to_vec()),
        _ => Err("there is no certificate in the file"),
    })
}

/// Returns `true` if the certificate contains `bytes`.
pub(crate) fn contains(der: &[u8], bytes: &[u8]) -> bool {
    der.windows(bytes.len().max(1)).any(|window| window == bytes)
}

impl Layout {
    /// Returns the kind of the directory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn kind(&self, fs: &dyn Fs) -> Result<NodeKind> {
        for sealed in [self.log(), self.snapshots()] {
            if names(fs, &sealed)?.is_some() {
                return Ok(NodeKind::Manager);
            }
        }
        for legacy in LEGACY {
            if names(fs, &self.raft.join(legacy))?.is_some_and(|names| !names.is_empty()) {
                return Ok(NodeKind::Plaintext);
            }
        }
        Ok(if is_workers(fs, self)? { NodeKind::Worker } else { NodeKind::Manager })
    }
}
