//! Compresses one number for each message of a chunk.
//!
//! A column is stored as runs of equal values, or as fixed-width offsets from its least value,
//! whichever is shorter. It starts with its length and its width in bits. These two, the values of
//! runs and the least value are LEB128 varints. The bytes are never written to disk.

/// The width that marks a column of runs.
const RUNS: u64 = 127;

/// Appends a column of at most 255 values.
pub(super) fn encode(values: &[u64], out: &mut Vec<u8>) {
    let runs = || values.chunk_by(|a, b| a == b);
    let (mut least, mut greatest, mut run_bytes) = (u64::MAX, 0, 0);
    for run in runs() {
        (least, greatest) = (least.min(run[0]), greatest.max(run[0]));
        run_bytes += varint_len(run[0]) + 1;
    }
    let width = greatest.saturating_sub(least).bit_width();
    let offset_bytes = varint_len(least) + (values.len() * width as usize).div_ceil(8);
    put_varint(run_bytes.min(offset_bytes) as u64, out);
    if run_bytes < offset_bytes {
        put_varint(RUNS, out);
        for run in runs() {
            put_varint(run[0], out);
            out.push(run.len() as u8);
        }
        return;
    }
    put_varint(width.into(), out);
    put_varint(least, out);
    let (mut bits, mut count) = (0u128, 0);
    for value in values.iter().take_while(|_| width > 0) {
        bits |= u128::from(value - least) << count;
        count += width;
        while count >= 8 {
            out.push(bits as u8);
            (bits, count) = (bits >> 8, count - 8);
        }
    }
    out.extend((count > 0).then_some(bits as u8));
}

/// Reads the values of a column in order. The caller knows their number.
pub(super) struct Decoder<'a> {
    bytes: &'a [u8],
    width: u64,
    /// The least value, or that of the current run.
    base: u64,
    /// How often `base` is still repeated.
    repeats: u8,
    bits: u128,
    bit_count: u64,
}

impl<'a> Decoder<'a> {
    /// Takes the first column off `columns`.
    pub(super) fn take(columns: &mut &'a [u8]) -> Self {
        let (len, width) = (take_varint(columns), take_varint(columns));
        let mut bytes = columns.split_off(..len as usize).unwrap_or_default();
        let base = if width == RUNS {
            0
        } else {
            take_varint(&mut bytes)
        };
        let repeats = if width == 0 { u8::MAX } else { 0 };
        Self {
            bytes,
            width,
            base,
            repeats,
            bits: 0,
            bit_count: 0,
        }
    }

    #[inline(always)]
    pub(super) fn next_value(&mut self) -> u64 {
        if self.repeats == 0 {
            return self.read_value();
        }
        self.repeats -= 1;
        self.base
    }

    fn read_value(&mut self) -> u64 {
        if self.width == RUNS {
            self.base = take_varint(&mut self.bytes);
            self.repeats = take_byte(&mut self.bytes).saturating_sub(1);
            return self.base;
        }
        while self.bit_count < self.width {
            self.bits |= u128::from(take_byte(&mut self.bytes)) << self.bit_count;
            self.bit_count += 8;
        }
        let offset = self.bits & ((1 << self.width) - 1);
        self.bits >>= self.width;
        self.bit_count -= self.width;
        self.base + offset as u64
    }
}

fn varint_len(value: u64) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

fn put_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn take_byte(bytes: &mut &[u8]) -> u8 {
    bytes.split_off_first().copied().unwrap_or(0)
}

fn take_varint(bytes: &mut &[u8]) -> u64 {
    let (mut value, mut shift) = (0, 0);
    loop {
        let byte = take_byte(bytes);
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value;
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn consecutive_columns_decode_to_their_values(
            runs in proptest::collection::vec((any::<u64>(), 1..40usize), 1..128),
            shift in 0..64u32,
            run_max in prop_oneof![Just(1usize), Just(40)],
        ) {
            let values = runs.iter().flat_map(|(value, len)| vec![value >> shift; run_max.min(*len)]);
            let (values, mut bytes) = (Vec::from_iter(values.take(128)), Vec::new());
            encode(&values, &mut bytes);
            encode(&values, &mut bytes);
            let mut rest = &bytes[..];
            for _ in 0..2 {
                let mut column = Decoder::take(&mut rest);
                prop_assert_eq!(&Vec::from_iter(values.iter().map(|_| column.next_value())), &values);
            }
            prop_assert!(rest.is_empty());
        }
    }
}
