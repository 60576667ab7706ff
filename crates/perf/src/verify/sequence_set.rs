//! Sets of sequence numbers that use at most one bit per message.

use std::collections::VecDeque;

const BITS: u64 = 64;
/// How far a number may be ahead of the contiguous prefix: 2^28 numbers, or 32 MiB of bits.
const AHEAD_WORDS_MAX: u64 = 1 << 22;

/// The result of inserting a number into a `SeenSet`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InsertOutcome {
    First,
    Duplicate,
    /// Too far ahead to be valid, so it was not inserted.
    OutOfRange,
}

/// The numbers seen so far. The contiguous prefix is not stored, so in-order delivery needs almost
/// no memory.
#[derive(Debug, Default)]
pub(crate) struct SeenSet {
    /// The number of completely filled words that precede `words`.
    full_words: u64,
    words: VecDeque<u64>,
}

impl SeenSet {
    pub(crate) fn insert(&mut self, number: u64) -> InsertOutcome {
        let Some(index) = (number / BITS).checked_sub(self.full_words) else {
            return InsertOutcome::Duplicate;
        };
        if index > AHEAD_WORDS_MAX {
            return InsertOutcome::OutOfRange;
        }
        let index = index as usize;
        if index >= self.words.len() {
            self.words.resize(index + 1, 0);
        }
        let bit = 1 << (number % BITS);
        let fresh = self.words[index] & bit == 0;
        self.words[index] |= bit;
        while self.words.front() == Some(&u64::MAX) {
            self.words.pop_front();
            self.full_words += 1;
        }
        if fresh {
            InsertOutcome::First
        } else {
            InsertOutcome::Duplicate
        }
    }

    /// Returns the numbers below `end` that were not seen.
    pub(crate) fn missing(&self, end: u64) -> impl Iterator<Item = u64> + '_ {
        let start = self.full_words * BITS;
        (start..end.max(start)).filter(move |number| {
            let word = self.words.get((number / BITS - self.full_words) as usize);
            word.is_none_or(|word| word & (1 << (number % BITS)) == 0)
        })
    }
}

/// A plain bitset of numbers from a long range, such as a producer's nacked publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SequenceSet {
    words: Vec<u64>,
}

impl SequenceSet {
    pub(crate) fn insert(&mut self, number: u64) {
        let index = (number / BITS) as usize;
        if index >= self.words.len() {
            self.words.resize(index + 1, 0);
        }
        self.words[index] |= 1 << (number % BITS);
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        let word = self.words.get((number / BITS) as usize);
        word.is_some_and(|word| word & (1 << (number % BITS)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_fresh_once_in_any_order() {
        let mut seen = SeenSet::default();
        for number in [5, 0, 300, 64, 63] {
            assert_eq!(seen.insert(number), InsertOutcome::First, "{number}");
            assert_eq!(seen.insert(number), InsertOutcome::Duplicate, "{number}");
        }
    }

    #[test]
    fn a_gapless_beginning_is_remembered_without_memory() {
        let mut seen = SeenSet::default();
        for number in 0..1_000 {
            assert_eq!(seen.insert(number), InsertOutcome::First);
        }
        assert!(seen.words.len() <= 1);
        assert_eq!(seen.insert(3), InsertOutcome::Duplicate);
        assert_eq!(seen.missing(1_002).collect::<Vec<_>>(), [1_000, 1_001]);
    }

    #[test]
    fn implausibly_high_number_costs_no_memory() {
        let mut seen = SeenSet::default();
        assert_eq!(seen.insert(u64::MAX), InsertOutcome::OutOfRange);
        assert!(seen.words.is_empty());
    }

    #[test]
    fn missing_numbers_are_found_before_among_and_behind_the_seen() {
        let mut seen = SeenSet::default();
        for number in [1, 2, 70] {
            seen.insert(number);
        }
        let missing: Vec<u64> = seen.missing(72).collect();
        assert_eq!(missing.len(), 72 - 3);
        assert!(missing.contains(&0) && missing.contains(&69) && missing.contains(&71));
        assert_eq!(seen.missing(0).count(), 0);
    }

    #[test]
    fn a_sequence_set_holds_what_was_put_in() {
        let mut set = SequenceSet::default();
        for number in [3, 3, 200] {
            set.insert(number);
        }
        assert!(set.contains(3) && set.contains(200));
        assert!(!set.contains(4) && !set.contains(10_000));
    }
}
