//! Renews the certificate of a capture, because the original is valid for only 90 days.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{File, Fs, Lock, RealFs};
use nodeseal::keyring::Location;
use nodeseal::swarm::{Directory, Plan};
use nodeseal::time::Time;
use nodeseal_testkit::capture::Capture;

/// The real files without etcd's kind of lock, which only Linux has. No dockerd uses a capture.
#[derive(Debug)]
struct Portable;

macro_rules! forward {
    ($($name:ident($($path:ident),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($path: &Path),*) -> io::Result<$result> {
            RealFs::default().$name($($path),*)
        })*
    };
}

impl Fs for Portable {
    forward! {
        available(dir) -> Option<u64>;
        create_new(path) -> Box<dyn File>;
        open_read(path) -> Box<dyn File>;
        open_write(path) -> Box<dyn File>;
        rename(from, to) -> ();
        remove(path) -> ();
        sync_dir(dir) -> ();
        create_dir(dir) -> ();
        remove_dir(dir) -> ();
        list(dir) -> Vec<OsString>;
        try_lock(path) -> Option<Box<dyn Lock>>;
        owner_of(path) -> Option<(u32, u32)>;
    }

    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        RealFs::default().try_lock_shared(path)
    }
}

pub(crate) fn renewed(capture: Capture) -> Capture {
    let at = Location::on(Arc::new(Portable), capture.dir());
    let directory = Directory::open(at, capture.key().as_ref()).unwrap();
    directory.renew_certificate(Time::now()).and_then(Plan::apply).unwrap();
    capture
}
