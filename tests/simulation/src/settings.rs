//! What stays the same during a run.

use std::sync::OnceLock;
use std::time::Duration;

use nodeseal_openraft10::Encoding;

use crate::runtime::millis;

pub const KIB: u64 = 1 << 10;
pub const MIB: u64 = 1 << 20;

#[derive(Debug, Clone)]
pub struct Settings {
    /// The number of founding nodes.
    pub nodes: u64,
    pub founding: Founding,
    /// A second cluster runs. In a case without clients, the script starts it.
    pub has_strangers: bool,
    pub encoding: Encoding,
    pub durability: Durability,
    /// The size of the log's segments, in place of the default.
    pub segment: Option<u64>,
    /// A count of entries for openraft's snapshot policy, in place of the default.
    pub snapshot_every: Option<u64>,
    /// A full disk still reports free space.
    pub has_quota: bool,
    pub has_anchor: bool,
    pub has_provider: bool,
    pub has_attachment: bool,
    /// The operator changes the keys with orders. Otherwise a program repeats one intent.
    pub gives_key_orders: bool,
    /// The number of clients that read and write at random. Without any, the cluster can be idle.
    pub clients: usize,
    /// A client's longest pause between two calls.
    pub think_time: Duration,
    /// The most padding in a client's write, in bytes.
    pub padding: usize,
    /// The least delay of a request.
    pub latency: Duration,
    /// The database's longest time to save or load a row.
    pub row_time: Duration,
    /// All nodes lose power before the final checks.
    pub ends_with_power_cut: bool,
    pub broken: Option<Break>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Founding {
    /// One node is made with `found`, and adds the others.
    Invited,
    /// Like that, but the founder records an address that only it reaches.
    AtLocalAddress,
    /// All are made with the unlock key, and one calls `initialize`.
    ByHand,
}

/// What is left of the application's database after its process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Durability {
    InMemory,
    Synced,
    /// A power cut loses the latest transactions.
    SeldomSynced,
}

/// A deliberate fault in the simulation's own parts, which the oracle must report.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Break {
    DiskSkipsSyncs,
    /// A client takes a write without an answer for a refused one.
    SilenceMeansRefusal,
    /// Requests are lost after the founding, although the oracle takes all nodes for connected.
    NetworkIsSilent,
    ReadsAreLocal,
    DatabaseForgetsLast,
    ClientRepeatsWrites,
    KeyIsDiscardedEarly,
    OldKeyFileStays,
    DiskIsNeverFreed,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            nodes: 3,
            founding: Founding::Invited,
            has_strangers: false,
            encoding: Encoding::Postcard,
            durability: Durability::Synced,
            segment: None,
            snapshot_every: None,
            has_quota: false,
            has_anchor: false,
            has_provider: false,
            has_attachment: false,
            gives_key_orders: false,
            clients: 3,
            think_time: millis(1500),
            padding: 100,
            latency: Duration::ZERO,
            row_time: Duration::ZERO,
            ends_with_power_cut: false,
            broken: None,
        }
    }
}

static SETTINGS: OnceLock<Settings> = OnceLock::new();

pub fn install(settings: Settings) {
    SETTINGS.get_or_init(|| settings);
}

pub fn settings() -> &'static Settings {
    SETTINGS.get().expect("the run has begun")
}

pub fn is_broken(part: Break) -> bool {
    settings().broken == Some(part)
}
