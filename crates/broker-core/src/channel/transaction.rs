//! Buffers the publishes and settlements of a transactional channel until it commits.

use super::TRANSACTION_ITEMS_MAX;
use super::unacked::{SettledTags, Unacked, Unsettled};
use crate::queue::Settlement;
use crate::refusal::Refusal;

/// The publishes (`P`) and settlements of the open transaction. A transactional channel always has
/// one: the next begins when the previous one ends.
// amqp 1.9
#[derive(Debug)]
pub struct Transaction<P, K> {
    publishes: Vec<P>,
    settlements: Vec<(Settlement, Vec<Unsettled<K>>)>,
    settled: usize,
}

/// The work of a commit. The caller executes the publishes first and then the settlements, each in
/// order.
#[derive(Debug, PartialEq, Eq)]
pub struct TransactionParts<P, K> {
    /// The publishes, in order of arrival.
    pub publishes: Vec<P>,
    /// The settlements, in order of arrival.
    pub settlements: Vec<(Settlement, Vec<Unsettled<K>>)>,
}

impl<P, K> Default for Transaction<P, K> {
    fn default() -> Self {
        Self {
            publishes: Vec::new(),
            settlements: Vec::new(),
            settled: 0,
        }
    }
}

impl<P, K: Copy + Ord> Transaction<P, K> {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of buffered publishes and settled deliveries.
    pub fn len(&self) -> usize {
        self.publishes.len() + self.settled
    }

    /// Returns whether nothing is buffered.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Buffers a publish.
    ///
    /// # Errors
    /// `TableFull` if the transaction would exceed `TRANSACTION_ITEMS_MAX`.
    pub fn publish(&mut self, publish: P) -> Result<(), Refusal> {
        self.check_capacity(1)?;
        self.publishes.push(publish);
        Ok(())
    }

    /// Buffers a settlement. Its delivery tags count as unknown from now on.
    ///
    /// # Errors
    /// `TableFull` if the transaction would exceed `TRANSACTION_ITEMS_MAX`.
    pub fn settle(
        &mut self,
        how: Settlement,
        resolved: &mut SettledTags<K>,
    ) -> Result<(), Refusal> {
        self.check_capacity(resolved.items().len())?;
        let items = resolved.take();
        self.settled += items.len();
        if !items.is_empty() {
            self.settlements.push((how, items));
        }
        Ok(())
    }

    /// Returns the buffered publishes, oldest first.
    pub fn publishes(&self) -> &[P] {
        &self.publishes
    }

    fn check_capacity(&self, more: usize) -> Result<(), Refusal> {
        if self.len() + more <= TRANSACTION_ITEMS_MAX {
            return Ok(());
        }
        let limit = TRANSACTION_ITEMS_MAX as u64;
        Err(Refusal::TableFull {
            what: "transaction".into(),
            limit,
        })
    }

    /// Handles `tx.commit`: returns everything that was buffered and starts a new transaction.
    pub fn commit(&mut self) -> TransactionParts<P, K> {
        self.settled = 0;
        TransactionParts {
            publishes: std::mem::take(&mut self.publishes),
            settlements: std::mem::take(&mut self.settlements),
        }
    }

    /// Handles `tx.rollback` and starts a new transaction. Settled deliveries become unacked again,
    /// and nothing is requeued. Returns the publishes for the caller to drop.
    pub fn rollback(&mut self, unacked: &mut Unacked<K>) -> Vec<P> {
        let TransactionParts {
            publishes,
            settlements,
        } = self.commit();
        unacked.restore(settlements.into_iter().flat_map(|(_, items)| items));
        publishes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::EntryId;

    fn three_out() -> Unacked<u8> {
        let mut unacked = Unacked::new();
        for entry in 1..=3 {
            unacked.push(1, EntryId(entry * 10), None);
        }
        unacked
    }

    #[test]
    fn a_settled_tag_is_unknown_before_the_commit_and_known_again_after_a_rollback() {
        let mut unacked = three_out();
        let mut transaction = Transaction::<&str, u8>::new();
        let mut resolved = SettledTags::new();
        transaction.publish("a").expect("room");
        unacked.settle(2, false, &mut resolved).expect("out");
        transaction
            .settle(Settlement::Ack, &mut resolved)
            .expect("room");
        let unknown = Err(Refusal::UnknownDeliveryTag { tag: 2 });
        assert_eq!(unacked.settle(2, false, &mut resolved), unknown);
        assert_eq!(transaction.len(), 2);

        assert_eq!(transaction.rollback(&mut unacked), ["a"]);
        assert!(transaction.is_empty());
        let tags: Vec<u64> = unacked.iter().map(|unsettled| unsettled.tag.0).collect();
        assert_eq!(tags, [1, 2, 3]);
        unacked.settle(2, false, &mut resolved).expect("out again");
        assert_eq!(resolved.items()[0].entry, EntryId(20));
    }

    #[test]
    fn a_commit_returns_publishes_and_settlements_in_order() {
        let mut unacked = three_out();
        let mut transaction = Transaction::<&str, u8>::new();
        let mut resolved = SettledTags::new();
        transaction.publish("a").expect("room");
        unacked.settle(3, false, &mut resolved).expect("out");
        transaction
            .settle(Settlement::Ack, &mut resolved)
            .expect("room");
        transaction.publish("b").expect("room");
        unacked.settle(0, true, &mut resolved).expect("out");
        let requeue = Settlement::requeue(crate::queue::ReturnCause::Nack);
        transaction.settle(requeue, &mut resolved).expect("room");

        let parts = transaction.commit();
        assert_eq!(parts.publishes, ["a", "b"]);
        let settled: Vec<(Settlement, Vec<u64>)> = parts
            .settlements
            .into_iter()
            .map(|(how, items)| (how, items.iter().map(|item| item.tag.0).collect()))
            .collect();
        assert_eq!(settled, [(Settlement::Ack, vec![3]), (requeue, vec![1, 2])]);
        assert!(transaction.is_empty() && unacked.is_empty());
    }
}
