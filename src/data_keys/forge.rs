//! Authentic keys with any contents, so that the fuzzer gets behind the tag.

use super::head::{Kind, Stamp};
use super::{DataKeys, stored};
use crate::crypto::xchacha::OVERHEAD;
use crate::error::Result;
use crate::secret::SecretBytes;

impl DataKeys {
    pub(crate) fn sealing_keys(&self) -> Result<[&[u8; 32]; 2]> {
        let (dek, set) = (self.set.active(), &self.set.stamp.set);
        Ok([dek.value_key(set)?, dek.entry_key(set)?])
    }

    pub(crate) fn forge(
        &self,
        tenant: Option<&[u8]>,
        edit: impl FnOnce(&[u8]) -> Vec<u8>,
    ) -> Result<Vec<u8>> {
        if let Some(row) = tenant {
            let label = self.names.get("tenants")?;
            let body = edit(self.open_as(Kind::Tenant, label, b"acme", row)?.expose());
            return self.seal_stamped(&Stamp::parse(row)?.to_bytes(), label, b"acme", &body);
        }
        let body = stored::contents(&self.set, &self.names, self.slots()?);
        let (room, body) = body.expose().split_at(OVERHEAD);
        let body = SecretBytes::from_vec([room, &edit(body)].concat());
        stored::seal(&self.set.stamp, self.slots()?, body)
    }
}
