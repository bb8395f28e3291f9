//! A node that the library runs, with one provider.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use nodeseal::keyring::{Provider, Way, WayError};
use nodeseal::{Alert, Identity, NodeDir, Protector, Store, UnlockKey};

use crate::NAME;

/// A node's directory, and its alerts.
#[derive(Debug)]
pub struct Directory {
    /// The node.
    pub dir: NodeDir,
    key: UnlockKey,
    alerts: Receiver<Alert>,
    _files: tempfile::TempDir,
}

impl Directory {
    /// Makes the node, and enrolls `provider`.
    ///
    /// # Panics
    ///
    /// If that fails.
    pub fn made(provider: Arc<dyn Provider>) -> Self {
        let (files, me) = (tempfile::tempdir().unwrap(), Identity::new("prod", "m1").unwrap());
        let (key, (sender, alerts)) = (UnlockKey::generate().unwrap(), channel());
        let dir = NodeDir::new(&files, me, move |alert| drop(sender.send(alert)));
        let node = Self { dir: dir.provider(NAME, provider), key, alerts, _files: files };
        let store = node.dir.create(Protector::unlock_key(&node.key), &[]).unwrap();
        node.enroll(&store).unwrap();
        node
    }

    /// Starts the node with its unlock key if `is_typed`, and otherwise with one attempt of its provider.
    ///
    /// # Errors
    ///
    /// Returns the error of the start.
    pub fn start(&self, is_typed: bool) -> Result<Store, WayError> {
        let key = is_typed.then(|| Way::read_saved(self.key.to_text().as_bytes())).transpose()?;
        Ok(self.dir.open(&self.dir.unlock(key, || false)?)?)
    }

    /// Enrolls the provider.
    ///
    /// # Errors
    ///
    /// Returns the error of that.
    pub fn enroll(&self, store: &Store) -> Result<(), WayError> {
        self.dir.enroll(store.keyring(), NAME)
    }

    /// Returns the alerts since the last call.
    #[must_use]
    pub fn alerted(&self) -> Vec<Alert> {
        self.alerts.try_iter().collect()
    }
}
