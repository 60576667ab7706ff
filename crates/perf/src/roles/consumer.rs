//! The consumer role. It receives deliveries, by subscription or with `basic.get`, measures their
//! latency, verifies them and settles them.
//!
//! A delivery that is not requeued is called *kept*.

use std::collections::VecDeque;
use std::sync::Arc;

use amqp::protocol::{AMQPClass, basic, channel};
use amqp::{
    BasicAck, BasicDeliver, BasicNack, Method, Table, encode_ack, encode_method,
    encode_method_with_table, encode_nack,
};
use amqp_client::ClientError;

use super::incoming::{Delivery, Incoming, ReceivedDelivery};
use super::service_time::ProcessingQueue;
use super::{Turn, close_channel, send_flow_ok};
use crate::body::{Filler, IDENTITY_BYTES, RunId};
use crate::control::Directive;
use crate::verify::{DeliveryObserver, Observation, OrderCheck};

/// If `channel.close-ok` arrives within this time, the channel's acks are known to be stored. A
/// broker that cannot store them, for example because it is partitioned from its cluster,
/// eventually replies anyway, and the acks may then be lost.
const PROMPT_CLOSE_NS: u64 = 400_000_000;

/// How the consumer receives messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumeMode {
    Push,
    /// With `basic.get`, pausing after an empty reply.
    Poll {
        pause_ns: u64,
    },
}

/// The configuration of a consumer.
pub(crate) struct ConsumerPlan {
    pub(crate) channel: u16,
    pub(crate) run_id: RunId,
    /// The index and name of each queue.
    pub(crate) queues: Vec<(u32, String)>,
    pub(crate) mode: ConsumeMode,
    /// The arguments of `basic.consume`.
    pub(crate) arguments: Table,
    /// Send an ack after this many deliveries; 0 means automatic acknowledgement.
    pub(crate) ack_every: u32,
    /// Requeue every Nth first-time delivery; 0 means none.
    pub(crate) requeue_every: u32,
    /// Whether to also requeue redelivered messages.
    pub(crate) requeue_again: bool,
    /// Never settle every Nth delivery, starting with the first; 0 means none.
    pub(crate) stuck_every: u64,
    /// Settle a message only after this many more have arrived.
    pub(crate) lag: usize,
    /// The simulated processing time per message; 0 means none.
    pub(crate) service_ns: u64,
    /// If set, bodies are compared with this filler.
    pub(crate) filler: Option<Filler>,
    pub(crate) observer: Arc<dyn DeliveryObserver>,
}

