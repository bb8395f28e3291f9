//! The keys that open a node's key file, and the rules of their life cycle.
//!
//! nodeseal uses envelope encryption. A node's data encryption key (DEK) encrypts its data, and is stored in its
//! [key file](crate::keyring). You handle only the keys that open that file:
//!
//! | Key | Who holds it | What it opens |
//! |---|---|---|
//! | [`UnlockKey`] | the operator | every node of the cluster |
//! | [`RecoveryKey`] | a safe, or several people with one [share](RecoveryShare) each | every node, if the unlock key is lost |
//! | [`Passphrase`] | a person | one node |
//!
//! A [`LockRecord`] lets a node lock its key file for the unlock key, without knowing that key. An [`Identity`] names the
//! cluster and the node to which the keys belong. Nothing in this module opens a file.
//!
//! # Examples
//!
//! ```
//! use nodeseal::{RecoveryKey, UnlockKey};
//! use subtle::ConstantTimeEq;
//!
//! // The operator saves the text, and types it after a restart.
//! let key = UnlockKey::generate()?;
//! let typed: UnlockKey = key.to_text().parse()?;
//! assert!(typed.ct_eq(&key));
//!
//! // Any two of three people can put the recovery key together.
//! let recovery = RecoveryKey::generate()?;
//! let shares = recovery.split(2, 3)?;
//! let combined = RecoveryKey::combine(&shares[1..])?;
//! assert!(bool::from(combined.to_text().as_bytes().ct_eq(recovery.to_text().as_bytes())));
//! # Ok::<(), nodeseal::Error>(())
//! ```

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
    Mode, Offer, ROW_KEY, SlotChange, SlotIds, Successor, Wanted,
};
pub use lifecycle::{Protection, Reason, Reasons, Reconciled, Rekey, RotateDek};
pub use lock::LockRecord;
pub(crate) use lock::{Holder, LockSetting, MAX_VERSION};
pub use passphrase::Passphrase;
pub use recovery::{RecoveryCard, RecoveryKey, RecoveryShare};
pub use saved::MAX_SAVED;
#[doc(hidden)]
pub use saved::SavedKey;
pub use saved::decode_saved;
#[cfg(any(feature = "cluster", feature = "swarm"))]
pub(crate) use saved::plain;
#[doc(hidden)]
pub use saved::read_all;
#[cfg(feature = "cluster")]
pub(crate) use saved::unescaped;
pub use unlock::UnlockKey;

pub use crate::crypto::argon2id::Costs;
