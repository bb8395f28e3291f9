//! Tests that new files are read back before the files that they replace are removed.

use std::io;

use super::*;
use crate::fs::testing::forward;
use crate::fs::{File, Fs};

/// A disk that silently flips a bit in files with a given suffix.
#[derive(Debug)]
struct Flipping {
    disk: SimFs,
    end: &'static str,
}

#[derive(Debug)]
struct FlippingFile(Box<dyn File>);

impl File for FlippingFile {
    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut altered = buf.to_vec();
        if let Some(byte) = altered.get_mut(40) {
            *byte ^= 1;
        }
        self.0.write_all_at(&altered, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

impl Fs for Flipping {
    forward!(disk: open_read, open_write, rename, remove, sync_dir, create_dir, list, available, try_lock, try_lock_open);

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let file = self.disk.create_new(path)?;
        let hit = path.to_string_lossy().ends_with(self.end);
        Ok(if hit { Box::new(FlippingFile(file)) } else { file })
    }
}

#[test]
fn what_does_not_read_back_replaces_nothing() {
    let fixture = load("1-autolocked");
    let files = |disk: &SimFs| -> Vec<_> {
        disk.paths().into_iter().map(|path| (disk.read_file(&path), path)).collect()
    };
    let before = files(&fixture.disk);
    // The snapshot, the segment.
    for end in [".snap.tmp", "1.tmp"] {
        let fs = Flipping { disk: fixture.disk.clone(), end };
        let mut manager =
            Manager::open(Arc::new(fs), Path::new(DIR), fixture.key.as_ref()).unwrap();
        manager.segment_size = 1 << 16;
        let error = manager.apply(ManagerChange::RotateDek, &mut |_| {}).unwrap_err();
        assert!(matches!(error, Error::Corrupted { .. }), "{error}");
        assert!(error.to_string().contains("just written"), "{error}");
        assert!(files(&fixture.disk) == before, "{end}");
    }
}
