//! Gives the system back what the process has freed. The allocator of the GNU library does so for the
//! end of a heap only: below one buffer that lives, all that a deep queue needed would count as used for ever.
//!
//! One of the two places of the workspace with unsafe code (the other is `amqp-server`'s `low_water`): the call has
//! no other door.

/// Gives back every free page. The allocator stands still meanwhile, for milliseconds as a rule: not to be
/// called often, nor by a thread that others wait for. Does nothing where the allocator is another one.
#[allow(
    unsafe_code,
    reason = "it takes no pointer and asks nothing of the caller"
)]
pub fn give_back_freed_memory() {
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
