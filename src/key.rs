//! Keys and their life cycle, without any I/O.

mod card;
mod credential;
mod dek;
mod earlier;
mod identity;
mod lifecycle;
mod lock;
#[cfg(feature = "serde")]
pub mod lock_record;
mod passphrase;
mod recovery;
mod saved;
#[cfg(test)]
pub(crate) mod testing;
mod unlock;

pub(crate) use card::{Card, RECOVERY, SlotId, UNLOCK, auth, psk, seed};
pub use credential::Credential;
pub(crate) use credential::CredentialRef;
pub(crate) use dek::Dek;
pub use dek::DekId;
pub(crate) use earlier::EarlierDeks;
pub use identity::Identity;
pub(crate) use identity::valid_name;
#[cfg(test)]
pub(crate) use lifecycle::RESERVED_DEKS;
pub(crate) use lifecycle::{
    DekFacts, EARLIER_DEKS, Effect, KeyEvent, Lifecycle, MAX_DEKS, MAX_PASSPHRASES, MAX_PROVIDERS,
    Mode, Offer, SlotChange, SlotIds, Successor, Wanted,
};
pub use lifecycle::{Protection, Reason, Reasons, Reconciled, Rekey, RotateDek};
pub use lock::LockRecord;
pub(crate) use lock::{Holder, LockSetting, MAX_VERSION};
pub use passphrase::Passphrase;
pub use recovery::{RecoveryCard, RecoveryKey, RecoveryShare};
pub use saved::MAX_SAVED;
#[cfg(feature = "swarm")]
pub(crate) use saved::plain;
pub(crate) use saved::read_all;
pub use unlock::UnlockKey;

pub use crate::crypto::argon2id::Costs;
