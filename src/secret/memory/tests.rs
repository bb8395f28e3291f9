//! The arena as the kernel sees it, also where the kernel refuses something.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};
use std::{env, thread};

use super::*;
use crate::crypto::testing::derived::mask;
use crate::fs::SimFs;
use crate::keyring::Location;
use crate::secret::{GuardedBytes, MemoryGuard, SecretKey, protection, require_protection};
use crate::{Error, Identity, Keyring, LockPolicy, Protector};

#[cfg(all(feature = "cluster", feature = "delivery"))]
mod absence;
mod maps;
#[cfg(miri)]
pub(super) mod miri;
#[cfg(all(feature = "cluster", feature = "delivery"))]
mod search;
#[cfg(all(feature = "cluster", feature = "delivery"))]
mod work;

const CHILD: &str = "NODESEAL_TEST_CHILD";

/// Every payload that was made and every key that was overwritten, [masked](mask). Set only in a process that is to be
/// searched.
static NOTED: OnceLock<Mutex<Vec<Vec<u8>>>> = OnceLock::new();

/// Notes a secret that the search is to look for.
pub(super) fn note(bytes: &[u8]) {
    if let Some(noted) = NOTED.get() {
        noted.lock().unwrap().push(mask(bytes));
    }
}

/// Returns the command that runs the current test in a process of its own, or `None` in that process.
fn child() -> Option<Command> {
    env::var_os(CHILD).is_none().then(|| {
        let mut command = Command::new(env::current_exe().unwrap());
        let thread = thread::current();
        command.args(["--exact", thread.name().unwrap(), "--include-ignored", "--nocapture"]);
        command.env(CHILD, "1");
        command
    })
}

/// Runs `test` in an unprivileged process that has no keys yet, and may lock `limit` bytes.
fn with_limit(limit: usize, test: fn()) {
    assert!(pages::limit() >= limit, "this test needs `ulimit -l` of {}", limit >> 10);
    assert!(pages::page() <= 16 << 10, "this test needs pages of at most 16 KiB");
    if let Some(mut command) = child() {
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        return assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
    }
    set_limit(libc::RLIMIT_MEMLOCK, limit);
    // SAFETY: takes no pointer. It fails for a process that is unprivileged already.
    unsafe { libc::setuid(65534) };
    test();
}

fn set_limit(resource: impl Into<i64>, bytes: usize) {
    let bytes = bytes.try_into().unwrap();
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
    // SAFETY: only reads `limit`.
    assert_eq!(unsafe { libc::setrlimit(resource.into().try_into().unwrap(), &limit) }, 0);
}

fn key() -> SecretKey {
    SecretKey::init(|key| key.fill(7))
}

/// Returns `true` if the kernel lists all of `flags` for the mapping of `bytes`.
fn has(bytes: *const u8, flags: &[&str]) -> bool {
    let all = maps::of(std::process::id());
    all.iter().any(|mapping| mapping.range.contains(&bytes.addr()) && mapping.has(flags))
}

#[test]
fn a_thousand_keys_are_locked_within_a_containers_limit() {
    with_limit(64 << 10, || {
        let payload = GuardedBytes::from(&[7; 5000][..]);
        let keys: Vec<_> = (0..1000).map(|_| key()).collect();
        require_protection().unwrap();
        assert!(keys.iter().step_by(37).all(|key| has(key.expose().as_ptr(), &["lo", "dd", "wf"])));
        let payload = payload.expose().as_ptr();
        assert!(has(payload, &["dd", "wf"]) && !has(payload, &["lo"]));
        let report = protection();
        assert!(report.locked == 64 << 10 && report.swappable >= 5000, "{report}");
        // Keys beyond the limit are refused for as long as they live.
        let more: Vec<_> = (0..100).map(|_| key()).collect();
        assert!(require_protection().is_err());
        drop(more);
        require_protection().unwrap();
        let attachment = GuardedBytes::key(b"a TLS key");
        assert!(require_protection().is_err());
        drop(attachment);
        require_protection().unwrap();
    });
}

#[test]
fn hundreds_of_row_keys_are_locked_within_a_containers_limit() {
    with_limit(64 << 10, || {
        let (disk, me) = (Arc::new(SimFs::new()), Identity::new("prod", "m1").unwrap());
        let at = || Location::on(disk.clone(), "/keys");
        let keyring = Keyring::create(at(), &me, Protector::none(), &[]).unwrap();
        keyring.manage_rows();
        for _ in 0..200 {
            keyring.row_keys(None).seal("table", "name", b"value").unwrap();
            _ = keyring.rotate_dek(crate::Reason::Requested).unwrap();
            _ = keyring.sweep().unwrap().finish_after(|| Ok(())).unwrap();
        }
        require_protection().unwrap();
        drop(keyring);
        let _reopened = Keyring::open(at(), &me, LockPolicy::Any).unwrap();
        require_protection().unwrap();
    });
}

#[test]
#[ignore = "needs `ulimit -l` of 1024"]
fn payloads_are_locked_as_far_as_the_limit_goes_and_leave_mappings_to_the_process() {
    with_limit(1 << 20, || {
        let all: Vec<_> = (0..40_000).map(|_| GuardedBytes::from(&[7; 10][..])).collect();
        assert!(has(all[0].expose().as_ptr(), &["lo", "dd", "wf"]));
        assert!(all.iter().all(|payload| payload.expose() == [7; 10]));
        let report = protection();
        assert_eq!(report.locked, 512 << 10);
        assert_eq!(report.ordinary, 10 * (all.len() - pages::MAX_MAPPINGS));
        assert!(has(GuardedBytes::key(b"a TLS key").expose().as_ptr(), &["lo", "dd", "wf"]));
        thread::spawn(require_protection).join().unwrap().unwrap();
        drop(all);
        assert_eq!((protection().swappable, protection().ordinary), (0, 0));
    });
}

