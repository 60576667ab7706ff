//! Finds a single flipped bit by the CRC-32C that covers it. No I/O.
//!
//! Each bit changes the checksum differently, and two bits never look like one. Wider damage of `n`
//! bytes looks like one bit with a probability of `n / 2^29`. Callers therefore bound the length,
//! validate the result, and never correct a message.

use std::ops::Range;

use crate::crc::crc32c;

const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Tries each bit of a header until the bytes are valid. Returns whether they are valid afterwards.
pub(crate) fn correct_header(
    bytes: &mut [u8],
    header: Range<usize>,
    is_valid: impl Fn(&[u8]) -> bool,
) -> bool {
    is_valid(bytes)
        || (header.start * 8..header.end.min(bytes.len()) * 8).any(|bit| {
            flip(bytes, bit);
            let is_corrected = is_valid(bytes);
            if !is_corrected {
                flip(bytes, bit);
            }
            is_corrected
        })
}

/// Flips the one bit that gives the bytes this checksum. Returns whether there is such a bit.
pub(crate) fn correct_body(bytes: &mut [u8], crc: u32, bytes_max: usize) -> bool {
    let difference = crc32c(bytes) ^ crc;
    if difference == 0 || bytes.len() > bytes_max {
        return false;
    }
    let mut effect = 1_u32;
    let found = (0..bytes.len() * 8).rfind(|_| {
        effect = (effect >> 1) ^ ((effect & 1) * POLYNOMIAL);
        effect == difference
    });
    found.inspect(|bit| flip(bytes, *bit)).is_some()
}

fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_corrected_and_two_are_not() {
        let whole = *b"declare orders";
        let crc = crc32c(&whole);
        for bit in 0..whole.len() * 8 {
            let mut once = whole;
            flip(&mut once, bit);
            for other in 0..bit {
                let mut twice = once;
                flip(&mut twice, other);
                assert!(!correct_body(&mut twice, crc, whole.len()));
            }
            assert!(!correct_body(&mut once, crc, whole.len() - 1));
            assert!(correct_body(&mut once, crc, whole.len()));
            assert_eq!(once, whole);
        }
    }
}
