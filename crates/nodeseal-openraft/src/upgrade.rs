//! Converts a store that the first release's adapter wrote.
//!
//! Stop all nodes, and convert each one's key file first. Keep openraft's feature `single-term-leader` as it was. Use
//! [`convert`] if the entries hold only the application's own data, and [`fold`] if they hold the cluster's commands.

use std::collections::{BTreeMap, BTreeSet};

use nodeseal::seal::LogId as SealedId;
use nodeseal::secret::SecretBytes;
use nodeseal::upgrade::{NewStore, OldStore, StoreUpgrade, StoreUpgraded};
use nodeseal::{Error, Misuse};
use nodeseal_raft::Data;
use nodeseal_raft::format::HardState;
pub use nodeseal_raft::upgrade::{ClusterReplay, Replay};
use nodeseal_raft::upgrade::{decode, ends_with_command, load_snapshot, write_snapshot};
use openraft::entry::RaftPayload;
use openraft::{LogId, RaftLogId, RaftTypeConfig, SnapshotMeta, StoredMembership, Vote};

use crate::convert::{log_id, meta, vote};
use crate::entry::{EntryData, stored};

/// Converts one node's entries, vote, commit mark and snapshot. Every id stays, and so does the application's data.
///
/// # Errors
///
/// Fails like [`StoreUpgrade::run_with`], with [`Error::Stream`] if the stored values are not of the types of `C`, or
/// with [`Misuse::State`] if an entry ends with a command of the cluster, or the snapshot is its state.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::store::Options;
/// use nodeseal::upgrade::StoreUpgrade;
/// use nodeseal_openraft::{SnapshotData, upgrade};
///
/// openraft::declare_raft_types!(Types: D = String, SnapshotData = SnapshotData);
///
/// # fn convert(keyring: &nodeseal::Keyring) -> nodeseal::Result<()> {
/// upgrade::convert::<Types>(StoreUpgrade::new("data/raft", keyring, Options::new("raft")))?;
/// # Ok(())
/// # }
/// ```
pub fn convert<C>(upgrade: StoreUpgrade<'_>) -> Result<StoreUpgraded, Error>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C> + Data,
{
    upgrade.run_with(|old, new| {
        if old.has_cluster_state()? {
            let what = "the snapshot is the state of a cluster: convert it with `fold`";
            return Err(Misuse::State(what).into());
        }
        let (state, purged) = (hard_state::<C>(old)?, old.state().purged);
        // A log that began at a later index has a start that no leader wrote.
        let start = state.purged.as_ref().filter(|id| id.index == purged.index);
        new.start_after(start.map_or(Ok(purged), |id| id.sealed())?)?;
        let mut bytes = SecretBytes::new();
        old.read(|_, plain| {
            if ends_with_command(plain) {
                let what = "the log holds commands of a cluster: convert it with `fold`";
                return Err(Misuse::State(what).into());
            }
            let entry = stored::<C>(decode(plain)?);
            bytes.clear();
            entry.encode(&mut bytes)?;
            new.push(entry.id.sealed()?, bytes.expose())
        })?;
        new.vote(&state.encode()?);
        if let Some(id) = &state.committed {
            new.committed(id.sealed()?)?;
        }
        let Some(mut reader) = old.snapshot()? else { return Ok(()) };
        let covers = meta::<C::NodeId, C::Node>(&decode(&reader.info().meta)?);
        write_snapshot(new, &covers, |out| NewStore::copy_snapshot(&mut reader, out))
    })
}

/// Returns the id of the last entry in an old log or its snapshot, and the membership there, for [`fold`].
///
/// # Errors
///
/// Fails like [`OldStore::read`], with [`Error::Stream`] if the stored values are not of the types of `C`, or with
/// [`Misuse::State`] if the store has no snapshot of what was purged.
pub fn log_end<C>(old: &OldStore<'_>) -> Result<SnapshotMeta<C::NodeId, C::Node>, Error>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C> + Data,
{
    walk::<C>(old, |_, _| Ok(()))
}

/// Converts one manager of a stopped cluster whose entries mean something else today.
///
/// 1. Get the [`log_end`] of each voter. A majority is enough.
/// 2. Call this on every manager, with its `id` and the same `ends`. Begin with a voter that has the newest log: only
///    it can confirm that end.
/// 3. Start them, with their ids and without `initialize`. Each needs a new path for its audit file.
///
/// The managers with the newest log replay all of it into one snapshot, as if one of them had won an election. That
/// includes every acknowledged entry, and perhaps some whose outcome was unknown. The others keep only their vote. They
/// cannot be elected, and get the snapshot from the leader. The membership stays.
///
/// # Errors
///
/// Fails like [`StoreUpgrade::run_with`], [`log_end`] and `machine`. Fails with [`Misuse::State`] if `ends` lacks a
/// majority, if only learners have the newest log, or if this manager's end is not the one given for it. Also fails so
/// if this log is newer than all of them: once the others run, replace such a manager by a new one.
///
/// # Examples
///
/// ```no_run
/// use std::collections::BTreeMap;
///
/// use nodeseal::store::Options;
/// use nodeseal::upgrade::{EarlierKeys, OldStore, StoreUpgrade};
/// use nodeseal_openraft::upgrade::{ClusterReplay, fold, log_end};
/// use nodeseal_openraft::{ClusterCommand, ClusterOutcome, SnapshotData};
///
/// openraft::declare_raft_types!(Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData);
///
/// # fn convert(keyring: &nodeseal::Keyring, key: &nodeseal::UnlockKey) -> nodeseal::Result<()> {
/// let end = log_end::<Types>(&OldStore::open("data/raft", &EarlierKeys::of(keyring)?, "raft")?)?;
/// let ends = BTreeMap::from([(1, end)]); // and those of the other managers
/// let upgrade = StoreUpgrade::new("data/raft", keyring, Options::new("raft"));
/// fold::<Types>(upgrade, &1, &ends, ClusterReplay::new(Some(key)))?;
/// # Ok(())
/// # }
/// ```
pub fn fold<C>(
    upgrade: StoreUpgrade<'_>,
    id: &C::NodeId,
    ends: &BTreeMap<C::NodeId, SnapshotMeta<C::NodeId, C::Node>>,
    mut machine: impl Replay<C::D>,
) -> Result<StoreUpgraded, Error>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C> + Data,
{
    upgrade.run_with(|old, new| {
        let (own, newest) = (log_end::<C>(old)?.last_log_id, newest_end::<C>(ends)?);
        if ends.get(id).is_some_and(|given| given.last_log_id != own) {
            return Err(Misuse::State("this manager's log does not end where `ends` says").into());
        }
        if own.as_ref() > newest {
            return Err(
                Misuse::State("this manager's log is newer than all that were given").into()
            );
        }
        let mut state = HardState { vote: hard_state::<C>(old)?.vote, ..HardState::default() };
        if let Some(last) = own.as_ref().filter(|own| Some(*own) == newest).map(log_id) {
            load_snapshot(old, &mut machine)?;
            let mut covers = meta(&walk::<C>(old, |index, data| machine.apply(index, data))?);
            covers.id.clear();
            new.start_after(last.sealed()?)?;
            write_snapshot(new, &covers, |out| machine.save(out))?;
            (state.committed, state.purged) = (Some(last.clone()), Some(last));
        }
        new.vote(&state.encode()?);
        Ok(())
    })
}

/// Returns the newest of `ends`, if a voter that has it would win an election. Every manager reaches the same verdict,
/// also one whose own membership is out of date.
fn newest_end<C: RaftTypeConfig>(
    ends: &BTreeMap<C::NodeId, SnapshotMeta<C::NodeId, C::Node>>,
) -> Result<Option<&LogId<C::NodeId>>, Error> {
    let too_few = || Misuse::State("the log ends of a majority of voters are needed");
    let newest = ends.values().max_by(|a, b| a.last_log_id.cmp(&b.last_log_id));
    let newest = newest.ok_or_else(too_few)?;
    let Some(last) = &newest.last_log_id else { return Ok(None) };
    let members = newest.last_membership.membership();
    // Any majority has every entry that was acknowledged.
    let is_given = |voters: &BTreeSet<C::NodeId>| {
        2 * ends.keys().filter(|id| voters.contains(*id)).count() > voters.len()
    };
    if !members.get_joint_config().iter().all(is_given) {
        return Err(too_few().into());
    }
    let mut of_voters = members.voter_ids().filter_map(|id| ends.get(&id));
    if !of_voters.any(|end| end.last_log_id == newest.last_log_id) {
        return Err(
            Misuse::State("no voter has the newest log: leave out the learners' ends").into()
        );
    }
    Ok(Some(last))
}

/// Passes the application's data after the snapshot to `each`. Returns what a snapshot of the whole log would cover.
fn walk<C>(
    old: &OldStore<'_>,
    mut each: impl FnMut(u64, C::D) -> Result<(), Error>,
) -> Result<SnapshotMeta<C::NodeId, C::Node>, Error>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C> + Data,
{
    let covers = old.snapshot()?.map(|reader| decode(&reader.info().meta)).transpose()?;
    let mut covers: SnapshotMeta<C::NodeId, C::Node> = covers.unwrap_or_default();
    let (snapshot, purged) = (covers.last_log_id.clone(), old.state().purged);
    if purged != SealedId::START && snapshot.as_ref().is_none_or(|at| at.index < purged.index) {
        return Err(Misuse::State("the store has no snapshot of the purged entries").into());
    }
    // A received snapshot is installed before the log that it replaces is purged.
    let mut is_replaced = false;
    old.read(|_, plain| {
        let entry: C::Entry = decode(plain)?;
        let id = entry.get_log_id().clone();
        is_replaced |= snapshot.as_ref().is_some_and(|at| at.index == id.index && *at != id);
        if is_replaced || snapshot.as_ref().is_some_and(|at| at.index >= id.index) {
            return Ok(());
        }
        if let Some(members) = entry.get_membership() {
            covers.last_membership = StoredMembership::new(Some(id.clone()), members.clone());
        }
        let index = id.index;
        covers.last_log_id = Some(id);
        entry.into_data().map_or(Ok(()), |data| each(index, data))
    })?;
    Ok(covers)
}

fn hard_state<C: RaftTypeConfig>(old: &OldStore<'_>) -> Result<HardState<C::NodeId>, Error> {
    type Kept<N> = (Option<Vote<N>>, Option<LogId<N>>, Option<LogId<N>>);
    if old.state().vote.is_empty() {
        return Ok(HardState::default());
    }
    let (voted, committed, purged): Kept<C::NodeId> = decode(&old.state().vote)?;
    let [committed, purged] = [committed, purged].map(|id| id.as_ref().map(log_id));
    Ok(HardState { vote: voted.as_ref().map(vote), committed, purged })
}
