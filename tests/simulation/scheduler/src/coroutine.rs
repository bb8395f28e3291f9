//! Threads as coroutines.
//!
//! A coroutine has a stack of its own. Only glibc can set up thread-local storage, so it borrows
//! that of a real thread, its *host*, which is parked until the coroutine has ended.

use std::arch::naked_asm;
use std::cell::RefCell;
use std::ffi::c_void;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use crate::Group;
use crate::queue::{Handle, NEVER, Nanos, Queue, State, Thread};
use crate::system::{self, Routine};

const STACK: usize = 8 << 20;
/// The registers that `switch` keeps on a stack.
const SAVED_REGISTERS: usize = 6;
/// Hosts end in batches, because each batch waits for the kernel.
const BATCH: usize = 16;

struct Coroutine {
    /// Valid while the coroutine does not run.
    stack_pointer: usize,
    stack: *mut u8,
    work: Option<(Routine, *mut c_void)>,
    /// The host's futex. It becomes 1 when the host may end.
    gate: AtomicU32,
}

struct Shared(RefCell<Option<Queue>>);
// SAFETY: only the real thread that has called `start` uses the cell. Hosts call no hook.
unsafe impl Sync for Shared {}

static QUEUE: Shared = Shared(RefCell::new(None));
static IS_STARTED: AtomicBool = AtomicBool::new(false);

pub(crate) fn is_started() -> bool {
    IS_STARTED.load(Ordering::Relaxed)
}

/// Runs `job`, which must not wait.
pub(crate) fn with_queue<T>(job: impl FnOnce(&mut Queue) -> T) -> T {
    assert!(is_started(), "the scheduler has not started");
    job(QUEUE.0.borrow_mut().as_mut().expect("`start` has made the queue"))
}

pub(crate) fn start(seed: u64) {
    assert!(!IS_STARTED.swap(true, Ordering::Relaxed), "the scheduler has started before");
    // SAFETY: the call has no conditions.
    let handle = unsafe { libc::pthread_self() } as Handle;
    let first = Thread::new(handle, Group(0), allocate(0, null_mut(), None) as usize);
    QUEUE.0.replace(Some(Queue::new(seed, first)));
}

fn allocate(
    stack_pointer: usize,
    stack: *mut u8,
    work: Option<(Routine, *mut c_void)>,
) -> *mut Coroutine {
    Box::into_raw(Box::new(Coroutine { stack_pointer, stack, work, gate: AtomicU32::new(0) }))
}

/// Saves the caller's registers and stack pointer, and continues on another stack with other
/// thread-local storage.
#[unsafe(naked)]
unsafe extern "C" fn switch(save_to: *mut usize, stack_pointer: usize, storage: Handle) {
    naked_asm!(
        "push rbp; push rbx; push r12; push r13; push r14; push r15",
        "mov [rdi], rsp",
        "wrfsbase rdx",
        "mov rsp, rsi",
        "pop r15; pop r14; pop r13; pop r12; pop rbx; pop rbp",
        "ret",
    )
}

/// Lets the seed choose a thread, and returns when this one is chosen.
pub(crate) fn reschedule() {
    let from = with_queue(|queue| queue.current().coroutine) as *mut Coroutine;
    let next = with_queue(|queue| queue.choose_next().map(|it| (it.coroutine, it.handle)));
    let Some((to, storage)) = next else { system::die("all threads wait forever\n") };
    let to = to as *mut Coroutine;
    if from != to {
        // SAFETY: a coroutine exists while its thread is queued. `to` does not run, so its stack is as
        // `switch` or `spawn` has left it, and its host is parked. The queue is not borrowed.
        unsafe { switch(&raw mut (*from).stack_pointer, (*to).stack_pointer, storage) }
    }
}

/// Waits for a wake-up on `address`. Returns `false` if `until` has come first.
pub(crate) fn wait(address: Option<usize>, until: Nanos) -> bool {
    with_queue(|queue| {
        let thread = queue.current();
        (thread.state, thread.timed_out) = (State::Waiting { address, until }, false);
    });
    reschedule();
    with_queue(|queue| !queue.current().timed_out)
}

pub(crate) fn sleep_until(until: Nanos) {
    wait(None, until);
}

/// Queues a new thread.
///
/// # Safety
///
/// It must be sound to call `routine` with `argument` on another thread.
pub(crate) unsafe fn spawn(routine: Routine, argument: *mut c_void) -> Handle {
    end_hosts();
    let stack = system::map_stack(STACK);
    // SAFETY: the mapping is `STACK` bytes long, aligned and zeroed. `switch` will pop zeros and
    // return to `run`, whose stack is then aligned as after a call.
    let stack_pointer = unsafe {
        let return_address = stack.add(STACK - 32).cast::<usize>();
        return_address.write(run as *const () as usize);
        return_address.sub(SAVED_REGISTERS) as usize
    };
    let coroutine = allocate(stack_pointer, stack, Some((routine, argument)));
    // SAFETY: the gate exists until `end_hosts` has joined the host.
    let handle = unsafe { system::spawn_real(park, (&raw mut (*coroutine).gate).cast()) };
    with_queue(|queue| {
        let group = queue.current().group;
        queue.add(Thread::new(handle, group, coroutine as usize));
    });
    handle
}

/// The bottom of each coroutine's stack.
extern "C" fn run() -> ! {
    let coroutine = with_queue(|queue| queue.current().coroutine) as *mut Coroutine;
    // SAFETY: the current coroutine exists, and the caller of `spawn` has vouched for its work. After
    // that, the thread uses none of its thread-local values.
    unsafe {
        if let Some((routine, argument)) = (*coroutine).work.take() {
            routine(argument);
        }
        system::drop_thread_locals();
    }
    with_queue(|queue| {
        queue.current().state = State::Finished;
        queue.wake(coroutine as usize, usize::MAX);
    });
    reschedule();
    unreachable!("a finished thread is never chosen")
}

pub(crate) fn join(handle: Handle) {
    let unfinished = |queue: &mut Queue| {
        queue.find(handle).filter(|it| it.state != State::Finished).map(|it| it.coroutine)
    };
    while let Some(coroutine) = with_queue(unfinished) {
        wait(Some(coroutine), NEVER);
    }
    detach(handle);
}

pub(crate) fn detach(handle: Handle) {
    with_queue(|queue| queue.find(handle).into_iter().for_each(|it| it.is_released = true));
}

/// All that a host does.
unsafe extern "C" fn park(gate: *mut c_void) -> *mut c_void {
    // SAFETY: `spawn` passes a gate that outlasts this thread.
    let gate = unsafe { &*gate.cast::<AtomicU32>() };
    while gate.load(Ordering::Acquire) == 0 {
        system::wait_while_zero(gate);
    }
    null_mut()
}

/// Frees ended threads. It waits for their hosts, so that no code ever runs beside a coroutine.
fn end_hosts() {
    let ended = with_queue(|queue| queue.take_ended(BATCH));
    for thread in &ended {
        // SAFETY: the coroutine is freed only below.
        let gate = unsafe { &(*(thread.coroutine as *mut Coroutine)).gate };
        gate.store(1, Ordering::Release);
        system::wake(gate);
    }
    for thread in ended {
        // SAFETY: the thread has finished and left the queue, so after its host nothing uses the
        // coroutine or the stack, which `spawn` has made.
        unsafe {
            system::join_real(thread.handle);
            let coroutine = Box::from_raw(thread.coroutine as *mut Coroutine);
            libc::munmap(coroutine.stack.cast(), STACK);
        }
    }
}
