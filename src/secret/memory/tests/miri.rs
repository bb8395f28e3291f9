//! Replaces the system calls that Miri lacks, so that it can check the arena's pointers and atomics. Pages get no
//! protection.

pub(crate) use ::libc::*;

pub(crate) unsafe fn mmap(
    at: *mut c_void,
    len: usize,
    _: c_int,
    kind: c_int,
    fd: c_int,
    offset: off_t,
) -> *mut c_void {
    // SAFETY: the caller's, for the same call with more access.
    unsafe { ::libc::mmap(at, len, PROT_READ | PROT_WRITE, kind & !MAP_LOCKED, fd, offset) }
}

pub(crate) unsafe fn mprotect(_: *mut c_void, _: usize, _: c_int) -> c_int {
    0
}

pub(crate) use mprotect as madvise;

pub(crate) unsafe fn mlock(_: *mut c_void, _: usize) -> c_int {
    0
}

pub(crate) unsafe fn getrlimit(_: __rlimit_resource_t, _: *mut rlimit) -> c_int {
    -1
}
