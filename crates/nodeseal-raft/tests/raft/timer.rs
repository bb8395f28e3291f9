//! The spawned maintenance over a long time.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_channel::mpsc::{UnboundedSender, unbounded};
use futures_channel::oneshot;
use futures_util::StreamExt;
use nodeseal::cluster::Request;
use nodeseal::fs::SimFs;
use nodeseal::seal::{Era, LogId};
use nodeseal::{Alert, Identity, NodeDir, Reason, Store, UnlockKey};
use nodeseal_raft::Log;
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome};
use nodeseal_raft::manager::{Consensus, Manager, Written};

/// An engine that never gets an entry from a leader. A minute takes 6 ms, and it counts the waits of that length.
#[derive(Clone, Default)]
struct Leaderless {
    minutes: Arc<AtomicU32>,
    panics: bool,
    /// Without it, a quarter of an hour never ends, however slow the machine is.
    has_quarters: bool,
    /// The leader that it has heard of, although its commands do not come back.
    leader: Option<&'static str>,
    /// The leader commits those commands.
    is_answered: bool,
}

impl Consensus for Leaderless {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        assert!(!self.panics, "a planted panic");
        let outcome = ClusterOutcome { index: 1, outcome: None };
        Ok(if self.is_answered { Written::Applied(outcome) } else { Written::Not })
    }

    fn leader(&self) -> Option<String> {
        self.leader.map(String::from)
    }

    fn members(&self) -> Option<(String, Vec<String>)> {
        Some(("this-node".into(), Vec::new()))
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        std::future::pending().await
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(false)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn sleep(&self, time: Duration) {
        if time > Duration::from_secs(60) && !self.has_quarters {
            return std::future::pending().await;
        }
        tokio::time::sleep(time / 10_000).await;
        self.minutes.fetch_add((time >= Duration::from_secs(60)).into(), Ordering::Relaxed);
    }
}

/// Returns the alerts of the first `minutes` waits.
async fn alerts(store: Store, engine: Leaderless, minutes: u32) -> Vec<Alert> {
    let (log, (alerts, inbox)) = (Log::<u64>::new(store).unwrap(), mpsc::channel());
    let mut manager =
        Manager::new(engine.clone(), AsyncReplica::open(&log, "/audit").await.unwrap());
    let me = Identity::new("prod", "m1").unwrap();
    let dir = NodeDir::new("/unused", me, move |alert| drop(alerts.send(alert)));
    let task = tokio::spawn(manager.maintenance(dir, async {}));
    while engine.minutes.load(Ordering::Relaxed) < minutes && !task.is_finished() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(manager);
    task.await.unwrap();
    Vec::from_iter(inbox)
}

#[tokio::test]
async fn no_leader_or_a_panic_is_an_alert_but_no_flood() {
    for panics in [false, true] {
        let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
        let alerts = alerts(store, Leaderless { panics, ..Leaderless::default() }, 12).await;
        assert!(matches!(alerts[..], [Alert::Maintenance(_)]), "{alerts:?}");
    }
}

/// An engine that commits nothing until `is_back`, and then leads like [`Stepped`]. A minute takes 6 ms.
#[derive(Clone)]
struct Returning {
    leader: Stepped,
    is_back: Arc<AtomicBool>,
}

impl Consensus for Returning {
    async fn write(&self, command: ClusterCommand) -> io::Result<Written> {
        match self.is_back.load(Ordering::SeqCst) {
            true => self.leader.write(command).await,
            false => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(true)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time / 10_000).await;
    }
}

#[tokio::test]
async fn a_failed_maintenance_is_a_problem_until_one_succeeds() {
    let at = nodeseal::keyring::Location::on(Arc::new(SimFs::new()), "/");
    let dir = NodeDir::new(at, Identity::new("prod", "m1").unwrap(), drop);
    let dir = dir.lock_policy(nodeseal::LockPolicy::Any);
    let keyring = dir.create(nodeseal::Protector::none(), &[]).unwrap().keyring().clone();
    let log = Log::<u64>::new(nodeseal_raft::open_log(&dir, keyring).await.unwrap()).unwrap();
    let replica = AsyncReplica::open(&log, "/audit").await.unwrap();
    assert!(!dir.health().is_ready(), "raft has not started");
    let leader = Stepped { replica: replica.clone(), index: Arc::default(), pauses: unbounded().0 };
    let engine = Returning { leader, is_back: Arc::default() };
    let mut manager = Manager::new(engine.clone(), replica);
    tokio::spawn(manager.maintenance(dir.clone(), async {}));
    for (round, has_failed) in [true, false, true].into_iter().enumerate() {
        engine.is_back.store(!has_failed, Ordering::SeqCst);
        let changed = async {
            let has = |kind| dir.health().to_string().contains(kind);
            while has("maintenance_failed") != has_failed || has("catching_up") != (round == 0) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), changed).await.unwrap();
        assert_eq!(dir.health().is_ready(), round > 0);
    }
}

