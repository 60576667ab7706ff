//! The content handle, which the driver passes with each message to say where its bytes are.
//!
//! A deep queue consists mostly of ready messages that were never delivered. Their handles can be
//! packed into a few bytes, which lets the table pack whole chunks. The machine never interprets a
//! handle.

use std::fmt::Debug;

/// The driver's reference to a message's content. The machine only passes it on.
pub trait Handle: Clone {
    /// A compact form of the handle, for messages that wait for a long time.
    type AtRest: Copy + Debug;

    /// Returns the compact form, or `None` if the handle has none. A handle that can be packed must
    /// not own any resource.
    fn at_rest(&self) -> Option<Self::AtRest>;

    /// Rebuilds a handle from its compact form.
    fn taken_up(rest: Self::AtRest) -> Self;
}

/// A number is its own compact form.
impl Handle for u64 {
    type AtRest = u64;

    fn at_rest(&self) -> Option<u64> {
        Some(*self)
    }

    fn taken_up(rest: u64) -> u64 {
        rest
    }
}

/// Strings are never packed, so tests that use them cover handles that own a resource.
#[cfg(test)]
impl Handle for String {
    type AtRest = std::convert::Infallible;

    fn at_rest(&self) -> Option<Self::AtRest> {
        None
    }

    fn taken_up(rest: Self::AtRest) -> Self {
        match rest {}
    }
}
