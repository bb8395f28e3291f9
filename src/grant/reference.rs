//! A service's references to secrets.

use super::target::{Mode, Target, check_targets};
use crate::error::{Misuse, Result};
use crate::id::SecretId;
use crate::wire::{choice, record};

/// The version of a secret that a reference selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Follow {
    /// The version that is current when a task is created or refreshed.
    #[default]
    Current,
    /// A fixed version.
    Pinned(u64),
}

choice!(Follow { 0 => Current, 1 => Pinned(number) });

/// A service's request for a secret, as a file with a given path, owner and mode.
///
/// # Examples
///
/// ```
/// use nodeseal::grant::{Follow, Mode, Reference, Target};
/// use nodeseal::id::SecretId;
///
/// let reference = Reference::new(SecretId::new("s1")?, "tls_key")?
///     .at(Target::new("tls/key.pem")?)
///     .following(Follow::Pinned(2))
///     .owned_by(1000, 1000)
///     .with_mode(Mode::new(0o400)?);
/// assert_eq!(reference.target.as_str(), "tls/key.pem");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct Reference {
    /// The secret.
    pub secret: SecretId,
    /// The secret's name, which must match its name in the cluster.
    pub name: String,
    /// The version to use.
    pub follow: Follow,
    /// The file's path.
    pub target: Target,
    /// The file's owner.
    pub uid: u32,
    /// The file's group.
    pub gid: u32,
    /// The file's permissions.
    pub mode: Mode,
}

record!(Reference { secret, name, follow, target, uid, gid, mode });

impl Reference {
    /// Creates a reference to a secret's current version, with Docker's defaults: the file is named after the secret,
    /// owned by root and world-readable.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::Grant`] if `name` is not a valid [`Target`].
    pub fn new(secret: SecretId, name: &str) -> Result<Self> {
        Ok(Self {
            secret,
            name: name.to_owned(),
            follow: Follow::Current,
            target: Target::new(name)?,
            uid: 0,
            gid: 0,
            mode: Mode::DEFAULT,
        })
    }

    /// Sets the file's path.
    #[must_use]
    pub fn at(mut self, target: Target) -> Self {
        self.target = target;
        self
    }

    /// Sets the version to use: a pinned one or the current one.
    #[must_use]
    pub const fn following(mut self, follow: Follow) -> Self {
        self.follow = follow;
        self
    }

    /// Sets the file's owner and group.
    #[must_use]
    pub const fn owned_by(mut self, uid: u32, gid: u32) -> Self {
        (self.uid, self.gid) = (uid, gid);
        self
    }

    /// Sets the file's permissions.
    #[must_use]
    pub const fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }
}

/// Checks that a set of references has valid owners and no conflicting targets. The same secret may appear under
/// several targets.
///
/// # Errors
///
/// Fails with [`Misuse::Grant`] for an invalid owner or a conflict.
pub fn check_references(references: &[Reference]) -> Result<()> {
    // The kernel interprets this value as "no change".
    if references.iter().any(|r| r.uid == u32::MAX || r.gid == u32::MAX) {
        return Err(Misuse::Grant("a uid or gid must be below 4294967295").into());
    }
    check_targets(references.iter().map(|reference| &reference.target))
}

/// Edits references like Docker's `--secret-rm` and `--secret-add`.
///
/// Removes every reference to a secret named in `remove`, regardless of its target, then appends `add`. Unknown names
/// are ignored.
///
/// This supports Docker's rotation idiom: `--secret-rm old --secret-add source=new,target=old`.
///
/// # Errors
///
/// Fails like [`check_references`], for the result.
pub fn edit_references(
    references: &[Reference],
    remove: &[&str],
    add: &[Reference],
) -> Result<Vec<Reference>> {
    let stay = references.iter().filter(|reference| !remove.contains(&reference.name.as_str()));
    let edited: Vec<_> = stay.chain(add).cloned().collect();
    check_references(&edited)?;
    Ok(edited)
}
