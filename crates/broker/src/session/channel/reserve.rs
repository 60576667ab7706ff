//! Moves or discards messages that an operator has selected.
//!
//! A channel first *reserves* the messages, so that no consumer receives them. It then republishes
//! each one and settles the reservation. Messages that were not moved are requeued when the channel
//! closes, at the latest.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState, RemovalReason, ReturnCause, Settlement};
use broker_core::{QueueName, Refusal};

use super::Channel;
use super::disk_neutral::MoveSource;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use crate::log::republish_progress::{RepublishDestination, RepublishProgress};
use crate::queue::{Queue, QueueDriver};
use crate::replication::queue_calls::queue_ops::commit_removals;

/// The move of one reserved message, split into publishes that are confirmed separately. It skips
/// the targets that accepted the message in an earlier move to the same exchange and routing key.
pub struct PlannedMove<'a> {
    source: Arc<Queue>,
    entry: EntryId,
    publish: Publish<'a>,
    progress: RepublishProgress,
    parts: Vec<PreparedPublish>,
}

impl PlannedMove<'_> {
    /// Returns the number of publishes needed, which is 0 if all targets already have the message.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Returns the name of a target of this part, or `None` if it has none.
    pub fn target_of(&self, part: usize) -> Option<QueueName> {
        let (target, _) = self.parts.get(part)?.route.queues_and_stores().next()?;
        Some(target.name.clone())
    }
}

fn changing_leader(queue: &Queue, action: &str) -> Refusal {
    let name = &queue.name;
    Refusal::NoMajority {
        what: format!("'{name}' is changing its leader, and nothing was {action}; try again")
            .into(),
    }
}

impl Channel {
    /// Reserves those of the messages that are ready or scheduled, and returns their ids in ascending
    /// order. The others are gone or unacked.
    ///
    /// # Errors
    /// `NoMajority` if this node cannot decide that, because the queue is changing its leader.
    pub fn reserve_messages(
        &mut self,
        queue: QueueId,
        entries: &[u64],
    ) -> Result<Vec<u64>, Refusal> {
        let context = self.node.context();
        let Some(queue) = context.queue(queue) else {
            return Ok(Vec::new());
        };
        let decides = || !context.is_remote(&queue) && !context.is_resyncing(queue.driver);
        if !decides() {
            return Err(changing_leader(&queue, "moved"));
        }
        self.state
            .deliveries
            .lock()
            .record_queue(queue.id, |id| context.has_queue(id));
        let entries: Vec<EntryId> = entries.iter().copied().map(EntryId).collect();
        let mut held = queue.reserve_scheduled(context, &self.state, &entries);
        held.extend(queue.reserve_entries(context, &self.state, &entries));
        // A leader that has stepped down meanwhile reserves nothing, although the messages are ready.
        if held.is_empty() && !decides() {
            return Err(changing_leader(&queue, "moved"));
        }
        held.sort_unstable();
        queue.mark_reserved(&self.state);
        Ok(held.into_iter().map(|id| id.0).collect())
    }

    /// Removes those of the messages that are ready, scheduled or delayed. Returns their number once
    /// that is durable.
    ///
    /// # Errors
    /// `NoMajority` if this node does not lead the queue, or if the removal was not committed in time.
    pub async fn discard_messages(
        &mut self,
        queue: QueueId,
        entries: &[u64],
    ) -> Result<u64, Refusal> {
        let context = self.node.context();
        let Some(queue) = context.queue(queue) else {
            return Ok(0);
        };
        let entries = Vec::from_iter(entries.iter().copied().map(EntryId));
        let replication = self.node.replication.as_ref();
        let logged_by = replication.filter(|_| queue.driver.is_replicated());
        let removed = match logged_by {
            Some(replication) => replication.queue_calls.discard(&queue, entries).await?,
            None => self.node.engine.with_queue(&queue, |deferred| {
                queue.discard(context, &entries, deferred)
            }),
        };
        let removed = removed.ok_or_else(|| changing_leader(&queue, "discarded"))?;
        match queue.driver {
            QueueDriver::Replicated(_) if logged_by.is_some() => {}
            QueueDriver::Replicated(_) => commit_removals(context, &queue).await?,
            QueueDriver::Logged(group) => {
                context
                    .groups
                    .channel_barrier(group, &context.write_backlog, &self.state);
                self.state.connection.wait_all_completed().await;
                if context.failure.has_failed() {
                    return Err(context.failure.refusal());
                }
            }
            QueueDriver::Transient | QueueDriver::Remote(_) => {}
        }
        queue.add_request_to_history(context, RemovalReason::DiscardedByOperator, removed);
        Ok(removed)
    }

    /// Validates and routes the move of a reserved message by the exchange and routing key in `to`.
    /// The message arrives with those in `publish`. Returns `None` if its queue has been deleted.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`].
    pub fn plan_move<'a>(
        &mut self,
        queue: QueueId,
        entry: u64,
        to: (&str, &[u8]),
        publish: Publish<'a>,
    ) -> Result<Option<PlannedMove<'a>>, Refusal> {
        if publish.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        let Some(source) = self.node.context().queue(queue) else {
            return Ok(None);
        };
        let entry = EntryId(entry);
        let destination = RepublishDestination::chosen(to.0, to.1);
        let Some(mut progress) = source.progress_of(entry, destination) else {
            return Ok(None);
        };
        let is_cut_off = self.node.is_cut_off();
        let mut prepared = self.prepare_move(to, &publish, is_cut_off)?;
        let moved_from = MoveSource {
            queue,
            adds_properties: false,
        };
        prepared.is_disk_neutral = self.is_disk_neutral_move(moved_from, &publish, &prepared);
        let parts = prepared.split(&self.node, &mut progress);
        Ok(Some(PlannedMove {
            source,
            entry,
            publish,
            progress,
            parts,
        }))
    }

    /// Publishes one part of a move, outside of any transaction. Each part gets its own confirm.
    ///
    /// # Panics
    /// If `part` is not less than [`PlannedMove::parts`].
    pub fn publish_part(&mut self, planned: &PlannedMove<'_>, part: usize) {
        self.accept_unbatched(&planned.publish, &planned.parts[part]);
    }

    /// Records which parts of a move were confirmed for a message that stays in its queue, so that
    /// a repeated move skips them.
    pub fn record_confirmed_parts(&self, planned: PlannedMove<'_>, confirmed: &[usize]) {
        let parts = confirmed.iter().filter_map(|part| planned.parts.get(*part));
        let taken: Vec<QueueId> = parts.flat_map(PreparedPublish::targets).collect();
        let source = planned.source;
        source.record_progress(self.node.context(), planned.entry, planned.progress, &taken);
    }

    /// Ends the reservation of messages. They are removed if `moved` is true, and otherwise
    /// requeued at their original positions. Takes effect at the end of the turn. A scheduled
    /// message that was not moved stays reserved until the channel closes.
    pub fn settle_reserved(&mut self, queue: QueueId, entries: &[u64], moved: bool) {
        let how = if moved {
            Settlement::Ack
        } else {
            Settlement::requeue(ReturnCause::Broker)
        };
        let mut entries = Vec::from_iter(entries.iter().copied().map(EntryId));
        if !moved && let Some(source) = self.node.context().queue(queue) {
            // A new leader would take the requeue of a scheduled message as proof that it was due.
            source.with_state(|state| {
                entries.retain(|id| {
                    let found = state.machine.entry(*id).map(|entry| entry.state);
                    !matches!(found, Some(EntryState::Scheduled { .. }))
                });
            });
        }
        self.settles
            .extend(entries.into_iter().map(|id| (queue, id, how)));
    }
}
