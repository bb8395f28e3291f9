//! Reads and checks a store's files before the store is opened.

use std::path::Path;

use super::accept::{Accept, Accepted};
use super::fence::Standing;
use super::format::{self, Extra, Meta, SnapshotHeader};
use super::high_water::HighWater;
use super::names;
use super::options::{Options, VerifyProgress};
use super::replay::{self, Corruption, Found, Reading};
use crate::error::{Error, ErrorCause, ErrorLocation, Result};
use crate::fs::Fs;
use crate::keyring::Keyspace;
use crate::seal::{Cells, LogId, LogState, StreamId};
use crate::secret::SecretBytes;

/// A store directory that was examined and is either intact or accepted as it is.
pub(super) struct Looked {
    pub(super) found: Found,
    pub(super) state: LogState,
    pub(super) extra: Extra,
    pub(super) meta: Meta,
    /// The sequence number was raised past the highest known one, and no state records that yet.
    pub(super) raised: bool,
    pub(super) standing: Standing,
    /// The overrides that were needed.
    pub(super) needed: Accepted,
    /// The epoch of the key file that the state was sealed with.
    pub(super) epoch: u64,
}

pub(super) type Verify<'a> = Option<Box<dyn FnMut(VerifyProgress) + Send + 'a>>;

impl Looked {
    /// Describes a new store that has only its initial state.
    pub(super) fn empty(state: LogState, epoch: u64) -> Self {
        Self {
            found: Found::default(),
            state,
            extra: Extra::default(),
            meta: Meta::new(),
            needed: Accepted::default(),
            raised: false,
            standing: Standing::Clean,
            epoch,
        }
    }

    /// Returns the snapshot that the state names, and its header, if the log has it.
    pub(super) fn snapshot(&self) -> Option<(StreamId, Option<SnapshotHeader>)> {
        self.state.snapshot.map(|id| (id, self.found.snapshot.clone()))
    }
}

/// Reads a store's directory and checks it against its state cell. Changes nothing.
pub(super) fn look(
    fs: &dyn Fs,
    dir: &Path,
    keyspace: &Keyspace,
    options: &Options<'_>,
    beside: bool,
) -> Result<Looked> {
    let cells = keyspace.cells();
    let mut needed = Accepted::default();
    let trusted = |dek| !keyspace.shared().is_exposed_unlike_active(dek);
    let fence = keyspace.fence();
    let reached = match HighWater::read_under(fs, dir, &cells, trusted) {
        Err(Error::Exposed(_)) if fence.is_some() => fence.map_or(0, |fence| fence.sequence),
        Err(Error::Exposed(_)) if options.accept.has(Accept::Fence) => {
            needed.add(Accept::Fence);
            // Ignore its value, or the store would adopt the attacker's number.
            0
        }
        Err(error) if is_lost(&error) && names::segments(fs, dir)?.is_empty() => {
            return Err(match error {
                Error::Missing(_) => Error::Missing(dir.to_owned()),
                other => other,
            });
        }
        Err(error) if is_lost(&error) => {
            // A foreign store is a more useful error than a high-water mark that does not open.
            for segment in names::segments(fs, dir)? {
                replay::hold_to_keyspace(fs, &segment.path, keyspace.id())?;
            }
            if !options.accept.has(Accept::HighWater) {
                return Err(error);
            }
            needed.add(Accept::HighWater);
            0
        }
        read => read?,
    };
    let older = options.accept.has(Accept::OlderKeyFile);
    let committed = |sealed: &[u8]| match cells.open_state_at(sealed, older) {
        Ok((state, _)) if state.committed != LogId::START => {
            state.committed.index.saturating_add(1)
        }
        _ => 0,
    };
    let known = [(reached, Accept::HighWater), (keyspace.floor(), Accept::Floor)];
    let reached = reached.max(keyspace.floor());
    let accept = options.accept.has(Accept::Corruption);
    let log = keyspace.log();
    let authentic = |id: LogId, prev, sealed: &[u8]| {
        let mut record = SecretBytes::from(sealed);
        let after = LogId { era: prev, ..LogId::START };
        log.open_batch(after, &mut [(id, record.expose_mut())]).is_ok()
    };
    let reading = Reading {
        keyspace: keyspace.id(),
        reached,
        accept,
        beside,
        committed: &committed,
        authentic: &authentic,
    };
    let mut found = replay::replay(fs, dir, &reading)?;
    if found.index.segments.is_empty() {
        return Err(Error::Missing(dir.to_owned()));
    }
    let (mut state, mut extra, sealed_at) = found.state(&cells, older)?;
    found.hold_to(&state, options, known, &mut needed)?;
    let epoch = options.not_before.unwrap_or_default().epoch;
    let key_file = keyspace.shared().epoch();
    if key_file < epoch {
        return Err(Error::older_key_file(key_file, epoch));
    }
    if key_file < sealed_at {
        needed.add(Accept::OlderKeyFile);
    }
    found.hold_to_chain(&extra);
    let meta = found.metadata(&cells, options, &mut extra)?;
    if !found.corruptions.is_empty() && !accept {
        return Err(first(&found.corruptions));
    }
    found.trim_to(&state, &reading)?;
    if !found.corruptions.is_empty() {
        needed.add(Accept::Corruption);
    }
    if let Some(id) = state.snapshot.filter(|_| options.read_only && needed.has(Accept::Corruption))
    {
        found.mend_header(fs, dir, &keyspace.streams(), id);
    }
    let standing =
        found.hold_to_fence((fs, dir), keyspace, (&state, &extra), options, &mut needed)?;
    let raised = state.sequence < reached;
    if raised {
        let torn = found.torn.take();
        found.corruptions.extend(torn);
        // Monotonic values must stay monotonic after a rescue.
        state.sequence = reached;
    }
    let covered = extra.snapshot_at.index;
    if state.snapshot.is_some() && covered < state.purged.index {
        let expected = state.purged.index;
        return Err(Error::rolled_back("snapshot", covered, expected));
    }
    if state.committed.index > state.last.index {
        return Err(Error::corrupted("the log ends before its commit index").in_file(dir));
    }
    Ok(Looked { found, state, extra, meta, raised, standing, needed, epoch: sealed_at })
}

