//! Clients of other nodes at the queues that this node decides in.
//!
//! A channel of another node is a guest here: a holder whose outbox leads to its node. Deliveries
//! carry the entry's number in place of a delivery tag, which the channel's own node gives.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use amqp::{Table, Value};
use broker_core::flow::ClientFlow;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{
    Consumer, ConsumerId, EntryId, HolderId, Pause, ReturnCause, TimedOut, TimeoutAction,
};
use broker_core::{ConsumerTag, UserName, VhostName};
use cluster::{NodeId, Skill};
use dashmap::DashMap;
use rand::seq::SliceRandom;

use crate::base::clock;
use crate::client::channel_state::Holder;
use crate::client::connection_state::{GUEST_MECHANISM, SessionOptions, SessionShared};
use crate::client::outbox::{OUTBOX_MARK, Outbox, Outgoing};
use crate::format::batch::Blob;
use crate::queue::get::Fetched;
use crate::queue::{After, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Answer, Attach, Call, Wire, WireFault, WireMessage};
use crate::replication::rpc::Place;

/// Guests by the number of their channel.
#[derive(Default)]
pub(in crate::replication) struct Guests {
    pub(in crate::replication) holders: DashMap<HolderId, (NodeId, Arc<Holder>)>,
}

/// The way from a queue to a channel of another node.
struct GuestOutbox {
    replication: Weak<Replication>,
    to: NodeId,
}

impl Outbox for GuestOutbox {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        let Some(this) = self.replication.upgrade() else {
            return 0;
        };
        for outgoing in out {
            let message = match outgoing {
                Outgoing::Deliver {
                    consumer_tag,
                    delivery_tag,
                    redelivered,
                    message,
                } => consumer_tag.parse().ok().map(|consumer| Wire::Deliver {
                    consumer,
                    entry: *delivery_tag,
                    redelivered: *redelivered,
                    message: WireMessage::of(message),
                }),
                Outgoing::CancelConsumer { consumer_tag } => consumer_tag
                    .parse()
                    .ok()
                    .map(|consumer| Wire::Cancelled { consumer }),
                // Publishes of guests are answered on their own node.
                Outgoing::Ack { .. }
                | Outgoing::Nack { .. }
                | Outgoing::Return { .. }
                | Outgoing::ReturnFull { .. }
                | Outgoing::CommitOk => None,
            };
            if let Some(message) = message
                && !this.say(self.to, &message)
            {
                tracing::debug!(
                    node = self.to.0,
                    "failed to send a delivery to another node: the connection is down"
                );
            }
        }
        this.links.waiting_bytes(self.to)
    }
}

impl Guests {
    fn of(
        &self,
        replication: &Replication,
        from: NodeId,
        holder: HolderId,
        channel: u16,
    ) -> Arc<Holder> {
        let make = || {
            let mut capabilities = Table::new();
            capabilities.insert("consumer_cancel_notify", Value::Bool(true));
            let mut properties = Table::new();
            properties.insert("capabilities", Value::Table(capabilities));
            let nowhere = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
            let options = SessionOptions {
                user: UserName::new(""),
                vhost: VhostName::new(""),
                peer: nowhere,
                local: nowhere,
                client_properties: properties,
                outbox: Arc::new(GuestOutbox {
                    replication: replication.weak_self.clone(),
                    to: from,
                }),
                channel_max: 0,
                frame_max: 0,
                heartbeat_s: 0,
                mechanism: GUEST_MECHANISM.to_owned(),
                tls: None,
            };
            let id = ConnectionId(holder.0);
            // The node that has the client's socket pulls its levers.
            let client = ClientFlow::default();
            let memory = replication.flow.memory.connection();
            let opened = clock::now().0;
            let session = Arc::new(SessionShared::new(id, options, opened, client, memory));
            let bounds = replication.flow.options.bounds;
            (
                from,
                Arc::new(Holder::new(holder, channel, session, bounds)),
            )
        };
        self.holders.entry(holder).or_insert_with(make).1.clone()
    }

    /// Guests whose link had no room, and has now.
    pub(in crate::replication) fn resume(&self, replication: &Replication) {
        let mut guests: Vec<_> = self
            .holders
            .iter()
            .map(|guest| guest.value().clone())
            .collect();
        // The first may take all the room.
        guests.shuffle(&mut rand::rng());
        for (at, guest) in guests {
            if replication.links.waiting_bytes(at) <= OUTBOX_MARK / 2 {
                replication.resume_waiting(&guest.session);
            }
        }
    }
}

impl Replication {
    /// If it was a guest that kept deliveries for too long, its own node takes them back or closes its channel. To be called
    /// before they are delivered again.
    pub(crate) fn tell_late(&self, queue: QueueId, late: &TimedOut) {
        let Some(at) = self.inward.holders.get(&late.holder).map(|guest| guest.0) else {
            return;
        };
        let (holder, timeout_ms) = (late.holder.0, late.timeout_ms);
        let word = match late.action != TimeoutAction::CloseChannel && self.runs_errands(at) {
            true => Wire::Withdrawn {
                queue: queue.0,
                holder,
                entries: late.entries.iter().map(|entry| entry.0).collect(),
            },
            false => Wire::TimedOut { holder, timeout_ms },
        };
        self.say(at, &word);
    }

    pub(in crate::replication) fn guest(
        &self,
        from: NodeId,
        holder: u64,
        channel: u16,
    ) -> Arc<Holder> {
        self.inward.of(self, from, HolderId(holder), channel)
    }

    /// Its node lets a consumer go on: it does when the link has room.
    pub(in crate::replication) fn resume_guest(
        &self,
        queue: &Arc<Queue>,
        consumer: ConsumerId,
        why: Pause,
    ) {
        let guest = queue.with_state(|state| {
            let guest = state
                .clients
                .holders
                .get(&state.machine.holder_of(consumer)?)?;
            state.machine.pause(consumer, guest.session.lack_of_room());
            Some(guest.clone())
        });
        self.resume(queue, consumer, why);
        if let Some(guest) = guest {
            guest.session.wait_for_room(queue.id, consumer);
            self.resume_waiting(&guest.session);
        }
    }

    /// The queue, if this node decides in it.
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

    /// All groups' heartbeats come over the same link: it must wait neither for a long purge nor for its commit.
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
                match crate::replication::proxy::queue_ops::count(&queue, &call) {
                    Some((ready, consumers)) => Answer::Counts { ready, consumers },
                    // Whoever asks again soon hears that it is gone.
                    None => Answer::Fault(WireFault::NotHere),
                }
            }
            Call::Copy => self.answer_copy(from, queue.id.0),
            // These take their time, and are answered by others.
            Call::Tell(_) | Call::Purge | Call::Backup { .. } => Answer::Fault(WireFault::NotHere),
            // Asked again soon.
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
            // Asked again soon.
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
                let shown =
                    crate::queue::deliver::shown_properties(queue.kind, &got.delivery, &blob);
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

    pub(in crate::replication) fn end_guest(
        &self,
        queue: &Arc<Queue>,
        holder: HolderId,
        cause: ReturnCause,
    ) {
        let mut after = After::default();
        self.detach_from(queue, holder, cause, &mut after);
        self.carry_out(queue, after);
        // No other queue has it.
        let guests = &self.inward.holders;
        guests.remove_if(&holder, |_, (_, guest)| Arc::strong_count(guest) == 1);
    }
}