#[test]
fn without_locked_memory_key_files_open_unless_it_is_required() {
    with_limit(0, || {
        let (disk, me) = (Arc::new(SimFs::new()), Identity::new("prod", "m1").unwrap());
        let at = |dir| Location::on(disk.clone(), dir);
        drop(Keyring::create(at("/a"), &me, Protector::none(), &[]).unwrap());
        let report = protection();
        assert!(report.locked == 0 && report.swappable > 0, "{report}");
        let refused = require_protection().unwrap_err();
        assert!(refused.to_string().contains("ulimit -l"), "{refused}");
        let opened = Keyring::open(at("/a"), &me, LockPolicy::Any);
        assert!(matches!(opened, Err(Error::Unprotected(_))), "{opened:?}");
        let created = Keyring::create(at("/b"), &me, Protector::none(), &[]);
        assert!(matches!(created, Err(Error::Unprotected(_))), "{created:?}");
    });
}

#[test]
fn advice_that_a_sandbox_refuses_is_reported() {
    with_limit(64 << 10, || {
        let step =
            |code: u32, jf, k| libc::sock_filter { code: code.try_into().unwrap(), jt: 0, jf, k };
        let mut steps = [
            step(libc::BPF_LD | libc::BPF_ABS, 0, 0),
            step(libc::BPF_JMP | libc::BPF_JEQ, 1, libc::SYS_madvise.try_into().unwrap()),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM.unsigned_abs()),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let filter = libc::sock_fprog { len: 4, filter: steps.as_mut_ptr() };
        // SAFETY: the kernel copies the filter, which has this many steps.
        unsafe {
            assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
            assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &filter), 0);
        }
        assert_eq!(key().expose(), &[7; KEY_LEN]);
        let refused: Vec<_> = protection().refused.into_iter().map(|(guard, _)| guard).collect();
        assert_eq!(refused, [MemoryGuard::Dumps, MemoryGuard::Forks]);
        assert!(matches!(require_protection(), Err(Error::Unprotected(_))));
    });
}

#[test]
fn a_read_that_runs_over_the_arenas_end_kills_the_process() {
    if let Some(mut command) = child() {
        return assert_eq!(command.output().unwrap().status.signal(), Some(libc::SIGSEGV));
    }
    set_limit(libc::RLIMIT_CORE, 0);
    let start = KeyCell::take().unwrap().region.0.as_ptr().cast::<u8>();
    let all = maps::of(std::process::id());
    let arena = all.iter().find(|mapping| mapping.range.start == start.addr()).unwrap();
    let end = start.wrapping_add(arena.range.len());
    // They are mapped, so that nothing else can be put there.
    assert!([start.wrapping_sub(1), end].iter().all(|at| has(*at, &[]) && !has(*at, &["rd"])));
    // SAFETY: none, on purpose: this process is meant to end here.
    unsafe { end.read_volatile() };
}

#[test]
fn freed_slots_are_zero_and_used_again() {
    with_limit(64 << 10, || {
        let round = || {
            let mut slots: Vec<_> = (0..1000).map(|_| KeyCell::take().unwrap()).collect();
            assert!(slots.iter().all(|slot| *slot.get() == [0; KEY_LEN]));
            slots.iter_mut().for_each(|slot| slot.get_mut().fill(0xee));
            slots.iter().map(|slot| slot.cell).collect::<BTreeSet<_>>()
        };
        assert_eq!(round().len(), 1000);
        assert_eq!(round(), round());
    });
}

#[test]
fn keys_that_are_filled_half_way_are_wiped() {
    with_limit(64 << 10, || {
        // The only thread with keys gets the same slot each time, and taking a slot does not clear it.
        let slot = KeyCell::take().unwrap().get().as_ptr().addr();
        let fill = |key: &mut [u8; KEY_LEN]| {
            assert_eq!(key.as_ptr().addr(), slot);
            key[..KEY_LEN / 2].fill(0xee);
        };
        let assert_wiped = |what: &str| {
            let next = KeyCell::take().unwrap();
            assert_eq!((next.get().as_ptr().addr(), *next.get()), (slot, [0; KEY_LEN]), "{what}");
        };
        drop(SecretKey::init(fill));
        assert_wiped("dropped");
        let failed = SecretKey::try_init(|key| {
            fill(key);
            Err("no")
        });
        assert!(failed.is_err());
        assert_wiped("failed");
        let panicked = std::panic::catch_unwind(|| {
            SecretKey::init(|key| {
                fill(key);
                std::panic::resume_unwind(Box::new(()));
            })
        });
        assert!(panicked.unwrap_err().is::<()>());
        assert_wiped("panicked");
    });
}

#[test]
fn threads_get_slots_of_their_own() {
    let work = |mark: u8| {
        for _ in 0..if cfg!(miri) { 2 } else { 500 } {
            let mut slots: Vec<_> = (0..200).map(|_| KeyCell::take().unwrap()).collect();
            slots.iter_mut().for_each(|slot| slot.get_mut().fill(mark));
            assert!(slots.iter().all(|slot| *slot.get() == [mark; KEY_LEN]));
        }
    };
    thread::scope(|scope| (1..5).for_each(|mark| drop(scope.spawn(move || work(mark)))));
}

#[test]
fn a_slot_that_was_overrun_is_not_used_again() {
    with_limit(64 << 10, || {
        let slot = KeyCell::take().unwrap();
        let cell = slot.cell;
        // SAFETY: the cell is mapped, and this test's own.
        unsafe { (*cell.as_ptr()).canary[0] ^= 1 };
        assert!(!slot.is_kept());
        drop(slot);
        assert_ne!(KeyCell::take().unwrap().cell, cell);
    });
}
