//! Runs the store and the keyring under many thread schedules. See `fuzz/README.md`.
//!
//! Each test names threads that run at the same time. The scheduler switches between them at every lock, atomic and
//! file operation, and reports deadlocks. The oracle is what the callers were promised.

mod keyring;
mod store;

use std::sync::Arc;
use std::{env, thread};

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::{Identity, Keyring, Protector, UnlockKey};
use shuttle::rand::{Rng, thread_rng};
use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, Runner};

/// Runs `test` under `$SCHEDULES` schedules. A third of them switch at random. The others switch at a few points only
/// (PCT, Burckhardt et al., ASPLOS 2010), which finds races in which one thread must get far ahead.
fn explore(test: impl Fn() + Copy + Send + Sync + 'static) {
    let third = env::var("SCHEDULES").map_or(300, |count| count.parse().unwrap()) / 3;
    let mut config = Config::new();
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    // The kernel's self-test takes a static lock, which schedules must not share.
    static KERNEL: std::sync::Once = std::sync::Once::new();
    let choose = || _ = nodeseal::hazmat::kernel();
    KERNEL.call_once(|| _ = Runner::new(RandomScheduler::new(1), config.clone()).run(choose));
    Runner::new(RandomScheduler::new(third), config.clone()).run(test);
    for depth in [4, 15] {
        Runner::new(PctScheduler::new(depth, third), config.clone()).run(test);
    }
}

/// Runs each of `threads` on a thread of its own, and returns `shared` when all have ended.
fn together<T: Send + Sync + 'static>(shared: T, threads: &[fn(&T)]) -> T {
    let shared = Arc::new(shared);
    let spawn = |&run: &fn(&T)| {
        let shared = Arc::clone(&shared);
        thread::spawn(move || run(&shared))
    };
    let handles: Vec<_> = threads.iter().map(spawn).collect();
    handles.into_iter().for_each(|handle| handle.join().unwrap());
    Arc::into_inner(shared).unwrap()
}

/// Returns a number that is part of the schedule.
fn below(limit: u64) -> u64 {
    thread_rng().gen_range(0..limit)
}

fn one_of<T: Copy>(all: &[T]) -> T {
    all[below(all.len() as u64) as usize]
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

/// Returns a disk with a locked key file.
fn locked() -> (SimFs, UnlockKey, Keyring) {
    let (disk, key) = (SimFs::new(), UnlockKey::generate().unwrap());
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::unlock_key(&key), &[]);
    (disk, key, keyring.unwrap())
}

fn unlock(disk: &SimFs, key: &UnlockKey) -> Keyring {
    Keyring::unlock(at(disk, "/keys"), &me(), key).unwrap()
}
