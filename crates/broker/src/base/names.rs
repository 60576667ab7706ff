//! Comparison of names on the path of a message.

/// Whether two names are the same, where one of them is often the default exchange's. An empty name of
/// ours has no memory: the C library's comparison of no bytes reads there with a masked instruction on
/// processors that have one, and being kept from faulting costs those hundreds of cycles.
#[inline]
pub(crate) fn is_same_name(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    let (one, other) = (one.as_ref(), other.as_ref());
    one.len() == other.len() && (one.is_empty() || one == other)
}
