//! `swarm-node.key`, which holds a node's TLS key and, for a manager, the DEKs in its headers.

mod facts;
mod unlock;
mod write;

use core::fmt;

use super::pem::{self, Block};
use super::record::{Algorithm, Cipher, Record};
use super::{ec_key, pkcs8};
use crate::error::{Error, Result};
use crate::secret::SecretBytes;

pub use facts::{DekHeader, DekSlot, KeyFileFinding, KeyForm};
pub use unlock::NodeKeys;
pub(crate) use write::Contents;

const KEK_VERSION: &str = "kek-version";
const RAFT_DEK: &str = "raft-dek";
const RAFT_DEK_PENDING: &str = "raft-dek-pending";
const NEEDS_ROTATION: &str = "raft-dek-needs-rotation";
const PROC_TYPE: &str = "Proc-Type";
const DEK_INFO: &str = "DEK-Info";

/// A node's key file, `certificates/swarm-node.key`, parsed but not yet unlocked.
///
/// The metadata that is readable without a key is public and not authenticated. Anyone who can write the file can
/// change `kek-version` or the rotation mark, or remove a DEK.
///
/// # Format
///
/// The file is one PEM block. The body is the TLS key in one of the four forms of [`KeyForm`], with the unlock key's 32
/// bytes as its password. The headers are:
///
/// | header | value |
/// |---|---|
/// | `kek-version` | decimal, the version of the unlock key |
/// | `raft-dek` | base64 of a record that holds the current DEK |
/// | `raft-dek-pending` | the same for the next DEK, during a rotation |
/// | `raft-dek-needs-rotation` | present if a rotation is due |
///
/// A record is sealed with the unlock key, or unencrypted if the file is not locked.
///
/// # Examples
///
/// ```
/// use nodeseal::swarm::{KeyFile, NodeKeys};
/// use nodeseal::{Error, UnlockKey};
///
/// /// Returns the keys of a manager that is known to be autolocked.
/// fn keys(text: &[u8], key: &UnlockKey) -> Result<NodeKeys, Error> {
///     let file = KeyFile::parse(text)?;
///     for finding in file.findings() {
///         eprintln!("swarm-node.key: {finding}");
///     }
///     if file.locked() { file.unlock(Some(key)) } else { Err(Error::ExpectedLocked) }
/// }
///
/// let damaged = keys(b"", &UnlockKey::generate()?);
/// assert!(matches!(damaged, Err(Error::Corrupted { .. })));
/// # Ok::<(), Error>(())
/// ```
pub struct KeyFile {
    form: KeyForm,
    block: Block,
    current: DekValue,
    pending: DekValue,
    kek_version: Option<u64>,
    needs_rotation: bool,
    findings: Vec<KeyFileFinding>,
}

/// A DEK header's value.
enum DekValue {
    Absent,
    NotBase64,
    NotARecord,
    Record(SecretBytes, Algorithm),
}

impl KeyFile {
    /// Parses the parts of the file that need no key.
    ///
    /// Invalid headers are not an error here: [`KeyFile::findings`] reports them, and [`KeyFile::unlock`] rejects them.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Corrupted`] if there is no PEM block, as in an empty file, or its body is not a private key in a
    /// known form.
    pub fn parse(text: &[u8]) -> Result<Self> {
        let block = Block::parse(text)?;
        let form = form(&block)?;
        let kek_version = block.header(KEK_VERSION).and_then(decimal);
        let mut file = Self {
            form,
            current: DekValue::parse(block.header(RAFT_DEK)),
            pending: DekValue::parse(block.header(RAFT_DEK_PENDING)),
            kek_version,
            needs_rotation: block.header(NEEDS_ROTATION).is_some(),
            findings: Vec::new(),
            block,
        };
        file.findings = file.judge();
        Ok(file)
    }

    /// Returns the form of the TLS key, determined from its content. The PEM label is not trusted.
    #[must_use]
    pub fn form(&self) -> KeyForm {
        self.form
    }

    /// Returns `true` if the unlock key is required, because the TLS key is encrypted or a DEK is sealed.
    ///
    /// # Security
    ///
    /// A file that is not locked opens with any key or with none. A caller that expects a locked file must check this
    /// first. Otherwise it accepts a substituted file, and with it an attacker's DEK.
    #[must_use]
    pub fn locked(&self) -> bool {
        self.form.is_encrypted()
            || self.current.header().is_sealed()
            || self.pending.header().is_sealed()
    }

    /// Returns the version of the unlock key, or `None` if the header is missing or not a number, which Docker ignores.
    #[must_use]
    pub fn kek_version(&self) -> Option<u64> {
        self.kek_version
    }

    /// Returns the state of a DEK header.
    #[must_use]
    pub fn dek(&self, slot: DekSlot) -> DekHeader {
        self.value(slot).header()
    }

    /// Returns `true` if the DEK is marked for rotation. Docker also finishes a rotation if there is a pending DEK.
    #[must_use]
    pub fn needs_rotation(&self) -> bool {
        self.needs_rotation
    }

    /// Returns the cipher that wraps the DEKs. An unlocked file does not reveal it.
    pub(crate) fn cipher(&self) -> Cipher {
        let fernet = DekHeader::Record(Algorithm::Fernet);
        match [DekSlot::Current, DekSlot::Pending].iter().any(|slot| self.dek(*slot) == fernet) {
            true => Cipher::Fernet,
            false => Cipher::SecretBox,
        }
    }

