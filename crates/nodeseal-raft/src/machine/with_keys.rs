//! An application's state machine, with the cluster's keys beside it.

use core::any::TypeId;
use core::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal::cluster::{Engine, Replica};
use nodeseal::keyring::{HeldRowKeys, RowKeys};
use nodeseal::secret::SecretBytes;
use nodeseal::store::Change;
use nodeseal::time::Time;

mod rebuild;

use super::both_parts::{check, cluster_part, save};
use super::{
    Application, AsyncReplica, ClusterCommand, Machine, Reply, SavedRows, SnapshotBuilder,
    last_index,
};
use crate::format::{Encoding, Entry, LeaderId, LogId, Payload, SnapshotMeta};
use crate::guard::Commands;
use crate::{Data, Log, NodeId, Snapshot, Transfer};
use rebuild::{PutOff, prepare_row_key};

/// The name in a store's metadata that marks an unfinished restore.
pub(super) const RESTORING: &str = "application-restoring";

/// An [`Application`] and the cluster's keys as one state machine, for any engine. The openraft adapters have a type of
/// this name that implements openraft's trait with it.
///
/// Neither part skips an entry or applies one twice. Snapshots and backups hold both. After an error of `apply` or
/// `install`, the engine must stop.
///
/// # Examples
///
/// ```
/// use nodeseal_raft::Log;
/// use nodeseal_raft::machine::{Application, WithKeys};
/// use nodeseal_raft::manager::{Consensus, Manager};
///
/// # async fn start(store: nodeseal::Store, rows: impl Application, engine: impl Consensus) -> std::io::Result<()> {
/// let log = Log::<u64>::new(store)?;
/// let mut machine = WithKeys::<_, (), _>::start(&log, "audit.log", rows).await?;
/// let manager = Manager::new(engine, machine.replica().clone());
///
/// // Whenever the engine has committed more:
/// # let committed = 0;
/// let next = machine.covers().last.as_ref().map_or(0, |last| last.index + 1);
/// let replies = machine.apply(log.read(next..=committed).await?).await?;
/// # Ok(())
/// # }
/// ```
pub struct WithKeys<N, M, A> {
    keys: Machine<N, M>,
    /// A call that fails or is dropped does not put it back, because the two parts may differ then. The lock only makes
    /// the type `Sync`.
    application: Option<Mutex<A>>,
    /// The keys from before a rebuild, for the reads that began then. They last until the cluster's next entry.
    row_keys: Option<HeldRowKeys>,
    /// Why the last rebuild was put off.
    put_off: Option<PutOff>,
}

/// The application's commands, each with its index.
type Own<A> = Vec<(u64, <A as Application>::Command)>;

