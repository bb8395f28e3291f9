//! The conditions under which a lookup is skipped.

use std::io;

use super::*;
use crate::fs::SimFs;

const CHANGED: ChangeTime = ChangeTime::new(7, 0);

#[derive(Debug)]
struct Unchanged;

impl Dir for Unchanged {
    fn changed(&self) -> io::Result<Option<ChangeTime>> {
        Ok(Some(CHANGED))
    }
}

#[test]
fn only_a_recent_and_conclusive_lookup_in_an_unchanged_directory_is_relied_on() {
    let (disk, path) = (SimFs::new(), Path::new("/segment"));
    // Another file has the name, so every lookup fails.
    disk.write_file(path, b"").unwrap();
    let (file, other) = (FileId::new(9, 1), FileId::new(9, 2));
    let ago = |millis| Instant::now().checked_sub(Duration::from_millis(millis)).unwrap();
    // It stays recent however slowly the test runs.
    let recent = Instant::now() + Duration::from_secs(3600);
    let good = || Seen { file, changed: CHANGED, since: ago(200), looked_up: recent };
    let relied_on = |seen| {
        let mut named = Named { dir: Some(Arc::new(Unchanged)), seen: Some(seen) };
        named.check(&disk, Some(file), path).is_ok()
    };
    assert!(relied_on(good()));
    assert!(!relied_on(Seen { file: other, ..good() }));
    assert!(!relied_on(Seen { changed: ChangeTime::new(6, 0), ..good() }));
    assert!(!relied_on(Seen { looked_up: ago(100), ..good() }));
    // A change in the tick of the lookup may have the same time as the one before.
    let since = ago(21);
    assert!(!relied_on(Seen { since, looked_up: since + Duration::from_millis(19), ..good() }));
}
