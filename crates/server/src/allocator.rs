//! Tunes the system allocator for the memory that the process may use.

use platform::allocator::HugePageAllocator;

#[global_allocator]
static ALLOCATOR: HugePageAllocator = HugePageAllocator::new();

/// Larger than the buffer of a batch or an outbox.
const BUFFER_BYTES: usize = 2 << 20;

/// Below this watermark, the freed buffers of a few large messages could raise a memory alarm.
const LOW_WATERMARK_BYTES: u64 = 512 << 20;

/// Sets the allocator up for speed or, with a low memory watermark, for a small footprint.
pub(crate) fn tune(watermark_bytes: Option<u64>) {
    let is_low = watermark_bytes.is_some_and(|bytes| bytes < LOW_WATERMARK_BYTES);
    ALLOCATOR.set_enabled(!is_low);
    if is_low {
        broker::free_large_blocks_at_once();
    } else {
        keep_buffers();
    }
}

/// Makes the allocator keep freed batch buffers. Otherwise it returns them to the operating system
/// and requests them again, at the cost of a page fault per page.
///
/// glibc keeps up to twice the size of the largest block that it has seen freed (`mallopt(3)`), so
/// freeing one large block is enough. Setting the threshold explicitly would disable that
/// adaptation and halve the throughput of larger messages.
fn keep_buffers() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(BUFFER_BYTES)));
}
