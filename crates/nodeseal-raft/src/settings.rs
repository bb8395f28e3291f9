//! The settings of a log.

use std::num::NonZeroUsize;

/// 1 MiB: a few hundred ordinary entries.
const READ_LIMIT: NonZeroUsize = NonZeroUsize::new(1 << 20).unwrap();

/// The settings of a [`Log`](crate::Log).
#[derive(Debug, Clone)]
pub struct Settings {
    pub(crate) read_limit: NonZeroUsize,
    pub(crate) snapshots_here: bool,
}

impl Settings {
    /// Returns the defaults: reads limited to 1 MiB, and snapshots in the log's store if the state machine asks for them.
    #[must_use]
    pub const fn new() -> Self {
        Self { read_limit: READ_LIMIT, snapshots_here: true }
    }

    /// Limits the total size of the entries in one message to a follower, in bytes. The default is
    /// 1 MiB. A larger entry is sent on its own. The messages to a follower shrink by themselves while they do not arrive.
    #[must_use]
    pub const fn read_limit(mut self, bytes: NonZeroUsize) -> Self {
        self.read_limit = bytes;
        self
    }

    /// Declares that the state machine keeps its snapshots, or its state, outside the
    /// [`Snapshots`](crate::Snapshots) of this store. A log assumes that by itself while the store has no snapshot and nothing
    /// has asked for [`Log::snapshots`](crate::Log::snapshots). So only a state machine that once kept them here needs this.
    ///
    /// Purges take effect at once. If the engine purges the log up to a received snapshot before the state
    /// machine has installed it, as openraft 0.9 does, the application must make sure that a crash in
    /// between does not leave it with neither.
    #[must_use]
    pub const fn snapshots_elsewhere(mut self) -> Self {
        self.snapshots_here = false;
        self
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new()
    }
}
