//! The queues that a channel has taken from. They may be thousands, and reply queues come and go for years.
//!
//! Knows queues by number; not what the channel has of them.

use std::collections::BTreeSet;

use broker_core::metadata::QueueId;

/// Fewer are not looked through for those that are gone.
const SWEPT_FROM: usize = 32;

/// At most [`SWEPT_FROM`], or twice as many as existed when it looked last.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    queues: BTreeSet<QueueId>,
    /// How many existed then.
    existed: usize,
}

impl Touched {
    pub(crate) fn add(&mut self, queue: QueueId, exists: impl Fn(QueueId) -> bool) {
        if self.queues.insert(queue) && self.queues.len() >= SWEPT_FROM.max(2 * self.existed) {
            self.queues.retain(|queue| exists(*queue));
            self.existed = self.queues.len();
        }
    }

    /// From the one that was declared first.
    pub(crate) fn to_vec(&self) -> Vec<QueueId> {
        self.queues.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_are_gone_do_not_pile_up_and_the_others_stay() {
        let mut touched = Touched::default();
        let lasts = |queue: QueueId| queue.0.is_multiple_of(100);
        for newest in (0..10_000).map(QueueId) {
            touched.add(newest, |queue| queue == newest || lasts(queue));
        }
        let kept = touched.to_vec();
        assert!(kept.len() <= 202, "{}", kept.len());
        assert_eq!(kept.into_iter().filter(|queue| lasts(*queue)).count(), 100);
    }
}
