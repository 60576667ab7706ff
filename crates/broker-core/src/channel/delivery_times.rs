//! When a channel's unacked deliveries began, so that a queue's next leader can keep their deadlines.
//!
//! The times are sampled, so a delivery itself costs nothing.

use std::collections::BTreeMap;

use super::{DeliveryTag, Unacked, Unsettled};
use crate::queue::EntryId;
use crate::time::Millis;

/// Samples are dropped only beyond this number, because that costs a pass over the deliveries.
const SAMPLES_KEPT: usize = 64;

/// All times are those of one monotonic clock.
#[derive(Debug, Default)]
pub struct DeliveryTimes {
    /// Each has a tag, and a time by which it and all earlier ones had been delivered.
    samples: Vec<(DeliveryTag, Millis)>,
    /// The deliveries whose timeout the client has restarted.
    restarted: BTreeMap<DeliveryTag, Millis>,
}

impl DeliveryTimes {
    /// Notes that all these deliveries have begun by now.
    pub fn sample<K: Copy + Ord>(&mut self, now: Millis, unacked: &Unacked<K>) {
        let newest = unacked.last_tag();
        if self.samples.last().is_none_or(|(tag, _)| *tag < newest) {
            self.samples.push((newest, now));
        }
        self.restarted
            .retain(|tag, _| unacked.peek(tag.0).is_some());
        if self.samples.len() > SAMPLES_KEPT.max(2 * unacked.len()) {
            let mut used = Vec::from_iter(unacked.iter().filter_map(|own| self.sample_of(own.tag)));
            used.dedup();
            self.samples = used;
        }
    }

    /// Notes that the client has restarted the timeout of a delivery.
    pub fn restart(&mut self, now: Millis, tag: DeliveryTag) {
        self.restarted.insert(tag, now);
    }

    /// Returns a delivery's message and its age, which is too low by up to the time between two
    /// samples. Returns `None` if it began after the last one.
    pub fn age_of<K>(&self, now: Millis, delivery: &Unsettled<K>) -> Option<(EntryId, Millis)> {
        let sampled = self.sample_of(delivery.tag).map(|(_, at)| at);
        let since = self.restarted.get(&delivery.tag).copied().or(sampled)?;
        Some((delivery.entry, Millis(now.0.saturating_sub(since.0))))
    }

    fn sample_of(&self, tag: DeliveryTag) -> Option<(DeliveryTag, Millis)> {
        let first = self.samples.partition_point(|(newest, _)| *newest < tag);
        self.samples.get(first).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::SettledTags;

    #[test]
    fn an_old_delivery_keeps_its_age_while_the_samples_stay_few() {
        let (mut unacked, mut times) = (Unacked::new(), DeliveryTimes::default());
        let (old, extended) = (
            unacked.push(1, EntryId(1), None),
            unacked.push(1, EntryId(2), None),
        );
        for second in 0..1_000 {
            let tag = unacked.push(1, EntryId(10 + second), None);
            times.sample(Millis(1_000 * second), &unacked);
            unacked
                .settle(tag.0, false, &mut SettledTags::new())
                .unwrap();
            assert!(times.samples.len() <= SAMPLES_KEPT);
        }
        times.restart(Millis(999_500), extended);
        let recent = unacked.push(1, EntryId(3), None);
        let age = |tag: DeliveryTag| times.age_of(Millis(1_000_000), unacked.peek(tag.0).unwrap());
        assert_eq!(age(old), Some((EntryId(1), Millis(1_000_000))));
        assert_eq!(age(extended), Some((EntryId(2), Millis(500))));
        assert_eq!(age(recent), None);
    }
}