pub(crate) struct Consumer {
    plan: ConsumerPlan,
    stage: ConsumerStage,
    subscribed: usize,
    /// The index of the queue for the next `basic.get`.
    next_get: usize,
    get: GetState,
    incoming: Incoming,
    service: Option<ProcessingQueue<Delivery>>,
    first_deliveries: u32,
    /// Cached from `DeliveryObserver::tracks_acks`.
    tracks_acks: bool,
    /// The number of deliveries since the last ack, and the tag of the latest.
    unacked: u32,
    unacked_tag: u64,
    /// The tags of deliveries whose ack is delayed by `--lag` or `--stuck-every`.
    held: VecDeque<u64>,
    /// The number of deliveries that `hold` has seen.
    hold_count: u64,
    unreported: Vec<Observation>,
    awaiting_close: Vec<Observation>,
    order: OrderCheck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerStage {
    Waiting,
    Subscribing,
    Consuming,
    Closing { since_ns: u64 },
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GetState {
    Due { at_ns: u64 },
    Sent,
}

impl Consumer {
    pub(crate) fn new(plan: ConsumerPlan) -> Self {
        Self {
            service: (plan.service_ns > 0).then(|| ProcessingQueue::new(plan.service_ns)),
            tracks_acks: plan.observer.tracks_acks(),
            plan,
            stage: ConsumerStage::Waiting,
            subscribed: 0,
            next_get: 0,
            get: GetState::Due { at_ns: 0 },
            incoming: Incoming::default(),
            first_deliveries: 0,
            unacked: 0,
            unacked_tag: 0,
            held: VecDeque::new(),
            hold_count: 0,
            unreported: Vec::new(),
            awaiting_close: Vec::new(),
            order: OrderCheck::default(),
        }
    }

    pub(crate) fn pump(&mut self, turn: &mut Turn<'_>) -> Option<u64> {
        match (self.stage, turn.directives.consume) {
            (ConsumerStage::Waiting, Directive::Go { .. }) => self.begin(turn),
            (ConsumerStage::Waiting | ConsumerStage::Consuming, Directive::Stop) => {
                self.finish(turn)
            }
            _ => {}
        }
        if self.stage != ConsumerStage::Consuming {
            return None;
        }
        while let Some(delivery) = self.next_processed(turn.now_ns) {
            self.settle(delivery, turn);
        }
        self.report_kept(turn);
        let get_ns = self.send_get_if_due(turn);
        let served_ns = self
            .service
            .as_ref()
            .and_then(ProcessingQueue::next_done_ns);
        [get_ns, served_ns].into_iter().flatten().min()
    }

    fn next_processed(&mut self, now_ns: u64) -> Option<Delivery> {
        self.service.as_mut()?.finish(now_ns)
    }

    fn begin(&mut self, turn: &mut Turn<'_>) {
        if let ConsumeMode::Poll { .. } = self.plan.mode {
            self.consuming(turn);
            return;
        }
        for (queue, name) in &self.plan.queues {
            let consume = basic::Consume {
                queue: name.as_str().into(),
                consumer_tag: queue.to_string().into(),
                no_ack: self.plan.ack_every == 0,
                ..basic::Consume::default()
            };
            let consume = AMQPClass::Basic(basic::AMQPMethod::Consume(consume));
            encode_method_with_table(turn.out, self.plan.channel, &consume, &self.plan.arguments);
        }
        self.stage = ConsumerStage::Subscribing;
    }

    fn consuming(&mut self, turn: &mut Turn<'_>) {
        self.stage = ConsumerStage::Consuming;
        turn.stats.counts.consumers_ready += 1;
    }

    /// Acknowledges the remaining processed deliveries and closes the channel. The broker requeues
    /// the unprocessed ones.
    fn finish(&mut self, turn: &mut Turn<'_>) {
        if self.unacked > 0 {
            self.ack_all(turn);
        }
        self.ack_held(0, turn);
        close_channel(turn.out, self.plan.channel);
        self.stage = ConsumerStage::Closing {
            since_ns: turn.now_ns,
        };
    }

    fn send_get_if_due(&mut self, turn: &mut Turn<'_>) -> Option<u64> {
        if self.plan.mode == ConsumeMode::Push || self.is_full() {
            return None;
        }
        let GetState::Due { at_ns } = self.get else {
            return None;
        };
        if at_ns > turn.now_ns {
            return Some(at_ns);
        }
        let (_, name) = &self.plan.queues[self.next_get];
        let get = basic::Get {
            queue: name.as_str().into(),
            no_ack: self.plan.ack_every == 0,
        };
        let get = AMQPClass::Basic(basic::AMQPMethod::Get(get));
        encode_method(turn.out, self.plan.channel, &get);
        self.get = GetState::Sent;
        None
    }

    pub(crate) fn on_method(
        &mut self,
        method: Method<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), ClientError> {
        match method {
            Method::BasicDeliver(deliver) => self.on_deliver(&deliver),
            Method::BasicGetOk(get_ok) => {
                let queue = self.plan.queues[self.next_get].0;
                self.next_queue();
                self.get = GetState::Due { at_ns: 0 };
                self.incoming
                    .begin(get_ok.delivery_tag, get_ok.redelivered, queue);
                Ok(())
            }
            Method::Other(other) => self.on_other(&other.call, turn),
            other => Err(ClientError::unexpected(format!("{other:?}"), "a delivery")),
        }
    }

    #[inline(always)]
    pub(crate) fn on_deliver(
        &mut self,
        deliver: &BasicDeliver<impl AsRef<[u8]>>,
    ) -> Result<(), ClientError> {
        let queue = match self.plan.queues.as_slice() {
            [(queue, _)] => *queue,
            _ => queue_of(deliver.consumer_tag.as_ref())?,
        };
        self.incoming
            .begin(deliver.delivery_tag, deliver.redelivered, queue);
        Ok(())
    }

    fn on_other(&mut self, call: &AMQPClass, turn: &mut Turn<'_>) -> Result<(), ClientError> {
        match call {
            AMQPClass::Basic(basic::AMQPMethod::ConsumeOk(_)) => {
                self.subscribed += 1;
                if self.subscribed == self.plan.queues.len() {
                    self.consuming(turn);
                }
            }
            AMQPClass::Basic(basic::AMQPMethod::GetEmpty(_)) => {
                turn.stats.counts.empty_gets += 1;
                self.next_queue();
                if let ConsumeMode::Poll { pause_ns } = self.plan.mode {
                    let at_ns = turn.now_ns.saturating_add(pause_ns);
                    self.get = GetState::Due { at_ns };
                }
            }
            AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)) => {
                let tag = cancel.consumer_tag.as_str().to_owned();
                return Err(ClientError::Cancelled { tag });
            }
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => {
                send_flow_ok(turn.out, self.plan.channel, flow.active);
            }
            AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)) => {
                let remembered = std::mem::take(&mut self.awaiting_close);
                if let ConsumerStage::Closing { since_ns } = self.stage
                    && turn.now_ns - since_ns < PROMPT_CLOSE_NS
                {
                    self.plan.observer.settled(&remembered);
                }
                self.stage = ConsumerStage::Done;
            }
            other => {
                let got = format!("{other:?}");
                return Err(ClientError::unexpected(got, "a method for a consumer"));
            }
        }
        Ok(())
    }

    fn next_queue(&mut self) {
        self.next_get = (self.next_get + 1) % self.plan.queues.len();
    }

    pub(crate) fn on_header(&mut self, body_bytes: u64, turn: &mut Turn<'_>) {
        let arrived = self.incoming.header(body_bytes);
        self.receive_unless_closing(arrived, turn);
    }

    pub(crate) fn on_body(&mut self, piece: &[u8], turn: &mut Turn<'_>) {
        let arrived = self.incoming.body_frame(piece, self.plan.filler.as_ref());
        self.receive_unless_closing(arrived, turn);
    }

    /// Ignores deliveries that arrive after `channel.close` was sent. The broker requeues them.
    #[inline(always)]
    fn receive_unless_closing(&mut self, arrived: Option<ReceivedDelivery>, turn: &mut Turn<'_>) {
        if let Some(arrived) = arrived
            && !matches!(self.stage, ConsumerStage::Closing { .. })
        {
            self.receive(arrived, turn);
        }
    }

    #[inline(always)]
    fn receive(&mut self, arrived: ReceivedDelivery, turn: &mut Turn<'_>) {
        let counts = &mut turn.stats.counts;
        let mut delivery = arrived.delivery;
        counts.redelivered += u64::from(delivery.redelivered);
        counts.consumed_bytes += arrived.body_bytes as u64;
        turn.stats.last.consumed_ns = turn.now_ns;
        let run_id = self.plan.run_id;
        match arrived
            .stamp
            .filter(|stamp| stamp.message_id.run_id == run_id)
        {
            Some(stamp) => {
                counts.corrupted += u64::from(!arrived.intact);
                if let Some(published_ns) = stamp.published_ns {
                    let latency_ns = turn.now_ns.saturating_sub(published_ns);
                    turn.stats.latency.record(latency_ns);
                }
                let observation = Observation {
                    queue: delivery.queue,
                    producer: stamp.message_id.producer,
                    redelivered: delivery.redelivered,
                    sequence: stamp.message_id.sequence,
                };
                if !delivery.redelivered {
                    self.order.record(&observation, &*self.plan.observer);
                }
                if self.tracks_acks {
                    self.plan.observer.arrived(&observation);
                }
                delivery.observation = Some(observation);
            }
            // A body that is too small for a stamp cannot be attributed, so it is not foreign.
            None => counts.foreign += u64::from(arrived.body_bytes >= IDENTITY_BYTES),
        }
        match &mut self.service {
            Some(service) => service.arrive(turn.now_ns, delivery),
            None => self.settle(delivery, turn),
        }
    }

    #[inline(always)]
    fn settle(&mut self, delivery: Delivery, turn: &mut Turn<'_>) {
        if self.should_requeue(delivery) {
            let nack = BasicNack {
                delivery_tag: delivery.tag,
                multiple: false,
                requeue: true,
            };
            encode_nack(turn.out, self.plan.channel, nack);
            turn.stats.counts.requeued += 1;
            return;
        }
        turn.stats.counts.consumed += 1;
        self.unreported.extend(delivery.observation);
        if self.plan.ack_every == 0 {
            turn.stats.counts.acknowledged += 1;
            return;
        }
        if self.plan.stuck_every > 0 || self.plan.lag > 0 {
            return self.hold(delivery.tag, turn);
        }
        self.unacked += 1;
        self.unacked_tag = delivery.tag;
        if self.unacked >= self.plan.ack_every {
            self.ack_all(turn);
        }
    }

    /// Delays a delivery's ack, forever or until it is `lag` deliveries old, and sends the acks
    /// that are due.
    fn hold(&mut self, tag: u64, turn: &mut Turn<'_>) {
        let number = self.hold_count;
        self.hold_count += 1;
        if self.plan.stuck_every > 0 && number.is_multiple_of(self.plan.stuck_every) {
            return;
        }
        self.held.push_back(tag);
        if self.held.len() >= self.plan.lag + self.plan.ack_every as usize {
            self.ack_held(self.plan.lag, turn);
        }
    }

    /// Acknowledges all held deliveries except the last `kept`.
    fn ack_held(&mut self, kept: usize, turn: &mut Turn<'_>) {
        let due = self.held.len().saturating_sub(kept);
        turn.stats.counts.acknowledged += due as u64;
        // Ack singly if there are stuck deliveries, because a multiple ack would include them.
        let at_once = match self.plan.stuck_every {
            0 => due,
            _ => 1,
        };
        let mut left = due;
        while left > 0 {
            let some = at_once.min(left);
            let last = self.held.drain(..some).next_back();
            left -= some;
            let ack = BasicAck {
                delivery_tag: last.unwrap_or(0),
                multiple: some > 1,
            };
            encode_ack(turn.out, self.plan.channel, ack);
        }
    }

    /// Returns whether to requeue a delivery. Without `requeue_again`, only first-time deliveries
    /// are requeued, so that every message is eventually kept.
    fn should_requeue(&mut self, delivery: Delivery) -> bool {
        let again = delivery.redelivered && !self.plan.requeue_again;
        if self.plan.requeue_every == 0 || again {
            return false;
        }
        self.first_deliveries += 1;
        if self.first_deliveries < self.plan.requeue_every {
            return false;
        }
        self.first_deliveries = 0;
        true
    }

    fn ack_all(&mut self, turn: &mut Turn<'_>) {
        let ack = BasicAck {
            delivery_tag: self.unacked_tag,
            multiple: self.unacked > 1,
        };
        encode_ack(turn.out, self.plan.channel, ack);
        turn.stats.counts.acknowledged += u64::from(self.unacked);
        self.unacked = 0;
    }

    fn report_kept(&mut self, turn: &mut Turn<'_>) {
        if self.unreported.is_empty() {
            return;
        }
        turn.stats.counts.distinct += self.plan.observer.record_kept(&self.unreported);
        if self.tracks_acks {
            self.awaiting_close.extend_from_slice(&self.unreported);
        }
        self.unreported.clear();
    }

    pub(crate) fn end_turn(&mut self, turn: &mut Turn<'_>) {
        self.report_kept(turn);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.service.as_ref().is_some_and(ProcessingQueue::is_full)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == ConsumerStage::Done
    }

    pub(crate) fn reordered(&self) -> u64 {
        self.order.reordered()
    }
}

/// Parses the queue index from a consumer tag.
fn queue_of(consumer_tag: &[u8]) -> Result<u32, ClientError> {
    let tag = String::from_utf8_lossy(consumer_tag);
    tag.parse()
        .map_err(|_| ClientError::unexpected(&*tag, "a known consumer tag"))
}

#[cfg(test)]
#[path = "consumer_tests.rs"]
mod tests;
