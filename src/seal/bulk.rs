//! Opening many records on several threads.

use core::num::NonZeroUsize;

use super::log::Log;
use super::log_id::LogId;
use super::ordered::ordered;
use crate::error::{Error, Result};

/// The limits of one job: records, and bytes unless a single record is longer.
const RECORDS: usize = 4096;
const BYTES: usize = 256 << 10;

/// Records that one thread opens in one go.
struct Piece<'p, 'r> {
    /// The number of preceding records, and the last of them.
    start: usize,
    after: LogId,
    records: &'p mut [(LogId, &'r mut [u8])],
}

impl Log {
    /// Opens records in place on `threads` threads, including the caller's, like [`Log::open_batch`]. It suits the many
    /// small records read at startup. `after` is the entry that comes before the first.
    ///
    /// `progress` is called periodically and at the end with the number of records opened so far, counted from the
    /// first.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::open_batch`], with the position of the first record that does not open and its error. That
    /// record is then unchanged, those before it are open, and those after it may be either.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, UnlockKey};
    /// use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// # let me = Identity::new("prod", "m1")?;
    /// # let protector = Protector::unlock_key(&UnlockKey::generate()?);
    /// # let keyring = Keyring::create(dir.path(), &me, protector, &[])?;
    /// let log = keyring.keyspace("raft")?.log();
    /// let mut file = vec![7; 10_000 * (RECORD_OVERHEAD + 100)];
    /// let mut records: Vec<_> = (1..)
    ///     .map(|index| LogId::new(index, Era::term(1)))
    ///     .zip(file.chunks_mut(RECORD_OVERHEAD + 100))
    ///     .collect();
    /// log.seal_batch(LogId::START, &mut records)?.durable();
    ///
    /// let threads = std::thread::available_parallelism()?;
    /// log.open_bulk(LogId::START, &mut records, threads, |open| println!("{open} of 10000"))
    ///     .map_err(|(number, error)| format!("record {number}: {error}"))?;
    /// assert_eq!(records[9_999].1[RECORD_OVERHEAD..], [7; 100]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_bulk(
        &self,
        after: LogId,
        records: &mut [(LogId, &mut [u8])],
        threads: NonZeroUsize,
        mut progress: impl FnMut(usize) + Send,
    ) -> Result<(), (usize, Error)> {
        let (mut rest, mut start, mut after) = (records, 0, after);
        ordered(
            threads,
            |job: &mut Option<Piece<'_, '_>>| {
                let all = core::mem::take(&mut rest);
                let (records, more) = all.split_at_mut(piece(all));
                rest = more;
                let Some((last, _)) = records.last() else { return Ok(false) };
                let next = (start + records.len(), *last);
                *job = Some(Piece { start, after, records });
                (start, after) = next;
                Ok(true)
            },
            |job| {
                let Some(Piece { start, after, records }) = job else { return Ok(()) };
                self.open_batch(*after, records).map_err(|(at, error)| (*start + at, error))
            },
            |job| {
                let open = job.as_ref().map(|piece| piece.start + piece.records.len());
                open.into_iter().for_each(&mut progress);
                Ok(())
            },
        )
    }
}

/// Returns the number of `records` in the next piece.
fn piece(records: &[(LogId, &mut [u8])]) -> usize {
    let mut bytes = 0_usize;
    let fit = records.iter().take(RECORDS).take_while(|(_, record)| {
        bytes = bytes.saturating_add(record.len());
        bytes <= BYTES
    });
    fit.count().max(1).min(records.len())
}
