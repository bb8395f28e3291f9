//! Attachments: small named values that are stored in the key file.

use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::room::Room;
use super::transition::Edits;
use super::{Keyring, PEER_SHARES, are_same};
use crate::error::{Misuse, Result};
use crate::key::{EARLIER_DEKS, KeyEvent, ROW_KEY};
use crate::secret::GuardedBytes;

/// Keeps code that replaces or removes exposed attachments from destroying keys that data needs.
pub(super) fn not_reserved(name: &str) -> Result<()> {
    let why = match name {
        EARLIER_DEKS => {
            "this attachment holds an earlier release's DEKs: use Keyring::release_earlier_deks"
        }
        _ if name.starts_with(ROW_KEY) => {
            "this name is reserved for the row keys, which the node maintains by itself"
        }
        _ => return Ok(()),
    };
    Err(Misuse::State(why).into())
}

/// Returns `true` for the name of an attachment that nodeseal itself writes, with any feature.
pub(crate) fn is_own_attachment(name: &str) -> bool {
    name.starts_with("nodeseal.")
        || ["audit-key", "storage-id", "peer-file", PEER_SHARES].contains(&name)
}

impl Keyring {
    /// Adds or replaces an attachment. Attaching the same bytes again changes nothing: an exposed attachment stays
    /// exposed until different bytes replace it.
    ///
    /// Use [`Keyring::attach_public`] for data that is not secret, such as a certificate.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Misuse::Name`] for a name that breaks the naming rules of
    ///   [`Identity`](crate::Identity).
    /// - [`Misuse::TooLarge`] for an attachment over 64 KiB, or for over 1 MiB in all.
    /// - [`Misuse::OutOfBounds`] for more than 4,096 attachments.
    /// - [`Misuse::State`] for a name that begins with `nodeseal.row-key.`, and for `nodeseal.earlier-deks`: see
    ///   [`Keyring::release_earlier_deks`].
    /// - Any error of [`Keyring::rotate_dek`].
    pub fn attach(&self, name: &str, bytes: &[u8]) -> Result<()> {
        self.put_attachment(name, bytes, true)
    }

    /// Adds or replaces a public attachment. It is authenticated like any other, and never counts as exposed.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::attach`].
    pub fn attach_public(&self, name: &str, bytes: &[u8]) -> Result<()> {
        self.put_attachment(name, bytes, false)
    }

    fn put_attachment(&self, name: &str, bytes: &[u8], secret: bool) -> Result<()> {
        not_reserved(name)?;
        let (key, value) = (name.to_owned(), Arc::new(GuardedBytes::key(bytes)));
        self.shared
            .drive(|set| {
                Room::check(&set.attachments, name, bytes)?;
                let old = set.attachments.get(name);
                let was_secret = set.lifecycle.attachments.contains_key(name);
                if was_secret == secret && old.is_some_and(|old| old.expose().ct_eq(bytes).into()) {
                    return Ok((KeyEvent::Normalize, Edits::default()));
                }
                let edit = Edits::edit(|set| {
                    set.attachments.insert(key, value);
                });
                // The life cycle tracks only secrets.
                let event =
                    if secret { KeyEvent::Attached(name) } else { KeyEvent::Detached(name) };
                Ok((event, edit))
            })
            .map(drop)
    }

    /// Replaces an attachment if it still equals `before`, and returns `true` if so. `None` means no attachment.
    pub(crate) fn swap_attachment(
        &self,
        name: &str,
        before: Option<&[u8]>,
        after: Option<&[u8]>,
    ) -> Result<bool> {
        let mut same = false;
        self.shared.drive(|set| {
            same = are_same(set.attachments.get(name).map(|bytes| bytes.expose()), before);
            if !same {
                return Ok((KeyEvent::Normalize, Edits::default()));
            }
            if let Some(bytes) = after {
                Room::check(&set.attachments, name, bytes)?;
            }
            let (key, value) = (name.to_owned(), after.map(|bytes| Arc::new(bytes.into())));
            let edit = Edits::edit(move |set| {
                match value {
                    Some(value) => set.attachments.insert(key, value),
                    None => set.attachments.remove(&key),
                };
            });
            let event =
                if after.is_some() { KeyEvent::Attached(name) } else { KeyEvent::Detached(name) };
            Ok((event, edit))
        })?;
        Ok(same)
    }

    /// Returns an attachment's bytes.
    #[must_use]
    pub fn attachment(&self, name: &str) -> Option<Arc<GuardedBytes>> {
        self.shared
            .writer()
            .set
            .attachments
            .get(name)
            .filter(|_| !name.starts_with(ROW_KEY))
            .cloned()
    }

    /// Removes an attachment. Returns `true` if it existed.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::rotate_dek`], or like [`Keyring::attach`] for a reserved name.
    pub fn detach(&self, name: &str) -> Result<bool> {
        not_reserved(name)?;
        let mut found = false;
        self.shared.drive(|set| {
            found = set.attachments.contains_key(name);
            if !found {
                return Ok((KeyEvent::Normalize, Edits::default()));
            }
            let key = name.to_owned();
            let edit = Edits::edit(move |set| {
                set.attachments.remove(&key);
            });
            Ok((KeyEvent::Detached(name), edit))
        })?;
        Ok(found)
    }
}
