//! The checksum of each frame, or piece of one, on a link with `Capability::Checksums`.
//!
//! ```text
//! prefix = length and flags u32 · their complement u32 · CRC-32C of the bytes that follow u32
//! ```
//!
//! The length is checked on its own, because the reader would wait for the bytes of a wrong one.
//! Without the capability, the prefix is only its first field.

use super::error::LinkError;

/// The size of the prefix of a frame between nodes of this release.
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

/// Returns the size of a prefix on a link.
pub(super) fn prefix_bytes(has_checksums: bool) -> usize {
    if has_checksums { PREFIX_BYTES } else { 4 }
}

/// Returns the length and the flags in a prefix of either size.
pub(super) fn read_length(prefix: &[u8]) -> Result<u32, LinkError> {
    match prefix.as_chunks().0 {
        [length] => Ok(u32::from_le_bytes(*length)),
        [length, complement, _] if length.map(|byte| !byte) == *complement => {
            Ok(u32::from_le_bytes(*length))
        }
        _ => Err(LinkError::Damaged),
    }
}

/// Fails if the prefix has a checksum that is not that of the bytes.
pub(super) fn verify(prefix: &[u8], bytes: &[u8]) -> Result<(), LinkError> {
    match prefix.as_chunks().0 {
        [_, _, crc] if u32::from_le_bytes(*crc) != storage::crc32c(bytes) => {
            Err(LinkError::Damaged)
        }
        _ => Ok(()),
    }
}
