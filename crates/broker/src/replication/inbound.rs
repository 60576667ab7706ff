//! Dispatches messages from other nodes, and link events, to their handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, EntryId, HolderId, Pause, ReturnCause};
use bytes::Bytes;
use cluster::{Acquaintance, NodeId, Service};

use super::Replication;
use super::protocol::{self, Wire};
use crate::queue::Queue;

impl Service for Replication {
    fn message(&self, from: NodeId, message: Bytes) {
        match protocol::read(&message) {
            Some(message) => self.hear(from, message),
            None => tracing::error!(
                node = from.0,
                "failed to decode a cluster message from another node"
            ),
        }
    }

    fn knows(&self, node: NodeId) -> Acquaintance {
        self.acquaintance(node)
    }

    fn join(&self, node: NodeId, address: &str) {
        self.heard_join(node, address);
    }

    fn drained(&self) {
        self.inward.resume(self);
    }

    fn up(&self, node: NodeId) {
        self.introduce();
        self.hearsay.tell_again();
        self.elsewhere.tell_again();
        self.unsettle(node);
        self.say(node, &Wire::Renew);
        self.begin_anew(node);
        self.tell_alarms(node);
        self.tell_maintenance(node);
    }

    fn down(&self, node: NodeId) {
        self.unsettle(node);
        self.elsewhere.forget(node);
        self.give_up_published(node);
        self.told.forget(node);
        self.flow.alarms.set_elsewhere(node.0, false, false);
        self.hearsay.forget(node);
        let gone: BTreeSet<HolderId> = self
            .inward
            .holders
            .iter()
            .filter(|guest| guest.value().0 == node)
            .map(|guest| *guest.key())
            .collect();
        if gone.is_empty() {
            return;
        }
        for queue in self.all_queues() {
            let own: BTreeSet<HolderId> = queue.with_state(|state| {
                let holders = state.clients.holders.keys().copied();
                holders.filter(|holder| gone.contains(holder)).collect()
            });
            for holder in own {
                self.end_guest(&queue, holder, ReturnCause::NodeDown);
            }
        }
        for holder in gone {
            self.inward.holders.remove(&holder);
        }
    }
}

impl Replication {
    fn hear(&self, from: NodeId, message: Wire) {
        match message {
            Wire::Call {
                number,
                queue,
                call,
            } => self.called(from, number, queue, call),
            Wire::Answered { number, answer } => self.calls.answered(number, answer),
            Wire::Cancel { queue, .. }
            | Wire::Settle { queue, .. }
            | Wire::Detach { queue, .. }
            | Wire::Pause { queue, .. }
            | Wire::Resume { queue, .. }
            | Wire::Extend { queue, .. }
            | Wire::Reason { queue, .. }
            | Wire::Stay { queue }
            | Wire::Blocked { queue, .. }
            | Wire::InHand { queue, .. } => {
                if let Some(queue) = self.led_queue(queue) {
                    self.hear_as_leader(from, &queue, message);
                }
            }
            Wire::Deliver {
                consumer,
                entry,
                redelivered,
                message,
            } => self.delivered(
                from,
                (ConsumerId(consumer), EntryId(entry)),
                redelivered,
                &message,
            ),
            Wire::Cancelled { consumer } => self.cancelled(ConsumerId(consumer)),
            Wire::TimedOut { holder, timeout_ms } => self.close_late(HolderId(holder), timeout_ms),
            Wire::Withdrawn {
                queue,
                holder,
                entries,
            } => {
                self.withdrawn(QueueId(queue), HolderId(holder), &entry_ids(entries));
            }
            Wire::Granted {
                queue,
                grants,
                leader,
            } => {
                if let Some(queue) = self.queue(QueueId(queue)) {
                    self.on_grants(&queue, &grants, leader);
                }
            }
            Wire::Renew => {
                self.unsettle(from);
                self.begin_anew(from);
                // The sender's link has just come up, so the publish results that it sent earlier
                // were lost.
                self.give_up_published(from);
            }
            Wire::RenewGroup { stream } => self.unsettle_group(storage::StreamId(stream), from),
            Wire::Publish { number, batch } => self.publish_for(from, number, &batch),
            Wire::Published { number, refused } => self.away_published(number, &refused),
            Wire::Open(open) => self.elsewhere.hear(from, open),
            Wire::RollCall { group } => self.heard_roll_call(from, group),
            Wire::Present { group } => self.heard_present(from, group),
            Wire::SettledBefore {
                queue,
                entries,
                how,
            } => {
                self.settled_before(QueueId(queue), &entry_ids(entries), how.settlement());
            }
            Wire::Mark { group, mark } => self.mark_log(from, group, mark),
            Wire::Marked { group, mark } => self.settled.logged(group, mark),
            Wire::Size {
                queue,
                messages,
                bytes,
            } => self.heard_size(QueueId(queue), messages, bytes),
            Wire::Figures(figures) => self.hearsay.hear(from, figures),
            Wire::ExtendedFigures(figures) => self.hearsay.hear_extended(from, figures),
            Wire::Applied { index } => self.wait_no_more([from], index),
            Wire::Excused { index, nodes } => {
                self.wait_no_more(nodes.into_iter().map(NodeId), index)
            }
            Wire::HowFar { asked_ms } => self.asked_how_far(from, asked_ms),
            Wire::SoFar {
                asked_ms,
                last_index,
            } => self.heard_how_far(from, asked_ms, last_index),
            Wire::Reply { message } => self.heard_reply(&message),
            Wire::ReplyTo { name, message } => {
                self.replies.deliver_here(self, &name, &message.published())
            }
            Wire::Alarms { memory, disk } => self.heard_alarms(from, memory, disk),
            Wire::Maintenance { is_drained } => self.heard_maintenance(from, is_drained),
            Wire::Rebalance => self.balance_now(),
        }
    }

