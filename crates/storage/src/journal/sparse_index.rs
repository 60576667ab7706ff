//! A sparse index of record offsets in a journal file, so that a reader can find a record without
//! scanning from the start.
//!
//! The size of the index depends on the size of the file, not on the number of records.
//! `on-disk.md` calls its entries *landmarks*.

/// The minimum distance between two indexed records.
const DISTANCE_BYTES: u32 = 16 << 10;

/// The start offsets of some records, in order. The first record is always included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SparseIndex(Vec<u32>);

impl SparseIndex {
    /// Takes the offset of the next record, and indexes it if it is far enough from the last entry.
    pub(crate) fn add_record(&mut self, start: u64) {
        // Files stay below 4 GiB by the bounds of `Options`.
        let start = u32::try_from(start).unwrap_or(u32::MAX);
        let is_far = |last: &u32| start - last >= DISTANCE_BYTES;
        if self.0.last().is_none_or(is_far) {
            self.0.push(start);
        }
    }

    /// Returns the last indexed offset that is not greater than `offset`.
    pub(crate) fn floor(&self, offset: u32) -> Option<u32> {
        let passed = self.0.partition_point(|start| *start <= offset);
        self.0.get(passed.checked_sub(1)?).copied()
    }

    /// Returns where a read that needs the byte at `needed` can stop instead of at `end`, without
    /// losing a whole record.
    ///
    /// No record begins between [`DISTANCE_BYTES`] after an entry and the next entry. The bytes there
    /// belong to one record, which a read that ends among them cannot verify.
    pub(crate) fn useful_end(&self, needed: u32, end: u64) -> u64 {
        let passed = self.0.partition_point(|start| u64::from(*start) <= end);
        match self.0.split_at(passed) {
            ([.., last], [_, ..]) if *last > needed => {
                end.min(u64::from(*last) + u64::from(DISTANCE_BYTES))
            }
            _ => end,
        }
    }

    pub(crate) fn offsets(&self) -> &[u32] {
        &self.0
    }
}

impl FromIterator<u32> for SparseIndex {
    fn from_iter<I: IntoIterator<Item = u32>>(offsets: I) -> Self {
        Self(offsets.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_index_finds_a_nearby_record_at_any_record_count() {
        let mut sparse_index = SparseIndex::default();
        (40..1_000_000)
            .step_by(48)
            .for_each(|start| sparse_index.add_record(start));
        assert!(sparse_index.offsets().len() <= 1_000_000 / DISTANCE_BYTES as usize + 1);
        assert_eq!(sparse_index.floor(39), None);
        for offset in [40, 87, 500_000, 1_100_000] {
            let start = sparse_index.floor(offset).expect("the first record is one");
            assert!(start <= offset && (start - 40).is_multiple_of(48));
            assert!(offset - start < DISTANCE_BYTES + 48 || offset > 1_000_000);
        }
    }

    #[test]
    fn a_read_stops_early_only_within_a_large_record_that_it_does_not_need() {
        let distance = u64::from(DISTANCE_BYTES);
        let large = SparseIndex::from_iter([40, 100_000, 200_000, 300_000]);
        for (needed, end, expected) in [
            (90, 260_000, 200_000 + distance),
            (90, 200_100, 200_100),
            (200_050, 260_000, 260_000),
            // The last record may end before the read does.
            (90, 400_000, 400_000),
        ] {
            assert_eq!(large.useful_end(needed, end), expected, "{needed} {end}");
        }
        let mut small = SparseIndex::default();
        (40..200_000)
            .step_by(48)
            .for_each(|start| small.add_record(start));
        for end in (100..250_000).step_by(7) {
            assert!(end - small.useful_end(90, end) < 48, "{end}");
        }
    }
}
