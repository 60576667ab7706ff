//! Returns freed memory to the operating system.
//!
//! The glibc allocator trims only the top of a heap. Without these calls, one live buffer would
//! keep all the memory below it resident forever, including everything that a deep queue once used.
//!
//! The calls have no safe wrapper, so this is one of the few places in the broker with unsafe
//! code. `crates/README.md` lists them.

/// Returns every free page to the system. This blocks the allocator, usually for milliseconds, so
/// call it rarely and not on a thread that others wait for. Does nothing with another allocator.
#[allow(
    unsafe_code,
    reason = "it takes no pointer and asks nothing of the caller"
)]
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the allocator takes its own locks, and live memory is not touched.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Makes the allocator return blocks of a mebibyte or more to the system as soon as they are freed.
/// By default it keeps up to 64 MiB for each thread. Does nothing with another allocator.
#[allow(
    unsafe_code,
    reason = "it takes no pointer and asks nothing of the caller"
)]
pub fn free_large_blocks_at_once() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the calls only set parameters of the allocator, under its own lock.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 << 20);
    }
}
