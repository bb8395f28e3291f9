//! Verification of every entry when a store opens.

use core::num::NonZeroUsize;
use core::ops::Range;

use super::options::VerifyProgress;
use super::read::{BLOCK, Span};
use super::replay::Corruption;
use super::{Inner, Store};
use crate::error::{Error, ErrorKind, ErrorLocation, Result};
use crate::length::wide;
use crate::seal::ordered;
use crate::secret::SecretBytes;

/// The number of entries in one job.
const ENTRIES: u64 = 4096;

/// A batch of entries for one thread.
#[derive(Default)]
struct Job {
    range: Range<u64>,
    block: SecretBytes,
    /// The entries that failed to open.
    lost: Vec<Corruption>,
}

impl Store {
    /// Opens every entry; with `skip`, returns those that do not open.
    pub(super) fn verify(
        &self,
        mut progress: Box<dyn FnMut(VerifyProgress) + Send + '_>,
        threads: NonZeroUsize,
        skip: bool,
    ) -> Result<Vec<Corruption>> {
        let held = self.inner.index().range();
        let of = held.end - held.start;
        let (mut next, mut lost) = (held.start, Vec::new());
        ordered(
            threads,
            |job: &mut Job| {
                job.range = next..held.end.min(next.saturating_add(ENTRIES));
                next = job.range.end;
                Ok(!job.range.is_empty())
            },
            |job| self.inner.verify(job, skip),
            |job| {
                lost.append(&mut job.lost);
                progress(VerifyProgress { entries: job.range.end - held.start, of });
                Ok(())
            },
        )?;
        Ok(lost)
    }
}

impl Inner {
    fn verify(&self, job: &mut Job, skip: bool) -> Result<()> {
        let mut from = job.range.start;
        while from < job.range.end {
            let Err(error) = self.verify_run(&mut from, job.range.end, &mut job.block) else {
                continue;
            };
            self.stats.failed(&error);
            if !skip || !matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Key) {
                return Err(error);
            }
            let (what, mut location) = match error {
                Error::Corrupted { what, location, .. } => (what, location),
                _ => ("an entry that does not open", ErrorLocation::default()),
            };
            location.index = Some(from);
            job.lost.push(Corruption { what, location });
            from += 1;
        }
        Ok(())
    }

    /// Opens the next entries that can be read at once; `from` is then the first that it did not.
    fn verify_run(&self, from: &mut u64, end: u64, block: &mut SecretBytes) -> Result<()> {
        let Some(run) = self.run(&Span::of_any(*from, end), BLOCK)? else {
            *from = end;
            return Ok(());
        };
        self.load(&run, block)?;
        let (opened, failed) = self.open_run(&run, block);
        *from += wide(opened.count());
        failed.map_or(Ok(()), Err)
    }
}
