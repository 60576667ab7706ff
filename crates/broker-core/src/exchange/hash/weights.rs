//! A list of weights as a Fenwick tree, in which changes and lookups take logarithmic time.

/// Each slot owns as many consecutive buckets as its weight.
#[derive(Clone, Debug, Default)]
pub(super) struct Weights {
    /// Element `i` is the sum of the slots from `i & (i + 1)` to `i`.
    sums: Vec<u64>,
}

impl Weights {
    pub(super) fn total(&self) -> u64 {
        self.sum_below(self.sums.len())
    }

    pub(super) fn push(&mut self, weight: u32) {
        let slot = self.sums.len();
        let earlier = self.total() - self.sum_below(slot & (slot + 1));
        self.sums.push(earlier + u64::from(weight));
    }

    /// Changes the weight of a slot, which must not become negative.
    pub(super) fn add(&mut self, mut slot: usize, change: i64) {
        while let Some(sum) = self.sums.get_mut(slot) {
            *sum = sum.saturating_add_signed(change);
            slot |= slot + 1;
        }
    }

    /// Returns the slot that owns a bucket, or the number of slots if none does.
    pub(super) fn slot_of(&self, mut bucket: u64) -> usize {
        let (mut slot, mut step) = (0_usize, self.sums.len().next_power_of_two());
        while step > 0 {
            if let Some(&sum) = self.sums.get(slot + step - 1)
                && sum <= bucket
            {
                bucket -= sum;
                slot += step;
            }
            step /= 2;
        }
        slot
    }

    fn sum_below(&self, mut end: usize) -> u64 {
        let mut sum = 0;
        while end > 0 {
            sum += self.sums[end - 1];
            end &= end - 1;
        }
        sum
    }
}
