//! Restoring a backup into an empty store.

use core::mem;
use std::io::{self, Read};

use nodeseal::cluster::{Cluster, Command, Replica};
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, Snapshot, SnapshotWriter, VerifiedBackup};
use nodeseal::{Error, LockRecord, Misuse, Protector, Store, UnlockKey};

use super::both_parts::{cluster_part, save};
use super::{Application, ClusterCommand, with_keys};
use crate::format::{
    Encoding, Entry, HardState, LeaderId, LogId, Membership, Payload, SnapshotMeta, TypeCheck,
    Vote, parts,
};
use crate::snapshot::Counted;
use crate::{Data, NodeId, encoding, snapshot, stream};

/// The bytes of entries that the application gets at a time.
const BATCH: usize = 1 << 20;

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), in one write.
///
/// The store is then the log of a new cluster with these members. Start the engine on it, and let the other nodes join
/// with empty stores.
///
/// The log continues after the last command of the backup, as if `leader` had written the next one. The state begins
/// its [next incarnation](Cluster::next_incarnation): workers accept its assignments even if they have seen later ones.
/// The audit file gets a `restore` event at the first start. The call waits for the disk.
///
/// Create the keyring with [`Protector::lock_record`](nodeseal::Protector::lock_record) of the state's lock record, so
/// that it opens with the cluster's unlock key.
///
/// # Errors
///
/// Fails like [`Replica::restore_into`].
pub fn restore<N: NodeId, M: Data>(
    store: &Store,
    leader: LeaderId<N>,
    membership: Membership<N, M>,
    state: &Cluster,
) -> Result<(), Error> {
    Replica::restore_into(store, state, |index, writer, len| {
        found(store, LogId { leader, index }, membership, (writer, len))
    })
}

/// Creates the first node of a new cluster from the backup of a [`WithKeys`](super::WithKeys). Start the engine on the
/// store and the application that this returns, and let the other nodes join with empty ones. The call waits for the
/// disk. If it is interrupted, remove what `create` has made, and repeat it.
///
/// `create` makes a keyring with the given protector and this node's own attachments, an empty store on it, and an empty
/// application. No DEK, attachment or audit key of the backup comes back. The store gets the backup's [`Encoding`],
/// unless `create` has changed its own. The node needs a new [anchor](nodeseal::NodeDir::anchor), if it has one.
///
/// With a `new_key`, the cluster starts from a lock record that is newer than any in the backup, declares a leak, and
/// has no recovery key. With `None`, it keeps the backup's keys, including those that have leaked since.
///
/// The backup's whole log is applied, including writes that were still unanswered. The new log continues after it, as
/// with [`restore`].
///
/// # Errors
///
/// Fails like `create` and the application, or with [`Misuse::State`]:
///
/// - before `create` is called, if the backup shows that `new_key` was used before, if there is no `new_key` although
///   the backup's key file lagged behind its log, or if the backup lacks entries;
/// - if `create` has used another protector, or its store or application is not empty.
///
/// It also fails before `create` if the backup's entries were written with other types, unless you call
/// [`VerifiedBackup::ignore_changed_types`].
///
/// # Examples
///
/// ```
/// # use nodeseal::store::StoreBackup;
/// # use nodeseal::{Identity, NodeDir, UnlockKey};
/// use nodeseal_raft::format::{LeaderId, Membership};
/// use nodeseal_raft::machine::{Application, restore_with};
///
/// # fn restore(old_key: UnlockKey, new_key: UnlockKey, empty: impl Application) -> nodeseal::Result<()> {
/// let backup = StoreBackup::open("m1.backup")?.unlock(&old_key)?;
/// let leader = LeaderId { term: 1, node: Some(7_u64) };
/// let alone = Membership { configs: vec![[7].into()], nodes: [(7, ())].into() };
/// let dir = NodeDir::new("/var/lib/m7", Identity::new("prod", "m7")?, |alert| eprintln!("{alert}"));
/// let create = |protector| Ok((dir.create(protector, &[])?, empty));
/// restore_with(backup, Some(&new_key), leader, alone, create)?;
/// # Ok(())
/// # }
/// ```
pub fn restore_with<N: NodeId, M: Data, A: Application>(
    mut backup: VerifiedBackup,
    new_key: Option<&UnlockKey>,
    leader: LeaderId<N>,
    membership: Membership<N, M>,
    create: impl FnOnce(Protector) -> io::Result<(Store, A)>,
) -> Result<(Store, A), Error> {
    let state = read_cluster::<N, M, A>(&mut backup, new_key)?;
    let off = LockRecord::off(0);
    let record = state.lock_record().map_or(&off, |record| record);
    let (store, mut application) = create(Protector::lock_record(record))
        .map_err(|error| error.downcast().unwrap_or_else(Error::Stream))?;
    if !state.is_followed_by(store.keyring()) {
        return Err(Misuse::State("create the keyring with the protector that is passed in").into());
    }
    store.keyring().manage_rows();
    if application.applied().map_err(Error::Stream)?.is_some() {
        return Err(Misuse::State("restoring a backup requires an empty application").into());
    }
    Replica::restore_as(&store, &state, |restored| {
        let (index, mut begun) = (restored.applied(), Change::new());
        begun.put_meta(with_keys::RESTORING, &[1]);
        if let Some(chosen) = backup.meta(encoding::RECORDED)?
            && store.meta(encoding::RECORDED).is_none()
        {
            begun.put_meta(encoding::RECORDED, chosen.expose());
        }
        store.apply(begun)?;
        fill::<N, M, A>(&mut application, &mut backup, index)?;
        let mut out = Counted { to: store.write_snapshot()?, len: 0 };
        let own = application.snapshot().map_err(Error::Stream)?;
        save::<A>(restored, own, &mut out).map_err(Error::Stream)?;
        let (snapshot, mut change) =
            found(&store, LogId { leader, index }, membership, (out.to, out.len))?;
        change.remove_meta(with_keys::RESTORING);
        Ok((snapshot, change))
    })?;
    Ok((store, application))
}

