//! Noticing that a file of an open store is gone. The store may continue without it, but would not open again.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{Store, high_water, names};
use crate::fs::Fs;

impl Store {
    /// Names a file without which the store or its keyring would not open, and says what to do. It writes nothing, because the
    /// file may have been erased on purpose. It is public for the adapters.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_file(&self) -> Option<String> {
        let (keys, inner) = (self.keyring().shared(), &*self.inner);
        let (path, remedy) = if is_gone(&*keys.fs(), &keys.file()) {
            (keys.file(), "stop the node and run `nodeseal keys restore`, which needs the spare")
        } else {
            let mark = Some(inner.dir.join(high_water::FILE)).filter(|it| is_gone(&*inner.fs, it));
            let path = mark.or_else(|| self.missing_segment()).or_else(|| self.missing_snapshot());
            (path?, "put the file back")
        };
        Some(format!(
            "{} is missing, so the next start would fail: before any restart, make a backup; then {remedy}, or replace \
             the node",
            path.display()
        ))
    }

    /// Returns the snapshot's path if both of its copies are gone. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn missing_snapshot(&self) -> Option<PathBuf> {
        let (id, fs) = (self.state().snapshot?, &*self.inner.fs);
        let path = self.inner.snapshot_path(id);
        let are_gone = is_gone(fs, &names::spare(&path)) && is_gone(fs, &path);
        // A new snapshot may have replaced it meanwhile.
        (are_gone && self.state().snapshot == Some(id)).then_some(path)
    }

    fn missing_segment(&self) -> Option<PathBuf> {
        let needed = || {
            let index = self.inner.index();
            let needed = index.segments.values().filter(|it| it.live > 0 && !it.going);
            Vec::from_iter(needed.map(|it| it.path.clone()))
        };
        // A purge may have removed it meanwhile.
        needed().into_iter().find(|path| is_gone(&*self.inner.fs, path) && needed().contains(path))
    }
}

fn is_gone(fs: &dyn Fs, path: &Path) -> bool {
    fs.id_of(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}
