//! The anchor: a monotonic epoch stored in a TPM counter.

use std::thread;
use std::time::{Duration, Instant};

use nodeseal::keyring::{Anchor, WayError};
use tss_esapi::Context;
use tss_esapi::attributes::{NvIndexAttributesBuilder, SessionAttributesBuilder};
use tss_esapi::constants::response_code::Tss2ResponseCodeKind as Kind;
use tss_esapi::constants::{NvIndexType, SessionType};
use tss_esapi::handles::{NvIndexHandle, NvIndexTpmHandle};
use tss_esapi::interface_types::algorithm::HashingAlgorithm;
use tss_esapi::interface_types::resource_handles::{NvAuth, Provision};
use tss_esapi::interface_types::session_handles::AuthSession;
use tss_esapi::structures::NvPublic;

use crate::fault::{Fault, Result, reason};
use crate::tpm::{Name, Tpm, name};

const FORMAT: u8 = 1;
/// Largest number of increments in one call: they take seconds, and other calls wait.
const MOST: u64 = 256;
/// Time for which one call waits out a TPM that does not write its flash memory now.
const THROTTLED: Duration = Duration::from_secs(20);

const CORRUPTED: &str = "the bytes are not a valid TPM anchor";
const NO_INDEX: &str = "NV indices are 0x01000000 to 0x01ffffff";
const NO_COUNTER: &str = "the anchor's NV index is missing: it was removed, or the TPM was cleared";
const TAKEN: &str = "the NV index is in use: choose another, or remove it with tpm2_nvundefine";

/// An anchor that records a key file's epoch in a monotonic NV counter of a TPM 2.0.
///
/// Its encoding identifies the TPM, the counter and the starting epoch. Attach it to the key file, which authenticates
/// it.
///
/// # Examples
///
/// ```no_run
/// use std::sync::Arc;
///
/// use nodeseal::keyring::WayError;
/// use nodeseal::{Keyring, NodeDir};
/// use nodeseal_tpm::TpmAnchor;
///
/// const TPM: &str = "device:/dev/tpmrm0";
///
/// /// Once, with the keyring of the store that `NodeDir::create` returns.
/// fn set_up(keyring: &Keyring) -> Result<(), WayError> {
///     let anchor = TpmAnchor::create(TPM, 0x0180_0123, keyring.epoch())?;
///     Ok(keyring.attach_public("anchor", &anchor.to_bytes())?)
/// }
///
/// /// Without a `NodeDir`, pass the anchor to `Keyring::set_anchor` before a store is opened.
/// fn anchored(dir: NodeDir) -> NodeDir {
///     dir.anchor(|keyring| {
///         let missing = || WayError::Gone("the key file is older than its anchor".to_owned());
///         let bytes = keyring.attachment("anchor").ok_or_else(missing)?;
///         Ok(Arc::new(TpmAnchor::from_bytes(TPM, bytes.expose())?))
///     })
/// }
/// ```
///
/// # Wear
///
/// Each epoch costs a write to the TPM's flash memory, which has limited endurance: 500,000 writes according to the
/// data brief of ST's ST33GTPMISPI. If a TPM rate-limits increments, a call waits for up to 20 seconds, and the next
/// one continues.
///
/// | what | epochs | 500,000 last for |
/// |---|---|---|
/// | a start, if neither its run nor the previous one changes a store | 0 | |
/// | a start, if one of them does | 1 | 29 days of restarts every 5 seconds |
/// | a start that seals in a [keyspace](nodeseal::Keyring::keyspace) for your own storage | 2 | 14 days of those |
/// | a start that renews a slot, by `renew_provider` or because of an AWS alias, and opens a store | 3 | 9 days of those |
/// | steady sealing | at most 1 in about 15 minutes | 14 years |
///
/// So a service that writes at every start needs a back-off, such as systemd's `RestartMaxDelaySec=15min` with
/// `RestartSteps=10`.
///
/// # Security
///
/// - Anyone with access to the TPM can raise or remove the counter, which makes the key file look too old. Nobody can
///   lower it: a redefined counter starts above every counter that the TPM ever had.
/// - A rollback goes undetected if a virtual TPM is rolled back together with the disk.
/// - A key file that predates the anchor does not refer to it. The caller has to know that an anchor is required.
/// - A key file that refers to an earlier anchor still passes that anchor's check. After attaching the new anchor,
///   remove the old index with `tpm2_nvundefine`, or [raise](Anchor::raise) the old anchor by one.
/// - Only the process that holds the key file's lock may raise the anchor.
#[derive(Debug, Clone)]
pub struct TpmAnchor {
    tcti: String,
    index: u32,
    storage_key: Name,
    counter: Name,
    /// The counter minus the epoch, modulo 2⁶⁴.
    base: u64,
}

