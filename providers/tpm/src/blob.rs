//! The encoding of a sealed secret in the key file.

use tss_esapi::structures::{Private, Public};
use tss_esapi::traits::{Marshall, UnMarshall};

use crate::fault::Result;
use crate::policy::Pcrs;
use crate::tpm::{NAME_LEN, Name};

const FORMAT: u8 = 1;

/// A sealed secret. Lengths are big-endian, as the TPM's:
///
/// | at | bytes | |
/// |---|---|---|
/// | 0 | 1 | format, `0x01` |
/// | 1 | 34 | Name of the storage key |
/// | 35 | 1 | number of bytes that follow of the policy: 3, or 0 if it is signed |
/// | 36 | 0 or 3 | selected PCRs, the lowest bit of the first byte is PCR 0 |
/// | | 2 + *n* | `TPM2B_PUBLIC`: length and public part of the sealed object |
/// | | 2 + *n* | `TPM2B_PRIVATE`: length and encrypted part |
pub(crate) struct Blob {
    pub(crate) storage_key: Name,
    pub(crate) pcrs: Option<Pcrs>,
    pub(crate) public: Public,
    pub(crate) private: Private,
}

impl Blob {
    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>> {
        let mut bytes = vec![FORMAT];
        bytes.extend_from_slice(&self.storage_key);
        match self.pcrs {
            None => bytes.push(0),
            Some([a, b, c]) => bytes.extend_from_slice(&[3, a, b, c]),
        }
        for part in [self.public.marshall()?.as_slice(), self.private.value()] {
            // Both are limited by the types: a few hundred bytes.
            let length = u16::try_from(part.len()).unwrap_or(u16::MAX);
            bytes.extend_from_slice(&length.to_be_bytes());
            bytes.extend_from_slice(part);
        }
        Ok(bytes)
    }

    /// Decodes the output of [`Blob::to_bytes`]. Returns `None` for malformed input.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let rest = bytes.strip_prefix(&[FORMAT])?;
        let (storage_key, rest) = rest.split_first_chunk::<NAME_LEN>()?;
        let (pcrs, rest) = match rest.split_first()? {
            (0, rest) => (None, rest),
            (3, rest) => rest.split_first_chunk().map(|(pcrs, rest)| (Some(*pcrs), rest))?,
            _ => return None,
        };
        let (public, rest) = sized(rest)?;
        let (private, rest) = sized(rest)?;
        let public = Public::unmarshall(public).ok()?;
        let private = Private::try_from(private).ok()?;
        rest.is_empty().then_some(Self { storage_key: *storage_key, pcrs, public, private })
    }
}

fn sized(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}
