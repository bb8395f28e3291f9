//! A connection to a TPM that lasts for one call.

use std::sync::{Mutex, MutexGuard, PoisonError};

use nodeseal::keyring::WayError;
use tss_esapi::attributes::{ObjectAttributesBuilder, SessionAttributesBuilder};
use tss_esapi::constants::SessionType;
use tss_esapi::constants::response_code::Tss2ResponseCodeKind as Kind;
use tss_esapi::handles::{KeyHandle, ObjectHandle, PersistentTpmHandle};
use tss_esapi::interface_types::algorithm::{HashingAlgorithm, PublicAlgorithm};
use tss_esapi::interface_types::ecc::EccCurve;
use tss_esapi::interface_types::resource_handles::Hierarchy;
use tss_esapi::interface_types::session_handles::AuthSession;
use tss_esapi::structures::{
    EccPoint, Public, PublicEccParametersBuilder, SymmetricDefinition, SymmetricDefinitionObject,
};
use tss_esapi::{Context, TctiNameConf};

use crate::fault::{Fault, Result, reason};

/// Length of a Name: two bytes for the algorithm, and a SHA-256 hash.
pub(crate) const NAME_LEN: usize = 34;
/// The hash of the public description of a key or an NV index, by which the TPM identifies it.
pub(crate) type Name = [u8; NAME_LEN];

/// The handle of the storage key that systemd and others persist. Its use needs no owner password.
const PERSISTENT: u32 = 0x8100_0001;

const NO_TCTI: &str = "unknown TCTI: pass one such as device:/dev/tpmrm0";
const NO_OPTION: &str = "the TCTI has an unknown or repeated option: swtpm and mssim take host and port, \
    tabrmd takes bus_name and bus_type";
const NO_TPM: &str =
    "cannot connect to the TPM: check that it exists and that this process may use it";

/// One call at a time: a TPM without a resource manager has room for three objects, and two threads that read the same
/// epoch would both raise it.
static CALL: Mutex<()> = Mutex::new(());

pub(crate) struct Tpm {
    pub(crate) context: Context,
    pub(crate) storage_key: KeyHandle,
    /// The storage key's Name. No other TPM has it, nor has this one after it was cleared.
    pub(crate) name: Name,
    /// Released last, after the context has removed its objects.
    _call: MutexGuard<'static, ()>,
}

impl Tpm {
    /// Connects, and finds the storage key, which must have the Name `wanted` if there is one.
    ///
    /// The key is derived from the seed of the owner hierarchy, and the TPM keeps nothing of it. If the owner has a
    /// password, or had one when `wanted` was stored, it is the persistent one.
    pub(crate) fn connect(tcti: &str, wanted: Option<&Name>) -> Result<Self> {
        let tcti = parse(tcti)?;
        let call = CALL.lock().unwrap_or_else(PoisonError::into_inner);
        let mut context = Context::new(tcti).map_err(|_| WayError::Gone(NO_TPM.to_owned()))?;
        let is_wanted = |name: &Name| wanted.is_none_or(|wanted| wanted == name);
        let description = storage_key()?;
        let created = context.execute_with_session(Some(AuthSession::Password), |context| {
            context.create_primary(Hierarchy::Owner, description, None, None, None, None)
        });
        let otherwise = match created {
            Ok(created) => {
                let storage_key = created.key_handle;
                let name = name(&mut context, storage_key.into())?;
                if is_wanted(&name) {
                    return Ok(Self { context, storage_key, name, _call: call });
                }
                context.flush_context(storage_key.into())?;
                Fault::from(WayError::Wrong)
            }
            Err(error) if matches!(reason(error), Some(Kind::AuthFail | Kind::BadAuth)) => {
                error.into()
            }
            Err(error) => return Err(error.into()),
        };
        let found = persistent(&mut context)?.filter(|(_, name)| is_wanted(name));
        let (storage_key, name) = found.ok_or(otherwise)?;
        Ok(Self { context, storage_key, name, _call: call })
    }

    /// Starts a session whose key comes from a secret that only the storage key decrypts: a listener on the bus cannot
    /// read what the session encrypts. The answers to its commands cannot be forged either, if the caller has compared
    /// the storage key's Name with one that it knew: else that key may be an attacker's.
    pub(crate) fn session(
        &mut self,
        kind: SessionType,
        attributes: SessionAttributesBuilder,
    ) -> Result<AuthSession> {
        let session = self.context.start_auth_session(
            Some(self.storage_key),
            None,
            None,
            kind,
            SymmetricDefinition::AES_128_CFB,
            HashingAlgorithm::Sha256,
        )?;
        let session = session.ok_or(Fault::ODD_ANSWER)?;
        let (attributes, mask) = attributes.build();
        self.context.tr_sess_set_attributes(session, attributes, mask)?;
        Ok(session)
    }
}

