//! Opens the first release's records, cells and streams. Their layout is today's, but their keys know no keyspace.

use core::fmt;
use std::io::{Read, Seek};

use crate::crypto::secretbox::Subkey;
use crate::crypto::{hkdf, secretbox, sha256, xchacha};
use crate::error::{Error, Misuse, Result};
use crate::key::{DekId, EARLIER_DEKS, EarlierDeks};
use crate::keyring::Keyring;
use crate::seal::{
    CELL, Era, LogId, LogState, NAME_LEN, RECORD, RECORD_OVERHEAD, STREAM, STREAM_HEADER_LEN,
    StreamReader, era_bytes, named, open_all,
};
use crate::secret::{SecretBytes, SecretKey};

/// The DEKs of the first release's key file. They open its records, cells and streams, and seal nothing.
///
/// Seal each item again in a [`Keyspace`](crate::Keyspace). When all are durable, call
/// [`Keyring::release_earlier_deks`]. Old and new items may be mixed until then, across restarts and rotations.
///
/// # Security
///
/// If the DEKs were [exposed](crate::keyring::Exposed::EarlierDeks), the old data may be forged. Sealing it again does
/// not make it trustworthy.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::upgrade::EarlierKeys;
///
/// # fn convert(keyring: &nodeseal::Keyring, stored: &mut Vec<u8>) -> nodeseal::Result<()> {
/// let (old, cells) = (EarlierKeys::of(keyring)?, keyring.keyspace("raft")?.cells());
/// if old.opens(stored) {
///     let plaintext = old.open_cell("membership", b"last", stored)?;
///     let sealed = cells.seal("membership", b"last", plaintext.expose())?;
///     *stored = sealed.bytes().to_vec();
///     sealed.durable(); // once it is on disk
/// }
/// # Ok(()) }
/// ```
pub struct EarlierKeys(pub(super) EarlierDeks);

impl EarlierKeys {
    /// Returns the old DEKs that a converted key file holds. The result keeps them after they are released.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] if it [holds none](crate::Status::holds_earlier_deks).
    pub fn of(keyring: &Keyring) -> Result<Self> {
        const NONE: Misuse = Misuse::State("the key file holds no DEKs of an earlier release");
        keyring.shared().check_process()?;
        EarlierDeks::decode(keyring.attachment(EARLIER_DEKS).ok_or(NONE)?.expose()).map(Self)
    }

    /// Returns `true` if a record, cell or stream names one of these DEKs. Its first nine bytes suffice.
    #[must_use]
    pub fn opens(&self, sealed: &[u8]) -> bool {
        let is_named = |id: DekId| sealed.get(1..NAME_LEN) == Some(&id.to_bytes()[..]);
        self.0.deks.iter().any(|dek| is_named(dek.id()))
    }

    /// Returns what [`Era::of_leader`] returned in the first release, and its records are bound to.
    ///
    /// Open with this era, and seal again with that of [`Era::of_leader`]: also for `prev`, in a [`LogState`], and for
    /// a stream's `at`. Otherwise the running program computes other eras, and nothing opens.
    #[must_use]
    pub fn era_of_leader(encoded_leader_id: &[u8]) -> Era {
        let hash = sha256::digest(&[b"era", encoded_leader_id]);
        Era::term(hash.first_chunk().copied().map_or(0, u64::from_le_bytes))
    }