impl TpmAnchor {
    /// Defines a counter at an unused NV index, starting at `epoch`.
    ///
    /// Indices from `0x0180_0000` to `0x01bf_ffff` belong to the owner (TCG Registry of Reserved TPM 2.0 Handles). See
    /// [`TpmProvider::new`](crate::TpmProvider::new) for `tcti`.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Gone`] without a TPM, or [`WayError::Refused`] if the index is in use or the TPM has no
    /// room for it.
    pub fn create(tcti: &str, index: u32, epoch: u64) -> Result<Self, WayError> {
        let mut tpm = Tpm::connect(tcti, None)?;
        let session = tpm.session(SessionType::Hmac, SessionAttributesBuilder::new())?;
        let counter = description(index)?;
        let handle = tpm.context.execute_with_session(Some(session), |context| {
            context.nv_define_space(Provision::Owner, None, counter)
        });
        let handle = handle.map_err(|error| match reason(error) {
            Some(Kind::NvDefined) => Fault::refused(TAKEN),
            _ => error.into(),
        })?;
        let mut counter = Counter { tpm, session, handle, since: Instant::now() };
        let begun = counter.begin();
        if begun.is_err() {
            // The index would stay in use, and no anchor would name it.
            let undefine =
                |context: &mut Context| context.nv_undefine_space(Provision::Owner, handle);
            let _ = counter.tpm.context.execute_with_session(Some(AuthSession::Password), undefine);
        }
        let (value, name) = begun?;
        let (storage_key, base) = (counter.tpm.name, value.wrapping_sub(epoch));
        Ok(Self { tcti: tcti.to_owned(), index, storage_key, counter: name, base })
    }

    /// Returns the bytes to store as an attachment of the key file. Integers are big-endian:
    ///
    /// | at | bytes | |
    /// |---|---|---|
    /// | 0 | 1 | format, `0x01` |
    /// | 1 | 4 | NV index |
    /// | 5 | 34 | Name of the TPM's storage key |
    /// | 39 | 34 | Name of the NV index |
    /// | 73 | 8 | the counter minus the epoch, modulo 2⁶⁴ |
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let (index, base) = (self.index.to_be_bytes(), self.base.to_be_bytes());
        [&[FORMAT], index.as_slice(), &self.storage_key, &self.counter, &base].concat()
    }

    /// Decodes the output of [`TpmAnchor::to_bytes`] without contacting the TPM.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Refused`] if the input is malformed.
    pub fn from_bytes(tcti: &str, bytes: &[u8]) -> Result<Self, WayError> {
        let parse = || {
            let (index, rest) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
            let (storage_key, rest) = rest.split_first_chunk()?;
            let (counter, base) = rest.split_first_chunk()?;
            Some(Self {
                tcti: tcti.to_owned(),
                index: u32::from_be_bytes(*index),
                storage_key: *storage_key,
                counter: *counter,
                base: u64::from_be_bytes(base.try_into().ok()?),
            })
        };
        Ok(parse().ok_or(Fault::refused(CORRUPTED))?)
    }

    /// Finds the counter, and checks that it is the one that was created.
    fn open(&self) -> Result<Counter> {
        let mut tpm = Tpm::connect(&self.tcti, Some(&self.storage_key))?;
        let index = nv_index(self.index)?;
        let handle = tpm.context.tr_from_tpm_public(index.into());
        let handle = handle.map_err(|error| match reason(error) {
            Some(Kind::Handle) => WayError::Gone(NO_COUNTER.to_owned()).into(),
            _ => Fault::from(error),
        })?;
        // The session authenticates the Name in this answer. tpm2-tss does not compare it with the public area.
        if tpm.context.nv_read_public(handle.into())?.1.value() != self.counter {
            return Err(WayError::Wrong.into());
        }
        let session = tpm.session(SessionType::Hmac, SessionAttributesBuilder::new())?;
        Ok(Counter { tpm, session, handle: handle.into(), since: Instant::now() })
    }
}

