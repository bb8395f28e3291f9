//! Disks that are full, mounts that are read-only and few open files, all of them real.
#![cfg(target_os = "linux")]

mod descriptors;
mod full;
mod log;
mod read_only;
