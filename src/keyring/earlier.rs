//! The first release's DEKs, which a converted key file holds until its owner releases them.
//!
//! They are a secret attachment. So no sweep drops them, and they count as exposed like any other secret in the file.

use super::shared::READ_ONLY;
use super::transition::Edits;
use super::{Keyring, Status};
use crate::error::{Misuse, Result};
use crate::key::{EARLIER_DEKS, KeyEvent};

const STILL_NEEDED: Misuse = Misuse::State(
    "data may still need an earlier release's DEKs: seal it again, then show all data to a sweep",
);

impl Status {
    /// Returns `true` from the conversion of the first release's key file until [`Keyring::release_earlier_deks`].
    ///
    /// No rotation replaces those DEKs, and [`Status::deks`] does not list them. They are
    /// [exposed](super::Exposed::EarlierDeks) by a leak, and also once a key that has opened them is withdrawn. The
    /// file's lock is not removed while it holds them. A [store's backup](crate::Store::backup) does not have them.
    ///
    /// # Examples
    ///
    /// [`Keyring::release_earlier_deks`] has one.
    #[must_use]
    pub fn holds_earlier_deks(&self) -> bool {
        self.attachments.iter().any(|(name, _)| name == EARLIER_DEKS)
    }
}

impl Keyring {
    /// Destroys the DEKs that were kept when the first release's key file was converted, and the old file,
    /// `node.keys.earlier`. Returns `true` if the key file held them.
    ///
    /// **Data that is still in that release's formats is lost.** Convert every store, and re-seal your own records,
    /// cells and streams durably, before this call. Then show all your data to a [sweep](Keyring::sweep): its result
    /// must be empty. The `before-upgrade` copies of stores no longer open either.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] unless your last sweep since this keyring was opened saw nothing under those DEKs.
    /// A store's rotation counts only with [`also`](crate::store::Rotation::also). It also fails like
    /// [`Keyring::rotate_dek`], and can be repeated.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # fn finish(keyring: &nodeseal::Keyring, database: &std::fs::File, rows: &[Vec<u8>]) -> Result<(), Box<dyn std::error::Error>> {
    /// if keyring.status().holds_earlier_deks() {
    ///     // … re-seal the old rows …
    ///     let mut sweep = keyring.sweep()?;
    ///     for row in rows {
    ///         sweep.see(row)?;
    ///     }
    ///     sweep.shown("db");
    ///     sweep.finish_after(|| Ok(database.sync_all()?))?;
    ///     keyring.release_earlier_deks()?;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn release_earlier_deks(&self) -> Result<bool> {
        self.shared.check_process()?;
        if !self.shared.is_writable() {
            return Err(Misuse::State(READ_ONLY).into());
        }
        let mut held = false;
        self.shared.drive(|set| {
            held = set.attachments.contains_key(EARLIER_DEKS);
            if !held {
                return Ok((KeyEvent::Normalize, Edits::default()));
            }
            if set.needs_earlier {
                return Err(STILL_NEEDED.into());
            }
            // First, so that the status never denies keys that are still on the disk.
            self.shared.location().wipe_kept()?;
            let edit = Edits::edit(|set| drop(set.attachments.remove(EARLIER_DEKS)));
            Ok((KeyEvent::Detached(EARLIER_DEKS), edit))
        })?;
        Ok(held)
    }
}