impl Anchor for TpmAnchor {
    fn wears_out(&self) -> bool {
        true
    }

    fn epoch(&self) -> Result<u64, WayError> {
        Ok(self.open()?.read()?.wrapping_sub(self.base))
    }

    /// Increments the counter as often as needed, at most 256 times. After that, or an interruption, the next call
    /// continues.
    fn raise(&self, epoch: u64) -> Result<(), WayError> {
        let mut counter = self.open()?;
        let mut tries = 0..MOST;
        loop {
            // Read each time: another process may raise it as well.
            let missing = epoch.saturating_sub(counter.read()?.wrapping_sub(self.base));
            if missing == 0 {
                return Ok(());
            }
            if tries.next().is_none() {
                let why = format!("the TPM's counter is still {missing} epochs behind: try again");
                return Err(WayError::Refused(why));
            }
            // tpm2-tss now derives the Name from the public area, which nothing has authenticated.
            if counter.increment()? != self.counter {
                return Err(WayError::Wrong);
            }
        }
    }
}

/// The counter during a call. The session authenticates the TPM's answers.
struct Counter {
    tpm: Tpm,
    session: AuthSession,
    handle: NvIndexHandle,
    since: Instant,
}

impl Counter {
    /// Performs the first increment. Until then, the counter has no value and a different Name.
    fn begin(&mut self) -> Result<(u64, Name)> {
        let name = self.increment()?;
        Ok((self.read()?, name))
    }

    /// Returns the Name under which the session authenticates the next answers.
    fn increment(&mut self) -> Result<Name> {
        let handle = self.handle;
        let increment =
            |context: &mut Context| context.nv_increment(NvAuth::NvIndex(handle), handle);
        while let Err(error) = self.tpm.context.execute_with_session(Some(self.session), increment)
        {
            // tpm2-tss repeats a command after other warnings, but not after these.
            let is_throttled = matches!(reason(error), Some(Kind::NvRate | Kind::NvUnavailable));
            if !is_throttled || self.since.elapsed() > THROTTLED {
                return Err(error.into());
            }
            thread::sleep(Duration::from_millis(100));
        }
        name(&mut self.tpm.context, handle.into())
    }

    fn read(&mut self) -> Result<u64> {
        let handle = self.handle;
        let value = self.tpm.context.execute_with_session(Some(self.session), |context| {
            context.nv_read(NvAuth::NvIndex(handle), handle, 8, 0)
        })?;
        value.value().try_into().map(u64::from_be_bytes).map_err(|_| Fault::ODD_ANSWER)
    }
}

fn nv_index(index: u32) -> Result<NvIndexTpmHandle> {
    NvIndexTpmHandle::new(index).map_err(|_| Fault::refused(NO_INDEX))
}

fn description(index: u32) -> Result<NvPublic> {
    let attributes = NvIndexAttributesBuilder::new()
        .with_nv_index_type(NvIndexType::Counter)
        .with_auth_read(true)
        .with_auth_write(true)
        .with_no_da(true);
    let counter = NvPublic::builder()
        .with_nv_index(nv_index(index)?)
        .with_index_name_algorithm(HashingAlgorithm::Sha256)
        .with_index_attributes(attributes.build()?)
        .with_data_area_size(8);
    Ok(counter.build()?)
}
