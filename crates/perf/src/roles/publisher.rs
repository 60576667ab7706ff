//! The publisher role. It decides what to publish and when, and handles confirms, nacks and
//! returns.
//!
//! Sequence numbers start at `first_sequence`. With confirms, delivery tag 1 is that first message,
//! tag 2 the next, and so on.

use amqp::protocol::{AMQPClass, channel, tx};
use amqp::{BasicAck, BasicNack, Method, encode_method};
use amqp_client::{ClientError, WRITE_BYTES_MAX};

use super::template::{PublishAddress, PublishTemplate};
use super::transaction::Transaction;
use super::{Turn, close_channel, send_flow_ok};
use crate::body::{Filler, MessageId, RunId, SizeGenerator, Stamp};
use crate::confirms::ConfirmWindow;
use crate::control::Directive;
use crate::pacing::Pacing;
use crate::variation::Variation;
use crate::verify::PublishedMessages;

/// How the broker acknowledges publishes.
pub(crate) enum ConfirmMode {
    None,
    Confirms(ConfirmWindow),
    Transactions(Transaction),
}

/// The configuration of a producer.
pub(crate) struct PublisherPlan {
    pub(crate) channel: u16,
    pub(crate) producer: u16,
    pub(crate) run_id: RunId,
    pub(crate) first_sequence: u64,
    /// How many messages to publish; `None` to publish until stopped.
    pub(crate) quota: Option<u64>,
    pub(crate) confirm_mode: ConfirmMode,
    /// Messages per second.
    pub(crate) rate: Option<f64>,
    /// Shifts the schedule, so that producers do not all publish at the same instant.
    pub(crate) rate_offset_ns: u64,
    pub(crate) sizes: SizeGenerator,
    pub(crate) filler: Filler,
    /// The exchange and routing key of each target. Targets are used round-robin.
    pub(crate) targets: Vec<(String, String)>,
    pub(crate) mandatory: bool,
    pub(crate) properties: Vec<u8>,
    /// Fills in the placeholders in the routing keys and the properties, if there are any.
    pub(crate) variation: Option<Variation>,
    pub(crate) frame_bytes_max: usize,
}

pub(crate) struct Publisher {
    channel: u16,
    next_id: MessageId,
    first_sequence: u64,
    quota: Option<u64>,
    confirm_mode: ConfirmMode,
    rate: Option<f64>,
    rate_offset_ns: u64,
    pacing: Option<Pacing>,
    sizes: SizeGenerator,
    filler: Filler,
    templates: Vec<PublishTemplate>,
    variation: Option<Variation>,
    stage: PublisherStage,
    /// Whether the broker has paused this channel with `channel.flow`.
    paused: bool,
    /// Whether the next body frame is the first of a returned message.
    return_begins: bool,
    record: PublishedMessages,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PublisherStage {
    Waiting,
    Publishing,
    /// Publishing has ended; waiting for outstanding confirms or a commit.
    Settling,
    Closing,
    Done,
}

impl Publisher {
    pub(crate) fn new(plan: PublisherPlan) -> Self {
        let templates = plan.targets.iter().map(|(exchange, routing_key)| {
            let address = PublishAddress {
                exchange,
                routing_key,
                mandatory: plan.mandatory,
            };
            let (channel, frame_bytes_max) = (plan.channel, plan.frame_bytes_max);
            PublishTemplate::new(channel, frame_bytes_max, address, &plan.properties)
        });
        Self {
            channel: plan.channel,
            next_id: MessageId {
                run_id: plan.run_id,
                producer: plan.producer,
                sequence: plan.first_sequence,
            },
            first_sequence: plan.first_sequence,
            quota: plan.quota,
            confirm_mode: plan.confirm_mode,
            rate: plan.rate,
            rate_offset_ns: plan.rate_offset_ns,
            pacing: None,
            templates: templates.collect(),
            variation: plan.variation,
            sizes: plan.sizes,
            filler: plan.filler,
            stage: PublisherStage::Waiting,
            paused: false,
            return_begins: false,
            record: PublishedMessages::default(),
        }
    }

