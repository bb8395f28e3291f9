//! A nodeseal provider for PKCS#11 tokens.
//!
#![doc = include_str!("../README.md")]

mod blob;
mod fault;
mod module;
mod refusal;
mod token;

use std::collections::BTreeMap;
use std::path::PathBuf;

use cryptoki::context::Pkcs11;
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use cryptoki::types::Ulong;
use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::{SecretBytes, SecretKey};

use blob::{Blob, NONCE_LEN};
use fault::fault;
pub use refusal::PinRefusal;
use token::Token;

/// Length of the authentication tag, in bits.
const TAG_BITS: Ulong = Ulong::new(128);

/// A provider that encrypts a slot's secret with an AES-256 key that never leaves a PKCS#11 token.
///
/// The module is not loaded until the first call, and every call looks up the token again. The provider can be shared
/// between threads.
///
/// # Security
///
/// The PIN is wiped when the provider is dropped, or as soon as the token refuses it: it is then never tried again.
/// `Debug` does not show it.
#[derive(Debug)]
pub struct Pkcs11Provider {
    token: Token,
    label: String,
}

/// A token and its PIN, which become a provider once they have a file for a refusal. [`Pkcs11Provider::new`] has an
/// example.
#[derive(Debug)]
#[must_use = "call `recording_refusal_in` to get the provider"]
pub struct Pkcs11Builder {
    module: PathBuf,
    token: String,
    pin: SecretBytes,
    key: String,
}

impl Pkcs11Builder {
    /// Returns the provider. It remembers a refused PIN in `file`, so that a restart loop costs the token one try. Choose
    /// a place that outlasts a restart.
    ///
    /// The file is created empty, and holds nothing about the PIN. After a refusal, no provider with this file tries
    /// any PIN until you remove it. None is tried either if the file cannot be opened for writing. A process that ends
    /// before the token has answered records nothing.
    ///
    /// # Examples
    ///
    /// [`Pkcs11Provider::new`] has one.
    #[must_use]
    pub fn recording_refusal_in(self, file: impl Into<PathBuf>) -> Pkcs11Provider {
        let token = Token::new(self.module, self.token, &self.pin, file.into());
        Pkcs11Provider { token, label: self.key }
    }
}

impl Pkcs11Provider {
    /// Begins a provider that uses the newest key labeled `key` on the token labeled `token`, through the PKCS#11
    /// library `module`. [`Pkcs11Builder::recording_refusal_in`] completes it.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::secret::SecretBytes;
    /// use nodeseal_pkcs11::Pkcs11Provider;
    ///
    /// let pin = SecretBytes::from(&b"1234"[..]);
    /// let hsm = Pkcs11Provider::new("/usr/lib/softhsm/libsofthsm2.so", "prod", pin, "nodeseal");
    /// assert!(!format!("{hsm:?}").contains("1234"));
    /// let hsm = hsm.recording_refusal_in("/var/lib/node/pin-refused");
    /// assert!(!format!("{hsm:?}").contains("1234"));
    /// ```
    ///
    /// Without that file, there is no provider:
    ///
    /// ```compile_fail,E0599
    /// # let pin = nodeseal::secret::SecretBytes::from(&b"1234"[..]);
    /// nodeseal_pkcs11::Pkcs11Provider::new("module.so", "prod", pin, "nodeseal").generate_key();
    /// ```
    #[expect(clippy::new_ret_no_self, reason = "no provider may lack its file of refusals")]
    pub fn new(
        module: impl Into<PathBuf>,
        token: &str,
        pin: SecretBytes,
        key: &str,
    ) -> Pkcs11Builder {
        Pkcs11Builder { module: module.into(), token: token.to_owned(), pin, key: key.to_owned() }
    }

    /// Returns the reason if the last call failed with [`WayError::Refused`] because of the PIN. It does not contact
    /// the token.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use nodeseal::secret::SecretBytes;
    /// # use nodeseal_pkcs11::Pkcs11Provider;
    /// # let (module, pin) = ("/usr/lib/softhsm/libsofthsm2.so", SecretBytes::from(&b"1234"[..]));
    /// let hsm = Pkcs11Provider::new(module, "prod", pin, "nodeseal").recording_refusal_in("/var/lib/node/refused");
    /// if hsm.generate_key().is_err() && hsm.pin_refusal().is_some() {
    ///     // With RestartPreventExitStatus=78, systemd does not start the service again.
    ///     std::process::exit(78);
    /// }
    /// ```
    #[must_use]
    pub fn pin_refusal(&self) -> Option<PinRefusal> {
        *module::lock(&self.token.refusal)
    }

