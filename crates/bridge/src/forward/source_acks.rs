//! Decides which acks go to the source, and combines them.

use std::collections::VecDeque;

/// The tag of a message that the source has not delivered in this attempt. It gets no ack.
pub(super) const PROBE_TAG: u64 = 0;

pub(super) struct SourceAcks {
    /// The tags that have been taken and not acknowledged, in ascending order.
    unacked: VecDeque<u64>,
    /// The tags that can be acknowledged.
    done: VecDeque<u64>,
    /// How many more may be acknowledged. Each ack lets the source deliver another message, and one
    /// that arrives beyond a shovel's limit would go back marked as redelivered.
    budget: Option<u64>,
}

impl SourceAcks {
    pub(super) fn new(budget: Option<u64>) -> Self {
        Self {
            unacked: VecDeque::new(),
            done: VecDeque::new(),
            budget,
        }
    }

    /// Records a delivery. Its tag must be higher than all before.
    pub(super) fn add(&mut self, tag: u64) {
        self.unacked.push_back(tag);
    }

    pub(super) fn mark_done(&mut self, tag: u64) {
        if tag != PROBE_TAG {
            self.done.push_back(tag);
        }
    }

    pub(super) fn is_withholding(&self) -> bool {
        self.budget == Some(0) && !self.done.is_empty()
    }

    pub(super) fn lift_budget(&mut self) {
        self.budget = None;
    }

    /// Calls `ack` with the tag and the `multiple` flag of each ack that is due. Returns the number
    /// of deliveries that they cover.
    pub(super) fn send<E>(
        &mut self,
        mut ack: impl FnMut(u64, bool) -> Result<(), E>,
    ) -> Result<u64, E> {
        let count = (self.done.len() as u64).min(self.budget.unwrap_or(u64::MAX));
        self.budget = self.budget.map(|budget| budget - count);
        let mut through = None;
        for tag in self.done.drain(..count as usize) {
            if self.unacked.front() == Some(&tag) {
                through = self.unacked.pop_front();
            } else if let Ok(at) = self.unacked.binary_search(&tag) {
                self.unacked.remove(at);
                ack(tag, false)?;
            }
        }
        if let Some(tag) = through {
            ack(tag, true)?;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_five(budget: Option<u64>) -> SourceAcks {
        let mut acks = SourceAcks::new(budget);
        (1..=5).for_each(|tag| acks.add(tag));
        acks
    }

    fn sent(acks: &mut SourceAcks, done: &[u64]) -> Vec<(u64, bool)> {
        done.iter().for_each(|tag| acks.mark_done(*tag));
        let mut sent = Vec::new();
        let result = acks.send(|tag, multiple| {
            sent.push((tag, multiple));
            Ok::<(), ()>(())
        });
        result.unwrap();
        sent
    }

    #[test]
    fn a_combined_ack_never_covers_a_message_that_is_not_done() {
        let mut acks = with_five(None);
        assert_eq!(sent(&mut acks, &[1, 2, 4]), [(4, false), (2, true)]);
        assert_eq!(sent(&mut acks, &[3, 5]), [(5, true)]);
    }

    #[test]
    fn acks_beyond_the_budget_wait_until_it_is_lifted() {
        let mut acks = with_five(Some(2));
        assert_eq!(sent(&mut acks, &[1, 2, 3, 4]), [(2, true)]);
        assert!(acks.is_withholding());
        acks.lift_budget();
        assert_eq!(sent(&mut acks, &[]), [(4, true)]);
    }
}
