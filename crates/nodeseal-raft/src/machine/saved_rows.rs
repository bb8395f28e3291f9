//! Whether the store's snapshot holds an application's rows opened, as other nodes and restores need them.

use nodeseal::Store;
use nodeseal::store::Change;

/// The name in a store's metadata. It changes together with each snapshot that the node builds.
const NAME: &str = "application-rows";
/// The bytes from which a `save` is not that of an empty database.
const SIZEABLE: u64 = 1 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum SavedRows {
    Opened,
    /// A sizeable `save` has opened no row, although the node had row keys.
    Unopened,
    /// No `save` on this node has shown either.
    Unknown,
}

impl SavedRows {
    pub(crate) fn of(store: &Store) -> Self {
        match store.meta(NAME).as_ref().map(|it| it.expose()) {
            _ if store.keyring().trusts_save() => Self::Opened,
            Some([1]) => Self::Opened,
            Some([0]) => Self::Unopened,
            _ => Self::Unknown,
        }
    }

    /// Judges a `save` by the bytes that it has written, and those of the rows that were opened for it.
    pub(super) const fn after(written: u64, opened: u64) -> Self {
        match (written, opened) {
            (_, 1..) => Self::Opened,
            (SIZEABLE.., 0) => Self::Unopened,
            _ => Self::Unknown,
        }
    }

    /// Returns the change to install with the snapshot.
    pub(super) fn record(self) -> Change {
        let mut change = Change::new();
        match self {
            Self::Opened => change.put_meta(NAME, &[1]),
            Self::Unopened => change.put_meta(NAME, &[0]),
            Self::Unknown => change.remove_meta(NAME),
        };
        change
    }
}