    /// Generates a key on the token, which becomes the newest key. Call this once before enrolling the provider, and
    /// again to rotate the key.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Gone`] if the token cannot be reached, or [`WayError::Refused`] if it refuses.
    pub fn generate_key(&self) -> Result<(), WayError> {
        let session = self.token.open(Pkcs11::open_rw_session)?;
        let newest = self.keys(&session)?.pop_last().map(|(id, _)| id).unwrap_or_default();
        let random = session.generate_random_vec(4).map_err(fault)?;
        let mut key = self.attributes();
        key.extend([
            Attribute::Id(blob::id_after(&newest, &random)?),
            Attribute::Encrypt(true),
            Attribute::Decrypt(true),
            // A key that can unwrap could turn a blob into a readable object.
            Attribute::Wrap(false),
            Attribute::Unwrap(false),
            Attribute::Derive(false),
        ]);
        session.generate_key(&Mechanism::AesKeyGen, &key).map(drop).map_err(fault)
    }

    /// Returns the attributes that a key must have for this provider to use it.
    fn attributes(&self) -> Vec<Attribute> {
        vec![
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::AES),
            Attribute::ValueLen(Ulong::new(32)),
            Attribute::Token(true),
            // Anyone can create a non-private key without the PIN.
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Label(self.label.clone().into_bytes()),
        ]
    }

    /// Returns the keys by their `CKA_ID`, the newest last.
    fn keys(&self, session: &Session) -> Result<BTreeMap<Vec<u8>, ObjectHandle>, WayError> {
        let (mut keys, mut wanted) = (BTreeMap::new(), self.attributes());
        // Otherwise one use of the PIN could plant a known key, to which every node would rotate.
        wanted.extend([
            Attribute::Local(true),
            Attribute::AlwaysSensitive(true),
            Attribute::NeverExtractable(true),
        ]);
        for key in session.find_objects(&wanted).map_err(fault)? {
            let id = session.get_attributes(key, &[AttributeType::Id]).map_err(fault)?.pop();
            if let Some(Attribute::Id(id)) = id {
                keys.insert(id, key);
            }
        }
        Ok(keys)
    }
}

impl Provider for Pkcs11Provider {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let session = self.token.open(Pkcs11::open_ro_session)?;
        let (id, key) = self.keys(&session)?.pop_last().ok_or_else(|| {
            let label = &self.label;
            let why = "the token has no non-extractable AES-256 key labeled";
            WayError::Refused(format!("{why} {label:?}: generate one with generate_key"))
        })?;
        let mut nonce = [0; NONCE_LEN];
        session.generate_random_slice(&mut nonce).map_err(fault)?;
        let gcm = GcmParams::new(&mut nonce, context, TAG_BITS).map_err(fault)?;
        let sealed = session.encrypt(&Mechanism::AesGcm(gcm), key, secret.expose());
        Blob { nonce, sealed: &sealed.map_err(fault)?, key: &id }.to_bytes()
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let mut blob = Blob::parse(blob)?;
        let session = self.token.open(Pkcs11::open_ro_session)?;
        let keys = self.keys(&session)?;
        let key = keys.get(blob.key).ok_or_else(|| {
            let why =
                "the token lacks the key of this slot: connect the right one, or enroll it again";
            WayError::Refused(why.to_owned())
        })?;
        let gcm = GcmParams::new(&mut blob.nonce, context, TAG_BITS).map_err(fault)?;
        let secret = session.decrypt(&Mechanism::AesGcm(gcm), *key, blob.sealed).map_err(fault)?;
        let secret = SecretBytes::from_vec(secret);
        let secret: &[u8; 32] = secret.expose().try_into().map_err(|_| WayError::Wrong)?;
        Ok(SecretKey::init(|bytes| bytes.copy_from_slice(secret)))
    }

    fn is_stale(&self, blob: &[u8]) -> bool {
        self.try_is_stale(blob).unwrap_or(true)
    }

    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        let Ok(blob) = Blob::parse(blob) else { return Ok(false) };
        let newest = self.keys(&self.token.open(Pkcs11::open_ro_session)?)?.pop_last();
        Ok(newest.is_some_and(|(newest, _)| newest.as_slice() > blob.key))
    }
}
