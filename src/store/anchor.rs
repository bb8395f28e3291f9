//! The position below which a store refuses to open.

/// A store's [anchor](crate::glossary#anchor): two counters that only grow.
///
/// [`Store::anchor`](super::Store::anchor) returns it. Keep it where an attacker with the disk cannot roll it back, and
/// pass it to [`Options::not_before`](super::Options::not_before), which checks each counter on its own. It is not secret.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreAnchor {
    /// The epoch of the key file.
    pub epoch: u64,
    /// The sequence number of the last durable change.
    pub sequence: u64,
}
