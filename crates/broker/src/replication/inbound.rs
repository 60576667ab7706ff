//! Passes the messages and link events of other nodes to their handlers.

use std::collections::BTreeSet;

use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, EntryId, HolderId, Pause, ReturnCause};
use bytes::Bytes;
use cluster::{Acquaintance, NodeId, Service};

use super::protocol::{self, Call, Wire};
use crate::engine::Node;
use crate::queue::After;

impl Service for Node {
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
        let replication = self.replication.as_ref();
        replication.map_or(Acquaintance::Stranger, |own| own.acquaintance(node))
    }

    fn join(&self, node: NodeId, address: &str) {
        self.heard_join(node, address);
    }

    fn drained(&self) {
        if let Some(replication) = &self.replication {
            replication.inward.resume(self);
        }
    }

    fn up(&self, node: NodeId) {
        if let Some(replication) = &self.replication {
            replication.introduce();
            replication.hearsay.tell_again();
            self.elsewhere.tell_again();
        }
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
        let Some(replication) = &self.replication else {
            return;
        };
        replication.told.forget(node);
        self.flow.alarms.set_elsewhere(node.0, false, false);
        replication.hearsay.forget(node);
        let gone: BTreeSet<HolderId> = replication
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
            replication.inward.holders.remove(&holder);
        }
    }
}

impl Node {
    fn hear(&self, from: NodeId, message: Wire) {
        match message {
            Wire::Call {
                number,
                call: Call::Tell(question),
                ..
            } => self.enquired(from, number, question),
            Wire::Call {
                number,
                call: Call::Backup { id, step },
                ..
            } => self.backup_step_for(from, number, id, step),
            Wire::Call {
                number,
                queue,
                call,
            } => self.called(from, number, queue, call),
            Wire::Answered { number, answer } => {
                if let Some(replication) = &self.replication {
                    replication.calls.answered(number, answer);
                }
            }
            Wire::Cancel { queue, consumer } => {
                if let Some(queue) = self.led(queue) {
                    let mut after = After::default();
                    queue.remove_consumer(self, ConsumerId(consumer), &mut after);
                    self.carry_out(&queue, after);
                }
            }
            Wire::Settle {
                queue,
                holder,
                entries,
                how,
            } => {
                if let Some(queue) = self.led(queue) {
                    let entries: Vec<EntryId> = entries.into_iter().map(EntryId).collect();
                    let mut after = After::default();
                    let how = how.settlement();
                    queue.settle_here(self, HolderId(holder), &entries, how, &mut after);
                    self.carry_out(&queue, after);
                }
            }
            Wire::Detach {
                queue,
                holder,
                cause,
            } => {
                if let Some(queue) = self.led(queue) {
                    self.end_guest(&queue, HolderId(holder), cause.cause());
                }
            }
            Wire::Pause {
                queue,
                consumer,
                why,
            } => {
                if let Some(queue) = self.led(queue) {
                    queue.pause(ConsumerId(consumer), Pause::from_bits(why));
                }
            }
            Wire::Resume {
                queue,
                consumer,
                why,
            } => {
                if let Some(queue) = self.led(queue) {
                    self.resume_guest(&queue, ConsumerId(consumer), Pause::from_bits(why));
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
                let entries: Vec<EntryId> = entries.into_iter().map(EntryId).collect();
                self.withdrawn(QueueId(queue), HolderId(holder), &entries);
            }
            Wire::Extend {
                queue,
                holder,
                entry,
            } => {
                if let Some(queue) = self.led(queue) {
                    queue.extend(self, HolderId(holder), EntryId(entry));
                }
            }
            Wire::Reason {
                queue,
                holder,
                entry,
                reason,
            } => {
                if let Some(queue) = self.led(queue) {
                    queue.note_reason(HolderId(holder), EntryId(entry), &reason);
                }
            }
            Wire::Stay { queue } => self.led(queue).iter().for_each(|queue| queue.stay()),
            Wire::Blocked { queue, reports } => {
                if let Some(queue) = self.led(queue) {
                    queue.on_blocked_channels(self, from.0, reports);
                }
            }
            Wire::Granted {
                queue,
                grants,
                leader,
            } => {
                if let Some(queue) = self.queue(QueueId(queue)) {
                    queue.on_grants(self, &grants, leader);
                }
            }
            Wire::Renew => {
                self.unsettle(from);
                self.begin_anew(from);
                // Its link has just come up: what it had answered before found no way.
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
                let entries: Vec<EntryId> = entries.into_iter().map(EntryId).collect();
                self.settled_before(QueueId(queue), &entries, how.settlement());
            }
            Wire::InHand {
                queue,
                holder,
                channel,
                entries,
            } => {
                if self.led(queue).is_some() {
                    let entries: Vec<EntryId> = entries.into_iter().map(EntryId).collect();
                    let holder = (HolderId(holder), channel);
                    self.guest_holds(from, QueueId(queue), holder, &entries);
                }
            }
            Wire::Mark { group, mark } => self.mark_log(from, group, mark),
            Wire::Marked { group, mark } => {
                if let Some(replication) = &self.replication {
                    replication.settled.logged(group, mark);
                }
            }
            Wire::Size {
                queue,
                messages,
                bytes,
            } => self.heard_size(QueueId(queue), messages, bytes),
            Wire::Figures(figures) => {
                if let Some(replication) = &self.replication {
                    replication.hearsay.hear(from, figures);
                }
            }
            Wire::ExtendedFigures(figures) => {
                if let Some(replication) = &self.replication {
                    replication.hearsay.hear_extended(from, figures);
                }
            }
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
            Wire::Maintenance { is_drained } => {
                if let Some(replication) = &self.replication {
                    replication.heard_maintenance(from, is_drained);
                }
            }
            Wire::Rebalance => {
                if let Some(replication) = &self.replication {
                    replication.balance_now();
                }
            }
        }
    }

    /// One way of the link to the node is new: what was said before may not have arrived.
    fn begin_anew(&self, node: NodeId) {
        if let Some(replication) = &self.replication {
            replication.told.forget(node);
        }
        self.answer_anew(node);
        self.ways_changed();
    }
}
