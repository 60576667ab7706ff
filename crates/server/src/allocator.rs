//! What the system's allocator is taught at the start.

/// More than a batch or an outbox takes.
const BUFFER_BYTES: usize = 2 << 20;

/// Lets the allocator keep the buffers of batches. Else it gives them back to the system and asks for them again, with a
/// fault for each page.
///
/// That of the GNU library keeps twice the largest block that it has seen freed (`mallopt(3)`). Setting the figure
/// instead would end its learning, and halve the rate of larger messages.
pub(crate) fn keep_buffers() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(BUFFER_BYTES)));
}
