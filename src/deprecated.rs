//! The names of release ad94381, hidden from the documentation. Each public module re-exports its namesake here.
//!
//! A type that only moved is re-exported, without a warning: an alias would be a second item of the same name, and so
//! ambiguous for a program that imports both modules by glob. `tests/library/earlier_api.rs` holds the names, and lists
//! the absent ones.

use crate::error::{ErrorKind, ErrorLocation, Result};
use crate::key::Passphrase;
use crate::keyring::{Keyring, LockedKeyring, SlotKind, UnlockError};
use crate::seal::{Cells, Log, Streams};
use crate::store::{Accept, Corruption, Options, Store};

/// Declares the old names of types.
macro_rules! renamed {
    ($($old:ident $(<$life:lifetime>)? = $new:ty;)*) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($new), "`")]
        pub type $old $(<$life>)? = $new;
    )*};
}

/// Declares the old names of an enum's unit variants. Constants also work as patterns.
macro_rules! variants {
    ($of:ty { $($old:ident = $new:ident,)* }) => {
        #[expect(non_upper_case_globals, reason = "they stand for variants")]
        impl $of {
            $(
                #[doc(hidden)]
                #[deprecated = concat!("use `", stringify!($new), "`")]
                pub const $old: Self = Self::$new;
            )*
        }
    };
}

#[cfg(feature = "swarm")]
pub(crate) mod swarm;

renamed! { Place = ErrorLocation; }
variants!(ErrorKind { Damaged = Corrupted, });

pub(crate) mod audit {
    use crate::audit_file::AuditAnchor;
    pub use crate::audit_file::{AuditKey, FileSink, Verified};

    renamed! { Anchor = AuditAnchor; }
}

#[cfg(feature = "cluster")]
pub(crate) mod cluster {
    use crate::cluster::{
        ClusterStats, Dispatch, ObjectKind, PayloadKey, RotationSchedule, SealedPayload,
    };
    use crate::error::Result;
    use crate::id::SecretId;

    renamed! {
        Dates = RotationSchedule;
        Kind = ObjectKind;
        Stats = ClusterStats;
    }

    impl Dispatch {
        #[doc(hidden)]
        #[deprecated = "use `position`"]
        #[must_use]
        pub const fn sequence(&self) -> u64 {
            self.position().sequence
        }
    }

    impl PayloadKey {
        #[doc(hidden)]
        #[deprecated = "use `create_secret` or `add_version`"]
        pub fn seal(
            &self,
            secret: &SecretId,
            version: u64,
            payload: &[u8],
        ) -> Result<SealedPayload> {
            self.seal_payload(secret, version, payload)
        }
    }
}

#[cfg(all(feature = "delivery", target_os = "linux"))]
pub(crate) mod delivery {
    use crate::delivery::{DeliveryOptions, DeliveryReport};

    renamed! {
        Options = DeliveryOptions;
        Report = DeliveryReport;
    }
}

pub(crate) mod grant {
    use crate::grant::AssignmentChange;
    pub use crate::id::{NodeId, SecretId, ServiceId, TaskId};
    pub use crate::time::Time;

    renamed! { Change = AssignmentChange; }
}

pub(crate) mod keyring {
    use crate::keyring::KeyFileInspection;

    renamed! { Inspection = KeyFileInspection; }
}

pub(crate) mod seal {
    use crate::seal::LogState;

    renamed! { State = LogState; }
}

pub(crate) mod store {
    use crate::store::{Corruption, RotationStep, StoreStats, VerifyProgress};

    renamed! {
        Damage = Corruption;
        Progress = VerifyProgress;
        Stats = StoreStats;
        Step = RotationStep;
    }
}

impl Keyring {
    /// Opens the log of the keyspace `name`, which then stays open as long as the keyring.
    #[doc(hidden)]
    #[deprecated = "open `keyspace(name)` once, and replace all calls for that name with its `log()`"]
    pub fn log(&self, name: &str) -> Result<Log> {
        Ok(self.kept_keyspace(name)?.log())
    }

    #[doc(hidden)]
    #[deprecated = "open `keyspace(\"nodeseal.keyring\")` once, and replace all calls of `cells` and `streams` with its own"]
    #[must_use]
    pub fn cells(&self) -> Cells {
        self.common_keyspace().cells()
    }

    #[doc(hidden)]
    #[deprecated = "open `keyspace(\"nodeseal.keyring\")` once, and replace all calls of `cells` and `streams` with its own"]
    #[must_use]
    pub fn streams(&self) -> Streams {
        self.common_keyspace().streams()
    }

    #[doc(hidden)]
    #[deprecated = "use `remove_slots`"]
    pub fn remove_passphrases(&self) -> Result<()> {
        self.remove_slots(|slot| slot.kind == SlotKind::Passphrase)
    }
}

impl LockedKeyring {
    #[doc(hidden)]
    #[deprecated = "use `unlock`"]
    pub fn unlock_with_passphrase(self, passphrase: &Passphrase) -> Result<Keyring, UnlockError> {
        self.unlock(passphrase)
    }
}

impl Options<'_> {
    #[doc(hidden)]
    #[deprecated = "use `accept(Accept::Corruption)`"]
    #[must_use]
    pub const fn skip_damage(self) -> Self {
        self.accept(Accept::Corruption)
    }
}

impl Store {
    #[doc(hidden)]
    #[deprecated = "use `corruptions`"]
    #[must_use]
    pub fn damages(&self) -> &[Corruption] {
        self.corruptions()
    }
}
