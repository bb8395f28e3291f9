//! A nodeseal provider for Kubernetes KMS v2 plugins.
//!
#![doc = include_str!("../README.md")]

mod messages;
mod plugin;

use std::path::PathBuf;
use std::time::Duration;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use prost::Message;
use sha2::{Digest, Sha256};

use messages::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use plugin::Plugin;

/// Timeout for a call. A provider's callers stop waiting earlier and abandon the call's thread.
const LONGEST: Duration = Duration::from_secs(60);
/// Timeout for a staleness check, when the secret is already known. This is Kubernetes' default for every call.
const BRIEFLY: Duration = Duration::from_secs(3);

/// A provider that protects slot secrets with the key-management service behind a
/// [KMS v2 plugin](https://kubernetes.io/docs/tasks/administer-cluster/kms-provider/).
///
/// The plugin encrypts a secret together with a SHA-256 of its slot's context, so a blob opens only in its own slot.
/// The blob is the plugin's whole answer: ciphertext, key id and annotations.
///
/// # Examples
///
/// ```
/// use nodeseal_kms::KmsProvider;
///
/// let provider = KmsProvider::new("/run/kms/plugin.sock", &["projects/p/locations/l/keyRings/r/cryptoKeys/nodes/"]);
/// ```
///
/// # Panics
///
/// The methods of [`Provider`] panic if an async task calls them. The keyring calls them on threads of their own.
///
/// # Security
///
/// A process that can connect to the socket can open any copy of the key file. A process that can replace the socket
/// learns the secrets that are enrolled afterwards. Messages are wiped; the buffers of the gRPC library, the kernel and
/// the plugin are not.
#[derive(Debug, Clone)]
pub struct KmsProvider {
    plugin: Plugin,
    keys: Vec<String>,
}

impl KmsProvider {
    /// Returns a provider for the plugin that listens on this Unix socket. It connects at each call.
    ///
    /// Only key ids that start with one of `keys` are used. Give the name of the service's key, up to and including the
    /// separator before its version. If the plugin reports another id, enrolling fails with an error that shows it.
    ///
    /// # Security
    ///
    /// A blob names its key, and some plugins decrypt with any key that is named. With a prefix that matches other
    /// keys, their owners can forge a key file.
    #[must_use]
    pub fn new(socket: impl Into<PathBuf>, keys: &[&str]) -> Self {
        Self {
            plugin: Plugin(socket.into()),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
        }
    }

    fn accepts(&self, key_id: &str) -> bool {
        self.keys.iter().any(|key| key_id.starts_with(key))
    }

    fn status(&self, within: Duration) -> Result<StatusResponse, WayError> {
        const METHOD: &str = "/v2.KeyManagementService/Status";
        let status: StatusResponse = self.plugin.call(METHOD, StatusRequest {}, within)?;
        status.fault().map_or(Ok(status), |fault| Err(unusable(&fault)))
    }
}

impl Provider for KmsProvider {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        const METHOD: &str = "/v2.KeyManagementService/Encrypt";
        self.status(LONGEST)?;
        let plaintext = [secret.expose().as_slice(), &Sha256::digest(context)].concat();
        let request = EncryptRequest { plaintext, uid: uid()? };
        let sealed: EncryptResponse = self.plugin.call(METHOD, request, LONGEST)?;
        match sealed.fault() {
            Some(fault) => Err(unusable(&fault)),
            None if self.accepts(&sealed.key_id) => Ok(sealed.encode_to_vec()),
            None => Err(unusable(&format!("its key {:?} is not an accepted one", sealed.key_id))),
        }
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        const METHOD: &str = "/v2.KeyManagementService/Decrypt";
        let EncryptResponse { ciphertext, key_id, annotations } =
            parse(blob).filter(|sealed| self.accepts(&sealed.key_id)).ok_or(WayError::Wrong)?;
        let request = DecryptRequest { ciphertext, uid: uid()?, key_id, annotations };
        let opened: DecryptResponse = self.plugin.call(METHOD, request, LONGEST)?;
        match opened.plaintext.split_first_chunk::<32>() {
            Some((secret, bound)) if bound == Sha256::digest(context).as_slice() => {
                Ok(SecretKey::init(|bytes| bytes.copy_from_slice(secret)))
            }
            _ => Err(WayError::Wrong),
        }
    }

    /// Returns `true` if the plugin now encrypts with another key, and `false` if it does not or its status is
    /// unavailable.
    fn is_stale(&self, blob: &[u8]) -> bool {
        parse(blob).is_some_and(|sealed| {
            self.status(BRIEFLY).is_ok_and(|status| status.key_id != sealed.key_id)
        })
    }
}

fn parse(blob: &[u8]) -> Option<EncryptResponse> {
    EncryptResponse::decode(blob).ok().filter(|sealed| sealed.fault().is_none())
}

fn unusable(fault: &str) -> WayError {
    WayError::Refused(format!("the KMS plugin cannot be used: {fault}"))
}

/// Returns a new id for a request, which appears in the plugin's log.
fn uid() -> Result<String, WayError> {
    let random = getrandom::u64().map_err(|error| WayError::Gone(error.to_string()))?;
    Ok(format!("nodeseal-{random:016x}"))
}
