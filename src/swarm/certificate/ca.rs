//! The cluster's own CA, as stored in the cluster object.

use core::time::Duration;

use super::x509::Certificate;
use crate::error::{Error, Result};
use crate::secret::SecretBytes;
use crate::swarm::ec_key;
use crate::swarm::objects::{ClusterFacts, certificate_seconds, last_bytes};
use crate::swarm::pem::Block;

impl ClusterFacts {
    /// Returns a human-readable reason why [`Directory::renew_certificate`](crate::swarm::Directory::renew_certificate)
    /// cannot sign with the cluster's CA, or `None` if it can.
    #[must_use]
    pub fn cannot_sign(&self) -> Option<&'static str> {
        let root = Block::parse(self.root_ca_certificate.as_bytes());
        let key = |root: &Block| Certificate::parse(root.body.expose()).ok()?.p256_key();
        match root {
            _ if !self.has_root_ca_key => {
                Some("the CA's key is not in the store: an external CA signs")
            }
            Ok(root) if key(&root).is_none() => Some("the CA's key is not an ECDSA P-256 key"),
            _ => None,
        }
    }
}

/// The lifetime of a node certificate if the cluster does not set one.
const EXPIRY: Duration = Duration::from_secs(90 * 86_400);

/// The parts of the cluster's own CA that are needed to sign node certificates.
pub(crate) struct Ca {
    /// The cluster's id.
    pub(super) cluster: Vec<u8>,
    /// The certificate in PEM, as the cluster has it.
    pub(crate) certificate: Vec<u8>,
    /// Set while it is being replaced: then there are two.
    pub(super) rotates: bool,
    /// The private key in PKCS#8, or `None` if the CA is an external one.
    pub(super) key: Option<SecretBytes>,
    /// The lifetime of the certificates that it signs.
    pub(super) expiry: Duration,
}

impl Ca {
    /// Reads the CA from a cluster object.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Corrupted`] for a malformed object and [`Error::Unsupported`] if the key is not an EC key.
    pub(crate) fn of(cluster: &[u8]) -> Result<Self> {
        let expiry = match certificate_seconds(last_bytes(cluster, 3)?)? {
            0 => EXPIRY,
            seconds => Duration::from_secs(seconds),
        };
        let root = last_bytes(cluster, 4)?;
        let key = match last_bytes(root, 1)? {
            [] => None,
            text => {
                let other = |_| Error::unsupported("key of the CA", "not an EC key");
                Some(ec_key::to_pkcs8(&Block::parse(text)?.body).map_err(other)?)
            }
        };
        let rotates = !last_bytes(root, 5)?.is_empty();
        let (id, certificate) = (last_bytes(cluster, 1)?, last_bytes(root, 2)?);
        Ok(Self {
            cluster: id.to_owned(),
            certificate: certificate.to_owned(),
            rotates,
            key,
            expiry,
        })
    }

    /// Returns `true` if a certificate, in PEM, is the CA's.
    pub(crate) fn is(&self, text: &[u8]) -> bool {
        let body = |text| Block::parse(text).ok().map(|block| block.body);
        match (body(text), body(&self.certificate)) {
            (Some(it), Some(own)) => self.rotates || it.expose() == own.expose(),
            (it, _) => it.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::swarm::tests::capture::Capture;
    use crate::swarm::{Directory, ManagerState};

    /// Made by OpenSSL, on P-384.
    const OTHER: &str = "\
-----BEGIN CERTIFICATE-----
MIIBuDCCAT6gAwIBAgIUOIf2rF7C8fDP4CezBAXdwo4imh4wCgYIKoZIzj0EAwIw
EzERMA8GA1UEAwwIc3dhcm0tY2EwHhcNMjYxMjIzMjAxOTM4WhcNNDYxMjE4MjAx
OTM4WjATMREwDwYDVQQDDAhzd2FybS1jYTB2MBAGByqGSM49AgEGBSuBBAAiA2IA
BHuktFic0D0H14at7KUqKR7g0nFJOA1IgrRvs859WOePHBNisNe//ewZLc5vdiOu
/OrtKgiZ0cejEaqi2v7T0ll2quJl0xE7Xr+VDrFKQ8ciRgXQX8mwfupyBlHKmQrt
6qNTMFEwHQYDVR0OBBYEFDZZ/TxyXFWl/ZkLbQHwcaUfd+uKMB8GA1UdIwQYMBaA
FDZZ/TxyXFWl/ZkLbQHwcaUfd+uKMA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0E
AwIDaAAwZQIwc3LSs54lJGC3rWxptJ7G+87Mqf7699pSW0u7rWGslWe7yHFOp38c
SAA092BWgp8gAjEAuDBG8IJKhU0j8Ji8LtVQTT6SnEmnFLV+9BuM6EZjePa2UK5E
Ojn2BUKbTwnRAX2N
-----END CERTIFICATE-----
";

    #[test]
    fn only_an_own_ca_on_p256_signs() {
        let capture = Capture::unpack("3-unlocked");
        let ManagerState { objects, .. } =
            Directory::open(capture.dir(), None).unwrap().state().unwrap();
        let mut facts = objects.clusters.into_values().next().unwrap().facts;
        assert_eq!(facts.cannot_sign(), None);
        facts.root_ca_certificate = OTHER.to_owned();
        assert!(facts.cannot_sign().unwrap().contains("P-256"));
        facts.has_root_ca_key = false;
        assert!(facts.cannot_sign().unwrap().contains("external"));
    }
}
