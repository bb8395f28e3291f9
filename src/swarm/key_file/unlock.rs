//! Opening a key file, and telling a wrong key from a corrupted file.

use core::fmt;

use super::{DEK_INFO, DekHeader, DekSlot, DekValue, KeyFile, KeyForm};
use crate::error::{Error, Result};
use crate::key::UnlockKey;
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};
use crate::swarm::record::{Algorithm, Record};
use crate::swarm::rfc1423::DekInfo;
use crate::swarm::{ec_key, pkcs8};

/// The keys of an unlocked file.
#[non_exhaustive]
pub struct NodeKeys {
    /// The DEK in use. A worker has none; for a manager see [`KeyFileFinding::NoDek`].
    ///
    /// [`KeyFileFinding::NoDek`]: super::KeyFileFinding::NoDek
    pub current: Option<SecretKey>,
    /// The target DEK of a rotation. Records on disk may be sealed with either DEK.
    pub pending: Option<SecretKey>,
    /// The TLS key in DER: PKCS#8 or SEC 1, according to [`KeyFile::form`].
    ///
    /// # Security
    ///
    /// The key is not authenticated. It is well formed, but corruption of its numbers can only be detected by comparing
    /// it with the certificate.
    pub tls_key: SecretBytes,
}

/// The result of trying the key on one part of the file.
enum Answer<T> {
    /// The part is not there.
    Absent,
    /// The key does not open it: the key is wrong, or the part corrupted.
    Refused,
    Opened(T),
}

/// A defect in a DEK header that prevents any key from opening it.
#[derive(Clone, Copy)]
enum Fault {
    NotBase64,
    NotARecord,
    Clear,
    Malformed,
    Length,
    /// Another part proves the key, this one does not open.
    Refused,
}

impl KeyFile {
    /// Decrypts the keys. A file that is not locked needs no key and accepts any.
    ///
    /// The file does not identify its unlock key, so failures are classified in this order:
    ///
    /// 1. A part that no key could open is corrupted.
    /// 2. A DEK that opens proves the key correct, because it is authenticated. So does a TLS key that decrypts to a
    ///    completely well-formed key. Once the key is proven, any part that does not open is corrupted.
    /// 3. If nothing opens, the key is wrong.
    ///
    /// Corruption therefore looks like a wrong key if it affects every sealed part, or if there is only one, as in a
    /// worker's file. The format does not protect against these changes, which go undetected:
    ///
    /// - a different `kek-version`
    /// - an added or removed rotation mark
    /// - a removed DEK header (but see [`KeyFile::findings`])
    /// - different numbers inside the TLS key
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] if the file is locked and `key` is `None`.
    /// - [`Error::WrongKey`] if the key opens nothing.
    /// - [`Error::Corrupted`], naming the corrupted part.
    /// - [`Error::Unsupported`] for an unknown record algorithm or encryption scheme.
    pub fn unlock(&self, key: Option<&UnlockKey>) -> Result<NodeKeys> {
        let key = match (self.locked(), key) {
            (true, None) => return Err(Error::KeyRequired),
            (true, Some(key)) => Some(key.secret()),
            (false, _) => None,
        };
        key.map(SecretKey::check).transpose()?;
        if self.dek(DekSlot::Current) == DekHeader::Absent
            && self.dek(DekSlot::Pending) != DekHeader::Absent
        {
            return Err(Error::corrupted("a pending DEK without a current one"));
        }
        let current = self.open_dek(DekSlot::Current, key)?;
        let pending = self.open_dek(DekSlot::Pending, key)?;
        let dek_refused = current.is_refused() || pending.is_refused();
        let dek_opened = current.is_opened() || pending.is_opened();
        let tls_key = match self.open_body(key) {
            // A wrong key is more likely than two independent faults.
            Err(Error::Unsupported { .. }) if dek_refused && !dek_opened => Answer::Refused,
            answer => answer?,
        };

        let proven = dek_opened || self.form.is_encrypted() && tls_key.is_opened();
        if !proven && (dek_refused || tls_key.is_refused()) {
            return Err(Error::WrongKey);
        }
        let Answer::Opened(tls_key) = tls_key else {
            return Err(Error::corrupted("the private key does not open, but the DEK does"));
        };
        Ok(NodeKeys {
            current: current.dek(DekSlot::Current)?,
            pending: pending.dek(DekSlot::Pending)?,
            tls_key,
        })
    }

    fn open_dek(&self, slot: DekSlot, key: Option<&SecretKey>) -> Result<Answer<SecretKey>> {
        let damaged = |fault| Error::corrupted(fault_of(slot, fault));
        let record = match self.value(slot) {
            DekValue::Absent => return Ok(Answer::Absent),
            DekValue::NotBase64 => return Err(damaged(Fault::NotBase64)),
            DekValue::NotARecord => return Err(damaged(Fault::NotARecord)),
            DekValue::Record(_, Algorithm::None) if key.is_some() => {
                return Err(damaged(Fault::Clear));
            }
            DekValue::Record(record, _) => record.expose(),
        };
        match Record::parse(record).and_then(|record| record.open(key)) {
            Ok(plaintext) => {
                let bytes: &[u8; KEY_LEN] =
                    plaintext.expose().try_into().map_err(|_| damaged(Fault::Length))?;
                Ok(Answer::Opened(SecretKey::init(|dek| dek.copy_from_slice(bytes))))
            }
            Err(Error::Unauthentic) => Ok(Answer::Refused),
            Err(Error::Corrupted { .. }) => Err(damaged(Fault::Malformed)),
            Err(error) => Err(error),
        }
    }

    /// Returns the TLS key, if it is well formed.
    fn open_body(&self, key: Option<&SecretKey>) -> Result<Answer<SecretBytes>> {
        let body = self.block.body.expose();
        let password = || key.map(|key| &key.expose()[..]).ok_or(Error::KeyRequired);
        let no_form = || Error::corrupted("the PEM block's body is malformed");
        let decrypted = match self.form {
            KeyForm::Pkcs8 | KeyForm::Sec1 => return Ok(Answer::Opened(SecretBytes::from(body))),
            KeyForm::EncryptedPkcs8 => {
                pkcs8::Encrypted::parse(body).ok_or_else(no_form)?.decrypt(password()?)
            }
            KeyForm::EncryptedSec1 => {
                let info = self.block.header(DEK_INFO).ok_or_else(no_form)?;
                DekInfo::parse(info)?.decrypt(body, password()?)
            }
        };
        let well_formed = match self.form {
            KeyForm::Pkcs8 | KeyForm::EncryptedPkcs8 => ec_key::is_pkcs8,
            KeyForm::Sec1 | KeyForm::EncryptedSec1 => ec_key::is_sec1,
        };
        match decrypted {
            Ok(der) if well_formed(der.expose()) => Ok(Answer::Opened(der)),
            Ok(_) | Err(Error::Unauthentic) => Ok(Answer::Refused),
            Err(error) => Err(error),
        }
    }
}

