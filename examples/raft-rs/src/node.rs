//! A node that runs raft, the sealed store and the cluster's state machine on its own thread.

mod keys;

use std::collections::HashMap;
use std::error::Error as StdError;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nodeseal::Store;
use nodeseal::cluster::{Cluster, Command, Engine, Outcome, Refusal, Replica, Request};
use nodeseal::store::Change;
use nodeseal::time::Time;
use raft::eraftpb::{ConfChange, ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};
use slog::{Drain as _, Level, Logger};

use crate::storage::{SealedStorage, decode};
pub use keys::Keys;

/// raft's tick interval. A follower that hears nothing for 10 to 20 ticks starts an election.
const TICK: Duration = Duration::from_millis(20);
/// The timeout for requests.
const PATIENCE: Duration = Duration::from_secs(2);
/// The number of entries between snapshots. Use a larger value in production.
const COMPACT_AFTER: u64 = 100;

/// The error that stopped a node.
pub type Failed = Box<dyn StdError + Send + Sync>;

/// The reason a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unanswered {
    /// Nothing was proposed: the request fails [`Command::check`] or [`Replica::check_request`].
    Refused(Refusal),
    /// Nothing was proposed: this node is not the leader. Contains the leader, if known.
    NotLeader(Option<u64>),
    /// The node stopped, or the majority did not answer in time. The proposal may still take effect.
    Unknown,
}

/// A running node. Dropping it stops the node and releases its store.
#[derive(Debug)]
pub struct Node {
    keys: Arc<Keys>,
    thread: Option<JoinHandle<Result<(), Failed>>>,
    /// The thread that maintains the keys, and the sender whose drop ends it.
    keeper: Option<(JoinHandle<()>, Sender<()>)>,
}

/// A handle to a node, which may outlive it. Clones refer to the same node.
#[derive(Debug, Clone)]
pub struct Handle(Sender<Input>);

#[derive(Debug)]
enum Input {
    Message(Message),
    Propose { command: Command, forwards: bool, answer: Sender<Proposed> },
    Read(Sender<Cluster>),
    Stop,
}

/// The members as of the last applied entry.
#[derive(Debug, Clone)]
struct Members(Arc<Mutex<ConfState>>);

impl Members {
    fn lock(&self) -> MutexGuard<'_, ConfState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The outcome of a proposal, and the state right after it.
type Proposed = Result<(Outcome, Cluster), Unanswered>;

impl Node {
    /// Starts or restarts a node from its store.
    ///
    /// `voters` are the cluster's first members, also for a node that joins later. `audit` is the path of the node's
    /// audit file. `send` takes each message to the node [`Message::to`]; it may drop messages but must not block.
    ///
    /// # Errors
    ///
    /// Returns an error if the store, the audit file or raft fails.
    pub fn start(
        id: u64,
        voters: &[u64],
        store: Store,
        audit: &Path,
        logger: &Logger,
        send: impl FnMut(Message) + Send + 'static,
    ) -> Result<Self, Failed> {
        let replica = Arc::new(Replica::for_store(&store, audit)?);
        let storage = SealedStorage::new(store.clone(), voters)?;
        let leads = Arc::new(AtomicBool::new(false));
        let mut applied = 0;
        if let Some((at, state)) = storage.load()? {
            replica.install(state.expose())?;
            applied = at.index;
        }
        let config = Config {
            id,
            applied,
            election_tick: 10,
            heartbeat_tick: 2,
            max_size_per_msg: 1 << 20,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        // Below this level, raft logs whole entries, which hold the cluster's keys.
        let quiet = Logger::root(logger.clone().filter_level(Level::Info).fuse(), slog::o!());
        let members = Members(Arc::new(Mutex::new(storage.members()?)));
        let running = Running {
            members: members.clone(),
            raft: RawNode::new(&config, storage.clone(), &quiet)?,
            storage,
            store: store.clone(),
            replica: Arc::clone(&replica),
            leads: Arc::clone(&leads),
            applied,
            compacted: applied,
            members_changed: false,
            proposals: HashMap::new(),
            reads: Vec::new(),
            questions: Vec::new(),
            logger: logger.clone(),
            send: Box::new(send),
        };
        let (input, inbox) = channel();
        let thread = std::thread::Builder::new().name(format!("raft {id}"));
        let log = logger.clone();
        let thread = thread.spawn(move || {
            let ended = running.run(&inbox);
            ended.inspect_err(|error| slog::crit!(log, "the node stopped"; "error" => %error))
        })?;
        let (handle, turn) = (Handle(input), Mutex::new(()));
        let keys = Keys { replica, store, handle, leads, members, turn };
        let mut node = Self { keys: Arc::new(keys), thread: Some(thread), keeper: None };
        let (keys, log, (stop, stopped)) = (Arc::clone(&node.keys), logger.clone(), channel());
        let keeper = std::thread::Builder::new().name(format!("keys {id}"));
        node.keeper = Some((keeper.spawn(move || keys.keep(&stopped, &log))?, stop));
        Ok(node)
    }

    /// Returns the node's keys, to change them and to ask what the operator has to do.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Returns a handle for other threads.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.keys.handle.clone()
    }

