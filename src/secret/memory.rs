//! Pages for the keys and payloads that a process keeps, and slots for keys in them.
//!
//! Each mapping is private, locked into memory, left out of core dumps and zero in forked processes, as far as the
//! system allows ([`report`](super::report)), and lies between two pages that nothing can access.
//!
//! A region has 256 slots of 64 bytes, of which the first one is its header. Regions are kept until the process ends.
//!
//! | | bytes |
//! |---|---|
//! | header | [`MARK`] 8 · the slots in use, a bit each 32 · its number in the arena · whether it lacks a protection |
//! | slot | key 32 · [`MARK`] four times 32 |
#![expect(unsafe_code, reason = "maps memory, and hands out parts of it")]

use core::mem::ManuallyDrop;
use core::ptr::{self, NonNull};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, AtomicUsize, Ordering};

use super::KEY_LEN;
use super::bytes::wipe;
use super::report::KEYS_AT_RISK;

mod pages;
#[cfg(test)]
mod tests;

pub(super) use pages::Pages;

/// The canary behind each secret. A forked child has zeros in its place.
const MARK: u64 = 0x6e6f_6465_7365_616c;
const SLOTS: usize = 256;

/// The arena. The first regions are filled first, because they are the ones that `ulimit -l` has room for.
static REGIONS: [AtomicPtr<Header>; 1024] = [const { AtomicPtr::new(ptr::null_mut()) }; 1024];
/// The region at which the search for a free slot begins. Only a hint: a race can leave a free slot before it.
static FIRST_FREE: AtomicUsize = AtomicUsize::new(0);

#[repr(C, align(64))]
struct Header {
    mark: AtomicU64,
    used: [AtomicU64; SLOTS / 64],
    number: AtomicUsize,
    /// The system refused some protection.
    at_risk: AtomicBool,
}

#[repr(C, align(64))]
struct Cell {
    key: [u8; KEY_LEN],
    canary: [u64; 4],
}

/// Memory for one key.
pub(super) struct KeyCell {
    cell: NonNull<Cell>,
    region: Region,
}

// SAFETY: a slot is the only way to its cell, and what all share in the region is atomic.
unsafe impl Send for KeyCell {}
// SAFETY: as above; a shared slot only reads.
unsafe impl Sync for KeyCell {}

impl KeyCell {
    /// Takes a free slot, which holds zeros. `None`: the system gives no more memory of this kind.
    pub(super) fn take() -> Option<Self> {
        let first = FIRST_FREE.load(Ordering::Relaxed);
        for (number, place) in REGIONS.iter().enumerate().skip(first) {
            let region = match NonNull::new(place.load(Ordering::Acquire)) {
                Some(header) => Region(header),
                None => Region::make(place, number)?,
            };
            if let Some(cell) = region.take() {
                if region.is_at_risk() {
                    KEYS_AT_RISK.add(KEY_LEN);
                }
                return Some(Self { cell, region });
            }
            let relaxed = Ordering::Relaxed;
            let _ = FIRST_FREE.compare_exchange(number, number + 1, relaxed, relaxed);
        }
        None
    }

    /// Returns `true` if the key is still there: neither a fork nor a write beyond its end has replaced the canary.
    #[inline]
    pub(super) fn is_kept(&self) -> bool {
        // SAFETY: the cell is mapped, and nobody writes to its canary.
        unsafe { (*self.cell.as_ptr()).canary[0] == MARK }
    }

    #[inline]
    pub(super) fn get(&self) -> &[u8; KEY_LEN] {
        // SAFETY: the cell is mapped, and only this slot leads to its key.
        unsafe { &(*self.cell.as_ptr()).key }
    }

    pub(super) fn get_mut(&mut self) -> &mut [u8; KEY_LEN] {
        #[cfg(test)]
        tests::note(self.get());
        // SAFETY: as above.
        unsafe { &mut (*self.cell.as_ptr()).key }
    }
}

impl Drop for KeyCell {
    fn drop(&mut self) {
        wipe(self.get_mut());
        if self.region.is_at_risk() {
            KEYS_AT_RISK.sub(KEY_LEN);
        }
        // SAFETY: as in `is_kept`.
        let intact = unsafe { (*self.cell.as_ptr()).canary == [MARK; 4] };
        // A slot that something else wrote to is not used again, nor one of a parent process.
        if intact {
            self.region.give_back(self.cell);
        }
    }
}

/// A region, by its first byte. It is complete, and never unmapped.
#[derive(Clone, Copy)]
struct Region(NonNull<Header>);

impl Region {
    /// Maps a region for `place`, unless another thread was faster.
    fn make(place: &AtomicPtr<Header>, number: usize) -> Option<Self> {
        let pages = Pages::map_region(SLOTS * size_of::<Cell>())?;
        let region = Self(pages.start().cast());
        for n in 1..SLOTS {
            // SAFETY: the new pages have room for so many cells, and nobody else knows of them.
            unsafe { (*region.cell(n).as_ptr()).canary = [MARK; 4] };
        }
        region.header().used[0].store(1, Ordering::Relaxed);
        region.header().number.store(number, Ordering::Relaxed);
        region.header().at_risk.store(!pages.has_all(), Ordering::Relaxed);
        region.header().mark.store(MARK, Ordering::Relaxed);
        let none = ptr::null_mut();
        let set =
            place.compare_exchange(none, region.0.as_ptr(), Ordering::AcqRel, Ordering::Acquire);
        if let Err(other) = set {
            return NonNull::new(other).map(Self);
        }
        let _for_good = ManuallyDrop::new(pages);
        Some(region)
    }

    fn is_at_risk(self) -> bool {
        self.header().at_risk.load(Ordering::Relaxed)
    }

    fn header(&self) -> &Header {
        // SAFETY: the region begins with a header, which is valid as zeros, and is only changed through atomics.
        unsafe { self.0.as_ref() }
    }

    fn cell(self, n: usize) -> NonNull<Cell> {
        // SAFETY: the region has this many cells.
        unsafe { self.0.cast().add(n % SLOTS) }
    }

    fn take(self) -> Option<NonNull<Cell>> {
        if self.header().mark.load(Ordering::Relaxed) != MARK {
            return None;
        }
        let lowest = |bits: u64| (bits != u64::MAX).then(|| bits | (bits + 1));
        self.header().used.iter().enumerate().find_map(|(word, used)| {
            let before = used.fetch_update(Ordering::AcqRel, Ordering::Relaxed, lowest).ok()?;
            Some(self.cell(word * 64 + before.trailing_ones() as usize))
        })
    }

    fn give_back(self, cell: NonNull<Cell>) {
        let n = (cell.addr().get() - self.0.addr().get()) / size_of::<Cell>();
        self.header().used[n / 64].fetch_and(!(1 << (n % 64)), Ordering::Release);
        FIRST_FREE.fetch_min(self.header().number.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}
