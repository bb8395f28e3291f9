//! Policies that a key signs after the slot was enrolled (`TPM2_PolicyAuthorize`).

use std::collections::BTreeMap;

use nodeseal::keyring::WayError;
use sha2::{Digest as _, Sha256};
use tss_esapi::Context;
use tss_esapi::attributes::ObjectAttributesBuilder;
use tss_esapi::handles::KeyHandle;
use tss_esapi::interface_types::algorithm::{HashingAlgorithm, PublicAlgorithm};
use tss_esapi::interface_types::ecc::EccCurve;
use tss_esapi::interface_types::resource_handles::Hierarchy;
use tss_esapi::interface_types::session_handles::PolicySession;
use tss_esapi::structures::{
    Digest, EccParameter, EccPoint, EccScheme, EccSignature, HashScheme, Public,
    PublicEccParametersBuilder, Signature,
};
use tss_esapi::traits::Marshall;

use super::{measured, pcrs};
use crate::fault::{Result, reason};

/// Codes of the commands, which are hashed into the policy.
const POLICY_PCR: [u8; 4] = [0, 0, 0x01, 0x7f];
const POLICY_AUTHORIZE: [u8; 4] = [0, 0, 0x01, 0x6a];
/// SHA-256, as the TPM names it.
const SHA256: [u8; 2] = [0, 0x0b];
/// The purpose of the signatures (`policyRef`). The key may also sign policies for other programs, such as systemd.
const PURPOSE: &[u8] = b"nodeseal-tpm";

/// A signature over measurements, for [`Policy::Signed`](super::Policy::Signed).
///
/// # Examples
///
/// ```
/// use std::collections::BTreeMap;
///
/// use nodeseal_tpm::SignedPolicy;
/// use p256::ecdsa::{Signature, SigningKey, signature::Signer};
///
/// # let key = SigningKey::from_slice(&[7; 32])?;
/// # let (of_secure_boot, of_new_kernel) = ([0; 32], [0; 32]);
/// // Where updates are released:
/// let expected = BTreeMap::from([(7, of_secure_boot), (11, of_new_kernel)]);
/// let signature: Signature = key.sign(&SignedPolicy::message(&expected)?);
/// // On the node, before it starts the update:
/// let policy = SignedPolicy { pcrs: vec![7, 11], signature: signature.to_bytes().into() };
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct SignedPolicy {
    /// The PCRs whose values were signed, in any order.
    pub pcrs: Vec<u8>,
    /// ECDSA with SHA-256 over [`SignedPolicy::message`]: r and s, each of 32 bytes.
    pub signature: [u8; 64],
}

impl SignedPolicy {
    /// Returns the message to sign for these PCR values: their `TPM2_PolicyPCR` digest (TPM 2.0 Library, part 3),
    /// followed by `nodeseal-tpm`.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Refused`] if `measured` is empty or names a PCR that does not exist.
    pub fn message(measured: &BTreeMap<u8, [u8; 32]>) -> Result<Vec<u8>, WayError> {
        let pcrs = pcrs(measured.keys().copied())?;
        let values = measured.values().fold(Sha256::new(), Sha256::chain_update).finalize();
        let policy = Sha256::new_with_prefix([0; 32]).chain_update(POLICY_PCR);
        // A list of one selection, whose length is 3.
        let policy = policy.chain_update([0, 0, 0, 1]).chain_update(SHA256).chain_update([3]);
        Ok(with_purpose(&policy.chain_update(pcrs).chain_update(values).finalize()))
    }
}

fn with_purpose(policy: &[u8]) -> Vec<u8> {
    [policy, PURPOSE].concat()
}

/// Returns the hash of the policy that accepts whatever this key has signed.
pub(crate) fn digest(key: &[u8; 64]) -> Result<Digest> {
    let name = Sha256::digest(public(key)?.marshall()?);
    let policy = Sha256::new_with_prefix([0; 32]).chain_update(POLICY_AUTHORIZE);
    let policy = policy.chain_update(SHA256).chain_update(name).finalize();
    Ok(Sha256::digest(with_purpose(&policy)).as_slice().try_into()?)
}

/// Authorizes the session if a signature matches the current measurements. Returns `true` if one does.
pub(crate) fn authorize(
    context: &mut Context,
    session: PolicySession,
    key: &[u8; 64],
    signatures: &[SignedPolicy],
) -> Result<bool> {
    let key = context.load_external_public(public(key)?, Hierarchy::Owner)?;
    let mut is_signed = false;
    for signed in signatures {
        is_signed = authorize_one(context, session, key, signed)?;
        if is_signed {
            break;
        }
    }
    // A TPM without a resource manager has room for three objects, and this may be called again.
    context.flush_context(key.into())?;
    Ok(is_signed)
}

fn authorize_one(
    context: &mut Context,
    session: PolicySession,
    key: KeyHandle,
    signed: &SignedPolicy,
) -> Result<bool> {
    // An unusable signature must not end the search.
    let Ok(pcrs) = pcrs(signed.pcrs.iter().copied()) else { return Ok(false) };
    let policy = measured(context, session, pcrs)?;
    let hash = Sha256::digest(with_purpose(policy.value())).as_slice().try_into()?;
    match context.verify_signature(key, hash, signature(&signed.signature)?) {
        Ok(ticket) => {
            let name = context.tr_get_name(key.into())?;
            context.policy_authorize(session, policy, PURPOSE.try_into()?, &name, ticket)?;
            Ok(true)
        }
        // The error code depends on the TPM's vendor.
        Err(error) if reason(error).is_some() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn signature(signature: &[u8; 64]) -> Result<Signature> {
    let [r, s] = halves(signature)?;
    Ok(Signature::EcDsa(EccSignature::create(HashingAlgorithm::Sha256, r, s)?))
}

/// Describes the key to the TPM. Its hash is part of every slot's policy, so it must never change.
fn public(key: &[u8; 64]) -> Result<Public> {
    let [x, y] = halves(key)?;
    let attributes =
        ObjectAttributesBuilder::new().with_user_with_auth(true).with_sign_encrypt(true);
    let scheme = EccScheme::EcDsa(HashScheme::new(HashingAlgorithm::Sha256));
    let parameters =
        PublicEccParametersBuilder::new_unrestricted_signing_key(scheme, EccCurve::NistP256);
    let key = Public::builder()
        .with_public_algorithm(PublicAlgorithm::Ecc)
        .with_name_hashing_algorithm(HashingAlgorithm::Sha256)
        .with_object_attributes(attributes.build()?)
        .with_ecc_parameters(parameters.build()?)
        .with_ecc_unique_identifier(EccPoint::new(x, y));
    Ok(key.build()?)
}

fn halves(bytes: &[u8; 64]) -> Result<[EccParameter; 2]> {
    let (first, second) = bytes.split_at(32);
    Ok([first.try_into()?, second.try_into()?])
}

#[cfg(test)]
mod tests {
    use tss_esapi::traits::Marshall;

    #[test]
    fn the_description_of_a_key_stays_the_same() {
        let description = super::public(&[7; 64]).ok().and_then(|key| key.marshall().ok());
        let pinned = [
            &[0, 0x23, 0, 0x0b][..],      // ECC, named by SHA-256
            &[0, 4, 0, 0x40, 0, 0],       // attributes, no policy
            &[0, 0x10, 0, 0x18, 0, 0x0b], // no cipher, ECDSA with SHA-256
            &[0, 3, 0, 0x10],             // P-256, no derivation
            &[0, 32],
            &[7; 32],
            &[0, 32],
            &[7; 32], // x, y
        ];
        assert_eq!(description, Some(pinned.concat()));
    }
}
