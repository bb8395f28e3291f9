//! The provider: a slot's secret as an object that the TPM sealed.

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use sha2::{Digest as _, Sha256};
use tss_esapi::Context;
use tss_esapi::attributes::{ObjectAttributesBuilder, SessionAttributesBuilder};
use tss_esapi::constants::SessionType;
use tss_esapi::constants::response_code::Tss2ResponseCodeKind as Kind;
use tss_esapi::interface_types::algorithm::{HashingAlgorithm, PublicAlgorithm};
use tss_esapi::interface_types::session_handles::{AuthSession, PolicySession};
use tss_esapi::structures::{
    Digest, KeyedHashScheme, Private, Public, PublicKeyedHashParameters, SensitiveData,
};

use crate::blob::Blob;
use crate::fault::{Fault, Result, reason};
use crate::policy::{Policy, measured, numbers, signed};
use crate::tpm::Tpm;

/// Maximum number of attempts when another program extends a PCR concurrently.
const TRIES: usize = 16;

const CORRUPTED: &str = "the slot's blob is corrupted: replace it with Keyring::renew_provider";
const ANOTHER_KEY: &str = "the signing key";
const NOT_SIGNED: &str =
    "no signature matches the software that this machine booted: pass the one that came with it";

/// A provider that seals a slot's secret with a TPM 2.0, which releases it only while the machine's measurements
/// satisfy a [`Policy`].
///
/// Each call connects to the TPM and derives the storage key again, so allow a few seconds. Calls within a process are
/// serialized.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
///
/// use nodeseal::keyring::{Provider, Way};
/// use nodeseal_tpm::{Policy, TpmProvider};
///
/// // PCR 7 is the state of Secure Boot.
/// let tpm = TpmProvider::new("device:/dev/tpmrm0", Policy::Measured(vec![7]));
/// let tpm: Arc<dyn Provider> = Arc::new(tpm);
/// // Once, with the file open: keyring.add_provider("tpm", &tpm, Duration::from_secs(30))?;
/// let way = Way::provider("tpm", tpm);
/// ```
///
/// # Security
///
/// The [crate's page](crate#security) lists what this protects against.
#[derive(Debug, Clone)]
pub struct TpmProvider {
    tcti: String,
    policy: Policy,
}

impl TpmProvider {
    /// Creates a provider for a TPM, with the policy for newly enrolled slots. Does not contact the TPM.
    ///
    /// `tcti` is a TPM2 Software Stack connection string: `device:/dev/tpmrm0`, `tabrmd`, or
    /// `swtpm:host=127.0.0.1,port=2321`. The first two have a resource manager. Without one, as with `/dev/tpm0`, an
    /// interrupted call leaves objects in the TPM, which then has no room for more until the next boot. A bare
    /// `device` is `/dev/tpm0`. Calls refuse a string with any other option than `host` and `port`, or `bus_name` and
    /// `bus_type` for `tabrmd`, such as `swtpm:path=…`.
    #[must_use]
    pub fn new(tcti: &str, policy: Policy) -> Self {
        Self { tcti: tcti.to_owned(), policy }
    }

    /// Loads the sealed object and unseals it.
    fn unseal(&self, tpm: &mut Tpm, blob: &Blob) -> Result<SensitiveData> {
        let key = tpm.storage_key;
        let object = tpm.context.execute_with_session(Some(AuthSession::Password), |context| {
            context.load(key, blob.private.clone(), blob.public.clone())
        })?;
        let encrypts = SessionAttributesBuilder::new().with_encrypt(true);
        let session = tpm.session(SessionType::Policy, encrypts)?;
        let mut tries = 1..TRIES;
        loop {
            self.satisfy(&mut tpm.context, session.try_into()?, blob)?;
            let unseal = |context: &mut Context| context.unseal(object.into());
            match tpm.context.execute_with_session(Some(session), unseal) {
                Ok(data) => return Ok(data),
                Err(error) => match reason(error) {
                    Some(Kind::PcrChanged) if tries.next().is_some() => {}
                    Some(Kind::PolicyFail) => return Err(changed(blob)),
                    _ => return Err(error.into()),
                },
            }
        }
    }

