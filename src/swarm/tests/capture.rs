//! The test kit's captures. It links another build of this crate, so its `UnlockKey` is another type.

use std::path::PathBuf;

pub(crate) use nodeseal_testkit::capture::all;

use crate::UnlockKey;

pub(crate) struct Capture(nodeseal_testkit::capture::Capture);

impl Capture {
    pub(crate) fn unpack(name: &str) -> Self {
        Self(nodeseal_testkit::capture::Capture::unpack(name))
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.0.dir()
    }

    pub(crate) fn key(&self) -> Option<UnlockKey> {
        self.0.key().map(|key| UnlockKey::from_text(&key.to_text()).unwrap())
    }
}
