//! Mappings, and what the system grants for them.

use core::ptr::{self, NonNull};
use core::slice;
use std::io;

use super::MARK;
#[cfg(all(test, miri))]
use super::tests::miri as libc;
use crate::secret::bytes::wipe;
use crate::secret::report::{LOCKED, MemoryGuard as Guard, SWAPPABLE, Total, refused};

/// The part of `ulimit -l` that payloads leave to keys, at least: all that many containers have. Half of a larger
/// limit.
const FOR_KEYS: usize = 64 << 10;
/// The number of mappings beyond which payloads get none; keys get as many again. Each takes up to three of the 65,530
/// that Linux allows by default, and a process that has none left can start no thread.
pub(super) const MAX_MAPPINGS: usize = 4096;

static MAPPINGS: Total = Total::new();

/// Whole pages, wiped when they are dropped. Their last eight bytes are [`MARK`].
pub(in crate::secret) struct Pages {
    start: NonNull<u8>,
    len: usize,
    is_locked: bool,
    has_all: bool,
}

// SAFETY: this is the only way to the mapping.
unsafe impl Send for Pages {}
// SAFETY: as above; shared pages are only read.
unsafe impl Sync for Pages {}

impl Pages {
    /// Maps pages for `len` bytes of a payload, or of keys, which come first. Returns `None` if no more can be had.
    pub(in crate::secret) fn map(len: usize, is_key: bool) -> Option<Self> {
        if MAPPINGS.get() >= if is_key { 2 * MAX_MAPPINGS } else { MAX_MAPPINGS } {
            return None;
        }
        let limit = limit();
        let room = limit.saturating_sub(FOR_KEYS).min(limit / 2).saturating_sub(LOCKED.get());
        let len = len.checked_add(size_of_val(&MARK))?.checked_next_multiple_of(page())?;
        let mut pages = Self::new(len, is_key || len <= room || is_lifted(limit))?;
        let end = len - size_of_val(&MARK);
        pages.get_mut()[end..].copy_from_slice(&MARK.to_le_bytes());
        Some(pages)
    }

    /// Maps at least `len` zeros.
    pub(super) fn map_region(len: usize) -> Option<Self> {
        Self::new(len.checked_next_multiple_of(page())?, true)
    }

    fn new(len: usize, lock: bool) -> Option<Self> {
        let whole = len.checked_add(2 * page())?;
        let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: a new mapping, at an address that the system chooses.
        let first = unsafe { libc::mmap(ptr::null_mut(), whole, libc::PROT_NONE, kind, -1, 0) };
        let mapped = first != libc::MAP_FAILED;
        if !granted(Guard::Pages, mapped) {
            return None;
        }
        let start = first.wrapping_byte_add(page());
        // SAFETY: the pages between the first and the last one of the new mapping.
        let opened = unsafe { libc::mprotect(start, len, libc::PROT_READ | libc::PROT_WRITE) };
        if !granted(Guard::Pages, opened == 0) {
            // SAFETY: nobody knows of the new mapping.
            unsafe { libc::munmap(first, whole) };
            return None;
        }
        // SAFETY: the same pages. None of these calls changes a byte of them in this process.
        let dumps = unsafe { libc::madvise(start, len, libc::MADV_DONTDUMP) };
        let dumps = granted(Guard::Dumps, dumps == 0);
        // SAFETY: as above.
        let forks = unsafe { libc::madvise(start, len, libc::MADV_WIPEONFORK) };
        let forks = granted(Guard::Forks, forks == 0);
        // SAFETY: as above.
        let is_locked = lock && granted(Guard::Swap, unsafe { libc::mlock(start, len) } == 0);
        if is_locked { &LOCKED } else { &SWAPPABLE }.add(len);
        MAPPINGS.add(1);
        let has_all = dumps && forks && is_locked;
        Some(Self { start: NonNull::new(start.cast())?, len, is_locked, has_all })
    }

    /// Returns `true` if the system granted every protection.
    pub(in crate::secret) const fn has_all(&self) -> bool {
        self.has_all
    }

    pub(super) const fn start(&self) -> NonNull<u8> {
        self.start
    }

    /// Returns `true` if the payload is still there: it is not in a forked process.
    pub(in crate::secret) fn is_kept(&self) -> bool {
        self.get().ends_with(&MARK.to_le_bytes())
    }

    pub(in crate::secret) fn get(&self) -> &[u8] {
        // SAFETY: the pages are mapped, and only this leads to them.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }

    pub(in crate::secret) fn get_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        wipe(self.get_mut());
        // No test can look at pages that are gone.
        debug_assert!(self.get().iter().all(|byte| *byte == 0));
        MAPPINGS.sub(1);
        if self.is_locked { &LOCKED } else { &SWAPPABLE }.sub(self.len);
        let first = self.start.as_ptr().wrapping_sub(page());
        // SAFETY: the whole mapping, to which nothing else leads.
        unsafe { libc::munmap(first.cast(), self.len + 2 * page()) };
    }
}

/// Passes on whether the last call was `done`, and notes its error if it was not.
fn granted(guard: Guard, done: bool) -> bool {
    if !done {
        refused(guard, &io::Error::last_os_error());
    }
    done
}

pub(super) fn page() -> usize {
    // SAFETY: reads a constant of the system.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Returns `true` if the process may lock more than `limit`, as with `CAP_IPC_LOCK`. The answer is not kept, because a
/// process can drop its privileges.
fn is_lifted(limit: usize) -> bool {
    let (len, kind) =
        (limit.saturating_add(page()), libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_LOCKED);
    // SAFETY: a new mapping, at an address that the system chooses. Without access, it takes no memory.
    let probe = unsafe { libc::mmap(ptr::null_mut(), len, libc::PROT_NONE, kind, -1, 0) };
    // SAFETY: the whole mapping, to which nothing else leads.
    probe != libc::MAP_FAILED && unsafe { libc::munmap(probe, len) } == 0
}

/// Returns how many bytes the process may lock.
pub(super) fn limit() -> usize {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` has room for the answer.
    let read = unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit) };
    if read == 0 { usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX) } else { 0 }
}
