//! Disks that are full, mounts that are read-only and few open files, all of them real.
//!
//! The mounts need root and a kernel with tmpfs; where either is missing the output says `SKIPPED`.
#![cfg(target_os = "linux")]

mod descriptors;
mod full;
mod log;
mod read_only;
