//! Keys and their life cycle, without any I/O.

mod boxes;
mod card;
mod credential;
mod dek;
mod id;
mod lifecycle;
mod lock;
mod node;
mod passphrase;
mod recovery;
mod unlock;

#[cfg(feature = "serde")]
pub use crate::serialize::lock_record;
pub use boxes::{Inbox, Outbox};
pub(crate) use card::{Card, RECOVERY, SlotId, UNLOCK, auth, psk, seed};
pub use credential::Credential;
pub(crate) use credential::CredentialRef;
pub(crate) use dek::Dek;
pub use dek::DekId;
pub use id::Identity;
pub(crate) use id::valid_name;
#[cfg(test)]
pub(crate) use lifecycle::RESERVED_DEKS;
pub(crate) use lifecycle::{
    DekFacts, Effect, KeyEvent, Lifecycle, MAX_DEKS, MAX_PASSPHRASES, MAX_PROVIDERS, Mode, Offer,
    SlotChange, SlotIds, Successor, Wanted,
};
pub use lifecycle::{Protection, Reason, Reasons, Reconciled, Rekey, RotateDek};
pub use lock::LockRecord;
pub(crate) use lock::{Holder, LockSetting, MAX_VERSION};
pub use node::{NodeCard, NodeKey};
pub use passphrase::Passphrase;
pub use recovery::{RecoveryCard, RecoveryKey, RecoveryShare};
pub use unlock::UnlockKey;

pub use crate::crypto::argon2id::Costs;
