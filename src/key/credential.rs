//! The trait for secrets that unlock a key file.

use core::fmt;
use std::sync::Arc;

use super::{Passphrase, RecoveryKey, UnlockKey};

/// A personal or cluster-wide secret that opens a key file: an [`UnlockKey`], a [`RecoveryKey`] or a [`Passphrase`].
pub trait Credential: fmt::Debug + Send + Sync + sealed::Sealed {}

impl<T: fmt::Debug + Send + Sync + sealed::Sealed> Credential for T {}

pub(crate) use sealed::CredentialRef;

mod sealed {
    use super::{Passphrase, RecoveryKey, UnlockKey};

    /// A credential, by its kind.
    #[derive(Debug, Clone, Copy)]
    pub enum CredentialRef<'a> {
        UnlockKey(&'a UnlockKey),
        RecoveryKey(&'a RecoveryKey),
        Passphrase(&'a Passphrase),
    }

    pub trait Sealed {
        fn secret(&self) -> CredentialRef<'_>;
    }
}

impl sealed::Sealed for UnlockKey {
    fn secret(&self) -> CredentialRef<'_> {
        CredentialRef::UnlockKey(self)
    }
}

impl sealed::Sealed for RecoveryKey {
    fn secret(&self) -> CredentialRef<'_> {
        CredentialRef::RecoveryKey(self)
    }
}

impl sealed::Sealed for Passphrase {
    fn secret(&self) -> CredentialRef<'_> {
        CredentialRef::Passphrase(self)
    }
}

impl<T: sealed::Sealed + ?Sized> sealed::Sealed for &T {
    fn secret(&self) -> CredentialRef<'_> {
        (**self).secret()
    }
}

impl<T: sealed::Sealed + ?Sized> sealed::Sealed for Arc<T> {
    fn secret(&self) -> CredentialRef<'_> {
        (**self).secret()
    }
}
