//! Log entries: `head 16 · prefix 16 · tag 16 · ciphertext`.
//!
//! An entry is a NaCl secretbox with the nonce `prefix ‖ index`, under `HSalsa20(entry key, hash of the log's label)`.
//! The prefix is random, one draw for each call, and the indexes of a call differ.

use core::fmt;
use core::ops::Range;

use zeroize::Zeroizing;

use super::DataKeys;
use super::dek::Dek;
use super::head::{HEAD_LEN, Kind};
use super::names::Label;
use crate::crypto::secretbox::{self, Message, PREFIX_LEN, Subkey};
use crate::crypto::{TAG_LEN, random};
use crate::error::{Error, Misuse, Result};
use crate::length::wide;
use crate::seal::MAX_PLAINTEXT;
use crate::secret::{KEY_LEN, SecretBytes};

/// The bytes that the entries of one batch share: head and prefix.
const FRONT_LEN: usize = HEAD_LEN + PREFIX_LEN;
const OVERHEAD: usize = FRONT_LEN + TAG_LEN;

/// A batch of sealed or opened log entries, in one buffer that is wiped on drop. [`DataKeys::seal_entries`] has an
/// example.
pub struct Entries {
    bytes: SecretBytes,
    /// Each entry's index, and the bytes that the caller gets.
    spans: Vec<(u64, Range<usize>)>,
}

impl Entries {
    /// Returns each entry with its index, in the order in which they were given.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &[u8])> {
        let bytes = self.bytes.expose();
        self.spans.iter().map(|(index, span)| (*index, bytes.get(span.clone()).unwrap_or_default()))
    }

    /// Copies each entry behind `front`.
    fn gather<const N: usize, B: AsRef<[u8]>>(
        front: &[u8; N],
        entries: impl IntoIterator<Item = (u64, B)>,
        mut check: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<Self> {
        let entries: Vec<_> = entries.into_iter().collect();
        let mut len = 0_usize;
        for (index, entry) in &entries {
            check(*index, entry.as_ref())?;
            len = len.saturating_add(front.len() + entry.as_ref().len());
        }
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(len).map_err(|_| Error::OutOfMemory)?;
        let mut bytes = SecretBytes::from_vec(bytes);
        let spans = entries.iter().map(|(index, entry)| {
            let start = bytes.len();
            bytes.extend_from_slice(front);
            bytes.extend_from_slice(entry.as_ref());
            (*index, start..bytes.len())
        });
        Ok(Self { spans: spans.collect(), bytes })
    }

    /// Calls `each` for every run of entries that share their front.
    fn runs(
        &mut self,
        mut each: impl FnMut(&[u8; FRONT_LEN], &mut [Message<'_>]) -> Result<()>,
    ) -> Result<()> {
        let (mut rest, mut run) = (self.bytes.expose_mut(), Vec::with_capacity(self.spans.len()));
        let mut shared = [0; FRONT_LEN];
        for (index, span) in &self.spans {
            let (entry, more) = rest.split_at_mut_checked(span.len()).ok_or_else(Misuse::buffer)?;
            let (front, sealed) = entry.split_first_chunk_mut().ok_or_else(Misuse::buffer)?;
            if *front != shared {
                if !run.is_empty() {
                    each(&shared, &mut run)?;
                    run.clear();
                }
                shared = *front;
            }
            run.push(Message { suffix: index.to_le_bytes(), sealed, right: false });
            rest = more;
        }
        if run.is_empty() { Ok(()) } else { each(&shared, &mut run) }
    }
}

impl zeroize::ZeroizeOnDrop for Entries {}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").field("len", &self.spans.len()).finish_non_exhaustive()
    }
}

impl DataKeys {
    /// Seals a log entry, so that it opens only at `index` of a log with this label. The result is 48 bytes longer.
    ///
    /// `log` is a declared name with a place, such as `raft@m1`. An index may be sealed again after a truncation.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::seal`], or with [`Misuse::State`] for a name without a place.
    ///
    /// # Security
    ///
    /// The entry that a truncation removed still opens at its index, and nothing shows that entries are missing.
    pub fn seal_entry(&self, log: &str, index: u64, entry: &[u8]) -> Result<Vec<u8>> {
        Ok(self.seal_entries(log, [(index, entry)])?.bytes.into_vec())
    }

