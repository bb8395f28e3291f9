//! An anchor and a key service. Both are always available, and take their time.

use std::sync::Mutex;

use nodeseal::keyring::{Anchor, Provider, WayError};
use nodeseal::secret::SecretKey;

use crate::runtime::{lock, millis, work_up_to};

pub const PROVIDER: &str = "kms";
pub const ATTACHMENT: &str = "tls-key";

#[derive(Default)]
pub struct Counter(Mutex<u64>);

impl Anchor for Counter {
    fn epoch(&self) -> Result<u64, WayError> {
        Ok(*lock(&self.0))
    }

    fn raise(&self, to: u64) -> Result<(), WayError> {
        work_up_to(millis(3));
        let mut epoch = lock(&self.0);
        *epoch = to.max(*epoch);
        Ok(())
    }
}

/// It binds a secret to its context, and does not hide it.
pub struct KeyService;

impl Provider for KeyService {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        work_up_to(millis(30));
        Ok([context, &secret.expose()[..]].concat())
    }

    fn unwrap(&self, context: &[u8], wrapped: &[u8]) -> Result<SecretKey, WayError> {
        work_up_to(millis(30));
        let secret = wrapped.strip_prefix(context).ok_or(WayError::Wrong)?;
        Ok(SecretKey::init(|bytes| bytes.copy_from_slice(secret)))
    }
}
