//! Checks that no call goes deeper than the stack is wiped. It needs only the kernels, so `.ci/kernels` runs it too.

use std::fs::File;
use std::hint::black_box;
use std::io::{Read, Seek, SeekFrom};

use crate::crypto::kernel::{Kernel, Message};
use crate::crypto::stack::{LARGE_FRAMES, UNOPTIMIZED, wiped, wiped_to};
use crate::crypto::testing::pattern;

/// The amount of dead stack that is searched, in bytes.
pub(super) const DEPTH: usize = 256 << 10;
/// Stack between the search's own frames and those of the call, in bytes.
pub(super) const GAP: usize = 8 << 10;
/// The length of the parts that a search skips at once, in bytes.
pub(super) const PART: usize = 128;

/// The byte that the stack is filled with, to detect writes.
const PAINT: u8 = 0xa5;

#[inline(never)]
fn paint<const LEN: usize>() {
    black_box([PAINT; LEN]);
}

/// Returns how far below the overwritten stack `call` left something.
pub(super) fn left_below(call: impl FnOnce() + Send) -> usize {
    left_in(&stack_after(DEPTH, paint::<{ DEPTH + GAP }>, call))
}

/// Returns how much stack `call` takes, in bytes. The frame that calls it is included.
pub(crate) fn used_by(call: impl FnOnce() + Send) -> usize {
    DEPTH - GAP - untouched(&stack_after(DEPTH, paint::<{ DEPTH + GAP }>, call))
}

/// Returns the number of bytes at the bottom of `stack` that still have their paint.
fn untouched(stack: &[u8]) -> usize {
    let skipped = PART * stack.chunks(PART).position(|part| part != [PAINT; PART]).unwrap();
    let len = skipped + stack[skipped..].iter().position(|byte| *byte != PAINT).unwrap();
    assert!(len >= GAP, "the call may have gone deeper than the search");
    len
}

fn left_in(stack: &[u8]) -> usize {
    stack[untouched(stack)..]
        .windows(512)
        .position(|bytes| bytes.iter().all(|byte| *byte == 0))
        .unwrap()
}

/// Returns `depth` bytes of the dead stack after `call`, which `prepare` filled before.
pub(super) fn stack_after(depth: usize, prepare: fn(), call: impl FnOnce() + Send) -> Vec<u8> {
    let find = || {
        let mut memory = own_memory();
        let mut stack = vec![0; depth];
        let mark = 0u8;
        let top = core::ptr::from_ref(black_box(&mark)).addr();
        memory.seek(SeekFrom::Start((top - depth) as u64)).unwrap();
        prepare();
        deeper(call);
        memory.read_exact(&mut stack).unwrap();
        stack
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(1 << 20);
        thread.spawn_scoped(scope, find).unwrap().join().unwrap()
    })
}

fn own_memory() -> File {
    // Under Wine a server opens the files, so `self` would name that one.
    let process = if cfg!(windows) {
        std::env::var("NODESEAL_LINUX_PID").expect("this test needs Wine: run .ci/full windows")
    } else {
        "self".into()
    };
    File::open(format!("/proc/{process}/mem")).unwrap()
}

#[inline(never)]
fn deeper(call: impl FnOnce()) {
    let gap = [0u8; GAP];
    black_box(&gap);
    call();
    black_box(&gap);
}

#[test]
fn the_overwritten_stack_has_no_gaps() {
    for bytes in (1024..=15_360).step_by(256).chain([16, 32, 64, 96, 192].map(|kib| kib << 10)) {
        let stack = stack_after(DEPTH, paint::<{ DEPTH + GAP }>, || wiped_to(bytes, || ()));
        let longest = stack.split(|byte| *byte != 0).map(<[u8]>::len).max().unwrap();
        assert!(longest >= bytes, "{longest} of {bytes}");
    }
}

/// The most that may remain below the overwritten stack: the return address of the overwriting call or, if nothing is
/// inlined, the frames of its helpers.
pub(super) const RETURN: usize = if UNOPTIMIZED { 128 + 3 * SHADOW } else { 16 + SHADOW };
/// The bytes that Windows' calling convention adds to a frame, for the callee's arguments.
const SHADOW: usize = if cfg!(windows) { 32 } else { 0 };

#[test]
fn what_goes_deeper_than_it_is_wiped_is_seen() {
    #[inline(never)]
    fn use_some() {
        black_box([1_u8; RETURN + 16]);
    }
    assert!(left_below(|| wiped::<1024, _>(|| deeper(use_some))) > RETURN);
    assert!(left_below(|| wiped::<1024, _>(use_some)) <= RETURN);
    assert!((GAP..2 * GAP).contains(&used_by(|| deeper(use_some))));
}

/// On every kernel, at all lengths where it takes another way, and beyond the longest class.
#[test]
fn kernels_go_no_deeper_than_they_are_wiped() {
    for kernel in Kernel::available() {
        // The way changes with the number of blocks, and a message starts in the middle of one.
        let edges = (32..=2200).step_by(64).chain([1024, 2047]).flat_map(|len| [len, len + 1]);
        for len in edges.chain([0, 1, 64, 383, 4000, 8192, 20_000, 140_000]) {
            goes_no_deeper(kernel, len);
        }
    }
}

fn goes_no_deeper(kernel: Kernel, len: usize) {
    // Painting and copying take most of the time, which matters in an emulator.
    const SEARCHED: usize = if LARGE_FRAMES { DEPTH } else { 32 << 10 };
    let (key, prefix, suffix) = ([1; 32], [2; 16], [3; 8]);
    let (mut subkey, mut data, mut tag) = ([0; 32], pattern(len), [0; 16]);
    let what = (kernel.name(), len);
    let check = |call: &mut (dyn FnMut() + Send)| {
        let left = left_in(&stack_after(SEARCHED, paint::<{ SEARCHED + GAP }>, call));
        assert!(left <= RETURN, "{what:?}: {left} bytes too deep");
    };
    check(&mut || kernel.derive(&key, &prefix, &mut subkey));
    check(&mut || tag = kernel.seal(&subkey, &suffix, &mut data));
    check(&mut || assert!(!kernel.open(&subkey, &suffix, &[!tag[0]; 16], &mut data)));
    check(&mut || assert!(kernel.open(&subkey, &suffix, &tag, &mut data)));
    check(&mut || tag = kernel.derive_seal(&key, &prefix, &suffix, &mut data));
    check(&mut || assert!(!kernel.derive_open(&key, &prefix, &suffix, &[!tag[0]; 16], &mut data)));
    check(&mut || assert!(kernel.derive_open(&key, &prefix, &suffix, &tag, &mut data)));
    for count in [1, 5, 16, 33] {
        let mut sealed = vec![vec![9; 16 + len]; count];
        if let [first, _, ..] = &mut *sealed {
            first.resize(16 + len / 2, 9);
        }
        let mut messages: Vec<_> = (0..).zip(&mut sealed).map(message).collect();
        check(&mut || kernel.seal_many(&subkey, &mut messages));
        check(&mut || kernel.open_many(&subkey, &mut messages));
    }
}

pub(super) fn message((i, sealed): (u64, &mut Vec<u8>)) -> Message<'_> {
    let suffix = (0x0303_0303_0303_0303 + i).to_le_bytes();
    Message { suffix, sealed, right: false }
}