/// Returns the state for [`restore`] from the [backup of a survivor](crate::backup_alone) that has run a
/// [`Machine`](super::Machine). Every entry of its log is applied. `new_key` is as for [`restore_with`].
///
/// # Errors
///
/// Fails like [`restore_with`] before it calls `create`, and with [`Misuse::State`] for the backup of a
/// [`WithKeys`](super::WithKeys).
///
/// # Examples
///
/// ```
/// # use nodeseal::{UnlockKey, store::StoreBackup};
/// # fn read(old_key: UnlockKey, new_key: UnlockKey) -> nodeseal::Result<()> {
/// let backup = StoreBackup::open("m1.rescue")?.unlock(&old_key)?;
/// let state = nodeseal_raft::machine::state_in::<u64, ()>(backup, Some(&new_key))?;
/// # Ok(()) }
/// ```
pub fn state_in<N: NodeId, M: Data>(
    mut backup: VerifiedBackup,
    new_key: Option<&UnlockKey>,
) -> Result<Cluster, Error> {
    if backup.has_application()? {
        let why = "the backup has an application's state: restore it with `restore_with`";
        return Err(Misuse::State(why).into());
    }
    let (mut after, mut state) = (None, Cluster::default());
    if let Some((at, mut from)) = snapshot_in(&mut backup)? {
        let mut encoded = SecretBytes::new();
        encoded.resize(usize::try_from(from.limit()).map_err(stream)?);
        from.read_exact(encoded.expose_mut()).map_err(Error::Stream)?;
        (after, state) = (Some(at), Cluster::decode(encoded.expose())?);
    }
    let check = TypeCheck::unless(backup.ignores_changed_types());
    let command = |index, entry: &[u8]| {
        decode(command_in::<N, M, ClusterCommand>(index, entry, check)?.as_ref())
    };
    state.replay_backup(&mut backup, after, command, new_key)
}