    /// Proves to the TPM that the machine meets the blob's policy.
    fn satisfy(&self, context: &mut Context, session: PolicySession, blob: &Blob) -> Result<()> {
        match (blob.pcrs, &self.policy) {
            (Some(pcrs), _) => measured(context, session, pcrs).map(drop),
            (None, Policy::Signed { key, signatures })
                if signed::digest(key)? == *blob.public.auth_policy() =>
            {
                let is_signed = signed::authorize(context, session, key, signatures)?;
                if is_signed { Ok(()) } else { Err(Fault::refused(NOT_SIGNED)) }
            }
            _ => Err(WayError::Changed(ANOTHER_KEY.to_owned()).into()),
        }
    }
}

impl Provider for TpmProvider {
    fn depends_on_boot(&self) -> bool {
        true
    }

    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let pcrs = self.policy.pcrs()?;
        let mut tpm = Tpm::connect(&self.tcti, None)?;
        let policy = self.policy.digest(&mut tpm)?;
        let data = [secret.expose().as_slice(), &Sha256::digest(context)].concat();
        let (public, private) = seal(&mut tpm, policy, data)?;
        Ok(Blob { storage_key: tpm.name, pcrs, public, private }.to_bytes()?)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let blob = Blob::from_bytes(blob).ok_or(Fault::refused(CORRUPTED))?;
        let mut tpm = Tpm::connect(&self.tcti, Some(&blob.storage_key))?;
        let data = self.unseal(&mut tpm, &blob)?;
        match data.split_first_chunk() {
            Some((secret, bound)) if *bound == *Sha256::digest(context) => {
                Ok(SecretKey::init(|key| *key = *secret))
            }
            _ => Err(WayError::Wrong),
        }
    }

    /// Returns `true` if the blob is bound to other PCRs than this provider's policy, or to PCRs instead of a key.
    fn is_stale(&self, blob: &[u8]) -> bool {
        let bound = Blob::from_bytes(blob).map(|blob| blob.pcrs);
        bound.is_some_and(|bound| self.policy.pcrs().is_ok_and(|own| own != bound))
    }
}

/// Seals data under a policy, and returns the object's public and encrypted parts.
fn seal(tpm: &mut Tpm, policy: Digest, data: Vec<u8>) -> Result<(Public, Private)> {
    // This type takes the memory over, and wipes it.
    let data = SensitiveData::try_from(data)?;
    // Without `user_with_auth`, nothing but the policy opens the object.
    let attributes = ObjectAttributesBuilder::new()
        .with_fixed_tpm(true)
        .with_fixed_parent(true)
        .with_no_da(true);
    let object = Public::builder()
        .with_public_algorithm(PublicAlgorithm::KeyedHash)
        .with_name_hashing_algorithm(HashingAlgorithm::Sha256)
        .with_object_attributes(attributes.build()?)
        .with_auth_policy(policy)
        .with_keyed_hash_parameters(PublicKeyedHashParameters::new(KeyedHashScheme::Null))
        .with_keyed_hash_unique_identifier(Digest::default());
    let object = object.build()?;
    let session =
        tpm.session(SessionType::Hmac, SessionAttributesBuilder::new().with_decrypt(true))?;
    let key = tpm.storage_key;
    let sealed = tpm.context.execute_with_session(Some(session), |context| {
        context.create(key, object, None, Some(data), None, None)
    })?;
    Ok((sealed.out_public, sealed.out_private))
}

fn changed(blob: &Blob) -> Fault {
    let pcrs: Vec<_> = blob.pcrs.into_iter().flat_map(numbers).collect();
    WayError::Changed(format!("at least one of the PCRs {pcrs:?}")).into()
}
