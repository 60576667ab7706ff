//! Appends to a `Vec` so that the value is constructed directly in the vector's buffer.
//!
//! With plain `Vec::push`, the value is built on the stack field by field and then copied with wide
//! loads. Each load stalls until the preceding narrow stores have reached the cache (failed store
//! forwarding). That took two fifths of the time of an ack.

/// Equivalent to `list.push(make())`, for code that runs once per message.
#[inline(always)]
pub fn push<T>(list: &mut Vec<T>, make: impl FnOnce() -> T) {
    list.reserve(1);
    // Always true. Asserting it removes the reallocation path from `push`, so the value never has
    // to survive a call on the stack.
    assert!(list.len() < list.capacity());
    list.push(make());
}
