//! The links between the managers of a test, which can be slow.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use serde::Serialize;

#[derive(Default)]
pub struct Wire {
    /// The bits per second of the link to each node that has a slow one.
    rates: Mutex<BTreeMap<u64, u64>>,
    /// The number of appends that were sent.
    pub appends: AtomicU64,
    /// The leader reaches the followers, but they have a wrong address for it.
    pub refuses_forwards: AtomicBool,
    /// The node that nothing reaches, and whose requests for votes are lost. 0 for none.
    pub cut_off: AtomicU64,
}

impl Wire {
    pub fn slow_down(&self, to: u64, mbits: u64) {
        self.rates.lock().unwrap().insert(to, mbits * 1_000_000);
    }

    /// Returns the time that `bytes` take to the node `to`, if its link is slow.
    pub fn time(&self, to: u64, bytes: impl FnOnce() -> u64) -> Option<Duration> {
        let rate = *self.rates.lock().unwrap().get(&to)?;
        Some(Duration::from_micros(bytes() * 8_000_000 / rate))
    }

    /// Like [`Wire::time`], for an append.
    pub fn append(&self, to: u64, request: &impl Serialize) -> Option<Duration> {
        self.appends.fetch_add(1, SeqCst);
        self.time(to, || postcard::to_stdvec(request).unwrap().len() as u64)
    }
}

/// Makes `call` once its message has crossed a slow link, and fails at the caller's `limit`. A link that is not slow
/// allows `otherwise`, so that a busy machine does not fail the tests of other things.
pub async fn across<T>(
    slow: Option<Duration>,
    (limit, otherwise): (Duration, Duration),
    call: impl Future<Output = T>,
) -> Result<T, tokio::time::error::Elapsed> {
    let Some(time) = slow else { return tokio::time::timeout(otherwise, call).await };
    tokio::time::timeout(limit, async {
        tokio::time::sleep(time).await;
        call.await
    })
    .await
}