    pub(crate) fn pump(&mut self, turn: &mut Turn<'_>) -> Option<u64> {
        if let (PublisherStage::Waiting, Directive::Go { since_ns }) =
            (self.stage, turn.directives.publish)
        {
            let start_ns = since_ns.saturating_add(self.rate_offset_ns);
            self.pacing = self.rate.map(|rate| Pacing::new(start_ns, rate));
            self.stage = PublisherStage::Publishing;
        }
        let stopped = turn.directives.publish == Directive::Stop;
        if stopped
            && matches!(
                self.stage,
                PublisherStage::Waiting | PublisherStage::Publishing
            )
        {
            self.stage = PublisherStage::Settling;
        }
        let wake_ns = if self.stage == PublisherStage::Publishing {
            self.publish(turn)
        } else {
            None
        };
        self.commit_if_due(turn);
        if self.stage == PublisherStage::Settling && self.outstanding() == 0 {
            close_channel(turn.out, self.channel);
            self.stage = PublisherStage::Closing;
        }
        wake_ns
    }

    /// Publishes as many messages as are allowed now. If the rate limit stopped it, returns when to
    /// continue.
    fn publish(&mut self, turn: &mut Turn<'_>) -> Option<u64> {
        while self.may_publish(turn) {
            let at_ns = match &mut self.pacing {
                None => turn.now_ns,
                Some(pacing) => match pacing.take(turn.now_ns) {
                    Some(due_ns) => due_ns,
                    None => return Some(pacing.wake_ns(turn.now_ns)),
                },
            };
            self.publish_one(at_ns, turn);
        }
        if self.quota == Some(self.record.count) {
            self.stage = PublisherStage::Settling;
        }
        None
    }

    fn may_publish(&self, turn: &Turn<'_>) -> bool {
        let has_capacity = match &self.confirm_mode {
            ConfirmMode::None => true,
            ConfirmMode::Confirms(window) => window.has_capacity(),
            ConfirmMode::Transactions(transaction) => transaction.has_capacity(),
        };
        has_capacity
            && !self.paused
            && !turn.blocked
            && turn.publishes_left > 0
            && turn.out.len() < WRITE_BYTES_MAX
            && self.quota != Some(self.record.count)
    }

    fn publish_one(&mut self, at_ns: u64, turn: &mut Turn<'_>) {
        let body_bytes = self.sizes.next_size();
        let target = (self.next_id.sequence % self.templates.len() as u64) as usize;
        let stamp = Stamp::bytes(self.next_id, at_ns);
        let (template, start) = (&self.templates[target], turn.out.len());
        template.append(turn.out, &stamp, &self.filler, body_bytes);
        if let Some(variation) = &mut self.variation {
            template.vary(&mut turn.out[start..], variation);
        }
        match &mut self.confirm_mode {
            ConfirmMode::None => {}
            ConfirmMode::Confirms(window) => window.record_publish(at_ns),
            ConfirmMode::Transactions(transaction) => transaction.record_publish(at_ns),
        }
        self.next_id.sequence += 1;
        self.record.count += 1;
        turn.publishes_left -= 1;
        turn.stats.counts.published += 1;
        turn.stats.counts.published_bytes += body_bytes as u64;
        turn.stats.last.published_ns = turn.now_ns;
    }

    fn commit_if_due(&mut self, turn: &mut Turn<'_>) {
        let ConfirmMode::Transactions(transaction) = &mut self.confirm_mode else {
            return;
        };
        if transaction.commit_due(self.stage == PublisherStage::Settling) {
            let commit = tx::AMQPMethod::Commit(tx::Commit {});
            encode_method(turn.out, self.channel, &AMQPClass::Tx(commit));
            transaction.commit_sent();
        }
    }

    pub(crate) fn on_method(
        &mut self,
        method: Method<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), ClientError> {
        match method {
            Method::BasicAck(BasicAck {
                delivery_tag,
                multiple,
            }) => self.on_confirm(delivery_tag, multiple, turn),
            Method::BasicNack(BasicNack {
                delivery_tag,
                multiple,
                ..
            }) => self.on_nack(delivery_tag, multiple, turn),
            Method::BasicReturn(_) => {
                turn.stats.counts.returned += 1;
                Ok(())
            }
            Method::Other(other) => self.on_other(&other.call, turn),
            other => Err(ClientError::unexpected(
                format!("{other:?}"),
                "a confirm or a return",
            )),
        }
    }