    /// Opens a record of the log named `log` in place, and returns its plaintext. `record` is then ready for
    /// [`Log::seal_in_place`](crate::seal::Log::seal_in_place).
    ///
    /// # Errors
    ///
    /// Fails like [`Log::open_in_place`](crate::seal::Log::open_in_place).
    pub fn open_record<'a>(
        &self,
        log: &str,
        id: LogId,
        prev: Era,
        record: &'a mut [u8],
    ) -> Result<&'a mut [u8]> {
        let records = &mut [(id, &mut *record)];
        self.open_batch(log, LogId::new(0, prev), records).map_err(|(_, error)| error)?;
        Ok(record.get_mut(RECORD_OVERHEAD..).unwrap_or_default())
    }

    /// Opens records in place, which follow the entry `after`. They are then ready for
    /// [`Log::seal_batch`](crate::seal::Log::seal_batch).
    ///
    /// # Errors
    ///
    /// Fails like [`Log::open_batch`](crate::seal::Log::open_batch).
    pub fn open_batch(
        &self,
        log: &str,
        after: LogId,
        records: &mut [(LogId, &mut [u8])],
    ) -> Result<(), (usize, Error)> {
        let derive = |dek, eras, prefix: &_, subkey: &mut Subkey| {
            let key = self.key(dek, "nodeseal/v1/record", RECORD, Some(log))?;
            let between =
                SecretKey::init(|to| secretbox::derive(key.expose(), &era_bytes(eras), to));
            subkey.set(between.expose(), prefix);
            Ok(())
        };
        open_all(derive, after.era, records)
    }

    /// Opens the cell `row` of `table`.
    ///
    /// # Errors
    ///
    /// Fails like [`EarlierKeys::open_record`].
    pub fn open_cell(&self, table: &str, row: &[u8], sealed: &[u8]) -> Result<SecretBytes> {
        self.open("nodeseal/v1/cell", CELL, &[table.as_bytes(), row], sealed)
    }

    /// Opens the state cell of the log named `log`.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::RolledBack`] if the old key file was older than the cell, or like
    /// [`EarlierKeys::open_cell`].
    pub fn open_state(&self, log: &str, sealed: &[u8]) -> Result<LogState> {
        let plain = self.open_cell("nodeseal/state", log.as_bytes(), sealed)?;
        let (state, expected) = LogState::decode(plain.expose())?;
        if self.0.epoch < expected {
            return Err(Error::rolled_back("old key file", self.0.epoch, expected));
        }
        Ok(state)
    }

    /// Opens the stream that extends from the current position of `input` to its end. A copy of it has another id,
    /// which a [`LogState`] must name instead.
    ///
    /// # Errors
    ///
    /// Fails like [`Streams::open`](crate::seal::Streams::open).
    pub fn open_stream<R: Read + Seek>(&self, name: &str, input: R) -> Result<StreamReader<R>> {
        self.open_stream_under(name, None, input)
    }

    /// Like [`EarlierKeys::open_stream`], with `header`, if given, in place of the stream's own.
    pub(super) fn open_stream_under<R: Read + Seek>(
        &self,
        name: &str,
        header: Option<&[u8; STREAM_HEADER_LEN]>,
        input: R,
    ) -> Result<StreamReader<R>> {
        StreamReader::open(input, |own| {
            self.open("nodeseal/v1/stream", STREAM, &[name.as_bytes()], header.unwrap_or(own))
        })
    }

    /// Opens a cell or a stream's header.
    fn open(&self, label: &str, format: u8, place: &[&[u8]], sealed: &[u8]) -> Result<SecretBytes> {
        let key = self.key(named(format, sealed)?, label, format, None)?;
        let message = sealed.get(NAME_LEN..).unwrap_or_default();
        let open = if format == STREAM { xchacha::cold::open_from } else { xchacha::open_from };
        open(key.expose(), &hkdf::encode(place), message)
    }

    fn key(&self, id: DekId, label: &str, format: u8, log: Option<&str>) -> Result<SecretKey> {
        let EarlierDeks { cluster, node, deks, .. } = &self.0;
        let dek = deks.iter().find(|dek| dek.id() == id).ok_or_else(|| id.unknown())?.secret();
        dek.check()?;
        let format = [format];
        let mut context: Vec<&[u8]> = vec![&format, cluster, node];
        context.extend(log.map(str::as_bytes));
        Ok(hkdf::derive(dek.expose(), label, &context))
    }
}

impl fmt::Debug for EarlierKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EarlierKeys").field("deks", &self.0.deks.len()).finish_non_exhaustive()
    }
}
