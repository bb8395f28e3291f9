//! The real kernel and the real libc, behind the hooks.

use std::arch::asm;
use std::ffi::{CStr, c_int, c_long, c_void};
use std::mem::{MaybeUninit, transmute_copy};
use std::ptr::null_mut;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use libc::{pthread_attr_t, pthread_t};

use crate::queue::Handle;

pub(crate) type Routine = unsafe extern "C" fn(*mut c_void) -> *mut c_void;
pub(crate) type Create =
    unsafe extern "C" fn(*mut pthread_t, *const pthread_attr_t, Routine, *mut c_void) -> c_int;
pub(crate) type Join = unsafe extern "C" fn(pthread_t, *mut *mut c_void) -> c_int;

/// Makes a system call, and returns a failure as the negated error number.
///
/// # Safety
///
/// The arguments must suit the call.
pub(crate) unsafe fn call(number: c_long, arguments: [c_long; 6]) -> c_long {
    let result;
    // SAFETY: this is the kernel's calling convention, and the caller vouches for the rest.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => result,
            in("rdi") arguments[0], in("rsi") arguments[1], in("rdx") arguments[2],
            in("r10") arguments[3], in("r8") arguments[4], in("r9") arguments[5],
            out("rcx") _, out("r11") _,
        );
    }
    result
}

/// Returns libc's own function of that name.
///
/// # Safety
///
/// `F` must be the type of a pointer to that function.
pub(crate) unsafe fn real<F>(name: &CStr) -> F {
    // SAFETY: the name ends with a zero.
    let address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
    assert!(!address.is_null(), "libc lacks {name:?}");
    // SAFETY: the caller vouches for the type.
    unsafe { transmute_copy(&address) }
}

/// Starts a real thread with a small stack.
///
/// # Safety
///
/// It must be sound to call `routine` with `argument` on that thread.
pub(crate) unsafe fn spawn_real(routine: Routine, argument: *mut c_void) -> Handle {
    let (mut handle, mut attributes) = (0, MaybeUninit::uninit());
    // SAFETY: the attributes are initialized before their use, and `Create` is the function's type.
    let error = unsafe {
        libc::pthread_attr_init(attributes.as_mut_ptr());
        libc::pthread_attr_setstacksize(attributes.as_mut_ptr(), 128 << 10);
        real::<Create>(c"pthread_create")(&mut handle, attributes.as_ptr(), routine, argument)
    };
    if error != 0 {
        die("the system has no thread left\n");
    }
    handle as Handle
}

/// # Safety
///
/// `handle` must come from [`spawn_real`], and be joined only once.
pub(crate) unsafe fn join_real(handle: Handle) {
    // SAFETY: `Join` is the function's type, and the caller vouches for the handle.
    unsafe { real::<Join>(c"pthread_join")(handle as pthread_t, null_mut()) };
}

/// Runs the destructors of the current thread-local storage, as the end of a real thread does.
///
/// # Safety
///
/// No reference to a thread-local value may be alive.
pub(crate) unsafe fn drop_thread_locals() {
    // SAFETY: glibc's function takes and returns nothing.
    unsafe { real::<unsafe extern "C" fn()>(c"__call_tls_dtors")() }
}

pub(crate) fn map_stack(len: usize) -> *mut u8 {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_STACK;
    // SAFETY: a new anonymous mapping overlaps nothing.
    let stack =
        unsafe { libc::mmap(null_mut(), len, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
    if stack == libc::MAP_FAILED {
        die("the system has no room for a stack\n");
    }
    // SAFETY: the page is ours and unused. An overflow of the stack now faults there.
    unsafe { libc::mprotect(stack, 4096, libc::PROT_NONE) };
    stack.cast()
}

pub(crate) fn wait_while_zero(futex: &AtomicU32) {
    on_futex(futex, libc::FUTEX_WAIT, 0);
}

pub(crate) fn wake(futex: &AtomicU32) {
    on_futex(futex, libc::FUTEX_WAKE, 1);
}

fn on_futex(futex: &AtomicU32, operation: c_int, value: c_long) {
    let operation = (operation | libc::FUTEX_PRIVATE_FLAG).into();
    // SAFETY: the address is that of a live futex, and there is no timeout to read.
    unsafe { call(libc::SYS_futex, [futex.as_ptr() as c_long, operation, value, 0, 0, 0]) };
}

/// Returns `true` if a program may set the base of its thread-local storage.
pub(crate) fn has_fsgsbase() -> bool {
    const HWCAP2_FSGSBASE: u64 = 2;
    // SAFETY: the call has no conditions.
    unsafe { libc::getauxval(libc::AT_HWCAP2) & HWCAP2_FSGSBASE != 0 }
}

pub(crate) fn limit_cpu(time: Duration) {
    let limit = libc::rlimit { rlim_cur: time.as_secs(), rlim_max: time.as_secs() + 1 };
    // SAFETY: the pointer is valid during the call.
    unsafe { libc::setrlimit(libc::RLIMIT_CPU, &limit) };
}

/// Ends the process with a message, and takes no lock.
pub(crate) fn die(message: &str) -> ! {
    // SAFETY: the pointer and the length are those of a slice.
    unsafe { libc::write(libc::STDERR_FILENO, message.as_ptr().cast(), message.len()) };
    exit(3)
}

pub(crate) fn exit(code: i32) -> ! {
    // SAFETY: the call has no conditions.
    unsafe { libc::_exit(code) }
}
