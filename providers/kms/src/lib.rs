//! A nodeseal provider for Kubernetes KMS v2 plugins.
//!
#![doc = include_str!("../README.md")]

mod messages;
mod plugin;

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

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
/// Default time that opening waits for a plugin. It is less than a way's default timeout, so the reason is reported.
const WAIT: Duration = Duration::from_secs(10);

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
    /// Plugins that only decrypt.
    former: Vec<Plugin>,
    keys: Vec<String>,
    wait: Duration,
}

impl KmsProvider {
    /// Returns a provider for the plugin that listens on this Unix socket, given as a path or as `unix:///path`. It
    /// connects at each call. Abstract sockets (`@name`) are refused, because they have no permissions.
    ///
    /// Only key ids that start with one of `keys` are used. The [crate's page](crate#rotation) says what to give for
    /// each plugin. If the plugin reports another id, enrolling fails with an error that shows it.
    ///
    /// # Security
    ///
    /// A blob names its key, and some plugins decrypt with any key that is named. With a prefix that matches other
    /// keys, their owners can forge a key file.
    #[must_use]
    pub fn new(socket: impl Into<PathBuf>, keys: &[&str]) -> Self {
        Self {
            plugin: Plugin(socket.into()),
            former: Vec::new(),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            wait: WAIT,
        }
    }

    /// Adds a plugin that is asked to decrypt what the first one does not, such as Azure's for the previous key
    /// version. It never encrypts, and the id of its key must be accepted too.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_kms::KmsProvider;
    /// # let (new_id, old_id) = ("9f86d081", "60303ae2");
    /// let provider = KmsProvider::new("/run/kms/new.sock", &[new_id, old_id]).or_decrypt_with("/run/kms/old.sock");
    /// ```
    #[must_use]
    pub fn or_decrypt_with(mut self, socket: impl Into<PathBuf>) -> Self {
        self.former.push(Plugin(socket.into()));
        self
    }

    /// Sets how long opening waits for a plugin that is not listening or not healthy yet. The default is 10 seconds.
    /// The way's [timeout](nodeseal::keyring::Way::within) should be longer. Enrolling does not wait.
    ///
    /// # Examples
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use nodeseal_kms::KmsProvider;
    /// let provider = KmsProvider::new("/run/kms/plugin.sock", &[""]).waiting(Duration::from_secs(25));
    /// ```
    #[must_use]
    pub const fn waiting(mut self, time: Duration) -> Self {
        self.wait = time;
        self
    }

    fn accepts(&self, key_id: &str) -> bool {
        self.keys.iter().any(|key| key_id.starts_with(key))
    }

    fn status(&self, within: Duration) -> Result<StatusResponse, WayError> {
        const METHOD: &str = "/v2.KeyManagementService/Status";
        let status: StatusResponse = self.plugin.call(METHOD, StatusRequest {}, within)?;
        status.fault().map_or(Ok(status), |fault| Err(unusable(&fault)))
    }

    /// Returns the id of the key that encrypts now.
    fn current_key(&self) -> Result<String, WayError> {
        // Google's plugin answers with what it had learned before the call.
        self.status(BRIEFLY)?;
        Ok(self.status(BRIEFLY)?.key_id)
    }

    /// Asks each plugin once. The error is the first plugin's, with `true` if waiting may help.
    fn open(
        &self,
        context: &[u8],
        sealed: &EncryptResponse,
    ) -> Result<SecretKey, (WayError, bool)> {
        let error = match decrypt(&self.plugin, context, sealed) {
            Ok(secret) => return Ok(secret),
            Err(error) => error,
        };
        let mut is_late = matches!(error, WayError::Gone(_));
        for plugin in &self.former {
            match decrypt(plugin, context, sealed) {
                Ok(secret) => return Ok(secret),
                Err(error) => is_late |= matches!(error, WayError::Gone(_)),
            }
        }
        // Plugins report an outage like a refusal, and only their status tells the two apart.
        Err(match matches!(error, WayError::Refused(_)).then(|| self.current_key()) {
            // This hands the plugin a new secret, so a prefix is not enough: the caller must have named the key.
            Some(Ok(key)) if key != sealed.key_id && self.keys.contains(&key) => {
                (WayError::Changed("the key of the KMS plugin".to_owned()), is_late)
            }
            Some(Err(_)) => match error {
                WayError::Refused(why) => (WayError::Gone(why), true),
                error => (error, true),
            },
            // An outage may have ended since the first call.
            Some(Ok(_)) => {
                return decrypt(&self.plugin, context, sealed).map_err(|_| (error, is_late));
            }
            None => (error, is_late),
        })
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
            None if sealed.key_id.parse::<u32>().is_ok() => Err(unusable(&format!(
                "its key id is the bare version {}: accept \"\"",
                sealed.key_id
            ))),
            None => Err(unusable(&format!("its key {:?} is not an accepted one", sealed.key_id))),
        }
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let sealed =
            parse(blob).filter(|sealed| self.accepts(&sealed.key_id)).ok_or(WayError::Wrong)?;
        for plugin in self.former.iter().chain([&self.plugin]) {
            plugin.path()?;
        }
        let begun = Instant::now();
        loop {
            let (opened, waited) = (self.open(context, &sealed), begun.elapsed());
            match opened {
                Err((_, true)) if waited < self.wait => {
                    let pause = waited.clamp(Duration::from_millis(50), Duration::from_secs(1));
                    thread::sleep(pause.min(self.wait - waited));
                }
                opened => return opened.map_err(|(error, _)| error),
            }
        }
    }

    fn is_stale(&self, blob: &[u8]) -> bool {
        self.try_is_stale(blob).unwrap_or(true)
    }

    /// Returns `true` if the plugin now encrypts with another key, or with an alias of AWS, which may have moved.
    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        let is_alias = |key: &str| key.starts_with("alias/") || key.contains(":alias/");
        let Some(sealed) = parse(blob) else { return Ok(false) };
        self.current_key().map(|key| key != sealed.key_id || is_alias(&key))
    }
}

fn decrypt(
    plugin: &Plugin,
    context: &[u8],
    sealed: &EncryptResponse,
) -> Result<SecretKey, WayError> {
    const METHOD: &str = "/v2.KeyManagementService/Decrypt";
    let EncryptResponse { ciphertext, key_id, annotations } = sealed.clone();
    let request = DecryptRequest { ciphertext, uid: uid()?, key_id, annotations };
    let opened: DecryptResponse = plugin.call(METHOD, request, LONGEST)?;
    match opened.plaintext.split_first_chunk::<32>() {
        Some((secret, bound)) if bound == Sha256::digest(context).as_slice() => {
            Ok(SecretKey::init(|bytes| bytes.copy_from_slice(secret)))
        }
        _ => Err(WayError::Wrong),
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
