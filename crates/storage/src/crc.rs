//! CRC-32C, the checksum of all files, batches and frames.

use crc_fast::{CrcAlgorithm, Digest};

/// Returns the CRC-32C of the bytes.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Returns the CRC-32C of the bytes whose checksum is `crc`, followed by `bytes`.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    // 0 is the initial state, which needs no `Digest`. Making one costs more than a small frame does.
    if crc == 0 {
        return crc32c(bytes);
    }
    // A checksum is the complement of the state that has produced it.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bit_by_bit(bytes: &[u8]) -> u32 {
        let shift = |state: u32, _| (state >> 1) ^ ((state & 1) * 0x82F6_3B78);
        let add = |state, byte: &u8| (0..8).fold(state ^ u32::from(*byte), shift);
        !bytes.iter().fold(!0, add)
    }

    /// The library chooses its instructions by the length and the alignment.
    #[test]
    fn every_length_and_split_has_the_standard_checksum() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        let all = Vec::from_iter((0..200_000_u32).map(|at| (at * 7 / 3) as u8));
        for len in (0..1_100).chain([4_096, 131_077]) {
            let bytes = &all[len % 67..][..len];
            let (head, tail) = bytes.split_at(len / 3);
            let expected = bit_by_bit(bytes);
            assert_eq!(crc32c(bytes), expected, "{len}");
            assert_eq!(crc32c_append(0, bytes), expected, "{len}");
            assert_eq!(crc32c_append(crc32c(head), tail), expected, "{len}");
        }
    }
}