    fn on_confirm(
        &mut self,
        tag: u64,
        multiple: bool,
        turn: &mut Turn<'_>,
    ) -> Result<(), ClientError> {
        let ConfirmMode::Confirms(window) = &mut self.confirm_mode else {
            return Err(ClientError::unexpected(
                "a confirm",
                "none (confirms are not enabled)",
            ));
        };
        let now_ns = turn.now_ns;
        let tally = &mut *turn.stats;
        window.settle(tag, multiple, |_, published_ns| {
            tally.counts.confirmed += 1;
            let latency_ns = now_ns.saturating_sub(published_ns);
            tally.confirm_latency.record(latency_ns);
        })?;
        tally.last.confirmed_ns = now_ns;
        Ok(())
    }

    fn on_nack(
        &mut self,
        tag: u64,
        multiple: bool,
        turn: &mut Turn<'_>,
    ) -> Result<(), ClientError> {
        let ConfirmMode::Confirms(window) = &mut self.confirm_mode else {
            return Err(ClientError::unexpected(
                "a nack",
                "none (confirms are not enabled)",
            ));
        };
        let counts = &mut turn.stats.counts;
        let (record, first_sequence) = (&mut self.record, self.first_sequence);
        window.settle(tag, multiple, |tag, _| {
            counts.nacked += 1;
            record.exempt.insert(first_sequence + tag - 1);
        })?;
        Ok(())
    }

    fn on_other(&mut self, call: &AMQPClass, turn: &mut Turn<'_>) -> Result<(), ClientError> {
        match call {
            AMQPClass::Tx(tx::AMQPMethod::CommitOk(_)) => self.on_commit(turn),
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => {
                self.paused = !flow.active;
                turn.stats.counts.holds += u64::from(self.paused);
                send_flow_ok(turn.out, self.channel, flow.active);
            }
            AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)) => {
                self.stage = PublisherStage::Done;
                turn.stats.counts.producers_done += 1;
            }
            other => {
                let got = format!("{other:?}");
                return Err(ClientError::unexpected(got, "a response to a publish"));
            }
        }
        Ok(())
    }

    fn on_commit(&mut self, turn: &mut Turn<'_>) {
        let ConfirmMode::Transactions(transaction) = &mut self.confirm_mode else {
            return;
        };
        for published_ns in transaction.committed() {
            turn.stats.counts.confirmed += 1;
            let latency_ns = turn.now_ns.saturating_sub(published_ns);
            turn.stats.confirm_latency.record(latency_ns);
        }
        turn.stats.last.confirmed_ns = turn.now_ns;
    }

    /// Handles the content header of a returned message.
    pub(crate) fn on_header(&mut self) {
        self.return_begins = true;
    }

    pub(crate) fn on_body(&mut self, piece: &[u8]) {
        // The first body frame identifies the returned message; the others are ignored.
        if !std::mem::take(&mut self.return_begins) {
            return;
        }
        let run_id = self.next_id.run_id;
        if let Some(stamp) = Stamp::read(piece).filter(|stamp| stamp.message_id.run_id == run_id) {
            self.record.exempt.insert(stamp.message_id.sequence);
        }
    }

    /// Returns the number of publishes that are not yet confirmed or committed.
    fn outstanding(&self) -> u64 {
        match &self.confirm_mode {
            ConfirmMode::None => 0,
            ConfirmMode::Confirms(window) => window.unconfirmed(),
            ConfirmMode::Transactions(transaction) => transaction.uncommitted(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == PublisherStage::Done
    }

    /// Returns what was published. Unconfirmed and uncommitted messages are exempt from the loss
    /// check.
    pub(crate) fn into_record(mut self) -> PublishRecord {
        let unanswered = self.outstanding();
        match &self.confirm_mode {
            ConfirmMode::None => {}
            ConfirmMode::Confirms(window) => {
                for tag in window.unconfirmed_tags() {
                    self.record.exempt.insert(self.first_sequence + tag - 1);
                }
            }
            ConfirmMode::Transactions(_) => {
                let end = self.next_id.sequence;
                for sequence in end - unanswered..end {
                    self.record.exempt.insert(sequence);
                }
            }
        }
        PublishRecord {
            producer: self.next_id.producer,
            first_sequence: self.first_sequence,
            published: self.record,
            unanswered,
        }
    }
}

/// What one producer published.
#[derive(Debug)]
pub(crate) struct PublishRecord {
    pub(crate) producer: u16,
    pub(crate) first_sequence: u64,
    pub(crate) published: PublishedMessages,
    /// Publishes that were neither confirmed, nacked nor committed.
    pub(crate) unanswered: u64,
}

#[cfg(test)]
#[path = "publisher_tests.rs"]
mod tests;