impl<T> Answer<T> {
    const fn is_refused(&self) -> bool {
        matches!(self, Self::Refused)
    }

    const fn is_opened(&self) -> bool {
        matches!(self, Self::Opened(_))
    }
}

impl Answer<SecretKey> {
    /// Returns the DEK, once the key is proven.
    fn dek(self, slot: DekSlot) -> Result<Option<SecretKey>> {
        match self {
            Self::Absent => Ok(None),
            Self::Refused => Err(Error::corrupted(fault_of(slot, Fault::Refused))),
            Self::Opened(dek) => Ok(Some(dek)),
        }
    }
}

const fn fault_of(slot: DekSlot, fault: Fault) -> &'static str {
    match (slot, fault) {
        (DekSlot::Current, Fault::NotBase64) => "header raft-dek is not base64",
        (DekSlot::Pending, Fault::NotBase64) => "header raft-dek-pending is not base64",
        (DekSlot::Current, Fault::NotARecord) => "header raft-dek is not a record",
        (DekSlot::Pending, Fault::NotARecord) => "header raft-dek-pending is not a record",
        (DekSlot::Current, Fault::Clear) => "the current DEK is unencrypted in a locked file",
        (DekSlot::Pending, Fault::Clear) => "the pending DEK is unencrypted in a locked file",
        (DekSlot::Current, Fault::Malformed) => "header raft-dek is a malformed record",
        (DekSlot::Pending, Fault::Malformed) => "header raft-dek-pending is a malformed record",
        (DekSlot::Current, Fault::Length) => "the current DEK is not 32 bytes",
        (DekSlot::Pending, Fault::Length) => "the pending DEK is not 32 bytes",
        (DekSlot::Current, Fault::Refused) => {
            "the current DEK does not open, but another part does"
        }
        (DekSlot::Pending, Fault::Refused) => {
            "the pending DEK does not open, but another part does"
        }
    }
}

impl zeroize::ZeroizeOnDrop for NodeKeys {}

impl fmt::Debug for NodeKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKeys(..)")
    }
}
