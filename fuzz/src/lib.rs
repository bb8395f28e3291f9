//! Code shared by the fuzz targets: fixed keys, and a second implementation of the formats.
//!
//! The second implementation is written from the formats' description, apart from the library's,
//! on other crates. It makes what a fuzzer cannot guess (a valid tag, a CRC chain, a check line),
//! so that a target gets behind it, and it says what the library should have found.

#[cfg(feature = "all")]
pub mod cluster;
pub mod fixed;
pub mod key_file;
#[cfg(feature = "all")]
pub mod manager;
pub mod reference;
#[cfg(feature = "all")]
pub mod segment;
pub mod shape;
pub mod splice;
pub mod step;
#[cfg(feature = "all")]
pub mod store;
#[cfg(feature = "all")]
pub mod swarm;
pub mod unlock;

/// An audit sink that drops every event.
pub struct Ignore;

impl nodeseal::audit::Sink for Ignore {
    fn record(&self, _: &nodeseal::audit::Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

/// Runs `call`, and on Linux waits until the threads that it has started are gone.
///
/// LeakSanitizer searches for leaks after each input, and can take the handle of a thread that is exiting for one.
pub fn await_threads(call: impl FnOnce()) {
    let threads = || -> Option<u32> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        status.lines().find_map(|line| line.strip_prefix("Threads:"))?.trim().parse().ok()
    };
    let before = threads();
    call();
    while threads() > before {
        std::thread::sleep(std::time::Duration::from_micros(50));
    }
}

/// The first byte, which chooses what a target does with the others.
#[must_use]
pub fn split_mode(data: &[u8]) -> (u8, &[u8]) {
    data.split_first().map_or((0, data), |(mode, rest)| (*mode, rest))
}

/// `N` bytes from the front, zeros where there are none.
pub fn take<const N: usize>(data: &mut &[u8]) -> [u8; N] {
    let (taken, rest) = data.split_at(N.min(data.len()));
    let mut bytes = [0; N];
    bytes[..taken.len()].copy_from_slice(taken);
    *data = rest;
    bytes
}

/// Eight bytes from the front as a number.
pub fn take_u64(data: &mut &[u8]) -> u64 {
    u64::from_le_bytes(take(data))
}
