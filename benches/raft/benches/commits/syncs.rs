//! Counts the process's syncs, and can replace each with a pause of 2 ms.
//!
//! `raft-log` has no interface for its files, so these functions take the place of the C library's for every log.
#![allow(unsafe_code, reason = "it replaces two functions of the C library")]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

static COUNT: AtomicU64 = AtomicU64::new(0);
static IS_MODELED: AtomicBool = AtomicBool::new(false);

pub fn count() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

pub fn model(is_modeled: bool) {
    IS_MODELED.store(is_modeled, Ordering::Relaxed);
}

#[cfg(target_os = "linux")]
mod replaced {
    use std::ffi::{c_int, c_long};
    use std::thread::sleep;
    use std::time::Duration;

    use super::{COUNT, IS_MODELED, Ordering};

    fn sync(call: c_long, file: c_int) -> c_int {
        COUNT.fetch_add(1, Ordering::Relaxed);
        if IS_MODELED.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(2));
            return 0;
        }
        // SAFETY: both calls take a descriptor, and touch no memory.
        if unsafe { libc::syscall(call, file) } == 0 { 0 } else { -1 }
    }

    #[unsafe(no_mangle)]
    extern "C" fn fsync(file: c_int) -> c_int {
        sync(libc::SYS_fsync, file)
    }

    #[unsafe(no_mangle)]
    extern "C" fn fdatasync(file: c_int) -> c_int {
        sync(libc::SYS_fdatasync, file)
    }
}
