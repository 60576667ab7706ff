//! Replaces the functions of the C library that make a program nondeterministic: clocks,
//! randomness, sleeping, futexes and the creation of threads.
//!
//! The linker prefers these definitions to those of the shared C library, so the standard library,
//! Tokio, `parking_lot` and `rand` all call them. On a simulated thread they call the
//! [`scheduler`]. On any other thread they call the original.
//!
//! This is the only unsafe code of the simulator. Every function has the contract of its original,
//! which is what makes its pointer arguments valid.
#![allow(unsafe_code, reason = "these are functions of the C library")]

use std::ffi::{c_int, c_long, c_uint, c_void};
use std::ptr::{null_mut, with_exposed_provenance_mut};
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use std::time::Duration;
use std::{mem, slice};

use libc::{clockid_t, pthread_attr_t, pthread_t, timespec};

use super::scheduler::{self, NewThread};

type ThreadMain = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

/// Defines a function of the C library. The body runs on simulated threads, and can call the
/// library's own definition as `$original`. Other threads call that directly.
macro_rules! interpose {
    (fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty, $original:ident $body:block) => {
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            type Function = unsafe extern "C" fn($($type),*) -> $result;
            // Not a `OnceLock`, which may wait on a futex.
            static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
            // SAFETY: the next definition of the name is that of the C library, and has this type.
            // The caller keeps the function's contract.
            unsafe {
                let mut address = ADDRESS.load(Ordering::Relaxed);
                if address.is_null() {
                    let name = concat!(stringify!($name), "\0");
                    address = libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast());
                    assert!(!address.is_null(), "the C library lacks a function");
                    ADDRESS.store(address, Ordering::Relaxed);
                }
                let $original = mem::transmute::<*mut c_void, Function>(address);
                if !scheduler::is_simulated() {
                    return $original($($argument),*);
                }
                $body
            }
        }
    };
}

interpose! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int, original {
        let now = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => scheduler::read_wall_clock(),
            _ => scheduler::read_monotonic_clock(),
        };
        (*time).tv_sec = now.as_secs().cast_signed();
        (*time).tv_nsec = now.subsec_nanos().into();
        0
    }
}

interpose! {
    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int, original {
        scheduler::sleep(duration(&*time));
        0
    }
}

interpose! {
    fn clock_nanosleep(
        clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec
    ) -> c_int, original {
        match flags & libc::TIMER_ABSTIME {
            0 => scheduler::sleep(duration(&*time)),
            _ => scheduler::sleep(time_until(&*time)),
        }
        0
    }
}

interpose! {
    fn sched_yield() -> c_int, original {
        scheduler::sleep(Duration::ZERO);
        0
    }
}

interpose! {
    fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize, original {
        if len > 0 {
            buffer.write_bytes(0, len);
            scheduler::fill_random(slice::from_raw_parts_mut(buffer.cast(), len));
        }
        len.cast_signed()
    }
}

// The original is variadic. Linux passes integer arguments in the same way in both cases.
interpose! {
    fn syscall(
        number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize
    ) -> c_long, original {
        match number {
            libc::SYS_getrandom => getrandom(with_exposed_provenance_mut(a), b, 0) as c_long,
            libc::SYS_futex => {
                let word = with_exposed_provenance_mut(a);
                futex(word, b as c_int, c as u32, with_exposed_provenance_mut(d))
            }
            _ => original(number, a, b, c, d, e, f),
        }
    }
}

interpose! {
    fn pthread_create(
        handle: *mut pthread_t, attributes: *const pthread_attr_t, main: ThreadMain,
        argument: *mut c_void
    ) -> c_int, original {
        let thread = NewThread::default();
        let start = Box::into_raw(Box::new((thread.clone(), main, argument)));
        let error = original(handle, attributes, start_thread, start.cast());
        assert_eq!(error, 0, "failed to create a thread");
        thread.register(*handle as usize);
        0
    }
}

interpose! {
    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int, original {
        scheduler::join(handle as usize);
        original(handle, result)
    }
}

unsafe extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` above made the box for this thread alone.
    unsafe {
        let (thread, main, argument) =
            *Box::from_raw(start.cast::<(NewThread, ThreadMain, *mut c_void)>());
        thread.enter();
        main(argument)
    }
}

/// The futex operations that the standard library and `parking_lot` use.
unsafe fn futex(word: *mut u32, operation: c_int, value: u32, timeout: *mut timespec) -> c_long {
    let operation = operation & !libc::FUTEX_PRIVATE_FLAG;
    if operation == libc::FUTEX_WAKE {
        return scheduler::wake(word.addr(), value as usize) as c_long;
    }
    // SAFETY: a wait is given a live word, and a timeout that is null or valid.
    let (found, timeout) = unsafe {
        let found = AtomicU32::from_ptr(word).load(Ordering::SeqCst);
        (found, timeout.as_ref())
    };
    let timeout = match operation {
        libc::FUTEX_WAIT => timeout.map(duration),
        libc::FUTEX_WAIT_BITSET => timeout.map(time_until),
        _ => panic!("futex operation {operation} is not simulated"),
    };
    let error = match found == value {
        true if scheduler::wait(word.addr(), timeout) => return 0,
        true => libc::ETIMEDOUT,
        false => libc::EAGAIN,
    };
    // SAFETY: the location is valid for as long as the thread lives.
    unsafe { *libc::__errno_location() = error };
    -1
}

fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}

fn time_until(monotonic: &timespec) -> Duration {
    duration(monotonic).saturating_sub(scheduler::read_monotonic_clock())
}

/// Keeps this thread and those that it creates on its current CPU, and stops the kernel from
/// preempting a thread for one that it wakes. Both make a switch between threads cheaper. The first
/// also makes libraries that size their tables by the number of CPUs behave alike on all machines.
pub(super) fn use_one_cpu() {
    // SAFETY: both structures are plain data, for which zeros are valid, and outlive the calls.
    let error = unsafe {
        let mut cpus: libc::cpu_set_t = mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().try_into().unwrap_or(0), &mut cpus);
        // Only the speed depends on this call.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &mem::zeroed());
        libc::sched_setaffinity(0, size_of_val(&cpus), &cpus)
    };
    assert_eq!(error, 0, "failed to restrict the simulation to one CPU");
}

/// Makes the kernel end this process with `SIGXCPU` once it has used this much CPU time. Simulated
/// time may stand still while a thread spins, so no simulated timeout would end such a run.
pub(super) fn limit_cpu_time(limit: Duration) {
    let limit = libc::rlimit {
        rlim_cur: limit.as_secs(),
        rlim_max: limit.as_secs() + 1,
    };
    // SAFETY: the structure outlives the call. It fails only if a lower limit is already set.
    unsafe { libc::setrlimit(libc::RLIMIT_CPU, &limit) };
}
