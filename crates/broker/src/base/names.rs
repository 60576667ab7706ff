//! Fast comparison of names on the message path.

/// Returns whether two names are equal. Optimized for the default exchange's empty name.
///
/// An empty name has no allocation, so its pointer dangles. On processors with masked loads, the C
/// library's `memcmp` still reads from that address for a length of zero, and suppressing the fault
/// costs hundreds of cycles.
#[inline]
pub(crate) fn is_same_name(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    let (one, other) = (one.as_ref(), other.as_ref());
    one.len() == other.len() && (one.is_empty() || one == other)
}
