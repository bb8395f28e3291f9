//! The certificates that a change or a renewal installs.

use std::path::PathBuf;

use super::rewrite::Reading;
use super::{Manager, ManagerChange};
use crate::error::{Error, ErrorKind, Misuse, Result};
use crate::fs;
use crate::secret::SecretBytes;
use crate::swarm::certificate::{self, Ca, MAX_CERTIFICATE, of_key};
use crate::time::Time;

/// A certificate that is not installed yet.
pub(super) enum Certificate {
    /// A certificate that a crash left under this temporary name.
    Beside(PathBuf),
    Signed(SecretBytes),
}

/// Returns `true` if the store's CA certificate overrides the file's, which may be the newer one on a lagging manager.
pub(super) const fn replaces_root(
    change: ManagerChange<'_>,
    certificate: Option<&Certificate>,
) -> bool {
    matches!(change, ManagerChange::Repair) || matches!(certificate, Some(Certificate::Signed(_)))
}

impl Manager {
    /// Signs a new certificate for the node without writing it. See [`Directory::renew_certificate`].
    ///
    /// [`Directory::renew_certificate`]: crate::swarm::Directory::renew_certificate
    pub(crate) fn renewal(self, now: Time) -> Result<Renewal> {
        let held = of_key(&*self.fs, &self.layout, Some(&self.state.node_keys().tls_key))?;
        if held.is_some_and(|held| held.is_workers()) {
            return Err(
                Misuse::State("the node was demoted: the cluster renews its certificate").into()
            );
        }
        let reading = self.read()?;
        let (text, until) = self.sign(&reading, now)?;
        let root = self.root(&reading, true)?;
        Ok(Renewal { manager: self, text, until, root })
    }

    fn sign(&self, reading: &Reading, now: Time) -> Result<(SecretBytes, Time)> {
        let ca = Ca::of(reading.image.cluster()?.expose())?;
        // Prefer the file, which may hold the certificate that nodes are given during a CA rotation.
        let root = match self.unfit_root(reading)? {
            Some(_) => ca.certificate.clone(),
            None => fs::read(&*self.fs, &self.layout.root_certificate(), MAX_CERTIFICATE)?,
        };
        let tls_key = self.state.node_keys().tls_key;
        certificate::issue(&ca, &root, &tls_key, &reading.member.node_id, now)
    }

    /// Returns the certificate to install if the node's is missing. `Repair` and `ForceNewCluster` issue a new one,
    /// which also replaces an expired one.
    pub(super) fn certificate(
        &self,
        change: ManagerChange<'_>,
        reading: &Reading,
    ) -> Result<Option<Certificate>> {
        let tls_key = self.state.node_keys().tls_key;
        if matches!(change, ManagerChange::ForceNewCluster { .. } | ManagerChange::Repair) {
            let (held, now) = (of_key(&*self.fs, &self.layout, Some(&tls_key))?, Time::now());
            let ca = reading.image.cluster().and_then(|cluster| Ca::of(cluster.expose())).ok();
            let signs = match held {
                // Only a node that is to be the only manager stops being a worker.
                Some(held) if held.is_workers() => {
                    matches!(change, ManagerChange::ForceNewCluster { .. })
                }
                held => !held.is_some_and(|held| held.is_fit(ca.as_ref(), now)),
            };
            match signs.then(|| self.sign(reading, now)) {
                Some(Ok((text, _))) => return Ok(Some(Certificate::Signed(text))),
                Some(Err(error)) if error.kind() == ErrorKind::Io => return Err(error),
                // A CA that cannot sign here, such as an external one, does not block the other repairs.
                _ => {}
            }
        }
        let beside = certificate::misplaced(&*self.fs, &self.layout, &tls_key)?;
        Ok(beside.map(Certificate::Beside))
    }

    /// Returns the CA's certificate if its file is missing: dockerd would create another CA, and another key file. If
    /// `replaces` is set, also returns it if the file has another one.
    pub(super) fn root(&self, reading: &Reading, replaces: bool) -> Result<Option<String>> {
        let Some(path) = self.unfit_root(reading)? else { return Ok(None) };
        let missing = matches!(self.fs.at(&path).open_read(), Err(Error::Missing(_)));
        let root = reading.image.parsed_cluster()?.facts.root_ca_certificate;
        Ok((missing || replaces).then_some(root))
    }

    fn unfit_root(&self, reading: &Reading) -> Result<Option<PathBuf>> {
        let cluster = reading.image.parsed_cluster()?;
        certificate::unfit_root(&*self.fs, &self.layout, &cluster.facts)
    }
}

/// A certificate that is signed but not installed yet.
pub(crate) struct Renewal {
    manager: Manager,
    text: SecretBytes,
    until: Time,
    /// The CA's certificate, if its file does not have it.
    root: Option<String>,
}

impl Renewal {
    pub(crate) const fn until(&self) -> Time {
        self.until
    }

    pub(crate) fn write(self) -> Result<Time> {
        let Manager { fs, layout, .. } = &self.manager;
        if let Some(root) = &self.root {
            fs::replace(&**fs, &layout.root_certificate(), root.as_bytes())?;
        }
        fs::replace(&**fs, &layout.certificate(), self.text.expose())?;
        Ok(self.until)
    }
}
