//! Warnings about damage that cost no data.

use nodeseal::Store;

/// Names each snapshot file whose other copy had to stand in for it.
pub(crate) fn warn(store: &Store) {
    for damage in store.healed() {
        tell!(
            "warning: {}{}: the other is intact, and opening the store for a change repairs \
             this one; check the disk",
            damage.what,
            damage.location
        );
    }
}
