//! Messages that an operator chose are held by a channel, so that they can be moved: nobody else
//! gets them meanwhile, and what is not moved goes back when the channel ends.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, ReturnCause, Settlement};

use super::Channel;
use super::prepare::Prepared;
use super::publish::Publish;
use crate::log::republish_progress::{Destination, Progress};
use crate::queue::Queue;

/// The move of one held message, as publishes that are confirmed separately. It leaves out the targets that took the
/// message in an earlier move to the same exchange and routing key.
pub struct PlannedMove<'a> {
    source: Arc<Queue>,
    entry: EntryId,
    publish: Publish<'a>,
    progress: Progress,
    parts: Vec<Prepared>,
}

impl PlannedMove<'_> {
    /// How many publishes it takes; none when all targets have the message.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }
}

impl Channel {
    /// Holds those of these messages that are ready. Answers which; the others are gone, or in
    /// somebody's hands.
    pub fn hold_chosen(&mut self, queue: QueueId, entries: &[u64]) -> Vec<u64> {
        let decides =
            |queue: &Arc<Queue>| !self.node.is_away(queue) && !self.node.calls_roll(queue.lane);
        let Some(queue) = self.node.queue(queue).filter(decides) else {
            return Vec::new();
        };
        self.holder
            .deliveries
            .lock()
            .touch(queue.id, |id| self.node.has_queue(id));
        let entries: Vec<EntryId> = entries.iter().copied().map(EntryId).collect();
        let held = queue.hold_chosen(&self.node, &self.holder, &entries);
        held.into_iter().map(|id| id.0).collect()
    }

    /// Checks and routes the move of a held message. `None` when its queue is gone.
    ///
    /// # Errors
    /// As [`Channel::publish`].
    pub fn plan_move<'a>(
        &mut self,
        queue: QueueId,
        entry: u64,
        publish: Publish<'a>,
    ) -> Result<Option<PlannedMove<'a>>, Refusal> {
        if publish.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        let Some(source) = self.node.queue(queue) else {
            return Ok(None);
        };
        let entry = EntryId(entry);
        let destination = Destination::chosen(publish.exchange, publish.routing_key);
        let mut progress = source.progress_of(entry, destination);
        let is_cut_off = self.node.is_cut_off();
        let prepared = self.prepare(&publish, is_cut_off)?;
        let parts = prepared.split(&self.node, &mut progress);
        Ok(Some(PlannedMove {
            source,
            entry,
            publish,
            progress,
            parts,
        }))
    }

    /// Publishes one part of a move, outside of any transaction. It has a confirm of its own.
    ///
    /// # Panics
    /// `part` is not below [`PlannedMove::parts`].
    pub fn publish_part(&mut self, planned: &PlannedMove<'_>, part: usize) {
        self.take_singly(&planned.publish, &planned.parts[part]);
    }

    /// A message stays in its queue, and these parts of its move were confirmed: a repeated move leaves them out.
    pub fn note_confirmed_parts(&self, planned: PlannedMove<'_>, confirmed: &[usize]) {
        let parts = confirmed.iter().filter_map(|part| planned.parts.get(*part));
        let taken: Vec<QueueId> = parts.flat_map(Prepared::targets).collect();
        let source = planned.source;
        source.note_progress(&self.node, planned.entry, planned.progress, &taken);
    }

    /// Ends the hold on messages: they have been moved, or go back to their places. Takes effect
    /// with the end of the turn.
    pub fn settle_chosen(&mut self, queue: QueueId, entries: &[u64], moved: bool) {
        let how = match moved {
            true => Settlement::Ack,
            // Not the message's fault, nor a consumer's.
            false => Settlement::Requeue(ReturnCause::NodeDown),
        };
        let entries = entries.iter().map(|id| (queue, EntryId(*id), how));
        self.settles.extend(entries);
    }
}
