//! The life of the process that is searched: it seals, opens, unlocks, rotates, delivers, backs up and asks its peers.

use std::io::{Cursor, Write};
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::audit::Sink;
use crate::audit_file::{AuditKey, FileSink};
use crate::cluster::{Backup, Labels, NewSecret, Replica, Request, TaskState};
use crate::crypto::random;
use crate::delivery::{Assigned, Deliveries};
use crate::grant::{NodeKey, NodeProgress, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::key::{Costs, Identity, Passphrase, RecoveryKey, UnlockKey};
use crate::keyring::{Keyring, LockPolicy, LockedKeyring, Opened, Order, Protector, Way, WayError};
use crate::peers::{self, Holder, Link, Peer, Standing};
use crate::seal::{Era, LogId, RECORD_OVERHEAD};
use crate::secret::{GuardedBytes, SecretBytes};
use crate::store::{Options, Store};

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn random_bytes(len: usize) -> GuardedBytes {
    let mut bytes = SecretBytes::new();
    bytes.resize(len);
    random::fill(bytes.expose_mut()).unwrap();
    super::note(bytes.expose());
    bytes.into()
}

fn locked(dir: &Path) -> LockedKeyring {
    match Keyring::open(dir, &me(), LockPolicy::Locked).unwrap() {
        Opened::Locked(locked) => locked,
        Opened::Unlocked(_) => panic!("not locked"),
    }
}

fn seal_and_open(keyring: &Keyring, payload: &[u8]) {
    let space = keyring.keyspace("other").unwrap();
    let (log, cells, streams) = (space.log(), space.cells(), space.streams());
    let id = |index| LogId::new(index, Era::term(1));
    let mut record = SecretBytes::new();
    record.resize(RECORD_OVERHEAD);
    record.extend_from_slice(payload);
    log.seal_in_place(id(1), Era::NONE, record.expose_mut()).unwrap().durable();
    log.open_in_place(id(1), Era::NONE, record.expose_mut()).unwrap();
    let mut batch = log.batch(LogId::START);
    for index in 1..40 {
        batch.push(id(index), |out| out.extend_from_slice(payload)).unwrap();
    }
    batch.seal().unwrap().durable();
    let cell = cells.seal("t", b"row", payload).unwrap();
    cells.open("t", b"row", cell.bytes()).unwrap();
    let mut stream = streams.create("s", Cursor::new(Vec::new())).unwrap();
    stream.write_all(payload).unwrap();
    let (out, sealed) = stream.finish(id(1), b"").unwrap();
    sealed.durable();
    let mut read = SecretBytes::new();
    let mut stream = streams.open("s", Cursor::new(out.into_inner())).unwrap();
    stream.copy_to(&mut read, NonZeroUsize::MIN).unwrap();
    assert_eq!(read.expose(), payload);
}

/// Another manager, in this process.
struct Other(Holder);

impl Link for Other {
    fn ask(&self, _: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        Ok(self.0.answer(Some(me().node_id()), message, |_| Standing::Manager).message)
    }
}

fn restart_with_peers(dir: &Path, key: &UnlockKey, sink: Arc<dyn Sink>) -> impl Sized + use<> {
    let create = |me: &Identity| {
        Keyring::create(dir.join(me.node()), me, Protector::unlock_key(key), &[]).unwrap()
    };
    let (other, patience) = (Identity::new("prod", "m2").unwrap(), Duration::from_secs(60));
    let link: Arc<dyn Link> = Arc::new(Other(Holder::new(&create(&other), sink)));
    let others = [Peer { node: other.node_id().clone(), address: String::new() }];
    peers::maintain(&create(&me()), &others, 1, &link, patience).unwrap();
    let locked = locked(&dir.join("m1"));
    let way = Way::provider(peers::NAME, peers::asking(&locked, Arc::clone(&link)).unwrap());
    (locked.unlock_any(vec![way.within(patience)], Order::InTurn).unwrap(), link)
}

/// Uses every kind of key, and returns what a daemon would keep.
pub(super) fn work(dir: &Path) -> impl Sized + use<> {
    let (keys, payload, tls) = (dir.join("keys"), random_bytes(100), random_bytes(1000));
    let [first, second] = [(); 2].map(|()| UnlockKey::generate().unwrap());
    super::note(&first.to_text().as_bytes()["SWMKEY-1-".len()..]);
    let first = UnlockKey::from_text(&first.to_text()).unwrap();
    let keyring = Keyring::create(&keys, &me(), Protector::unlock_key(&first), &[]).unwrap();
    keyring.attach("tls", tls.expose()).unwrap();
    seal_and_open(&keyring, payload.expose());
    keyring.forget("other").unwrap();
    let passphrase = Passphrase::new(SecretBytes::from(&payload.expose()[..30])).unwrap();
    keyring.add_passphrase(&passphrase, Costs::FLOOR).unwrap();
    drop(keyring);
    drop(locked(&keys).unlock(&passphrase).unwrap());

    let keyring = locked(&keys).unlock(&first).unwrap();
    let store = Store::create(dir.join("log"), &keyring, Options::new("cluster")).unwrap();
    let replica = Replica::open(store, dir.join("audit.log")).unwrap();
    let key = replica.view().payload_key().unwrap();
    let (secret, service) = (SecretId::new("s1").unwrap(), ServiceId::new("v1").unwrap());
    let propose = |request| replica.propose("", request).unwrap().result.unwrap();
    let new = NewSecret::new(secret.clone(), "s1");
    propose(key.create_secret(new, payload.expose()).unwrap());
    let (uid, gid) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    let references = vec![Reference::new(secret, "s1").unwrap().owned_by(uid, gid)];
    propose(Request::create_service(service.clone(), "v1".to_owned(), Labels::new(), references));
    let (node, task) = (NodeId::new("w1").unwrap(), TaskId::new("t1").unwrap());
    propose(Request::put_node(node.clone(), Labels::new(), None));
    propose(Request::create_task(task.clone(), service, Some(node.clone()), TaskState::Running));
    let record = replica.view().lock_record().unwrap().with_key(&second).unwrap().with_leak();
    propose(Request::replace_unlock_key(record));
    keyring.attach("tls", random_bytes(1000).expose()).unwrap();
    assert!(replica.maintain().unwrap().is_empty());
    let recovery = RecoveryKey::generate().unwrap();
    let recovery = RecoveryKey::combine(&recovery.split(2, 3).unwrap()).unwrap();
    super::note(&recovery.to_text().as_bytes()["NSRECOVERY-1".len()..]);
    let recovery = RecoveryKey::from_text(&recovery.to_text()).unwrap();
    propose(Request::set_lock(
        replica.view().lock_record().unwrap().with_recovery(&recovery.card()).unwrap(),
    ));
    replica.maintain().unwrap();

    let worker = NodeKey::generate().unwrap();
    let identity = Identity::new("prod", "w1").unwrap();
    let mut inbox = worker.inbox(&identity).unwrap();
    let mut outbox = worker.card().outbox_v2(&identity, inbox.session()).unwrap();
    let (assignment, _) = replica.dispatch(&node, &NodeProgress::default()).unwrap();
    let mut assigned = Assigned::new(node);
    assigned.take(inbox.open(&outbox.seal(&assignment).unwrap()).unwrap()).unwrap();
    drop(assignment);
    let options = crate::delivery::DeliveryOptions::new().in_place().allow_disk().plain_files();
    let deliveries = Deliveries::open(dir.join("secrets"), &identity, options).unwrap();
    deliveries.deliver(&assigned.task(&task).unwrap()).unwrap().release().unwrap();

    let sink = FileSink::create(dir.join("m2.log"), &AuditKey::generate().unwrap()).unwrap();
    let peers = restart_with_peers(dir, &second, Arc::new(sink));
    replica.backup(dir.join("backup")).unwrap();
    let state = Backup::open(dir.join("backup")).unwrap().unlock(&second).unwrap();
    drop(state);
    replica.close().unwrap();
    drop(keyring);
    drop(locked(&keys).unlock(&recovery).unwrap());
    let store = Store::open(
        dir.join("log"),
        &locked(&keys).unlock(&second).unwrap(),
        Options::new("cluster"),
    );
    (Replica::open(store.unwrap(), dir.join("audit.log")).unwrap(), assigned, worker, peers)
}
