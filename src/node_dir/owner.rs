//! Handing a node that root creates to the owner of its directory.

use std::path::{Path, PathBuf};

use super::{KEYS, NodeDir};
use crate::error::{Error, Result};
use crate::fs::hand_over::hand_over_if_allowed;
use crate::fs::parent_dir;

impl NodeDir {
    /// Returns the topmost directories that the key file and the log still need, unless those will be in a directory of root.
    pub(super) fn missing_dirs(&self) -> Vec<PathBuf> {
        let topmost = |name: &Path| {
            let path = self.dir.join(name);
            let missing = path.ancestors().take_while(|it| self.fs.owner_of(it).is_err());
            missing.last().map(Path::to_owned)
        };
        // With the dot, a link counts as its target.
        let is_in_users = |dir: &PathBuf| {
            matches!(self.fs.owner_of(&parent_dir(dir).join(".")), Ok(Some((1.., _))))
        };
        [Path::new(KEYS), &self.log].into_iter().filter_map(topmost).filter(is_in_users).collect()
    }

    /// Hands those directories over while the log's is empty, because a store begins at once to add and rename files. Each of
    /// those takes the owner of its directory.
    pub(super) fn hand_over(&self, missing: &[PathBuf]) -> Result<()> {
        for dir in missing {
            self.fs.at(&self.dir.join(&self.log)).create_dir_all()?;
            let is_made = |name: &str| dir.file_name().is_some_and(|it| it == name);
            let handed = hand_over_if_allowed(parent_dir(dir), &is_made);
            handed.map_err(|error| Error::io("chown", dir, error))?;
        }
        Ok(())
    }
}
