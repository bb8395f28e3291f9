//! The things that can be wrong with a node, and what each means for its probes.

/// A kind of problem. The gravest comes first, and each one before `WritesStuck` keeps the node from taking requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    RaftStopped,
    WriteFailed,
    Closed,
    Shortage,
    Stalled,
    NoLeader,
    EntriesRefused,
    CatchingUp,
    SecondCluster,
    WritesStuck,
    FileMissing,
    ForeignRequests,
    DiskFull,
    AutolockOff,
    ProviderFailed,
    ProviderOutdated,
    AnchorFailed,
    RotationFailed,
    OldRowKey,
    RowsUnopened,
    MaintenanceFailed,
    ActionPending,
    RecoveryKeyLost,
}

impl Problem {
    /// Each kind with its label, in the order of the variants.
    pub(super) const ALL: [(Self, &str); 23] = [
        (Self::RaftStopped, "raft_stopped"),
        (Self::WriteFailed, "write_failed"),
        (Self::Closed, "closed"),
        (Self::Shortage, "shortage"),
        (Self::Stalled, "stalled"),
        (Self::NoLeader, "no_leader"),
        (Self::EntriesRefused, "entries_refused"),
        (Self::CatchingUp, "catching_up"),
        (Self::SecondCluster, "second_cluster"),
        (Self::WritesStuck, "writes_stuck"),
        (Self::FileMissing, "file_missing"),
        (Self::ForeignRequests, "foreign_requests"),
        (Self::DiskFull, "disk_full"),
        (Self::AutolockOff, "autolock_off"),
        (Self::ProviderFailed, "provider_failed"),
        (Self::ProviderOutdated, "provider_outdated"),
        (Self::AnchorFailed, "anchor_failed"),
        (Self::RotationFailed, "rotation_failed"),
        (Self::OldRowKey, "old_row_key"),
        (Self::RowsUnopened, "rows_unopened"),
        (Self::MaintenanceFailed, "maintenance_failed"),
        (Self::ActionPending, "action_pending"),
        (Self::RecoveryKeyLost, "recovery_key_lost"),
    ];

    pub(super) const fn label(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub(super) const fn needs_restart(self) -> bool {
        matches!(self, Self::RaftStopped | Self::WriteFailed)
    }

    pub(super) const fn prevents_requests(self) -> bool {
        (self as usize) < Self::WritesStuck as usize
    }
}
