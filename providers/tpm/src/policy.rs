//! The measurements that a secret is bound to.

use tss_esapi::Context;
use tss_esapi::abstraction::pcr::read_all;
use tss_esapi::attributes::SessionAttributesBuilder;
use tss_esapi::constants::{CapabilityType, SessionType};
use tss_esapi::interface_types::algorithm::HashingAlgorithm;
use tss_esapi::interface_types::session_handles::PolicySession;
use tss_esapi::structures::{CapabilityData, Digest, PcrSelectSize, PcrSelectionList, PcrSlot};

use crate::fault::{Fault, Result};
use crate::tpm::Tpm;

pub(crate) mod signed;

pub use signed::SignedPolicy;

/// PCRs as the TPM selects them: the lowest bit of the first byte is PCR 0.
pub(crate) type Pcrs = [u8; 3];

const NO_SUCH_PCR: &str = "there is no such PCR: their numbers are 0 to 23";
const NO_PCR: &str = "no PCR is selected: the secret would not be bound to any software";
const NO_BANK: &str =
    "the TPM has no SHA-256 bank with these PCRs: allocate it with tpm2_pcrallocate, and reboot";
const NOT_MEASURED: &str = "the selected PCRs hold no measurement, so the secret would not be bound to any \
                            software: select one that tpm2_pcrread shows as neither all zeros nor all ones";

/// The measurements under which the TPM releases a secret.
///
/// The boot process measures its software into the TPM's PCRs 0 to 23. This crate uses the SHA-256 bank.
///
/// # Security
///
/// - Select at least one PCR that the firmware measures, such as 4 or 7. The firmware leaves PCRs 8 to 15 at zero, and
///   16 and 23 can be reset, so any software that boots can give those the expected values. PCR 7 excludes only
///   software that is signed with other Secure Boot keys.
/// - An old copy of the key file still opens with the software or signatures that it was enrolled for, and contains the
///   DEK in use. To revoke vulnerable software, boot the fixed version and remove the slot with
///   [`Keyring::remove_slots`](nodeseal::Keyring::remove_slots), which creates a new DEK. Then add the provider again
///   with [`Keyring::add_provider`](nodeseal::Keyring::add_provider), using a new signing key if the policy is signed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Policy {
    /// The values that these PCRs have when the slot is enrolled. Enrolling is refused if each is all zeros or all ones,
    /// and so holds no measurement.
    Measured(Vec<u8>),
    /// Any PCR values signed by a key. Sign an update's values before installing it, and the slot needs no change.
    ///
    /// Signatures do not expire, so they also allow a downgrade to software that was signed long ago.
    Signed {
        /// The public key on P-256: x and y, without the `0x04` that precedes them in an uncompressed point.
        key: [u8; 64],
        /// The known signatures. One must match the current values.
        signatures: Vec<SignedPolicy>,
    },
}

impl Policy {
    /// Returns the PCRs that a blob has to name, or `None` if the signatures do.
    pub(crate) fn pcrs(&self) -> Result<Option<Pcrs>> {
        match self {
            Self::Measured(numbers) => pcrs(numbers.iter().copied()).map(Some),
            Self::Signed { .. } => Ok(None),
        }
    }

    /// Returns the policy as a sealed object holds it: a hash.
    pub(crate) fn digest(&self, tpm: &mut Tpm) -> Result<Digest> {
        let pcrs = match self {
            Self::Measured(numbers) => pcrs(numbers.iter().copied())?,
            Self::Signed { key, .. } => return signed::digest(key),
        };
        // The TPM leaves out PCRs that it does not have, without an error.
        let (banks, _) = tpm.context.get_capability(CapabilityType::AssignedPcr, 0, 16)?;
        let CapabilityData::AssignedPcr(mut banks) = banks else { return Err(Fault::ODD_ANSWER) };
        banks.subtract(&selection(pcrs)?).map_err(|_| Fault::refused(NO_BANK))?;
        let values = read_all(&mut tpm.context, selection(pcrs)?)?;
        let bank = values.pcr_bank(HashingAlgorithm::Sha256).ok_or(Fault::ODD_ANSWER)?;
        if bank.into_iter().all(|(_, it)| it.value() == [0; 32] || it.value() == [0xff; 32]) {
            return Err(Fault::refused(NOT_MEASURED));
        }
        // Do not use a trial session: the TPM need not use the current values in one.
        let session = tpm.session(SessionType::Policy, SessionAttributesBuilder::new())?;
        measured(&mut tpm.context, session.try_into()?, pcrs)
    }
}

/// Restarts the session's policy with the current PCR values, and returns its hash.
pub(crate) fn measured(
    context: &mut Context,
    session: PolicySession,
    pcrs: Pcrs,
) -> Result<Digest> {
    context.policy_restart(session)?;
    context.policy_pcr(session, Digest::default(), selection(pcrs)?)?;
    Ok(context.policy_get_digest(session)?)
}

fn selection(pcrs: Pcrs) -> Result<PcrSelectionList> {
    let slots: Vec<_> = numbers(pcrs).filter_map(|pcr| PcrSlot::try_from(1 << pcr).ok()).collect();
    let selection = PcrSelectionList::builder()
        .with_size_of_select(PcrSelectSize::ThreeOctets)
        .with_selection(HashingAlgorithm::Sha256, &slots);
    Ok(selection.build()?)
}

pub(crate) fn pcrs(numbers: impl Iterator<Item = u8>) -> Result<Pcrs> {
    let mut pcrs = Pcrs::default();
    for number in numbers {
        let Some(byte) = pcrs.get_mut(usize::from(number / 8)) else {
            return Err(Fault::refused(NO_SUCH_PCR));
        };
        *byte |= 1 << (number % 8);
    }
    if pcrs == Pcrs::default() { Err(Fault::refused(NO_PCR)) } else { Ok(pcrs) }
}

pub(crate) fn numbers(pcrs: Pcrs) -> impl Iterator<Item = u32> {
    let [a, b, c] = pcrs;
    let bits = u32::from_le_bytes([a, b, c, 0]);
    (0..24).filter(move |number| bits >> number & 1 == 1)
}
