//! The checksum of each frame, or piece of one, on a link.
//!
//! ```text
//! prefix = length and flags u32 · their complement u32 · CRC-32C of the bytes that follow u32
//! ```
//!
//! The length is checked on its own, because the reader would wait for the bytes of a wrong one. A link
//! with a TLS session of its own leaves the CRC out, as 0, because TLS detects any damage.

use super::error::LinkError;

/// The size of the prefix of a frame.
pub const PREFIX_BYTES: usize = 12;

/// Returns the prefix of the frame or piece that consists of these parts.
pub fn frame_prefix<'a>(
    length: u32,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> [u8; PREFIX_BYTES] {
    let crc = parts.into_iter().fold(0, storage::crc32c_append);
    let mut prefix = [0; PREFIX_BYTES];
    prefix.copy_from_slice([length, !length, crc].map(u32::to_le_bytes).as_flattened());
    prefix
}

/// Returns a prefix without a CRC.
pub(super) fn prefix_without_crc(length: u32) -> [u8; PREFIX_BYTES] {
    frame_prefix(length, [])
}

/// Returns a frame with its prefix, to be written without the send queue.
pub(super) fn with_prefix(frame: &[u8]) -> Vec<u8> {
    [&frame_prefix(frame.len() as u32, [frame]), frame].concat()
}

/// Returns the length and the flags in a prefix, and the checksum.
pub(super) fn read_prefix(prefix: &[u8; PREFIX_BYTES]) -> Result<(u32, u32), LinkError> {
    let fields = prefix.as_chunks().0;
    let [length, complement, crc] = [0, 1, 2].map(|at| u32::from_le_bytes(fields[at]));
    if complement != !length {
        return Err(LinkError::Damaged);
    }
    Ok((length, crc))
}

/// Fails if the checksum is not that of the bytes.
pub(super) fn verify(crc: u32, bytes: &[u8]) -> Result<(), LinkError> {
    if crc != storage::crc32c(bytes) {
        return Err(LinkError::Damaged);
    }
    Ok(())
}
