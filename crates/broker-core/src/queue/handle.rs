//! The content handle, which the driver passes with each message to say where its bytes are.
//!
//! A deep queue consists mostly of ready messages that were never delivered. Their handles can be
//! packed into a few bytes, which lets the table pack whole chunks. The machine never interprets a
//! handle.

use std::fmt::Debug;

/// The driver's reference to a message's content. The machine only passes it on.
pub trait ContentHandle: Clone {
    /// A compact form of the handle, for messages that wait for a long time.
    type Packed: Copy + Debug;

    /// Returns the compact form, or `None` if the handle has none. A handle that can be packed must
    /// not own any resource.
    fn pack(&self) -> Option<Self::Packed>;

    /// Rebuilds a handle from its compact form.
    fn unpack(rest: Self::Packed) -> Self;

    /// Returns the driver's address of the content if it is only on disk, where a read can fail.
    #[inline]
    fn disk_address(&self) -> Option<[u32; 3]> {
        None
    }
}

/// A number is its own compact form.
impl ContentHandle for u64 {
    type Packed = u64;

    fn pack(&self) -> Option<u64> {
        Some(*self)
    }

    fn unpack(rest: u64) -> u64 {
        rest
    }
}

/// Strings are never packed, so tests that use them cover handles that own a resource.
#[cfg(test)]
impl ContentHandle for String {
    type Packed = std::convert::Infallible;

    fn pack(&self) -> Option<Self::Packed> {
        None
    }

    fn unpack(rest: Self::Packed) -> Self {
        match rest {}
    }
}
