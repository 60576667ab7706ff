//! Numbers as variable-length integers. Most values of most objects are zero or small.

use smallvec::SmallVec;

/// `N` values, which take no allocation while they are small. Missing ones are zero.
#[derive(Debug, Default)]
pub(super) struct PackedValues<const N: usize>(SmallVec<u8, 24>);

impl<const N: usize> PackedValues<N> {
    pub(super) fn set(&mut self, values: &[u64; N]) {
        self.0.clear();
        for value in values {
            write_number(&mut self.0, *value);
        }
    }

    pub(super) fn get(&self) -> [u64; N] {
        let mut bytes = self.0.iter().copied();
        std::array::from_fn(|_| read_number(&mut bytes).unwrap_or(0))
    }
}

/// Writes seven bits per byte, lowest first. The highest bit says that more bytes follow.
pub(super) fn write_number(out: &mut impl Extend<u8>, mut number: u64) {
    while number >= 0x80 {
        out.extend([(number as u8) | 0x80]);
        number >>= 7;
    }
    out.extend([number as u8]);
}

pub(super) fn read_number(bytes: &mut impl Iterator<Item = u8>) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = bytes.next()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_every_size_are_kept() {
        let mut packed = PackedValues::default();
        assert_eq!(packed.get(), [0; 4]);
        for values in [[u64::MAX; 4], [0, 127, 128, 1 << 40]] {
            packed.set(&values);
            assert_eq!(packed.get(), values);
        }
    }
}