    /// Opens the entry at `index` of `log`.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open`], or with [`Misuse::State`] for a name without a place.
    pub fn open_entry(&self, log: &str, index: u64, sealed: &[u8]) -> Result<SecretBytes> {
        let mut entry = self.open_entries(log, [(index, sealed)])?.bytes;
        entry.remove_front(OVERHEAD);
        Ok(entry)
    }

    /// Like [`DataKeys::seal_entry`], and faster, for entries with increasing indexes. Each also opens alone.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["raft@m1"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let sealed = keys.check(&stored)?.seal_entries("raft@m1", [(7, "one"), (8, "two")])?;
    /// let opened = keys.open_entries("raft@m1", sealed.iter())?;
    /// assert_eq!(opened.iter().last(), Some((8, &b"two"[..])));
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::seal_entry`], or with [`Misuse::NotIncreasing`] or [`Error::OutOfMemory`].
    pub fn seal_entries<B: AsRef<[u8]>>(
        &self,
        log: &str,
        entries: impl IntoIterator<Item = (u64, B)>,
    ) -> Result<Entries> {
        let (label, (dek, head)) = (self.names.placed(log)?, self.sealer(Kind::Entry)?);
        let mut room = [0; OVERHEAD];
        room[..HEAD_LEN].copy_from_slice(&head);
        let mut last = None;
        // The prefix is drawn after the caller's iterator has run, so that no fork can repeat it.
        let entries: Vec<_> = entries.into_iter().collect();
        random::fill(&mut room[HEAD_LEN..FRONT_LEN])?;
        let mut entries = Entries::gather(&room, entries, |index, entry| {
            if entry.len() > MAX_PLAINTEXT {
                return Err(Error::too_large("an entry", entry.len(), MAX_PLAINTEXT));
            }
            match last.replace(index) {
                Some(after) if after >= index => Err(Misuse::NotIncreasing { index, after }.into()),
                _ => Ok(()),
            }
        })?;
        entries.runs(|front, run| self.with_subkey(dek, label, front, |key| key.seal_many(run)))?;
        Ok(entries)
    }

    /// Like [`DataKeys::open_entry`], for entries in any order. It is fastest for those that were sealed together.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open_entry`] if any entry does not open, or with [`Error::OutOfMemory`]. To learn which
    /// entry it is, open them one by one.
    pub fn open_entries<B: AsRef<[u8]>>(
        &self,
        log: &str,
        sealed: impl IntoIterator<Item = (u64, B)>,
    ) -> Result<Entries> {
        let label = self.names.placed(log)?;
        let mut entries = Entries::gather(&[], sealed, |index, entry| {
            if (OVERHEAD..=OVERHEAD + MAX_PLAINTEXT).contains(&entry.len()) {
                return Ok(());
            }
            self.opener(Kind::Entry, entry, 0)?;
            Err(Error::corrupted("too short or too long for an entry").at_index(index))
        })?;
        entries.runs(|front, run| {
            let dek = self.opener(Kind::Entry, front, wide(run.len()))?;
            self.with_subkey(dek, label, front, |key| key.open_many(run))?;
            if run.iter().all(|entry| entry.right) { Ok(()) } else { Err(Error::Unauthentic) }
        })?;
        entries.spans.iter_mut().for_each(|(_, span)| span.start += OVERHEAD);
        Ok(entries)
    }

    fn with_subkey(
        &self,
        dek: &Dek,
        label: Label<'_>,
        front: &[u8; FRONT_LEN],
        call: impl FnOnce(&Subkey),
    ) -> Result<()> {
        let prefix = front.last_chunk().ok_or_else(Misuse::buffer)?;
        let mut of_log = Zeroizing::new([0; KEY_LEN]);
        secretbox::derive(dek.entry_key(&self.set.stamp.set)?, label.hash, &mut of_log);
        Subkey::with(&of_log, prefix, call);
        Ok(())
    }
}
