//! The encoding of the first release's DEKs in a converted key file.

use super::dek::Dek;
use super::lifecycle::MAX_DEKS;
use crate::error::{Error, Result};
use crate::secret::{KEY_LEN, SecretKey};

const VERSION: u8 = 1;

/// The attachment: `version 1 · epoch 8 · length 1 · cluster · length 1 · node · key 32 …`.
#[cfg_attr(not(feature = "upgrade"), expect(dead_code, reason = "only its DEKs' ids are needed"))]
pub(crate) struct EarlierDeks {
    /// The epoch of the old key file.
    pub(crate) epoch: u64,
    /// The names that the old keys are derived for. A renamed node has others.
    pub(crate) cluster: Vec<u8>,
    pub(crate) node: Vec<u8>,
    pub(crate) deks: Vec<Dek>,
}

impl EarlierDeks {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        fn name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
            bytes.split_first().and_then(|(len, rest)| rest.split_at_checked(usize::from(*len)))
        }
        let malformed = || Error::corrupted("the earlier release's DEKs are malformed");
        let (&[version, ref epoch @ ..], rest) =
            bytes.split_first_chunk::<9>().ok_or_else(malformed)?;
        if version != VERSION {
            return Err(Error::unsupported("version of the earlier release's DEKs", version));
        }
        let (cluster, rest) = name(rest).ok_or_else(malformed)?;
        let (node, rest) = name(rest).ok_or_else(malformed)?;
        let (keys, rest) = rest.as_chunks::<KEY_LEN>();
        if !rest.is_empty() || keys.len() > MAX_DEKS {
            return Err(malformed());
        }
        let dek =
            |key: &[u8; KEY_LEN]| Dek::from_key(SecretKey::init(|to| to.copy_from_slice(key)));
        Ok(Self {
            epoch: u64::from_le_bytes(*epoch),
            cluster: cluster.to_vec(),
            node: node.to_vec(),
            deks: keys.iter().map(dek).collect(),
        })
    }

    #[cfg(feature = "upgrade")]
    pub(crate) fn encode(&self) -> Result<crate::secret::SecretBytes> {
        let mut out = crate::secret::SecretBytes::from(&[VERSION][..]);
        out.extend_from_slice(&self.epoch.to_le_bytes());
        for name in [&self.cluster, &self.node] {
            out.extend_from_slice(&[
                u8::try_from(name.len()).map_err(|_| crate::error::Misuse::Buffer)?
            ]);
            out.extend_from_slice(name);
        }
        for dek in &self.deks {
            dek.secret().check()?;
            out.extend_from_slice(dek.secret().expose());
        }
        Ok(out)
    }
}
