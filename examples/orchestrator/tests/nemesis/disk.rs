//! A node's disk: an ext4 file system of its own, which loses what was not synced when the power fails.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

const SIZE: u64 = 96 << 20;

/// A disk that is mounted. It is unmounted when this is dropped.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    pub(crate) dir: PathBuf,
}

impl Disk {
    /// Makes an empty disk, and mounts it at `dir`.
    pub(crate) fn new(dir: &Path) -> Self {
        fs::create_dir_all(dir).unwrap();
        let disk = Self { image: dir.with_extension("img"), dir: dir.to_owned() };
        fs::File::create(&disk.image).unwrap().set_len(SIZE).unwrap();
        run("mkfs.ext4", &["-q", "-F", text(&disk.image)]);
        disk.mount();
        disk
    }

    fn mount(&self) {
        run("mount", &["-o", "loop", text(&self.image), text(&self.dir)]);
    }

    /// Cuts the power of a machine whose processes are stopped, and restores it: what had not reached the disk is lost.
    /// `die` kills the processes.
    pub(crate) fn cut_power(&self, die: impl FnOnce()) {
        let after = self.image.with_extension("after");
        // The kernel can still be writing: only a copy that still equals the image shows one moment.
        loop {
            run("cp", &["--sparse=always", text(&self.image), text(&after)]);
            let same = Command::new("cmp").args(["-s", text(&self.image), text(&after)]).status();
            if same.unwrap().success() {
                break;
            }
        }
        die();
        run("umount", &["-l", text(&self.dir)]);
        fs::rename(&after, &self.image).unwrap();
        self.mount();
    }

    /// Fills the disk up.
    pub(crate) fn fill(&self) {
        let mut file = fs::File::create(self.filler()).unwrap();
        let block = vec![0x55; 1 << 16];
        while let Ok(()) = file.write_all(&block) {}
    }

    /// Makes room again.
    pub(crate) fn clear(&self) {
        match fs::remove_file(self.filler()) {
            Err(error) if error.kind() != ErrorKind::NotFound => panic!("{error}"),
            _ => {}
        }
        // Otherwise a power cut would bring the filler back for good.
        fs::File::open(&self.dir).unwrap().sync_all().unwrap();
    }

    fn filler(&self) -> PathBuf {
        self.dir.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-l", text(&self.dir)]).status();
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn run(program: &str, arguments: &[&str]) {
    let status = Command::new(program).args(arguments).status().unwrap();
    assert!(status.success(), "{program} {arguments:?}: {status}");
}