/// Parses a TCTI. `tss_esapi` alone skips options that it does not know, and then connects to its default address.
fn parse(tcti: &str) -> Result<TctiNameConf> {
    let parsed = tcti.parse().map_err(|_| Fault::refused(NO_TCTI))?;
    let mut known = match parsed {
        TctiNameConf::Device(_) => return Ok(parsed),
        TctiNameConf::Tabrmd(_) => vec!["bus_name=", "bus_type="],
        _ => vec!["host=", "port="],
    };
    let options = tcti.split_once(':').map_or("", |(_, options)| options);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let at = known.iter().position(|key| option.starts_with(key));
        known.swap_remove(at.ok_or(Fault::refused(NO_OPTION))?);
    }
    Ok(parsed)
}

/// Returns the persistent storage key, if there is one that is described like the derived one.
fn persistent(context: &mut Context) -> Result<Option<(KeyHandle, Name)>> {
    let key = match context.tr_from_tpm_public(PersistentTpmHandle::new(PERSISTENT)?.into()) {
        Err(error) if reason(error) == Some(Kind::Handle) => return Ok(None),
        key => key?,
    };
    let (mut description, ..) = context.read_public(key.into())?;
    if let Public::Ecc { unique, .. } = &mut description {
        *unique = EccPoint::default();
    }
    if description != storage_key()? {
        return Ok(None);
    }
    // tpm2-tss computes this Name from the public key with which it salts sessions, whatever Name the TPM claimed.
    Ok(Some((key.into(), name(context, key)?)))
}

pub(crate) fn name(context: &mut Context, object: ObjectHandle) -> Result<Name> {
    let name = context.tr_get_name(object)?;
    name.value().try_into().map_err(|_| Fault::ODD_ANSWER)
}

/// Describes the storage key. Another description makes another key, which opens nothing that was sealed.
fn storage_key() -> Result<Public> {
    let attributes = ObjectAttributesBuilder::new()
        .with_fixed_tpm(true)
        .with_fixed_parent(true)
        .with_sensitive_data_origin(true)
        .with_user_with_auth(true)
        .with_no_da(true)
        .with_restricted(true)
        .with_decrypt(true);
    let parameters = PublicEccParametersBuilder::new_restricted_decryption_key(
        SymmetricDefinitionObject::AES_128_CFB,
        EccCurve::NistP256,
    );
    let key = Public::builder()
        .with_public_algorithm(PublicAlgorithm::Ecc)
        .with_name_hashing_algorithm(HashingAlgorithm::Sha256)
        .with_object_attributes(attributes.build()?)
        .with_ecc_parameters(parameters.build()?)
        .with_ecc_unique_identifier(EccPoint::default());
    Ok(key.build()?)
}

#[cfg(test)]
mod tests {
    use tss_esapi::traits::Marshall;

    #[test]
    fn no_option_of_a_tcti_is_skipped() {
        let known =
            ["device:/dev/a,b", "swtpm", "mssim:port=1,host=::1,", "tabrmd:bus_type=session"];
        for tcti in known {
            assert!(super::parse(tcti).is_ok(), "{tcti}");
        }
        let unknown = [
            "swtpm:path=/a",
            "swtpm:/a",
            "mssim:port=1,port=2",
            "swtpm:host=a, port=1",
            "tabrmd:port=1",
        ];
        for tcti in unknown {
            assert!(super::parse(tcti).is_err(), "{tcti}");
        }
    }

    #[test]
    fn the_storage_key_stays_the_same() {
        let description = super::storage_key().ok().and_then(|key| key.marshall().ok());
        let pinned = [
            &[0, 0x23, 0, 0x0b][..],   // ECC, named by SHA-256
            &[0, 3, 4, 0x72, 0, 0],    // attributes, no policy
            &[0, 6, 0, 0x80, 0, 0x43], // AES-128-CFB
            &[0, 0x10, 0, 3, 0, 0x10], // no scheme, P-256, no derivation
            &[0, 0, 0, 0],             // no x, no y
        ];
        assert_eq!(description, Some(pinned.concat()));
    }
}
