//! Publishes that reach the home of a source too late, and so go back to the node of their publisher.
//!
//! If the home staged them for the converted queue, they would be its own requests. Their node could give
//! them up and send later ones, and a home that had been paused would store them behind those.

use broker_core::channel::PublishOutcome;
use broker_core::metadata::QueueId;

use super::ANSWER_POLL_INTERVAL;
use super::redirects::{HeldPublish, Stage, group_of};
use super::stage::singly;
use crate::engine::{Engine, complete};
use crate::format::batch::publishes;
use crate::log::completion::Completion;

/// Answers another node that its message is not stored, because `source` is replaced. Returns false if the
/// message is this node's.
pub(super) fn hand_back(source: QueueId, completion: &Completion) -> bool {
    let Completion::Peer(receipt, position) = completion else {
        return false;
    };
    let is_handed_back = receipt.record_move(*position, source);
    if is_handed_back {
        receipt.complete(*position, PublishOutcome::Stored);
    }
    is_handed_back
}

impl Engine {
    /// Holds the messages that a home has handed back from the batch with this number. `moved` has their
    /// sorted positions, each with a source. Returns the completions for the rest of the home's answer.
    pub(crate) fn hold_moved(
        &self,
        number: u64,
        payload: &[u8],
        completions: Vec<Completion>,
        moved: &[(u32, QueueId)],
    ) -> Vec<Completion> {
        let mut completions = Vec::from_iter(completions.into_iter().flat_map(singly));
        let slots = completions.iter_mut().filter(|it| it.message_count() > 0);
        let messages = publishes(payload).zip(slots);
        for (position, ((meta, targets, blob), slot)) in (0u32..).zip(messages) {
            let is_moved = |id: &QueueId| moved.binary_search(&(position, *id)).is_ok();
            let sources = Vec::from_iter(targets.iter().map(QueueId).filter(is_moved));
            if sources.is_empty() {
                continue;
            }
            let completion = std::mem::replace(slot, Completion::Ignored);
            let plain_publisher = completion.plain_publisher().cloned();
            let hold = |source: QueueId, completion: Completion| {
                let publish = HeldPublish {
                    meta,
                    blob: blob.to_vec(),
                    completion,
                    plain_publisher: plain_publisher.clone(),
                    barrier: None,
                };
                self.add_moved(source, (number, position), publish);
            };
            if targets.iter().len() == 1 {
                hold(sources[0], completion);
                continue;
            }
            // The answer has the outcome for the other queues.
            let joined = self.join_outcomes(completion, sources.len() + 1);
            for source in sources {
                hold(source, Completion::Peer(joined.clone(), 0));
            }
            *slot = Completion::Peer(joined, 0);
        }
        completions
    }

    fn add_moved(&self, source: QueueId, place: (u64, u32), publish: HeldPublish) {
        let mut table = self.redirects.table.write();
        let moved = table.moved.entry(source).or_default();
        let is_first = moved.held.is_empty();
        self.count_held(&moved.window, publish.blob.len(), &publish.completion);
        moved.held.insert(place, publish);
        drop(table);
        if is_first && let Some(runtime) = &self.context.runtime {
            let engine = self.weak_engine.clone();
            runtime.spawn(async move {
                while engine
                    .upgrade()
                    .is_some_and(|engine| !engine.try_release_leftovers(source))
                {
                    tokio::time::sleep(ANSWER_POLL_INTERVAL).await;
                }
            });
        }
    }

    /// Releases what the switch has not: a message that came back after it, and all of them if this node has
    /// only learned that the queue is deleted. Returns false if it is too early for that.
    fn try_release_leftovers(&self, source: QueueId) -> bool {
        let must_wait = self.context.has_queue(source)
            || matches!(self.redirects.stage_of(source), Some((Stage::Switching, _)))
            || self.awaits_home(source);
        if !must_wait {
            self.release_moved(source);
        }
        !must_wait
    }

    /// Stages the messages that have come back for the converted queue, in the order in which they were sent.
    pub(super) fn release_moved(&self, source: QueueId) {
        let moved = self.redirects.table.write().moved.remove(&source);
        let Some(moved) = moved else { return };
        let held = Vec::from_iter(moved.held.into_values());
        let converted = self
            .replacement_of(source)
            .or_else(|| self.target_of_peer(source));
        if let Some(target) = converted.and_then(|queue| Some((group_of(&queue)?, queue.id))) {
            return self.stage_held(target, held, &moved.window, Some(source));
        }
        for publish in held {
            complete::report_lost(self, std::slice::from_ref(&publish.completion));
            let backlog = &self.context.write_backlog;
            backlog.drain(&moved.window, publish.blob.len());
        }
    }
}