    /// Handles a message about a queue that this node leads.
    fn hear_as_leader(&self, from: NodeId, queue: &Arc<Queue>, message: Wire) {
        match message {
            Wire::Cancel { consumer, .. } => {
                self.with_queue(queue, |after| {
                    self.remove_consumer(queue, ConsumerId(consumer), after)
                });
            }
            Wire::Settle {
                holder,
                entries,
                how,
                ..
            } => {
                let (holder, entries) = (HolderId(holder), entry_ids(entries));
                self.with_queue(queue, |after| {
                    queue.settle_here(self, holder, &entries, how.settlement(), after)
                });
            }
            Wire::Detach { holder, cause, .. } => {
                self.end_guest(queue, HolderId(holder), cause.cause())
            }
            Wire::Pause { consumer, why, .. } => {
                queue.pause(ConsumerId(consumer), Pause::from_bits(why))
            }
            Wire::Resume { consumer, why, .. } => {
                self.resume_guest(queue, ConsumerId(consumer), Pause::from_bits(why))
            }
            Wire::Extend { holder, entry, .. } => {
                self.with_queue(queue, |after| {
                    queue.extend(self, HolderId(holder), EntryId(entry), after)
                });
            }
            Wire::Reason {
                holder,
                entry,
                reason,
                ..
            } => {
                queue.note_reason(HolderId(holder), EntryId(entry), &reason);
            }
            Wire::Stay { .. } => queue.stay(),
            Wire::Blocked { reports, .. } => self.on_blocked_channels(queue, from.0, reports),
            Wire::InHand {
                holder,
                channel,
                entries,
                ..
            } => self.guest_holds(
                from,
                queue.id,
                (HolderId(holder), channel),
                &entry_ids(entries),
            ),
            other => debug_assert!(false, "not a message for a leader: {other:?}"),
        }
    }

    /// Resets what this node assumes `node` has received. Called when either direction of their
    /// link is re-established, because earlier messages may have been lost.
    fn begin_anew(&self, node: NodeId) {
        self.told.forget(node);
        self.answer_anew(node);
        self.ways_changed();
    }
}

fn entry_ids(entries: Vec<u64>) -> Vec<EntryId> {
    entries.into_iter().map(EntryId).collect()
}
