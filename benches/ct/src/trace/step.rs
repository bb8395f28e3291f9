//! Records the registers before each instruction of a call, by the processor's trap flag.

use std::arch::asm;
use std::ffi::{c_int, c_void};
use std::hint::black_box;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering::SeqCst};

/// The sixteen general registers in the order of Linux's `gregs`, and then the instruction's address.
pub(super) type Step = [i64; 17];

/// Only the pages that are written take memory. A longer call aborts.
const MAX_STEPS: usize = 4 << 20;
const TRAP_FLAG: i64 = 1 << 8;

struct Buffer {
    len: usize,
    steps: [Step; MAX_STEPS],
}

/// The buffer that this process records to.
static CURRENT: AtomicPtr<Buffer> = AtomicPtr::new(null_mut());

/// A buffer that is shared with a child process.
pub(super) struct Trace(*mut Buffer);

impl Trace {
    fn new() -> Self {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let kind = libc::MAP_SHARED | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: this asks for new memory, whose zeros are an empty buffer.
        let memory = unsafe { libc::mmap(null_mut(), size_of::<Buffer>(), access, kind, -1, 0) };
        assert_ne!(memory, libc::MAP_FAILED);
        Self(memory.cast())
    }

    pub(super) fn steps(&self) -> &[Step] {
        // SAFETY: the memory is mapped until the drop, and the child that wrote to it has ended.
        let buffer = unsafe { &*self.0 };
        &buffer.steps[..buffer.len]
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        // SAFETY: this is the mapping from `new`, and no slice outlives `self`.
        unsafe { libc::munmap(self.0.cast(), size_of::<Buffer>()) };
    }
}

/// Runs each round of `case` in a fork of this process, so that all begin with the same stack and heap.
pub(super) fn record<const ROUNDS: usize>(case: &dyn Fn(usize)) -> [Trace; ROUNDS] {
    let traces = std::array::from_fn(|_| Trace::new());
    for (round, trace) in traces.iter().enumerate() {
        // SAFETY: this program has one thread.
        let child = unsafe { libc::fork() };
        assert!(child >= 0);
        if child == 0 {
            let done = catch_unwind(AssertUnwindSafe(|| in_child(trace, case, round)));
            // SAFETY: the child has nothing to clean up.
            unsafe { libc::_exit(done.is_err().into()) };
        }
    }
    for _ in &traces {
        let mut status = -1;
        // SAFETY: the pointer is to a local integer.
        unsafe { libc::wait(&raw mut status) };
        assert_eq!(status, 0, "a traced call has failed");
    }
    assert!(
        traces.iter().all(|trace| !trace.steps().is_empty()),
        "the trap flag has no effect here"
    );
    traces
}

#[inline(never)]
fn in_child(trace: &Trace, case: &dyn Fn(usize), round: usize) {
    // SAFETY: zeros are a valid action, and the handler has the signature that `SA_SIGINFO` demands.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        (action.sa_sigaction, action.sa_flags) = (on_trap as *const () as usize, libc::SA_SIGINFO);
        libc::sigaction(libc::SIGTRAP, &raw const action, null_mut());
    }
    // Once without a trace, for whatever only a first call does.
    case(0);
    CURRENT.store(trace.0, SeqCst);
    case(round);
}

/// Marks the part of a case that is recorded.
#[inline(never)]
pub(super) fn traced(call: &mut dyn FnMut()) {
    let flag = if CURRENT.load(SeqCst).is_null() { 0 } else { TRAP_FLAG };
    // SAFETY: the flag only raises SIGTRAP, which has a handler once there is a buffer.
    unsafe { asm!("pushfq", "or [rsp], {}", "popfq", in(reg) flag) };
    black_box(call)();
    // SAFETY: this only clears that flag.
    unsafe { asm!("pushfq", "and [rsp], {}", "popfq", in(reg) !TRAP_FLAG) };
}

extern "C" fn on_trap(_: c_int, _: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: Linux passes the interrupted context. In this process, only the handler uses the buffer.
    let (context, buffer) =
        unsafe { (&*context.cast::<libc::ucontext_t>(), &mut *CURRENT.load(SeqCst)) };
    buffer.steps[buffer.len] = *context.uc_mcontext.gregs.first_chunk().unwrap();
    buffer.len += 1;
}