    /// Returns the anomalies in the file, in a fixed order.
    ///
    /// A file that Docker wrote for a manager has none, and a worker's has only [`KeyFileFinding::NoDek`].
    #[must_use]
    pub fn findings(&self) -> &[KeyFileFinding] {
        &self.findings
    }

    /// Returns the names of unknown headers. Docker drops them the next time it locks the file.
    ///
    /// # Security
    ///
    /// Do not log the names: in a corrupted file they may contain part of the key.
    pub fn unknown_headers(&self) -> impl Iterator<Item = &[u8]> {
        let rfc1423 = self.form == KeyForm::EncryptedSec1;
        let known = move |name: &[u8]| {
            let always = [KEK_VERSION, RAFT_DEK, RAFT_DEK_PENDING, NEEDS_ROTATION];
            let encrypted = [PROC_TYPE, DEK_INFO];
            always.iter().any(|known| known.as_bytes() == name)
                || rfc1423 && encrypted.iter().any(|known| known.as_bytes() == name)
        };
        self.block.headers.iter().map(|(name, _)| name.expose()).filter(move |name| !known(name))
    }

    fn value(&self, slot: DekSlot) -> &DekValue {
        match slot {
            DekSlot::Current => &self.current,
            DekSlot::Pending => &self.pending,
        }
    }

    fn judge(&self) -> Vec<KeyFileFinding> {
        let mut findings = Vec::new();
        let mut note = |holds: bool, finding| {
            if holds {
                findings.push(finding);
            }
        };
        let version = self.block.header(KEK_VERSION);
        note(version.is_none(), KeyFileFinding::NoKekVersion);
        note(version.is_some() && self.kek_version.is_none(), KeyFileFinding::KekVersionUnreadable);
        let absent = |slot| self.dek(slot) == DekHeader::Absent;
        note(absent(DekSlot::Current) && absent(DekSlot::Pending), KeyFileFinding::NoDek);
        note(
            absent(DekSlot::Current) && !absent(DekSlot::Pending),
            KeyFileFinding::PendingWithoutCurrent,
        );
        for slot in [DekSlot::Current, DekSlot::Pending] {
            let header = self.dek(slot);
            note(header == DekHeader::NotBase64, KeyFileFinding::NotBase64(slot));
            note(header == DekHeader::NotARecord, KeyFileFinding::NotARecord(slot));
            note(self.locked() && header.is_clear(), KeyFileFinding::ClearDekInLockedFile(slot));
            note(
                !self.form.is_encrypted() && header.is_sealed(),
                KeyFileFinding::SealedDekBesideClearKey(slot),
            );
        }
        note(self.block.label != self.form.label(), KeyFileFinding::OtherLabel);
        note(self.block.repeated, KeyFileFinding::RepeatedHeader);
        note(self.unknown_headers().next().is_some(), KeyFileFinding::UnknownHeader);
        note(self.block.surrounded, KeyFileFinding::TextAroundBlock);
        findings
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFile")
            .field("form", &self.form)
            .field("locked", &self.locked())
            .field("kek_version", &self.kek_version)
            .field("current", &self.dek(DekSlot::Current))
            .field("pending", &self.dek(DekSlot::Pending))
            .field("needs_rotation", &self.needs_rotation)
            .field("findings", &self.findings)
            .finish_non_exhaustive()
    }
}

impl DekValue {
    fn parse(value: Option<&[u8]>) -> Self {
        let Some(value) = value else { return Self::Absent };
        let Some(record) = pem::base64(value) else { return Self::NotBase64 };
        let algorithm = Record::parse(record.expose()).map(|parsed| parsed.algorithm);
        algorithm.map_or(Self::NotARecord, |algorithm| Self::Record(record, algorithm))
    }

    fn header(&self) -> DekHeader {
        match self {
            Self::Absent => DekHeader::Absent,
            Self::NotBase64 => DekHeader::NotBase64,
            Self::NotARecord => DekHeader::NotARecord,
            Self::Record(_, algorithm) => DekHeader::Record(*algorithm),
        }
    }
}

/// Determines the form of the body. A `DEK-Info` header means RFC 1423 encryption, unless the body has another form.
fn form(block: &Block) -> Result<KeyForm> {
    let body = block.body.expose();
    let dek_info = block.header(DEK_INFO).is_some();
    let clear = match body {
        body if ec_key::is_pkcs8(body) => Some(KeyForm::Pkcs8),
        body if ec_key::is_sec1(body) => Some(KeyForm::Sec1),
        _ => None,
    };
    match clear {
        Some(_) if dek_info => {
            Err(Error::corrupted("the private key is marked as encrypted but is not"))
        }
        Some(form) => Ok(form),
        None if pkcs8::Encrypted::parse(body).is_some() => Ok(KeyForm::EncryptedPkcs8),
        None if dek_info => Ok(KeyForm::EncryptedSec1),
        None => Err(Error::corrupted("the PEM block's body is not a private key in a known form")),
    }
}

/// Parses a number like Go's `ParseUint`: digits only.
fn decimal(text: &[u8]) -> Option<u64> {
    let text = core::str::from_utf8(text).ok()?;
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}