impl<N: NodeId, M: Data + Clone, A: Application> WithKeys<N, M, A> {
    /// Brings both parts to the same entry: that of the store's snapshot, or the application's if it is further. The
    /// engine continues after [`WithKeys::covers`]. `audit` is the path of the node's audit file.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` after an interrupted restore, if the application's state is ahead of the log, if the
    /// log's snapshots are [elsewhere](crate::Settings::snapshots_elsewhere), or if its [`Encoding`] cannot
    /// hold the command's variant for the cluster.
    /// Otherwise fails like [`Machine::start`] and the application.
    pub async fn start(
        log: &Log<N>,
        audit: impl Into<PathBuf>,
        mut application: A,
    ) -> io::Result<Self> {
        if A::cluster_command(&ClusterCommand::default().into()).is_none() {
            return Err(invalid(
                "`Application::cluster_command` must return what `From` has wrapped",
            ));
        }
        Self::check_variant(A::ENCODING.unwrap_or(Encoding::of(log.threads.store())?))?;
        if log.threads.store().meta(RESTORING).is_some() {
            return Err(invalid(
                "the restore was interrupted: remove this node's files, and repeat it",
            ));
        }
        // Now, because the application may take long before the replica opens.
        log.threads.store().keyring().expect_replica();
        log.threads.store().keyring().manage_rows();
        log.threads.wait_for_row_keys();
        log.check_types::<M, A::Command>().await?;
        // `apply` knows only of this log's own appends.
        log.threads.sync_written().await?;
        let snapshot = log.snapshots().current().await?;
        let (covered, ends) =
            (snapshot.as_ref().and_then(|it| last_index(&it.meta)), log.ends().await?);
        if !log.settings.snapshots_here || ends.purged.map(|id| id.index) > covered {
            return Err(invalid(
                "the log's snapshots are not in its store: build one through `Snapshots` with the \
                 previous version, and do not set `Settings::snapshots_elsewhere`",
            ));
        }
        let asked = log.threads.run(move |_| application.applied().map(|it| (application, it)));
        let (application, applied) = asked.await??;
        if applied > covered.max(ends.last.map(|id| id.index)) {
            return Err(invalid(
                "the application's state is ahead of the log, which has lost entries or is another \
                 node's: move the application's files aside, and the next start rebuilds them",
            ));
        }
        if let Some(encoding) = A::ENCODING {
            log.threads.run(move |store| encoding.record(store)).await??;
        }
        let commands = Commands {
            id: TypeId::of::<A::Command>(),
            keys_of: |it| it.downcast_ref().and_then(A::cluster_command),
        };
        let replica =
            AsyncReplica::open_as(log.threads.clone(), audit.into(), Some(commands)).await?;
        let application = Some(Mutex::new(application));
        let mut machine =
            Self { keys: Machine::empty(replica), application, row_keys: None, put_off: None };
        if let Some(snapshot) = snapshot {
            machine.load(snapshot, applied < covered).await?;
            // This fails if the snapshot has a replica's state that was not found, before a new one can replace it.
            let next = covered.map_or(0, |last| last.saturating_add(1));
            machine.replica().apply(vec![(next, ClusterCommand::default())]).await?;
        }
        // Backups and other nodes rely on the snapshot, and nothing has shown that one from before the wrapper loads.
        let is_unproven =
            covered.is_some() && applied >= covered && machine.replica().view().applied() == 0;
        // The application got these entries only once they were committed and durable here.
        while let Some(last) = applied.filter(|_| last_index(machine.covers()) < applied) {
            let next = last_index(machine.covers()).map_or(0, |last| last + 1);
            let limit = Some(log.settings.read_limit);
            let gap = log.entries(next, last.saturating_add(1), limit).await?;
            if gap.is_empty() {
                return Err(invalid("the log lacks entries that the application has applied"));
            }
            let (keys, _) = machine.divide(gap)?;
            machine.keys.apply(keys).await?;
        }
        if is_unproven {
            machine.snapshot_builder().await.build().await?;
        }
        Ok(machine)
    }

    /// Fails if the cluster's variant does not read back. Otherwise the first maintenance would stop one leader after another.
    fn check_variant(encoding: Encoding) -> io::Result<()> {
        let id = LogId::<N> { leader: LeaderId { term: 0, node: None }, index: 0 };
        let payload = Payload::<N, M, A::Command>::Normal(ClusterCommand::default().into());
        match (Entry { id, payload })
            .round_trip(encoding, &mut SecretBytes::new())
            .map(|it| it.payload)
        {
            Ok(Payload::Normal(command)) if A::cluster_command(&command).is_some() => Ok(()),
            _ => Err(invalid(
                "the command's variant for a `ClusterCommand` does not read back in the log's encoding: \
                 with postcard, remove serde's `tag`, `untagged` and `flatten` from the command, or choose \
                 `Encoding::Json`; with JSON, give the variant a named field, as in \
                 `Keys { keys: ClusterCommand }`",
            )),
        }
    }