#[tokio::test]
async fn each_reason_for_a_missing_answer_has_its_own_alert_which_names_a_known_leader() {
    let mut texts = std::collections::BTreeSet::new();
    let known = [(Some("far-node"), false), (Some("far-node"), true), (Some("this-node"), false)];
    for (leader, is_answered) in known.into_iter().chain([(None, false)]) {
        let engine = Leaderless { leader, is_answered, ..Leaderless::default() };
        let alerts = alerts(nodeseal_testkit::open(Arc::new(SimFs::new())), engine, 12).await;
        let text = alerts[0].to_string();
        assert_eq!(text.contains("far-node"), leader == Some("far-node"), "{text}");
        assert!(texts.insert(text));
    }
}

#[tokio::test]
async fn a_snapshot_that_holds_up_the_maintenance_is_an_alert() {
    let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
    let _unfinished = store.write_snapshot().unwrap().finish(LogId::new(1, Era::term(1)), &[]);
    let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
    let alerts = alerts(store, Leaderless { has_quarters: true, ..Leaderless::default() }, 5).await;
    let is_slow = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    assert!(matches!(&alerts[..], [Alert::Maintenance(it)] if is_slow(it)), "{alerts:?}");
}

/// A leader that applies each command at once, and never purges its log. The test ends the timer's pauses.
#[derive(Clone)]
struct Stepped {
    replica: AsyncReplica,
    index: Arc<AtomicU64>,
    pauses: UnboundedSender<(Duration, oneshot::Sender<()>)>,
}

impl Consensus for Stepped {
    async fn write(&self, command: ClusterCommand) -> io::Result<Written> {
        let index = self.index.fetch_add(1, Ordering::SeqCst) + 1;
        Ok(Written::Applied(self.replica.apply(vec![(index, command)]).await?.remove(0)))
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(true)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn sleep(&self, time: Duration) {
        match time.as_secs() {
            0 => tokio::task::yield_now().await,
            60.. => std::future::pending().await,
            _ => {
                let (end, ended) = oneshot::channel();
                self.pauses.unbounded_send((time, end)).unwrap();
                let _ = ended.await;
            }
        }
    }
}

#[tokio::test]
async fn each_key_change_is_followed_at_once_and_only_leftovers_slow_the_timer_down() {
    let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
    let (keyring, log) = (store.keyring().clone(), Log::<u64>::new(store).unwrap());
    let (replica, (sender, mut pauses)) = (AsyncReplica::open(&log, "/audit").await, unbounded());
    let engine = Stepped { replica: replica.unwrap(), index: Arc::default(), pauses: sender };
    let mut manager = Manager::new(engine.clone(), engine.replica.clone());
    let dir = NodeDir::new("/unused", keyring.identity().clone(), drop);
    let task = tokio::spawn(manager.maintenance(dir, async {}));
    let mut pause = Some(pauses.next().await.unwrap());
    let mut pass = async || {
        let (time, end) = pause.take().unwrap();
        end.send(()).unwrap();
        pause = pauses.next().await;
        time.as_secs()
    };
    for change in 0..12 {
        if change < 8 {
            let record = keyring.lock_record().with_key(&UnlockKey::generate().unwrap()).unwrap();
            let command = ClusterCommand::new("alice", Request::set_lock(record)).unwrap();
            engine.write(command).await.unwrap();
        } else {
            let _ = keyring.rotate_dek(Reason::Requested).unwrap();
        }
        assert_eq!(keyring.status().deks.len(), 2);
        assert_eq!((pass().await, keyring.status().deks.len()), (1, 1), "change {change}");
    }
    let (before, mut seconds) = (engine.index.load(Ordering::SeqCst), 0);
    while seconds < 120 {
        seconds += pass().await;
    }
    // The old entries are still there.
    assert!((4..12).contains(&(engine.index.load(Ordering::SeqCst) - before)));
    task.abort();
}
