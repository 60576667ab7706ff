//! The content handle, which the driver passes with each message to say where its bytes are.
//!
//! A deep queue consists mostly of ready messages that were never delivered. Their handles can be
//! packed into a few bytes, which lets the table pack whole chunks. The machine never interprets a
//! handle.

/// The compact form of a handle: a file, an offset and a length. Any three numbers work, but these
/// compress best.
pub type PackedHandle = [u32; 3];

/// The driver's reference to a message's content. The machine only passes it on.
pub trait ContentHandle: Clone {
    /// Returns the compact form, or `None` if the handle has none. A handle that can be packed must
    /// not own any resource.
    fn pack(&self) -> Option<PackedHandle>;

    /// Rebuilds a handle from its compact form.
    fn unpack(packed: PackedHandle) -> Self;

    /// Returns the driver's address of the content if it is only on disk, where a read can fail.
    #[inline]
    fn disk_address(&self) -> Option<[u32; 3]> {
        None
    }
}

/// A number is its own compact form.
impl ContentHandle for u64 {
    fn pack(&self) -> Option<PackedHandle> {
        Some([(*self >> 32) as u32, *self as u32, 0])
    }

    fn unpack([high, low, _]: PackedHandle) -> u64 {
        u64::from(high) << 32 | u64::from(low)
    }
}

/// Strings are never packed, so tests that use them cover handles that own a resource.
#[cfg(test)]
impl ContentHandle for String {
    fn pack(&self) -> Option<PackedHandle> {
        None
    }

    fn unpack(_: PackedHandle) -> Self {
        unreachable!("no string is packed")
    }
}
