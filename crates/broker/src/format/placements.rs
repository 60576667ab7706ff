//! Groups the messages of a batch by target queue.
//!
//! Consecutive messages usually have the same targets, so each queue gets ranges of messages. A
//! message is stored once, however many queues it has.

use std::ops::Range;

use broker_core::push_in_place;

use super::batch::IdList;

/// The messages of a batch in order, and the ranges of them that each queue receives.
pub(crate) struct MessagesByQueue<'a, M> {
    messages: Vec<M>,
    ranges: Vec<(u64, Range<usize>)>,
    /// The targets of the latest messages, which are not in a range yet.
    targets: IdList<'a>,
    range_start: usize,
}

impl<M> Default for MessagesByQueue<'_, M> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            ranges: Vec::new(),
            targets: IdList::NONE,
            range_start: 0,
        }
    }
}

impl<'a, M> MessagesByQueue<'a, M> {
    #[inline(always)]
    pub(crate) fn add(&mut self, targets: IdList<'a>, message: M) {
        if !targets.iter().eq(self.targets.iter()) {
            self.end_range();
            self.targets = targets;
        }
        push_in_place::push(&mut self.messages, || message);
    }

    fn end_range(&mut self) {
        let range = self.range_start..self.messages.len();
        self.range_start = range.end;
        let each = self.targets.iter().map(|queue| (queue, range.clone()));
        self.ranges.extend(each);
    }

    /// Returns whether the messages go to more than one queue.
    pub(crate) fn has_several_queues(&self) -> bool {
        let ended = self.ranges.iter().map(|(queue, _)| *queue);
        let mut queues = ended.chain(self.targets.iter());
        let first = queues.next();
        queues.any(|queue| Some(queue) != first)
    }

    /// Returns each queue once, with its messages in batch order.
    pub(crate) fn by_queue(
        &mut self,
    ) -> impl Iterator<Item = (u64, impl DoubleEndedIterator<Item = &M> + Clone)> {
        self.end_range();
        self.ranges.sort_by_key(|(queue, _)| *queue);
        let messages = &self.messages;
        self.ranges.chunk_by(|a, b| a.0 == b.0).map(move |ranges| {
            let own = ranges
                .iter()
                .flat_map(|(_, range)| &messages[range.clone()]);
            (ranges[0].0, own)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::{
        self, BATCH_VERSION, BatchCommand, BatchCommands, EntryMeta, NewMessage,
    };

    #[test]
    fn each_queue_gets_its_own_messages_in_order_however_the_routes_alternate() {
        let routes: [&[u64]; 7] = [&[], &[2, 1], &[2, 1], &[3], &[], &[1], &[2, 1]];
        let mut batch = vec![BATCH_VERSION];
        for queues in routes {
            let (meta, queues) = (EntryMeta::default(), queues.iter().copied());
            batch::put_publish(&mut batch, &meta, queues, &NewMessage::EMPTY);
        }
        let mut placements = MessagesByQueue::default();
        for (number, command) in BatchCommands::of(&batch).unwrap().enumerate() {
            if let Ok(BatchCommand::Publish { targets, .. }) = command {
                placements.add(targets, number);
            }
        }
        let placed = placements.by_queue();
        let placed: Vec<(u64, Vec<usize>)> = placed
            .map(|(queue, own)| (queue, own.copied().collect()))
            .collect();
        assert_eq!(
            placed,
            [(1, vec![1, 2, 5, 6]), (2, vec![1, 2, 6]), (3, vec![3])]
        );
    }
}
