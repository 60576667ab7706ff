//! What the system's allocator is taught at the start.

/// More than a batch or an outbox takes.
const BUFFER_BYTES: usize = 2 << 20;

/// Below this watermark, the freed buffers of a few large messages could raise a memory alarm.
const LOW_WATERMARK_BYTES: u64 = 512 << 20;

/// Sets the allocator up for speed or, with a low memory watermark, for a small footprint.
pub(crate) fn tune(watermark_bytes: Option<u64>) {
    match watermark_bytes {
        Some(..LOW_WATERMARK_BYTES) => broker::free_large_blocks_at_once(),
        _ => keep_buffers(),
    }
}

/// Lets the allocator keep the buffers of batches. Else it gives them back to the system and asks for them again, with a
/// fault for each page.
///
/// That of the GNU library keeps twice the largest block that it has seen freed (`mallopt(3)`). Setting the figure
/// instead would end its learning, and halve the rate of larger messages.
fn keep_buffers() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(BUFFER_BYTES)));
}
