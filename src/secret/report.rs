//! Reports and requires the protection of this process's keys and payloads.

use core::fmt;
use core::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::io;

use super::SecretKey;
use crate::error::{Error, Result};

/// A sum over the whole process.
pub(super) struct Total(AtomicUsize);

/// Bytes in pages that stay in memory.
pub(super) static LOCKED: Total = Total::new();
/// Bytes in pages that the system may swap.
pub(super) static SWAPPABLE: Total = Total::new();
/// Bytes in ordinary memory.
pub(super) static ORDINARY: Total = Total::new();
/// Bytes in memory for keys that lacks some protection.
pub(super) static KEYS_AT_RISK: Total = Total::new();

/// The system's first error for each protection, or 0.
static REFUSED: [AtomicI32; 4] = [const { AtomicI32::new(0) }; 4];
static REQUIRED: AtomicBool = AtomicBool::new(false);

impl Total {
    pub(super) const fn new() -> Self {
        Self(AtomicUsize::new(0))
    }

    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn sub(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// A protection of the memory that holds keys and payloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemoryGuard {
    /// Secrets have their own pages, between two inaccessible guard pages.
    Pages,
    /// The pages are never written to swap.
    Swap,
    /// The pages are left out of core dumps.
    Dumps,
    /// The pages are zero in forked processes.
    Forks,
}

const GUARDS: [MemoryGuard; 4] =
    [MemoryGuard::Pages, MemoryGuard::Swap, MemoryGuard::Dumps, MemoryGuard::Forks];

/// Records that the system refused `guard`.
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "nothing is asked for elsewhere"))]
pub(super) fn refused(guard: MemoryGuard, error: &io::Error) {
    let code = error.raw_os_error().unwrap_or(-1);
    let place = &REFUSED[guard as usize];
    let _ = place.compare_exchange(0, code, Ordering::Relaxed, Ordering::Relaxed);
}

/// The protection of the memory that holds this process's keys and payloads: every [`SecretKey`] and
/// [`GuardedBytes`](super::GuardedBytes). It prints the figures, and a line for each protection that is missing.
///
/// # Examples
///
/// ```
/// let _key = nodeseal::UnlockKey::generate()?;
/// let report = nodeseal::secret::protection();
/// assert!(report.locked + report.swappable + report.ordinary > 0);
/// println!("{report}");
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProtectionReport {
    /// Bytes of guarded pages that are never written to swap.
    pub locked: usize,
    /// Bytes of guarded pages that may be swapped. Payloads leave half of `ulimit -l` to keys, and at least 64 KiB,
    /// unless `CAP_IPC_LOCK` lifts it. Drop that privilege before holding payloads, or later keys may find no room.
    pub swappable: usize,
    /// Bytes of keys and payloads in ordinary memory, which has none of the protections. On Linux these are the
    /// payloads beyond some 4,000 and the keys beyond 261,120.
    pub ordinary: usize,
    /// The protections that the system has refused since the process started, each with its first error.
    pub refused: Vec<(MemoryGuard, String)>,
}

/// Returns the current protection of keys and payloads.
#[must_use]
pub fn protection() -> ProtectionReport {
    let refused = GUARDS.iter().zip(&REFUSED).filter_map(|(guard, code)| {
        if cfg!(not(target_os = "linux")) {
            return Some((*guard, "not supported on this operating system".to_owned()));
        }
        let code = code.load(Ordering::Relaxed);
        (code != 0).then(|| (*guard, io::Error::from_raw_os_error(code).to_string()))
    });
    let refused = refused.collect();
    let [locked, swappable, ordinary] = [&LOCKED, &SWAPPABLE, &ORDINARY].map(Total::get);
    ProtectionReport { locked, swappable, ordinary, refused }
}

/// Requires that all keys are protected from now on. Without this call, protection is best effort: a protection that
/// the system refuses is skipped and [reported](protection).
///
/// Afterwards no key file is created or opened while a key, an attachment or a passphrase of this process lacks a
/// protection. Payloads beyond `ulimit -l` may still be swapped.
///
/// # Errors
///
/// Fails with [`Error::Unprotected`] if a protection is already lacking, and always on systems other than Linux.
///
/// # Examples
///
/// ```
/// if let Err(error) = nodeseal::secret::require_protection() {
///     eprintln!("{error}"); // says what is missing, and why
/// }
/// ```
pub fn require_protection() -> Result<()> {
    REQUIRED.store(true, Ordering::Relaxed);
    // Takes the first pages.
    let _key = SecretKey::init(|_| ());
    check()
}

/// Fails if a key lacks a protection although [all are required](require_protection).
pub(crate) fn check() -> Result<()> {
    if REQUIRED.load(Ordering::Relaxed) && KEYS_AT_RISK.get() != 0 {
        return Err(Error::Unprotected(protection().to_string()));
    }
    Ok(())
}

impl fmt::Display for ProtectionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { locked, swappable, ordinary, refused } = self;
        write!(f, "{locked} bytes locked, {swappable} swappable, {ordinary} in ordinary memory")?;
        for (guard, why) in refused {
            let (what, hint) = match guard {
                MemoryGuard::Pages => ("no guarded pages", " (see `vm.max_map_count`)"),
                MemoryGuard::Swap => ("may be swapped", " (see `ulimit -l`)"),
                MemoryGuard::Dumps => ("in core dumps", " (a sandbox must allow `madvise`)"),
                MemoryGuard::Forks => {
                    ("copied to forked processes", " (needs `madvise` and Linux 4.14)")
                }
            };
            let hint = if cfg!(target_os = "linux") { hint } else { "" };
            write!(f, "\n{what}: {why}{hint}")?;
        }
        Ok(())
    }
}
