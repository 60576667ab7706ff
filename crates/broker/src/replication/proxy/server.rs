//! Serves the calls that other nodes make on behalf of their clients, for the queues that this node
//! leads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::ConsumerTag;
use broker_core::metadata::QueueId;
use broker_core::queue::{Consumer, ConsumerId, EntryId, Pause};
use cluster::{NodeId, Skill};

use super::queue_ops;
use crate::format::batch::Blob;
use crate::queue::deliver::shown_properties;
use crate::queue::get::Fetched;
use crate::queue::{After, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Answer, Attach, Call, Wire, WireFault, WireMessage};
use crate::replication::rpc::Place;

impl Replication {
    /// Returns the queue if this node leads it and is not shutting down.
    pub(in crate::replication) fn led_queue(&self, queue: u64) -> Option<Arc<Queue>> {
        let queue = self.queue(QueueId(queue))?;
        let is_ending = self.is_ending.load(Ordering::Acquire);
        (self.place(&queue) == Place::Here && !is_ending).then_some(queue)
    }

    pub(in crate::replication) fn called(&self, from: NodeId, number: u64, queue: u64, call: Call) {
        match call {
            Call::Tell(question) => self.enquired(from, number, question),
            Call::Backup { id, step } => self.backup_step_for(from, number, id, step),
            Call::Purge if let Some(queue) = self.led_queue(queue) => {
                self.purge_for(from, number, queue)
            }
            call => {
                let answer = self.answer_call(from, queue, call);
                self.say(from, &Wire::Answered { number, answer });
            }
        }
    }

    /// Runs a purge in its own task. The link also carries the heartbeats of all groups, so it must
    /// not wait for a long purge or for its commit.
    fn purge_for(&self, from: NodeId, number: u64, queue: Arc<Queue>) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        tokio::spawn(async move {
            let answer = match this.purge(&queue).await {
                Ok(messages) => Answer::Purged { messages },
                Err(_) => Answer::Fault(WireFault::NotHere),
            };
            this.say(from, &Wire::Answered { number, answer });
        });
    }

    fn answer_call(&self, from: NodeId, queue: u64, call: Call) -> Answer {
        if let Call::Copy = call {
            return self.answer_copy(from, queue);
        }
        let Some(queue) = self.led_queue(queue) else {
            return Answer::Fault(WireFault::NotHere);
        };
        match call {
            Call::Counts | Call::Declared | Call::EndIf { .. } => {
                match queue_ops::count(&queue, &call) {
                    Some((ready, consumers)) => Answer::Counts { ready, consumers },
                    // The caller retries and soon finds that the queue is gone.
                    None => Answer::Fault(WireFault::NotHere),
                }
            }
            Call::Copy => self.answer_copy(from, queue.id.0),
            // These calls can be slow, so `on_call` runs them in their own tasks.
            Call::Tell(_) | Call::Purge | Call::Backup { .. } => Answer::Fault(WireFault::NotHere),
            // The caller retries shortly.
            Call::Get { .. } if self.withholds(queue.lane) || self.is_starting() => {
                Answer::Fault(WireFault::NotHere)
            }
            Call::Get { holder, no_ack } => self.guest_get(from, &queue, holder, no_ack),
            Call::Attach(attach) => {
                self.guest_attach(from, &queue, &attach, attach.consumer.id.to_string())
            }
            Call::AttachAs(attach, tag) => self.guest_attach(from, &queue, &attach, tag),
        }
    }

    fn answer_copy(&self, from: NodeId, queue: u64) -> Answer {
        let is_extended = self.links.has(from, Skill::ExtendedStats);
        let queue = self.queue(QueueId(queue));
        match queue.and_then(|queue| self.copy_of(&queue)) {
            Some(copy) if is_extended => Answer::ExtendedCopy {
                term: copy.term,
                last_index: copy.last_index,
                commit_index: copy.commit_index,
                applied_index: copy.applied_index,
                saved_index: copy.saved_index,
                messages: copy.messages,
                votes: copy.votes,
            },
            Some(copy) => Answer::Copy {
                term: copy.term,
                last_index: copy.last_index,
                applied_index: copy.applied_index,
                saved_index: copy.saved_index,
                messages: copy.messages,
                votes: copy.votes,
            },
            None => Answer::Fault(WireFault::NotHere),
        }
    }

    fn guest_get(&self, from: NodeId, queue: &Arc<Queue>, holder: u64, no_ack: bool) -> Answer {
        let guest = self.guest(from, holder, 0);
        if queue.counts().ready > 0
            && let Some(group) = queue.wants_first_mark(self)
        {
            self.groups.hurry(group);
            // The caller retries shortly, by which time the delivery watermark should be logged.
            return Answer::Fault(WireFault::NotHere);
        }
        let mut after = After::default();
        queue.touch();
        let got = queue.get(self, &guest, no_ack, &mut after);
        self.carry_out(queue, after);
        match got {
            Err(fault) => Answer::Fault(WireFault::of(fault)),
            Ok(None) => Answer::Empty,
            Ok(Some(Fetched { got, loaded })) => {
                let Some(blob): Option<Blob<'_>> = loaded.blob() else {
                    return Answer::Empty;
                };
                let shown = shown_properties(queue.kind, &got.delivery, &blob);
                let mut view = blob.view(loaded.owner());
                if let Some(properties) = &shown {
                    view.properties = properties;
                }
                Answer::Got {
                    entry: got.delivery.entry.0,
                    redelivered: got.delivery.redelivered,
                    ready_left: got.ready_left,
                    message: WireMessage::of(&view),
                }
            }
        }
    }

    fn guest_attach(
        &self,
        from: NodeId,
        queue: &Arc<Queue>,
        attach: &Attach,
        tag: String,
    ) -> Answer {
        let Attach {
            holder,
            channel,
            consumer,
            held,
        } = attach;
        let guest = self.guest(from, *holder, *channel);
        if let Some(group) = queue.wants_first_mark(self) {
            self.groups.hurry(group);
        }
        let held: Vec<EntryId> = held.iter().copied().map(EntryId).collect();
        let consumer = Consumer {
            id: ConsumerId(consumer.id),
            holder: guest.id,
            tag: ConsumerTag::new(tag),
            prefetch: consumer.prefetch,
            priority: consumer.priority,
            exclusive: consumer.exclusive,
            no_ack: consumer.no_ack,
            timeout_ms: consumer.timeout_ms,
            cancel_notify: consumer.cancel_notify,
            paused: Pause::from_bits(consumer.paused),
        };
        let mut after = After::default();
        let taken = queue.take_back(self, &guest, consumer, &held, &mut after);
        self.carry_out(queue, after);
        match taken {
            Ok(()) => Answer::Attached,
            Err(fault) => Answer::Fault(WireFault::of(fault)),
        }
    }
}