fn decode(command: Option<&ClusterCommand>) -> Result<Option<Command>, Error> {
    let encoded = command.map(ClusterCommand::encoded).filter(|bytes| !bytes.is_empty());
    encoded.map(Command::decode).transpose()
}

fn read_cluster<N: NodeId, M: Data, A: Application>(
    backup: &mut VerifiedBackup,
    new_key: Option<&UnlockKey>,
) -> Result<Cluster, Error> {
    let (after, encoded) = match snapshot_in(backup)? {
        Some((at, from)) => (Some(at), cluster_part::<A>(from).map_err(Error::Stream)?),
        None => (None, None),
    };
    let state = encoded.map(|encoded| Cluster::decode(encoded.expose())).transpose()?;
    let check = TypeCheck::unless(backup.ignores_changed_types());
    let command = |index, entry: &[u8]| {
        let command = command_in::<N, M, A::Command>(index, entry, check)?;
        decode(command.as_ref().and_then(A::cluster_command))
    };
    state.unwrap_or_default().replay_backup(backup, after, command, new_key)
}

/// Brings an empty application to the end of the backup's log, and then to the index `last`.
fn fill<N: NodeId, M: Data, A: Application>(
    application: &mut A,
    backup: &mut VerifiedBackup,
    last: u64,
) -> Result<(), Error> {
    let (mut after, mut batch, mut bytes) = (None, Vec::new(), 0);
    if let Some((at, from)) = snapshot_in(backup)? {
        let loaded = parts::split(from).and_then(|(_, mut own)| application.load(&mut own, at));
        loaded.map_err(Error::Stream)?;
        after = Some(at);
    }
    let check = TypeCheck::unless(backup.ignores_changed_types());
    backup.entries(after, |nodeseal::seal::LogId { index, .. }, entry| {
        let own = command_in::<N, M, A::Command>(index, entry, check)?
            .filter(|it| A::cluster_command(it).is_none());
        batch.extend(own.map(|command| (index, command)));
        bytes += entry.len();
        if bytes >= BATCH {
            bytes = 0;
            application.apply(mem::take(&mut batch), index).map_err(Error::Stream)?;
        }
        Ok(())
    })?;
    application.apply(batch, last).map(drop).map_err(Error::Stream)
}

/// Returns the index of the backup's snapshot, and what the state machine wrote to it.
fn snapshot_in(backup: &mut VerifiedBackup) -> Result<Option<(u64, io::Take<impl Read>)>, Error> {
    let Some((at, header, from)) = backup.snapshot()? else { return Ok(None) };
    Ok(Some((at.index, from.take(snapshot::state_len(&header)?))))
}

fn command_in<N: NodeId, M: Data, D: Data>(
    index: u64,
    entry: &[u8],
    check: TypeCheck,
) -> Result<Option<D>, Error> {
    let payload = Entry::<N, M, D>::read(index, entry, check)?.payload;
    Ok(if let Payload::Normal(command) = payload { Some(command) } else { None })
}

/// Returns the first snapshot and the vote of a cluster whose log continues after `last`.
fn found<N: NodeId, M: Data>(
    store: &Store,
    last: LogId<N>,
    membership: Membership<N, M>,
    written: (SnapshotWriter, u64),
) -> Result<(Snapshot, Change), Error> {
    // A vote names a node, even where the ids of entries do not.
    let node = last.leader.node.clone().or_else(|| membership.nodes.keys().next().cloned());
    let vote = Some(Vote { leader: LeaderId { term: last.leader.term, node }, committed: false });
    let at = last.sealed().map_err(stream)?;
    let hard = HardState { vote, committed: Some(last.clone()), purged: Some(last.clone()) };
    let membership_at = Some(last.clone());
    let meta = SnapshotMeta { last: Some(last), membership_at, membership, id: String::new() };
    let mut change = Change::new();
    change.vote(&hard.encode()?);
    Ok((snapshot::finish(at, &meta.encode_as(Encoding::of(store)?)?, written)?, change))
}
