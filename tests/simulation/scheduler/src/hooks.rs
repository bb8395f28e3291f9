//! The functions that take the place of libc's. The callers of each keep libc's conditions for it.

use std::ffi::{c_int, c_long, c_uint, c_void};

use libc::{clockid_t, pthread_attr_t, pthread_t, timespec};

use crate::coroutine::{self, is_started, reschedule, sleep_until, wait, with_queue};
use crate::queue::{Handle, NEVER, Nanos};
use crate::system::{self, Create, Join, Routine, real};

const SECOND: Nanos = 1_000_000_000;
/// The calendar's time, in seconds, when the monotonic clock reads zero.
const EPOCH: i64 = 1_800_000_000;
/// Each look at the clock takes this long, so that a loop that polls it ends.
const LOOK: Nanos = 200;

fn nanos(time: &timespec) -> Nanos {
    (time.tv_sec as Nanos).saturating_mul(SECOND).saturating_add(time.tv_nsec as Nanos)
}

fn after(time: Nanos) -> Nanos {
    with_queue(|queue| queue.now).saturating_add(time)
}

/// Turns the kernel's form of a result into libc's.
fn with_errno(result: c_long) -> c_long {
    if !(-4095..0).contains(&result) {
        return result;
    }
    // SAFETY: each thread has an `errno`.
    unsafe { *libc::__errno_location() = -result as c_int };
    -1
}

/// libc's function is variadic, which on x86-64 passes integers in the same registers.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    // SAFETY: the caller passes the arguments that this system call needs.
    with_errno(unsafe {
        match number {
            libc::SYS_futex if is_started() => futex(a as _, b as c_int, c as u32, d as _),
            libc::SYS_getrandom if is_started() => getrandom(a as _, b as usize, 0) as c_long,
            _ => system::call(number, [a, b, c, d, e, f]),
        }
    })
}

unsafe fn futex(
    word: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> c_long {
    match operation & libc::FUTEX_CMD_MASK {
        operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
            // SAFETY: a wait gets a valid word, and a timeout that is valid or null.
            let (found, timeout) = unsafe { (*word, timeout.as_ref()) };
            let until = match timeout.map(nanos) {
                Some(time) if operation == libc::FUTEX_WAIT => after(time),
                time => time.unwrap_or(NEVER),
            };
            if found != value {
                return (-libc::EAGAIN).into();
            }
            if wait(Some(word as usize), until) { 0 } else { (-libc::ETIMEDOUT).into() }
        }
        libc::FUTEX_WAKE | libc::FUTEX_WAKE_BITSET => {
            let woken = with_queue(|queue| queue.wake(word as usize, value as usize));
            // A thread that wakes another is sometimes overtaken by it.
            if woken > 0 && with_queue(|queue| queue.order.one_in(4)) {
                reschedule();
            }
            woken as c_long
        }
        _ => system::die("the scheduler lacks this operation on a futex\n"),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(to: *mut u8, len: usize, flags: c_uint) -> isize {
    if !is_started() {
        let arguments = [to as c_long, len as c_long, flags.into(), 0, 0, 0];
        // SAFETY: these are the caller's arguments.
        return with_errno(unsafe { system::call(libc::SYS_getrandom, arguments) }) as isize;
    }
    for at in 0..len {
        let byte = with_queue(|queue| queue.entropy.number()) as u8;
        // SAFETY: the caller passes room for `len` bytes.
        unsafe { to.add(at).write(byte) };
    }
    len as isize
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, to: *mut timespec) -> c_int {
    if !is_started() {
        let arguments = [clock.into(), to as c_long, 0, 0, 0, 0];
        // SAFETY: these are the caller's arguments.
        return with_errno(unsafe { system::call(libc::SYS_clock_gettime, arguments) }) as c_int;
    }
    let now = with_queue(|queue| {
        queue.now += LOOK;
        queue.now
    });
    let epoch = if clock == libc::CLOCK_REALTIME { EPOCH } else { 0 };
    let time = timespec { tv_sec: epoch + (now / SECOND) as i64, tv_nsec: (now % SECOND) as i64 };
    // SAFETY: the caller passes room for the time.
    unsafe { to.write(time) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    if !is_started() {
        let arguments = [clock.into(), flags.into(), time as c_long, left as c_long, 0, 0];
        // SAFETY: these are the caller's arguments.
        return -unsafe { system::call(libc::SYS_clock_nanosleep, arguments) } as c_int;
    }
    // SAFETY: the caller passes a valid time.
    let time = nanos(unsafe { &*time });
    sleep_until(if flags & libc::TIMER_ABSTIME == 0 { after(time) } else { time });
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    // SAFETY: these are the caller's arguments.
    let error = unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) };
    with_errno((-error).into()) as c_int
}

#[unsafe(no_mangle)]
extern "C" fn sched_yield() -> c_int {
    if is_started() {
        sleep_until(after(1000));
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    handle: *mut pthread_t,
    attributes: *const pthread_attr_t,
    routine: Routine,
    argument: *mut c_void,
) -> c_int {
    // SAFETY: these are the caller's arguments, and `Create` is this function's type.
    unsafe {
        if !is_started() {
            return real::<Create>(c"pthread_create")(handle, attributes, routine, argument);
        }
        handle.write(coroutine::spawn(routine, argument) as pthread_t);
    }
    0
}

/// Rust's standard library asks for no `result`.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
    if !is_started() {
        // SAFETY: these are the caller's arguments, and `Join` is this function's type.
        return unsafe { real::<Join>(c"pthread_join")(handle, result) };
    }
    coroutine::join(handle as Handle);
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_detach(handle: pthread_t) -> c_int {
    if !is_started() {
        // SAFETY: this is the caller's argument, and that is this function's type.
        return unsafe {
            real::<unsafe extern "C" fn(pthread_t) -> c_int>(c"pthread_detach")(handle)
        };
    }
    coroutine::detach(handle as Handle);
    0
}
