//! Takes the publishes without confirms back from a batch that has failed, because nobody else would
//! send them again.
//!
//! A message for a classic queue of another node is parked until that node is back
//! (`queue::admission::absent_home`). The node may have stored it without answering, and then gets it
//! twice. A replica group promises to store a message once, so its messages are given up instead.

use std::sync::Arc;

use broker_core::dead_letter::GiveUpReason;
use broker_core::flow::{DiskPass, ParkRule};
use broker_core::metadata::QueueId;

use super::Engine;
use crate::client::channel_state::ChannelState;
use crate::format::batch::{Blob, EntryMeta, publishes};
use crate::log::completion::Completion;
use crate::queue::admission::commit_turn::TurnState;
use crate::queue::admission::parked::{ParkedContent, ParkedMessage, ParkedPublish};
use crate::queue::{Queue, QueueDriver};

impl Engine {
    /// Takes back the messages at the positions that `is_undelivered` selects. Each gets completions
    /// of its own. Returns the sorted positions of those that wait for all their queues again, and so
    /// are not lost.
    pub(crate) fn take_back(
        &self,
        payload: &[u8],
        completions: &[Completion],
        is_undelivered: impl Fn(u32) -> bool,
    ) -> Vec<u32> {
        let mut waiting = Vec::new();
        let has_plain = completions.iter().any(|it| it.plain_publisher().is_some());
        if !has_plain || self.context.failure.has_failed() {
            return waiting;
        }
        let publishers = completions
            .iter()
            .flat_map(|it| std::iter::repeat_n(it.plain_publisher(), it.message_count()));
        let messages = publishes(payload).zip(publishers);
        for (position, ((meta, targets, blob), channel)) in (0..).zip(messages) {
            let Some(channel) = channel.filter(|_| is_undelivered(position)) else {
                continue;
            };
            let queues = Vec::from_iter(
                targets
                    .iter()
                    .filter_map(|id| self.queue_or_replacement(QueueId(id))),
            );
            let is_deleted_loss = |id| self.remote_tombstones.contains(QueueId(id));
            if let Some(blob) = Blob::parse(blob)
                && self.take_back_message(
                    channel,
                    meta,
                    &blob,
                    &queues,
                    GiveUpReason::QueueUnreachable,
                )
                && !targets.iter().any(is_deleted_loss)
            {
                waiting.push(position);
            }
        }
        waiting
    }

    /// Returns whether the message waits for its queues again. It waits only for a classic queue of another
    /// node, and is given up for the others, with this `reason`.
    pub(super) fn take_back_message(
        &self,
        channel: &Arc<ChannelState>,
        meta: EntryMeta,
        blob: &Blob<'_>,
        queues: &[Arc<Queue>],
        reason: GiveUpReason,
    ) -> bool {
        let (context, message) = (&self.context, blob.as_new_message());
        let rule = ParkRule::TakenBack;
        let Some(stored) =
            ParkedMessage::new(context, channel, meta, &message, rule, false, queues.len())
        else {
            return false;
        };
        let is_remote = |queue: &Arc<Queue>| matches!(queue.driver, QueueDriver::Remote(_));
        for queue in queues {
            let parked = ParkedPublish {
                content: ParkedContent::Message {
                    message: stored.clone(),
                    completion: Completion::publish(channel, None, None),
                    // `meta` has the end of a delay already.
                    delay_ms: None,
                    barrier: None,
                },
                bytes: queue.logical_bytes(message.lengths()),
                since: meta.published_at,
                ticket: 0,
                disk_pass: DiskPass::None,
            };
            let (left, reason) = if is_remote(queue) {
                (
                    queue.admission.take_back(context, queue, channel, parked),
                    GiveUpReason::QueueDeleted,
                )
            } else {
                (Some(parked), reason)
            };
            self.give_up(queue, reason, Vec::from_iter(left), TurnState::Granted);
        }
        !queues.is_empty() && queues.iter().all(is_remote)
    }
}
