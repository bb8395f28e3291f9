//! The steps of a manager's life, each with what its operator may rely on afterwards.

use core::ops::ControlFlow;

use super::*;
use crate::key::RecoveryKey;

pub(super) const BACKUP: &str = "/backup";
/// Stands for a key file that is not locked.
pub(super) const NO_KEY: u8 = 0;
pub(super) const KEYS: [u8; 4] = [NO_KEY, 1, 2, 3];

#[derive(Debug)]
pub(super) struct Facts<Keys = &'static [u8], Names = &'static [&'static str]> {
    /// All unlock keys that open the key file.
    pub(super) keys: Keys,
    pub(super) secrets: Names,
    /// The secrets in the backup.
    pub(super) backup: Names,
}

pub(super) type Found = Facts<Vec<u8>, Vec<String>>;

impl Facts {
    pub(super) fn are(&self, found: &Found) -> bool {
        found.keys == self.keys && found.secrets == self.secrets && found.backup == self.backup
    }
}

type Call = Option<fn(&Node) -> Result<()>>;

pub(super) struct Step {
    pub(super) name: &'static str,
    /// `None` for the start of the process itself.
    pub(super) call: Call,
    pub(super) facts: Facts,
}

const fn step(
    name: &'static str,
    keys: &'static [u8],
    [secrets, backup]: [&'static [&'static str]; 2],
    call: Call,
) -> Step {
    Step { name, call, facts: Facts { keys, secrets, backup } }
}

const A: &[&str] = &["a"];
const B: &[&str] = &["b"];
const BOTH: &[&str] = &["a", "b"];
const MAINTAIN: Call = Some(Node::maintain);

#[rustfmt::skip]
pub(super) const LIFE: &[Step] = &[
    step("first start", &[NO_KEY], [&[], &[]], None),
    step("create a secret", &[NO_KEY], [A, &[]], Some(|node| add(&node.replica, "a"))),
    step("lock", &[1], [A, &[]], Some(|node| node.propose(Request::set_lock(LockRecord::locked(1, &key(1)))))),
    step("re-seal after the lock", &[1], [A, &[]], MAINTAIN),
    step("snapshot", &[1], [A, &[]], Some(|node| node.replica.compact(node.replica.store().state().last))),
    step("create another secret", &[1], [BOTH, &[]], Some(|node| add(&node.replica, "b"))),
    step("restart", &[1], [BOTH, &[]], None),
    step("pending unlock key", &[1, 2], [BOTH, &[]], Some(|node| node.relock(|old| old.with_pending(&key(2))))),
    step("confirm it", &[2], [BOTH, &[]], Some(|node| node.propose(node.replica.view().confirm_unlock_key(&key(2))?))),
    step("request a DEK", &[2], [BOTH, &[]], Some(|node| node.replica.keyring().rotate_dek(Reason::Requested).map(drop))),
    step("re-seal twice", &[2], [BOTH, &[]], MAINTAIN),
    step("leak", &[3], [BOTH, &[]], Some(|node| node.relock(|old| Ok(old.with_key(&key(3))?.with_leak())))),
    step("restart with exposed keys", &[3], [BOTH, &[]], None),
    step("re-seal after the leak", &[3], [BOTH, &[]], MAINTAIN),
    step("recovery key", &[3], [BOTH, &[]], Some(|node| node.relock(|old| old.with_recovery(&RecoveryKey::generate()?.card())))),
    step("backup", &[3], [BOTH, BOTH], Some(Node::backup)),
    step("remove a secret", &[3], [B, BOTH], Some(|node| node.propose(Request::remove_secret(secret("a"))))),
    step("replace the backup", &[3], [B, B], Some(Node::backup)),
    step("autolock off", &[3], [B, B], Some(|node| node.relock(LockRecord::turned_off))),
    step("re-seal and unlock", &[NO_KEY], [B, B], MAINTAIN),
];

/// A manager that runs.
pub(super) struct Node {
    fs: Arc<dyn Fs>,
    pub(super) replica: Replica,
}

impl Node {
    /// Opens what is there and creates what is missing, as a daemon does.
    pub(super) fn start(fs: Arc<dyn Fs>) -> Result<Self> {
        let at = |dir| Location::on(Arc::clone(&fs), dir);
        let keyring = match Keyring::open(at("/keys"), &me(), LockPolicy::Any) {
            Err(Error::Missing(_)) => Keyring::create(at("/keys"), &me(), Protector::none(), &[])?,
            opened => unlock(opened?, &KEYS.map(key))?,
        };
        let store = match Store::open(at("/log"), &keyring, options()) {
            Err(Error::Missing(_)) => Store::create(at("/log"), &keyring, options())?,
            opened => opened?,
        };
        Ok(Self { replica: Replica::open_on(Arc::clone(&fs), store, AUDIT.into())?, fs })
    }

    pub(super) fn maintain(&self) -> Result<()> {
        // Without the pauses of the default rate.
        self.replica.store().rotation().rate(u64::MAX).run(|_| ControlFlow::Continue(()))?;
        self.replica.maintain()?.pop().map_or(Ok(()), |unopened| Err(unopened.error))
    }

    fn propose(&self, request: Request) -> Result<()> {
        self.replica.propose("", request).map(|outcome| assert_eq!(outcome.result, Ok(())))
    }

    fn relock(&self, next: fn(&LockRecord) -> Result<LockRecord>) -> Result<()> {
        self.propose(Request::set_lock(next(&self.replica.keyring().lock_record())?))
    }

    fn backup(&self) -> Result<()> {
        let (view, protector) = (self.replica.view(), Protector::unlock_key(&key(3)));
        Backup::write_on(&*self.fs, Path::new(BACKUP), &view, &me(), protector).map(drop)
    }
}
