//! Prefetches memory into the processor's cache.
//!
//! A message that has waited in a queue is rarely still cached. Without these hints, each delivery
//! would wait for its own cache misses, one after the other.

const LINE_BYTES: usize = 64;

/// Starts to load the first `bytes_max` of `bytes`, and does not wait for them. Does nothing except
/// on x86-64.
#[inline(always)]
pub(crate) fn prefetch(bytes: &[u8], bytes_max: usize) {
    let mut rest = bytes.get(..bytes_max).unwrap_or(bytes);
    while let Some((line, behind)) = rest.split_first_chunk() {
        prefetch_line(line);
        rest = behind;
    }
}

#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code, reason = "the standard library has no safe prefetch")]
#[inline(always)]
fn prefetch_line(line: &[u8; LINE_BYTES]) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch neither faults nor changes memory.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(line.as_ptr().cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
fn prefetch_line(_line: &[u8; LINE_BYTES]) {}
