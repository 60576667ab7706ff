//! A set of removed entry ids, stored as ranges. A queue that is consumed in order needs one range,
//! whatever its depth.
//!
//! A range may include ids that were never assigned. Two ranges can therefore be merged whenever no
//! live entry lies between them.

use std::collections::BTreeMap;

/// Merging is due when the ranges exceed twice the result of the last merge by this number.
const UNMERGED_MAX: usize = 4_096;

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct IdRanges {
    /// Maps the first id of each range to its last id.
    ranges: BTreeMap<u64, u64>,
    len_after_merge: usize,
}

impl IdRanges {
    pub(crate) fn insert(&mut self, id: u64) {
        let before = self.ranges.range_mut(..=id).next_back();
        let mut first = id;
        match before {
            Some((_, last)) if *last >= id => return,
            Some((start, last)) if *last + 1 == id => {
                *last = id;
                first = *start;
            }
            _ => {
                self.ranges.insert(id, id);
            }
        }
        // Consumers ack in any order, so this id may have closed the gap to the next range.
        if let Some(end) = id.checked_add(1).and_then(|next| self.ranges.remove(&next)) {
            self.ranges.insert(first, end);
        }
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let before = self.ranges.range(..=id).next_back();
        let Some((&first, &last)) = before.filter(|(_, last)| **last >= id) else {
            return;
        };
        self.ranges.remove(&first);
        if first < id {
            self.ranges.insert(first, id - 1);
        }
        if id < last {
            self.ranges.insert(id + 1, last);
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        let before = self.ranges.range(..=id).next_back();
        before.is_some_and(|(_, last)| *last >= id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.ranges.iter().map(|(first, last)| (*first, *last))
    }

    /// Removes all ids below `floor`.
    pub(crate) fn remove_below(&mut self, floor: u64) {
        let kept = self.ranges.split_off(&floor);
        let across = self.ranges.last_key_value().map(|(_, last)| *last);
        self.ranges = kept;
        if let Some(last) = across.filter(|last| *last >= floor) {
            self.ranges.insert(floor, last);
        }
    }

    /// Returns whether many ranges were added since the last merge.
    pub(crate) fn needs_merge(&self) -> bool {
        self.ranges.len() > 2 * self.len_after_merge + UNMERGED_MAX
    }

    /// Merges ranges that have no live entry between them. `next_live` returns the first live id at
    /// or after its argument. Afterwards there is at most one more range than there are live
    /// entries.
    pub(crate) fn merge(&mut self, mut next_live: impl FnMut(u64) -> Option<u64>) {
        let mut joined: Vec<(u64, u64)> = Vec::new();
        let mut live = 0;
        for (first, last) in std::mem::take(&mut self.ranges) {
            match joined.last_mut() {
                Some((_, end))
                    if {
                        if live <= *end {
                            live = next_live(*end + 1).unwrap_or(u64::MAX);
                        }
                        live > first
                    } =>
                {
                    *end = last;
                }
                _ => joined.push((first, last)),
            }
        }
        self.len_after_merge = joined.len();
        self.ranges = joined.into_iter().collect();
    }
}

/// Returns `ranges` minus `others`. Both must be sorted.
pub(super) fn subtract(
    ranges: impl Iterator<Item = (u64, u64)>,
    mut others: &[(u64, u64)],
) -> Vec<(u64, u64)> {
    let mut left = Vec::new();
    for (mut first, last) in ranges {
        while let [(from, to), rest @ ..] = others
            && *from <= last
            && first <= last
        {
            if first < *from {
                left.push((first, from - 1));
            }
            let Some(next) = to.checked_add(1) else {
                return left;
            };
            first = first.max(next);
            if *to <= last {
                others = rest;
            }
        }
        if first <= last {
            left.push((first, last));
        }
    }
    left
}

impl FromIterator<(u64, u64)> for IdRanges {
    /// The ranges may come from a file, so they may be empty, overlap or be out of order.
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges.into_iter().filter(|(first, last)| first <= last));
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        Self {
            ranges: ranges.into_iter().collect(),
            len_after_merge: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_id_is_taken_out_of_any_place_in_a_range() {
        let mut ranges = IdRanges::from_iter([(1, 9), (20, 20)]);
        for id in [1, 5, 9, 15, 20] {
            ranges.remove(id);
        }
        assert_eq!(Vec::from_iter(ranges.iter()), [(2, 4), (6, 8)]);
    }

    #[test]
    fn ids_in_any_order_come_to_few_ranges() {
        let mut ranges = IdRanges::default();
        for id in [5, 3, 4, 9, 1, 4, 10] {
            ranges.insert(id);
        }
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [(1, 1), (3, 5), (9, 10)]);
        assert!(ranges.contains(4) && ranges.contains(9) && !ranges.contains(2));
        ranges.remove_below(4);
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [(4, 5), (9, 10)]);
        ranges.remove_below(11);
        assert_eq!(ranges.iter().count(), 0);
    }

    #[test]
    fn joining_leaves_no_more_ranges_than_live_ids_and_one() {
        // Ids with gaps, as batches produce them. Every hundredth is live.
        let ids: Vec<u64> = (0..1_000).map(|n| n * 7 + 3).collect();
        let live: BTreeSet<u64> = ids.iter().copied().step_by(100).collect();
        let mut ranges = IdRanges::default();
        for id in ids.iter().filter(|id| !live.contains(id)) {
            ranges.insert(*id);
        }
        assert_eq!(ranges.iter().count(), 990);
        ranges.merge(|from| live.range(from..).next().copied());
        assert_eq!(ranges.iter().count(), live.len());
        for id in ids {
            assert_eq!(ranges.contains(id), !live.contains(&id), "{id}");
        }
    }

    #[test]
    fn ranges_from_a_file_are_put_in_order() {
        let mut ranges = IdRanges::from_iter([(20, 30), (9, 7), (10, u64::MAX), (1, 2)]);
        assert_eq!(Vec::from_iter(ranges.iter()), [(1, 2), (10, u64::MAX)]);
        assert!(ranges.contains(31));
        ranges.merge(|_| None);
        assert_eq!(subtract(ranges.iter(), &[(5, u64::MAX)]), [(1, 4)]);
    }
}