    /// Returns the cluster's replica, for a [`Manager`](crate::manager::Manager) and for the store's snapshots.
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        self.keys.replica()
    }

    /// Returns the last entry that was applied, and the last membership.
    #[must_use]
    pub const fn covers(&self) -> &SnapshotMeta<N, M> {
        self.keys.covers()
    }

    /// Declares that every leader's first entry is blank. See [`Machine::expect_blank_first_entries`].
    pub const fn expect_blank_first_entries(&mut self) {
        self.keys.expect_blank_first_entries();
    }

    /// Applies the next committed entries, which must be in this node's log, and returns one reply for each.
    ///
    /// It first waits until they are durable. If all are the application's commands, it does not sync
    /// [the commit mark](Log::save_committed), so after a power cut a state in memory may lag until the next election.
    ///
    /// After a leak, it also rebuilds the rows of an application that uses [`RowKeys`](nodeseal::keyring::RowKeys).
    /// That takes one `save` and one `load`, and replaces the store's snapshot.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` if an entry is left out or repeated, and like [`Machine::apply`] and the application.
    /// Rather than let rows be sealed under a leaked key, it also fails if the key file cannot follow a leak, as when
    /// another store of the keyring is closed.
    pub async fn apply(
        &mut self,
        mut entries: Vec<Entry<N, M, A::Command>>,
    ) -> io::Result<Vec<Reply<A::Reply>>> {
        let has_rows = self.replica().store().keyring().has_row_keys();
        let is_clusters = |entry: &Entry<N, M, A::Command>| matches!(&entry.payload, Payload::Normal(it) if A::cluster_command(it).is_some());
        let Some(at) = has_rows.then(|| entries.iter().rposition(is_clusters)).flatten() else {
            return Ok(self.apply_together(entries, false).await?.0);
        };
        let rest = entries.split_off(at + 1);
        // Boxed, because it is rare and large.
        let mut replies = Box::pin(self.apply_and_rebuild(entries)).await?;
        replies.extend(self.apply_together(rest, false).await?.0);
        Ok(replies)
    }

    /// Also returns `true` if it `may_rebuild` and a rebuild is due. The last entry is then the cluster's, and the
    /// application has not been told of it.
    async fn apply_together(
        &mut self,
        entries: Vec<Entry<N, M, A::Command>>,
        may_rebuild: bool,
    ) -> io::Result<(Vec<Reply<A::Reply>>, bool)> {
        let Some(last) = entries.last().map(|it| it.id.index) else {
            return Ok(Default::default());
        };
        let ((keys, own), mut application) = (self.divide(entries)?, self.take()?);
        // Neither the audit file nor the application's state may be ahead of the log after a power cut.
        let threads = &self.replica().threads;
        if own.len() == keys.len() {
            threads.await_appends(last).await?;
        } else {
            // With the commit mark, so that a restart shows the cluster's state without an election.
            threads.sync_written().await?;
        }
        let indices: Vec<u64> = own.iter().map(|(index, _)| *index).collect();
        let shortages = Arc::clone(threads.shortages());
        let (store, put_off) = (threads.store().clone(), self.put_off);
        let apply = move |replica: &Replica<Engine>| {
            if may_rebuild || !own.is_empty() {
                prepare_row_key((replica, &store, &shortages), !own.is_empty())?;
            }
            let is_due = may_rebuild && rebuild::is_due(&store, &shortages, put_off);
            let replies = match (is_due, own.last()) {
                (false, _) => application.apply(own, last)?,
                (true, Some(&(index, _))) => application.apply(own, index)?,
                (true, None) => Vec::new(),
            };
            io::Result::Ok((application, replies, is_due))
        };
        let (outcomes, applied) = self.keys.apply_then(keys, apply).await?;
        let (application, replies, is_due) = applied?;
        if replies.len() != indices.len() {
            return Err(invalid("`Application::apply` must return one reply for each command"));
        }
        self.application = Some(Mutex::new(application));
        let mut replies = indices.into_iter().zip(replies).peekable();
        let merged = outcomes.into_iter().map(|outcome| {
            let own = replies.next_if(|(index, _)| *index == outcome.index);
            own.map_or(Reply::Cluster(outcome), |(_, reply)| Reply::Own(reply))
        });
        Ok((merged.collect(), is_due))
    }

    /// Returns every entry for the cluster, and the application's commands.
    #[allow(clippy::type_complexity, reason = "a pair of two lists")]
    fn divide(
        &self,
        entries: Vec<Entry<N, M, A::Command>>,
    ) -> io::Result<(Vec<Entry<N, M, ClusterCommand>>, Own<A>)> {
        let (mut keys, mut own, mut last) = (Vec::new(), Vec::new(), last_index(self.covers()));
        for Entry { id, payload } in entries {
            // An engine's log begins at 0 or at 1.
            if last.map_or(id.index > 1, |last| last.checked_add(1) != Some(id.index)) {
                return Err(invalid("the engine has left out or repeated an entry"));
            }
            last = Some(id.index);
            let payload = match payload {
                Payload::Blank => Payload::Blank,
                Payload::Membership(members) => Payload::Membership(members),
                Payload::Normal(command) => {
                    Payload::Normal(A::cluster_command(&command).cloned().unwrap_or_else(|| {
                        own.push((id.index, command));
                        ClusterCommand::default()
                    }))
                }
            };
            keys.push(Entry { id, payload });
        }
        Ok((keys, own))
    }

    /// Captures both parts for building a snapshot. The build reports it if that has failed.
    pub async fn snapshot_builder(&mut self) -> SnapshotBuilder<N, M> {
        let (own, cluster) = (self.capture().await, self.replica().view());
        let keyring = self.replica().store().keyring();
        // A rebuild may overtake this snapshot.
        let (held, has_row_keys) = (keyring.hold_row_keys(), keyring.has_row_keys());
        let mut builder = self.keys.builder_of(Box::new(move |to| {
            let (_held, (earlier, own)) = (held, own?);
            let (opened, written) = RowKeys::measure(|| save::<A>(&cluster, own, to));
            let saved = SavedRows::after(written?, earlier + opened);
            let tells = has_row_keys || saved == SavedRows::Opened;
            Ok(if tells { saved.record() } else { Change::new() })
        }));
        // Two snapshots of one state can differ, as those of a hash map do.
        builder.covers.id = Time::now().nanos().to_string();
        builder
    }

    /// Also returns the bytes of the rows that the application has opened for it.
    async fn capture(&mut self) -> io::Result<(u64, A::Snapshot)> {
        let mut application = self.take()?;
        let captured = self.replica().threads.run(move |_| {
            let (opened, own) = RowKeys::measure(|| application.snapshot());
            (own.map(|own| (opened, own)), application)
        });
        let (own, application) = captured.await?;
        self.application = Some(Mutex::new(application));
        own
    }

    /// Installs a received snapshot and loads both parts. One whose cluster's part is invalid replaces nothing.
    ///
    /// # Errors
    ///
    /// Fails like [`Machine::install`] and [`Application::load`], which the next start then repeats.
    pub async fn install(&mut self, meta: &SnapshotMeta<N, M>, data: Transfer) -> io::Result<()> {
        let applied = self.replica().view().applied();
        let needs_keys = applied != 0 && last_index(meta) >= Some(applied);
        let check = if needs_keys { check::<A, true> } else { check::<A, false> };
        match self.keys.store_received(meta, data, check).await? {
            Some(installed) => self.load(installed, true).await,
            None => Ok(()),
        }
    }

    async fn load(&mut self, snapshot: Snapshot<N, M>, both: bool) -> io::Result<()> {
        let Some(last) = last_index(&snapshot.meta) else { return Ok(()) };
        let mut application = self.take()?;
        // The keys come first, or rows from after a change of the unlock key would be sealed under the key from before
        // it.
        let (cluster, data) = snapshot.data.peek(|from| cluster_part::<A>(from)).await?;
        if let Some(cluster) = cluster {
            self.replica().install(cluster).await?;
        }
        if both {
            application = self.load_own(application, data, last).await?;
        }
        (self.keys.covers, self.application) = (snapshot.meta, Some(Mutex::new(application)));
        Ok(())
    }

    fn take(&mut self) -> io::Result<A> {
        let failed = || io::Error::other("the state machine has failed before: restart the node");
        let application = self.application.take().ok_or_else(failed)?;
        Ok(application.into_inner().unwrap_or_else(PoisonError::into_inner))
    }
}

fn invalid(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

impl<N: fmt::Debug, M: fmt::Debug, A> fmt::Debug for WithKeys<N, M, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WithKeys").field("keys", &self.keys).finish_non_exhaustive()
    }
}
