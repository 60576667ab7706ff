//! Appending a value that is made where it will lie.
//!
//! `Vec::push` takes one that was put together on the stack field by field, and copies it in wide loads. Each of them
//! waits until the narrow stores before it have reached the cache: that was two fifths of the time of an ack.

/// As `list.push(make())`, for what is done once a message.
#[inline(always)]
pub fn push<T>(list: &mut Vec<T>, make: impl FnOnce() -> T) {
    list.reserve(1);
    // Always so. Said here, `push` has no way left on which the value would have to outlast a call.
    assert!(list.len() < list.capacity());
    list.push(make());
}
