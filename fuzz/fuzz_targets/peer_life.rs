//! Three managers that unlock each other, with disk faults, lost messages and a thief who copies their disks.
//!
//! The model knows only which calls succeeded and what was sent. It never reads a slot or a keyring's status.
#![no_main]

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::id::NodeId;
use nodeseal::keyring::{Order, Way, WayError};
use nodeseal::peers::{self, Holder, Link, Peer, Standing};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Reason};
use nodeseal_fuzz::fixed::DIR;
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::unlock::{at, key};
use nodeseal_fuzz::{Ignore, await_threads};

const STEPS: usize = 16;
const NAMES: [&str; 3] = ["a", "b", "c"];
/// Never reached, because the network reports every loss at once.
const PATIENCE: Duration = Duration::from_secs(20);
/// The first bytes of an answer that releases a share.
const SHARE: [u8; 2] = [1, 2];

static DISKS: LazyLock<[SimFs; 3]> = LazyLock::new(|| {
    [0, 1, 2].map(|n| {
        let (disk, protector) = (SimFs::new(), Protector::unlock_key(&key(1)));
        drop(Keyring::create(at(&disk, DIR), &identity(n), protector, &[]).expect("a new disk"));
        disk
    })
});

fn identity(n: usize) -> Identity {
    Identity::new("prod", NAMES[n]).expect("a valid name")
}

fn id(n: usize) -> NodeId {
    identity(n).node_id().clone()
}

fn others(n: usize) -> [usize; 2] {
    [(n + 1) % 3, (n + 2) % 3]
}

/// The network from one manager to the two others, for one call. Sets of them are bits, in the order of [`others`].
struct Net {
    from: usize,
    is_authenticated: bool,
    /// `None` for one that receives nothing.
    holders: [Option<Arc<Holder>>; 2],
    /// Those whose answers are lost.
    unheard: u8,
    standing: Standing,
    /// Those that released a share.
    released: AtomicU8,
}

impl Link for Net {
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        let to = usize::from(peer.node != id(others(self.from)[0]));
        let lost = || WayError::Gone("lost".to_owned());
        let from = self.is_authenticated.then(|| id(self.from));
        let holder = self.holders[to].as_ref().ok_or_else(lost)?;
        let answer = holder.answer(from.as_ref(), message, |_| self.standing).message;
        self.released.fetch_or(u8::from(answer.starts_with(&SHARE)) << to, Ordering::Relaxed);
        if self.unheard >> to & 1 == 0 { Ok(answer) } else { Err(lost()) }
    }
}

impl Net {
    /// Makes a call, and waits for the messages that outlive it. Also returns those that released a share.
    fn carry<T>(self, call: impl FnOnce(Arc<dyn Link>) -> T) -> (T, u8) {
        let net = Arc::new(self);
        let result = call(net.clone());
        while Arc::strong_count(&net) > 1 {
            std::thread::sleep(Duration::from_micros(50));
        }
        (result, net.released.load(Ordering::Relaxed))
    }

    /// Starts the manager from this disk, without an operator.
    fn start(self, disk: &SimFs) -> (Option<Keyring>, u8) {
        let opened = Keyring::open(at(disk, DIR), &identity(self.from), LockPolicy::Locked);
        let Ok(Opened::Locked(locked)) = opened else { return (None, 0) };
        let standing = self.standing;
        let (keyring, released) = self.carry(|link| {
            let asking = peers::asking(&locked, link).expect("the generator works");
            let way = Way::provider(peers::NAME, asking).within(PATIENCE);
            locked.unlock_any(vec![way], Order::InTurn).ok().map(|unlocked| unlocked.keyring)
        });
        assert!(keyring.is_none() || released != 0, "a file opens without a share");
        assert!(standing != Standing::Stranger || released == 0, "a removed node gets a share");
        (keyring, released)
    }
}

/// The thief's copy of a disk.
struct Stolen {
    disk: SimFs,
    /// The number of shares that each of the others has released for it without an approval.
    released: [u8; 2],
    /// The manager has since restarted, and confirmed new shares to both others.
    is_stale: bool,
    has_restarted: bool,
    /// The managers whose current slot it may hold a share of.
    knows: [bool; 3],
}

