//! `CAP_IPC_LOCK` lifts `ulimit -l`. A forked child has a limit of its own, and begins with no page locked.

use nodeseal::secret::GuardedBytes;

use super::{alone, in_both};

const PAYLOAD: usize = 1 << 20;

fn locked_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

/// Returns whether a payload beyond the limit is locked, and whether the kernel allows that.
fn locked_and_allowed() -> [u8; 2] {
    let plain = vec![7; PAYLOAD];
    let payload = GuardedBytes::from(&plain[..]);
    let is_locked = locked_bytes() >= payload.expose().len();
    // SAFETY: the range is `plain`, of which no byte changes.
    let is_allowed = unsafe { libc::mlock(plain.as_ptr().cast(), PAYLOAD) } == 0;
    // SAFETY: takes no pointer.
    unsafe { libc::munlockall() };
    [is_locked.into(), is_allowed.into()]
}

#[test]
#[ignore = "needs root"]
fn payloads_beyond_the_limit_are_locked_while_the_kernel_allows_it() {
    let _alone = alone();
    let child = |()| {
        let limit = libc::rlimit { rlim_cur: 64 << 10, rlim_max: 64 << 10 };
        // SAFETY: only reads `limit`.
        assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const limit) }, 0);
        let as_root = locked_and_allowed();
        // SAFETY: takes no pointer.
        assert_eq!(unsafe { libc::setuid(65534) }, 0);
        Some([as_root, locked_and_allowed()].concat())
    };
    assert_eq!(in_both((), child, |()| Vec::new()).1, [1, 1, 0, 0]);
}