/// Returns `true` if the error indicates missing or altered data rather than a system failure.
pub(super) const fn is_lost(error: &Error) -> bool {
    matches!(
        error,
        Error::Missing(_)
            | Error::Corrupted { .. }
            | Error::Unauthentic
            | Error::UnknownDek(_)
            | Error::RolledBack { .. }
            | Error::Unsupported { .. }
    )
}

fn first(corruptions: &[Corruption]) -> Error {
    match corruptions.first() {
        Some(Corruption { what, location }) => {
            Error::Corrupted { what, location: location.clone(), cause: None }
        }
        None => Error::corrupted("nothing"),
    }
}

impl Found {
    /// Opens the state cell of the last change: the state, and the epoch of the key file that it was
    /// sealed with. `older` accepts an older key file.
    pub(super) fn state(&mut self, cells: &Cells, older: bool) -> Result<(LogState, Extra, u64)> {
        if self.state.is_empty() {
            return Err(match self.torn.take() {
                Some(damage) => {
                    Error::Corrupted { what: damage.what, location: damage.location, cause: None }
                }
                None => Error::corrupted("a log without a state cell"),
            });
        }
        let (state, epoch) = cells.open_state_at(&self.state, older)?;
        let (state, extra) = format::without_extra(state)?;
        if state.sequence != self.sequence {
            return Err(Error::corrupted("the state cell has the wrong sequence number"));
        }
        Ok((state, extra, epoch))
    }

    /// Refuses a log that ends too early.
    fn hold_to(
        &mut self,
        state: &LogState,
        options: &Options<'_>,
        known: [(u64, Accept); 2],
        needed: &mut Accepted,
    ) -> Result<()> {
        let rolled_back = |expected| {
            Err(Error::rolled_back("log", state.sequence, expected).because(ErrorCause::OlderLog))
        };
        let anchored = options.not_before.unwrap_or_default().sequence;
        if state.sequence < anchored {
            return rolled_back(anchored);
        }
        for (sequence, accept) in known {
            if state.sequence >= sequence {
                continue;
            }
            if !options.accept.has(accept) {
                return match self.torn.take() {
                    Some(Corruption { what, location }) => {
                        Err(Error::Corrupted { what, location, cause: None })
                    }
                    None => rolled_back(sequence),
                };
            }
            needed.add(accept);
        }
        Ok(())
    }

    /// Records corruption if the last segment's records do not match its state cell.
    fn hold_to_chain(&mut self, extra: &Extra) {
        if self.corruptions.is_empty() && self.heads.chain() != extra.chain {
            let path = self.last_path().unwrap_or_default();
            self.corruptions
                .push(Corruption::in_file("the records differ from those written", &path));
        }
    }

    /// Opens the metadata.
    fn metadata(
        &mut self,
        cells: &Cells,
        options: &Options<'_>,
        extra: &mut Extra,
    ) -> Result<Meta> {
        if extra.meta == 0 && self.corruptions.is_empty() {
            // A frame may be left of metadata whose loss was accepted.
            return Ok(Meta::new());
        }
        let found = self.meta.as_ref().map_or(0, |(sequence, _)| *sequence);
        if found != extra.meta {
            if self.corruptions.is_empty() || !options.accept.has(Accept::Corruption) {
                return Err(Error::rolled_back("metadata", found, extra.meta));
            }
            extra.meta = 0;
            let what = "the metadata is lost";
            self.corruptions.push(Corruption { what, location: ErrorLocation::default() });
            return Ok(Meta::new());
        }
        match &self.meta {
            Some((sequence @ 1.., sealed)) => super::frames::open_meta(cells, *sequence, sealed),
            _ => Ok(Meta::new()),
        }
    }
}

/// Returns the error of a name that is not registered, unless there is no log either.
pub(super) fn missing_or(error: Error, fs: &dyn Fs, dir: &Path) -> Error {
    match names::segments(fs, dir) {
        Ok(segments) if segments.is_empty() => Error::Missing(dir.to_owned()),
        Ok(_) => error,
        Err(missing) => missing,
    }
}