struct Manager {
    disk: SimFs,
    running: Option<(Keyring, Arc<Holder>)>,
    stolen: Option<Stolen>,
    /// The others together can open its key file.
    is_enrolled: bool,
    /// The starts that the others may have seen since both last confirmed its shares.
    starts: u8,
    /// The thief has asked in its name.
    is_impersonated: bool,
    /// An approval may still be unused.
    is_approved: bool,
}

struct Cluster([Manager; 3]);

fn unlock(disk: &SimFs, n: usize) -> Keyring {
    Keyring::unlock(at(disk, DIR), &identity(n), &key(1)).expect("the unlock key always opens")
}

fn holder(keyring: &Keyring) -> Arc<Holder> {
    Arc::new(Holder::new(keyring, Arc::new(Ignore)))
}

impl Cluster {
    fn running(&self, n: usize) -> &(Keyring, Arc<Holder>) {
        self.0[n].running.as_ref().expect("the manager runs")
    }

    /// The low two bits of `lost` lose the messages to a manager, and the next two its answers.
    fn net(&self, from: usize, lost: u8, standing: Standing) -> Net {
        let reach =
            |to: usize| (lost >> to & 1 == 0).then(|| self.running(others(from)[to]).1.clone());
        let (holders, unheard, released) = ([0, 1].map(reach), lost >> 2, AtomicU8::new(0));
        Net { from, is_authenticated: false, holders, unheard, standing, released }
    }

    fn run(&mut self, n: usize, keyring: Option<Keyring>) {
        let manager = &mut self.0[n];
        let keyring = keyring.unwrap_or_else(|| unlock(&manager.disk, n));
        manager.running = Some((keyring.clone(), holder(&keyring)));
        manager.stolen.iter_mut().for_each(|stolen| stolen.has_restarted = true);
    }

    /// Returns the key file if the others open it. `is_whole` if no disk has a fault.
    fn restart(&mut self, n: usize, lost: u8, is_whole: bool) -> Option<Keyring> {
        self.0[n].running = None;
        self.0[n].starts += 1;
        let Manager { starts, is_impersonated, is_enrolled, .. } = self.0[n];
        if starts > 3 || is_impersonated {
            others(n).iter().for_each(|other| self.running(*other).1.approve(&id(n)));
            self.0[n].is_approved = true;
        }
        let (keyring, _) = self.net(n, lost, Standing::Manager).start(&self.0[n].disk);
        assert!(
            keyring.is_some() || !is_enrolled || lost != 0 || !is_whole,
            "an operator is needed"
        );
        keyring
    }

    fn maintain(&mut self, n: usize, argument: u8, is_whole: bool) {
        let (lost, left_out) = (argument & 15, argument >> 4 & 3);
        let chosen: Vec<_> =
            (0..2).filter(|to| left_out >> to & 1 == 0).map(|to| others(n)[to]).collect();
        let peers: Vec<_> =
            chosen.iter().map(|m| Peer { node: id(*m), address: String::new() }).collect();
        let threshold = if chosen.len() == 2 { 1 + (argument >> 7) } else { 1 };
        let net = Net { is_authenticated: true, ..self.net(n, lost, Standing::Manager) };
        let keyring = &self.running(n).0;
        let (result, _) =
            net.carry(|link| peers::maintain(keyring, &peers, threshold, &link, PATIENCE));
        let is_perfect = is_whole && lost == 0;
        assert!(result.is_ok() || !is_perfect, "{result:?}");
        // The slot is removed if a holder leaves and no new shares are made.
        self.0[n].is_enrolled &= left_out == 0;
        if is_whole {
            others(n).into_iter().filter(|m| !chosen.contains(m)).for_each(|m| self.forget(m, n));
        }
        let manager = &mut self.0[n];
        let Ok(copied) = result else { return };
        assert!(
            copied.is_empty() || manager.starts > 1 || manager.is_impersonated,
            "a false alarm"
        );
        if is_perfect {
            manager.is_enrolled = !chosen.is_empty();
        }
        if is_perfect && chosen.len() == 2 {
            manager.starts = 0;
            manager.stolen.iter_mut().for_each(|stolen| stolen.is_stale |= stolen.has_restarted);
        }
    }