    /// Returns the node's copy of the cluster, which may be stale. Use [`Handle::read`] for the current state.
    #[must_use]
    pub fn replica(&self) -> &Replica<Engine> {
        &self.keys.replica
    }

    /// Stops the node.
    ///
    /// # Errors
    ///
    /// Returns the error that stopped the node earlier, if any.
    pub fn stop(mut self) -> Result<(), Failed> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Failed> {
        let _ = self.keys.handle.0.send(Input::Stop);
        if let Some((keeper, stop)) = self.keeper.take() {
            drop(stop);
            keeper.join().map_err(|_| "the maintenance panicked")?;
        }
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(ended) => {
                ended.map_err(|_| "the node panicked, as raft does without its storage")?
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

impl Handle {
    /// Delivers a message from another node.
    pub fn deliver(&self, message: Message) {
        // A stopped node ignores messages.
        let _ = self.0.send(Input::Message(message));
    }

    /// Proposes a request, and waits until the node has applied it. Also returns the state right after it. `by`
    /// names the requester.
    ///
    /// # Errors
    ///
    /// [`Unanswered`]. A request that the cluster refuses is not an error ([`Outcome::result`]).
    pub fn propose(&self, by: &str, request: Request) -> Proposed {
        self.submit(by, request, false)
    }

    /// If `forwards` is `true`, a follower sends the request to the leader. The network may repeat that.
    fn submit(&self, by: &str, request: Request, forwards: bool) -> Proposed {
        let command = Command::new(Time::now(), by, request);
        command.check().map_err(Unanswered::Refused)?;
        self.ask(|answer| Input::Propose { command, forwards, answer })?
    }

    /// Returns a state with everything that any node had acknowledged before this call. Followers can answer too: the
    /// leader first asks a majority whether it still leads.
    ///
    /// # Errors
    ///
    /// [`Unanswered::Unknown`] if the node does not reach a leader and a majority.
    pub fn read(&self) -> Result<Cluster, Unanswered> {
        self.ask(Input::Read)
    }

    fn ask<T>(&self, input: impl FnOnce(Sender<T>) -> Input) -> Result<T, Unanswered> {
        let (answer, answered) = channel();
        self.0.send(input(answer)).map_err(|_| Unanswered::Unknown)?;
        // The node drops requests that time out.
        answered.recv().map_err(|_| Unanswered::Unknown)
    }
}

/// A proposal that awaits its entry.
struct Proposal {
    answer: Sender<Proposed>,
    until: Instant,
}

/// A leadership check, shared by all reads that arrived together.
struct Question {
    context: Vec<u8>,
    /// The entry that has to be applied first, once it is known.
    index: Option<u64>,
    reads: Vec<Sender<Cluster>>,
    asked: Instant,
    until: Instant,
}

struct Running {
    raft: RawNode<SealedStorage>,
    storage: SealedStorage,
    store: Store,
    replica: Arc<Replica<Engine>>,
    leads: Arc<AtomicBool>,
    members: Members,
    applied: u64,
    /// The last entry that the snapshot covers.
    compacted: u64,
    /// `true` if the snapshot's membership is outdated, in which case a new member cannot use it.
    members_changed: bool,
    /// The pending proposals, by the random context of their entries.
    proposals: HashMap<Vec<u8>, Proposal>,
    /// The reads that are not part of a leadership check yet.
    reads: Vec<Sender<Cluster>>,
    questions: Vec<Question>,
    logger: Logger,
    send: Box<dyn FnMut(Message) + Send>,
}

impl Running {
    fn run(mut self, inbox: &Receiver<Input>) -> Result<(), Failed> {
        let mut tick = Instant::now() + TICK;
        loop {
            let first = match inbox.recv_timeout(tick.saturating_duration_since(Instant::now())) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            // All input that arrived in the meantime shares one fsync.
            for input in first.into_iter().chain(inbox.try_iter()) {
                match input {
                    Input::Message(message) => self.step(message),
                    Input::Propose { command, forwards, answer } => {
                        self.propose(&command, forwards, answer)?
                    }
                    Input::Read(answer) => self.reads.push(answer),
                    Input::Stop => return Ok(()),
                }
            }
            let now = Instant::now();
            if now >= tick {
                tick = now + TICK;
                self.raft.tick();
                self.keep_asking(now);
            }
            self.ask_majority();
            while self.raft.has_ready() {
                self.advance()?;
            }
            self.leads.store(self.raft.raft.state == StateRole::Leader, Ordering::Relaxed);
            self.compact_if_due()?;
        }
    }

    fn step(&mut self, message: Message) {
        // Every node would stop at a committed command that it cannot decode, and at each start again.
        let proposed = message.get_msg_type() == MessageType::MsgPropose;
        if proposed && !message.entries.iter().all(can_apply) {
            slog::warn!(self.logger, "a command was ignored"; "from" => message.from);
            return;
        }
        if let Err(error) = self.raft.step(message) {
            slog::debug!(self.logger, "a message was ignored"; "error" => %error);
        }
    }

    fn propose(
        &mut self,
        command: &Command,
        forwards: bool,
        answer: Sender<Proposed>,
    ) -> Result<(), Failed> {
        let raft = &self.raft.raft;
        let leader = Some(raft.leader_id).filter(|id| *id != raft::INVALID_ID);
        let may_propose = forwards || raft.state == StateRole::Leader;
        let (context, bytes) = (rand::random::<[u8; 16]>().to_vec(), command.encode());
        if let Err(refusal) = self.replica.check_request(&self.store, &command.request)? {
            let _ = answer.send(Err(Unanswered::Refused(refusal.into())));
        } else if may_propose && self.raft.propose(context.clone(), bytes.expose().to_vec()).is_ok()
        {
            self.proposals.insert(context, Proposal { answer, until: Instant::now() + PATIENCE });
        } else {
            let _ = answer.send(Err(Unanswered::NotLeader(leader)));
        }
        Ok(())
    }

    fn ask_majority(&mut self) {
        if !self.reads.is_empty() {
            // This must be unique even across restarts, or late replies to earlier reads would count for these.
            let context = rand::random::<[u8; 16]>().to_vec();
            self.raft.read_index(context.clone());
            let (reads, asked) = (std::mem::take(&mut self.reads), Instant::now());
            let until = asked + PATIENCE;
            self.questions.push(Question { context, index: None, reads, asked, until });
        }
    }

    /// Drops requests that nobody waits for any more, and repeats questions that may be lost: raft drops them while
    /// nobody leads.
    fn keep_asking(&mut self, now: Instant) {
        self.proposals.retain(|_, proposal| proposal.until > now);
        self.questions.retain(|question| question.until > now);
        for question in &mut self.questions {
            if question.index.is_none() && question.asked + 10 * TICK <= now {
                question.asked = now;
                self.raft.read_index(question.context.clone());
            }
        }
    }

    /// Processes raft's pending work in a safe order.
    fn advance(&mut self) -> Result<(), Failed> {
        let mut ready = self.raft.ready();
        // A leader may send entries while it is still writing them.
        let mut snapshots = self.send(ready.take_messages());
        self.storage.save(&ready)?;
        // These messages acknowledge durable state.
        snapshots.extend(self.send(ready.take_persisted_messages()));
        self.install(&ready)?;
        for state in ready.take_read_states() {
            let mut questions = self.questions.iter_mut();
            if let Some(question) = questions.find(|own| own.context == state.request_ctx) {
                question.index = Some(state.index);
            }
        }
        self.apply(ready.take_committed_entries())?;
        let mut light = self.raft.advance(ready);
        snapshots.extend(self.send(light.take_messages()));
        self.apply(light.take_committed_entries())?;
        self.raft.advance_apply();
        for to in snapshots {
            // The network does not report whether it arrived. If not, the next append fails and raft resends it.
            self.raft.report_snapshot(to, SnapshotStatus::Finish);
        }
        Ok(())
    }

    /// Sends messages, and returns the nodes that were sent a snapshot.
    fn send(&mut self, messages: Vec<Message>) -> Vec<u64> {
        let snapshots = messages.iter().filter(|m| m.get_msg_type() == MessageType::MsgSnapshot);
        let snapshots = snapshots.map(|message| message.to).collect();
        messages.into_iter().for_each(&mut self.send);
        snapshots
    }

    /// Loads the state from a received snapshot, which is already stored.
    fn install(&mut self, ready: &Ready) -> Result<(), Failed> {
        let snapshot = ready.snapshot();
        if snapshot.is_empty() {
            return Ok(());
        }
        self.replica.install(&snapshot.data)?;
        let meta = snapshot.get_metadata();
        *self.members.lock() = meta.get_conf_state().clone();
        (self.applied, self.compacted) = (meta.index, meta.index);
        self.members_changed = false;
        // The snapshot may cover any of them.
        self.proposals.clear();
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Failed> {
        let normal = || entries.iter().filter(|it| it.get_entry_type() == EntryType::EntryNormal);
        self.replica.apply_committed(normal().map(|it| (it.index, &*it.data)), |outcome| {
            let entry = normal().find(|entry| entry.index == outcome.index);
            if let Some(proposal) = entry.and_then(|entry| self.proposals.remove(&*entry.context)) {
                let _ = proposal.answer.send(Ok((outcome, self.replica.view())));
            }
        })?;
        for entry in entries {
            match entry.get_entry_type() {
                EntryType::EntryNormal => {}
                EntryType::EntryConfChange => {
                    let change: ConfChange = decode(&entry.data)?;
                    *self.members.lock() = self.raft.apply_conf_change(&change)?;
                }
                EntryType::EntryConfChangeV2 => {
                    let change: ConfChangeV2 = decode(&entry.data)?;
                    *self.members.lock() = self.raft.apply_conf_change(&change)?;
                }
            }
            self.members_changed |= entry.get_entry_type() != EntryType::EntryNormal;
            self.applied = entry.index;
        }
        let applied = self.applied;
        let can_tell = |question: &mut Question| question.index.is_some_and(|at| at <= applied);
        for read in self.questions.extract_if(.., can_tell).flat_map(|question| question.reads) {
            let _ = read.send(self.replica.view());
        }
        Ok(())
    }

    /// Replaces old entries with a snapshot. The node does nothing else meanwhile: write a large state on another
    /// thread.
    fn compact_if_due(&mut self) -> Result<(), Failed> {
        let has_old_keys = self.replica.wants_snapshot(&self.store);
        let after = if has_old_keys || self.members_changed { 1 } else { COMPACT_AFTER };
        if self.applied - self.compacted >= after {
            let mut change = Change::new();
            self.replica.note_audit(&self.store, &mut change);
            let (state, members) = (self.replica.view().encode(), self.members.lock().clone());
            self.storage.compact(self.applied, state.expose(), &members, change)?;
            (self.compacted, self.members_changed) = (self.applied, false);
        }
        if let Some(covered) = self.store.snapshot_at().filter(|_| has_old_keys) {
            let mut change = Change::new();
            change.purge(covered);
            self.store.apply(change)?;
        }
        Ok(())
    }
}

/// Returns `true` if [`Replica::apply_committed`] accepts an entry that another node proposes. If you add commands of
/// your own, accept them here too, or writes through followers are dropped.
fn can_apply(entry: &Entry) -> bool {
    let command = || Command::decode(&entry.data).is_ok_and(|command| command.check().is_ok());
    entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() || command()
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::NotLeader(Some(id)) => write!(f, "node {id} leads"),
            Self::NotLeader(None) => f.write_str("no node is known to lead"),
            Self::Unknown => f.write_str("the majority did not answer in time"),
        }
    }
}

impl StdError for Unanswered {}