    /// The copy of the disk of `holder` opens no later key file of `owner`.
    fn forget(&mut self, holder: usize, owner: usize) {
        self.0[holder].stolen.iter_mut().for_each(|stolen| stolen.knows[owner] = false);
    }

    fn impersonate(&mut self, n: usize, argument: u8) {
        let standing = [Standing::Manager, Standing::Unsure, Standing::Stranger];
        let standing = standing[usize::from(argument >> 4) % 3];
        let net = self.net(n, argument & 15, standing);
        let manager = &mut self.0[n];
        let Some(stolen) = &mut manager.stolen else { return };
        let (_, released) = net.start(&stolen.disk.after_kill());
        manager.is_impersonated = true;
        assert!(released == 0 || !stolen.is_stale, "an old disk gets a share");
        if !manager.is_approved {
            assert!(released == 0 || standing == Standing::Manager, "a share needs no majority");
            (0..2).for_each(|to| stolen.released[to] += released >> to & 1);
            assert!(stolen.released.iter().all(|n| *n <= 3), "a fourth answer needs no operator");
        }
    }

    /// The thief has the current disk, and has opened the copies of the others.
    fn collude(&self, n: usize) {
        let useless = |m: usize| self.0[m].stolen.as_ref().filter(|stolen| !stolen.knows[n]);
        let open = |m| useless(m).map(|stolen| holder(&unlock(&stolen.disk.after_kill(), m)));
        let net = Net { holders: others(n).map(open), ..self.net(n, 0, Standing::Manager) };
        net.holders.iter().flatten().for_each(|holder| holder.approve(&id(n)));
        assert_eq!(net.start(&self.0[n].disk.after_kill()).1, 0, "a share outlives its withdrawal");
    }

    fn step(&mut self, step: Step) {
        let (n, argument) = (usize::from(step.action / 8 % 3), step.argument);
        let (faulty, is_whole) = ((n + usize::from(step.at >> 8)) % 3, step.fault.is_none());
        step.inject(&self.0[faulty].disk, 32);
        let mut started = None;
        match step.action % 8 {
            0 | 1 => self.maintain(n, argument, is_whole),
            2 => started = self.restart(n, argument & 15, is_whole),
            3 => {
                // A leak ends the manager's slot and the shares that it holds.
                self.0.iter_mut().for_each(|manager| manager.is_enrolled = false);
                if step.acknowledged(self.running(n).0.rotate_dek(Reason::Leaked)) {
                    others(n).into_iter().for_each(|m| self.forget(m, n));
                }
            }
            4 => {
                self.0[others(n)[0]].is_enrolled = false;
                step.acknowledged(self.running(n).1.tidy(|node| *node != id(others(n)[0])));
            }
            5 => {
                let (disk, released, knows) = (self.0[n].disk.after_kill(), [0; 2], [true; 3]);
                let stolen =
                    Stolen { disk, released, is_stale: false, has_restarted: false, knows };
                self.0[n].stolen = Some(stolen);
            }
            6 => self.impersonate(n, argument),
            _ => self.collude(n),
        }
        if !is_whole {
            self.0[faulty].disk = step.survivor(&self.0[faulty].disk);
        }
        if self.0[n].running.is_none() && (is_whole || faulty != n) {
            self.run(n, started);
        }
        if !is_whole {
            let started = self.restart(faulty, 0, true);
            self.run(faulty, started);
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let mut cluster = Cluster(DISKS.each_ref().map(|disk| Manager {
        disk: disk.after_kill(),
        running: None,
        stolen: None,
        is_enrolled: false,
        starts: 0,
        is_impersonated: false,
        is_approved: false,
    }));
    await_threads(|| {
        (0..3).for_each(|n| cluster.run(n, None));
        Step::all(data).take(STEPS).for_each(|step| cluster.step(step));
    });
});
