//! Moves messages from a source to a destination.
//!
//! The work is done in *turns*. A turn takes the destination's confirms, publishes a batch of
//! deliveries and acknowledges a batch to the source, usually with one `basic.ack`.
//!
//! Publishes are confirmed in every ack mode. The mode only decides when the source is acknowledged.
//! A message that the destination refuses or cannot route stays in the link and is published again
//! (`unconfirmed`). It is not requeued, because that could count towards a delivery limit.

mod source_acks;
mod unconfirmed;

use std::collections::VecDeque;
use std::time::Duration;

use broker::admin::LinkMemory;
use tokio::time::{Instant, sleep_until, timeout};

use self::source_acks::SourceAcks;
use self::unconfirmed::Unconfirmed;
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::message::{Delivery, Message, Outcome, Verdict};
use crate::status::Backpressure;

/// The most message bytes that one turn publishes.
const TURN_BYTES_MAX: usize = 256 << 10;
/// No further message is taken while the unconfirmed ones have this size.
const UNCONFIRMED_BYTES_MAX: usize = 8 << 20;
/// The same limit while the node is short of memory for buffers.
const UNCONFIRMED_BYTES_SCARCE: usize = 128 << 10;
/// How long a link that stops waits for its last confirms.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Acks that are withheld for a limit are sent when nothing has happened for this long.
const WITHHOLD_IDLE_MAX: Duration = Duration::from_secs(1);

const SOURCE_FAILED: &str = "the source failed";
const DESTINATION_FAILED: &str = "the destination failed";

/// When a link acknowledges a message to its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AckMode {
    /// After the destination has confirmed it.
    #[default]
    OnConfirm,
    /// After it has been published.
    OnPublish,
    /// Never. The consumer must be started with `no_ack`.
    NoAck,
}

/// How to forward.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForwardOptions {
    /// When the source is acknowledged.
    pub ack_mode: AckMode,
    /// Whether a message that the destination cannot route is kept and published again.
    pub mandatory: bool,
    /// The number of messages after which forwarding ends, with the consumer's prefetch count.
    pub limit: Option<(u64, u16)>,
}

/// Why [`Forwarder::run`] has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardEnd {
    /// The link is asked to stop.
    Stopped,
    /// The destination has confirmed as many messages as the limit says.
    LimitReached,
}

type Rewrite<'a> = Box<dyn FnMut(&mut Message) -> Verdict + Send + 'a>;

/// The forwarding loop of a link. It owns both endpoints.
pub struct Forwarder<'a> {
    context: &'a LinkContext,
    source: Endpoint,
    destination: Endpoint,
    options: ForwardOptions,
    rewrite: Rewrite<'a>,
    /// Deliveries that have left the source's inbox and are not taken yet, and their size.
    received: VecDeque<Delivery>,
    received_bytes: usize,
    outcomes: Vec<Outcome>,
    unconfirmed: Unconfirmed,
    acks: SourceAcks,
    /// The number of deliveries that have been published or dropped.
    taken: u64,
    /// Whether further deliveries are taken.
    is_taking: bool,
    memory: LinkMemory,
}

/// What a turn has found.
#[derive(Default)]
struct Turn {
    published_bytes: usize,
    backpressure: Backpressure,
    is_throttled: bool,
}

impl<'a> Forwarder<'a> {
    /// Puts the destination into confirm mode. `rewrite` is called once for each message. It sets the
    /// exchange and routing key to publish to, and may change the rest.
    ///
    /// # Errors
    /// The destination has failed.
    pub async fn new(
        context: &'a LinkContext,
        source: Endpoint,
        mut destination: Endpoint,
        options: ForwardOptions,
        rewrite: impl FnMut(&mut Message) -> Verdict + Send + 'a,
    ) -> Result<Self, LinkError> {
        let selected = destination.select_confirms().await;
        selected.map_err(|error| error.context(DESTINATION_FAILED))?;
        // With this many acks, the source delivers exactly as many messages as the limit.
        let budget = options.limit;
        let budget = budget.map(|(limit, prefetch)| limit.saturating_sub(prefetch.into()));
        Ok(Self {
            context,
            source,
            destination,
            options,
            rewrite: Box::new(rewrite),
            received: VecDeque::new(),
            received_bytes: 0,
            outcomes: Vec::new(),
            unconfirmed: Unconfirmed::new(context.is_retry),
            acks: SourceAcks::new(budget),
            taken: 0,
            is_taking: true,
            memory: context.broker().link_memory(),
        })
    }

    /// Returns the source, to start or cancel its consumer or to change its bindings.
    pub fn source(&mut self) -> &mut Endpoint {
        &mut self.source
    }

    /// Returns whether every message that has arrived has been confirmed by the destination.
    pub fn is_idle(&self) -> bool {
        self.unconfirmed.is_empty() && self.pending() == 0
    }

    /// Reports the link as running, and forwards. This is cancel safe, so it can be selected against
    /// other events and called again. Call [`Forwarder::finish`] after it has returned `Ok`.
    ///
    /// # Errors
    /// An endpoint has failed, or the source has cancelled the consumer.
    pub async fn run(&mut self) -> Result<ForwardEnd, LinkError> {
        let context = self.context;
        context.set_running();
        loop {
            if context.stop_reason().is_some() {
                return Ok(ForwardEnd::Stopped);
            }
            let turn = self.turn()?;
            if self.remaining() == Some(0) {
                return Ok(ForwardEnd::LimitReached);
            }
            tokio::select! {
                biased;
                () = self.wait(&turn) => {}
                _ = context.stopped() => {}
            }
        }
    }

    /// Waits a short time for the messages in flight, acknowledges those that have arrived, and
    /// closes both endpoints. The source requeues the rest.
    ///
    /// # Errors
    /// An endpoint has failed.
    pub async fn finish(mut self) -> Result<(), LinkError> {
        if let Ok(drained) = timeout(DRAIN_TIMEOUT, self.drain()).await {
            drained?;
        }
        self.is_taking = false;
        if self.acks.is_withholding() {
            self.source.cancel().await?;
            self.acks.lift_budget();
        }
        self.send_acks()
    }

    async fn drain(&mut self) -> Result<(), LinkError> {
        let mode = self.options.ack_mode;
        // Without acks, the messages that have arrived exist nowhere else.
        self.is_taking = mode == AckMode::NoAck;
        if self.is_taking {
            self.source.cancel().await?;
        }
        loop {
            let turn = self.turn()?;
            let is_drained = match mode {
                AckMode::OnConfirm => !self.unconfirmed.has_in_flight(),
                AckMode::OnPublish => self.unconfirmed.is_empty(),
                AckMode::NoAck => self.is_idle(),
            };
            if is_drained {
                return Ok(());
            }
            self.wait(&turn).await;
        }
    }

    fn pending(&self) -> usize {
        self.received.len() + self.source.waiting().0
    }

    fn remaining_untaken(&self) -> Option<u64> {
        let (limit, _) = self.options.limit?;
        Some(limit.saturating_sub(self.taken))
    }

    fn remaining(&self) -> Option<u64> {
        Some(self.remaining_untaken()? + self.unconfirmed.len() as u64)
    }

    fn turn(&mut self) -> Result<Turn, LinkError> {
        let mut turn = Turn::default();
        // A source that has failed delivers its unacknowledged messages again.
        self.is_taking &= self.options.ack_mode == AckMode::NoAck || self.source.check().is_ok();
        let published = self.take_outcomes().and_then(|()| self.publish(&mut turn));
        self.destination.flush();
        if published.is_err() {
            self.acks.lift_budget();
        }
        // What was confirmed before a failure is still acknowledged.
        let acked = self.send_acks();
        self.report(&turn);
        published.map_err(|error| error.context(DESTINATION_FAILED))?;
        let checked = acked.and_then(|()| self.source.check());
        checked.map_err(|error| error.context(SOURCE_FAILED))?;
        Ok(turn)
    }

    fn take_outcomes(&mut self) -> Result<(), LinkError> {
        let now = Instant::now();
        self.destination.take_outcomes(&mut self.outcomes);
        let acks_on_confirm = self.options.ack_mode == AckMode::OnConfirm;
        for outcome in self.outcomes.drain(..) {
            self.unconfirmed.on_outcome(outcome, now, |tag| {
                if acks_on_confirm {
                    self.acks.mark_done(tag);
                }
            })?;
        }
        self.unconfirmed.release_retries(now);
        Ok(())
    }

    fn publish(&mut self, turn: &mut Turn) -> Result<(), LinkError> {
        turn.backpressure = self.destination.check()?;
        if turn.backpressure != Backpressure::None {
            return Ok(());
        }
        let bytes_max = match self.memory.is_scarce() {
            true => UNCONFIRMED_BYTES_SCARCE,
            false => UNCONFIRMED_BYTES_MAX,
        };
        while turn.published_bytes < TURN_BYTES_MAX && self.unconfirmed.may_publish() {
            if self.destination.is_throttled() {
                turn.is_throttled = true;
                break;
            }
            if let Some(message) = self.unconfirmed.next_retry() {
                turn.published_bytes += message.size();
                self.destination.publish(message, self.options.mandatory)?;
                continue;
            }
            if self.unconfirmed.bytes() >= bytes_max {
                break;
            }
            let Some(delivery) = self.next_delivery() else {
                break;
            };
            turn.published_bytes += delivery.message.size();
            self.forward(delivery)?;
        }
        Ok(())
    }

    fn next_delivery(&mut self) -> Option<Delivery> {
        if !self.is_taking || self.remaining_untaken() == Some(0) {
            return None;
        }
        if self.received.is_empty() {
            self.received_bytes = self.source.take_deliveries(&mut self.received);
        }
        let delivery = self.received.pop_front()?;
        self.received_bytes -= delivery.message.size();
        self.taken += 1;
        Some(delivery)
    }

    fn forward(&mut self, mut delivery: Delivery) -> Result<(), LinkError> {
        let (mode, tag) = (self.options.ack_mode, delivery.tag);
        if mode != AckMode::NoAck {
            self.acks.add(tag);
        }
        let is_done = match (self.rewrite)(&mut delivery.message) {
            Verdict::Drop => mode != AckMode::NoAck,
            Verdict::Forward => {
                self.destination
                    .publish(&delivery.message, self.options.mandatory)?;
                self.unconfirmed.add(delivery);
                mode == AckMode::OnPublish
            }
        };
        if is_done {
            self.acks.mark_done(tag);
        }
        Ok(())
    }

    fn send_acks(&mut self) -> Result<(), LinkError> {
        let count = self
            .acks
            .send(|tag, multiple| self.source.ack(tag, multiple))?;
        if count > 0 {
            self.source.flush();
            self.context.cell.add_settled(count);
        }
        Ok(())
    }

    /// Updates the memory account and the status.
    fn report(&mut self, turn: &Turn) {
        let (waiting, waiting_bytes) = self.source.waiting();
        let bytes = waiting_bytes + self.received_bytes + self.unconfirmed.bytes();
        self.memory.set(bytes as u64);
        let (forwarded, refused) = self.unconfirmed.take_counts();
        let trouble = self.unconfirmed.trouble();
        let mut status = self.context.cell.status.lock();
        let counts = &mut status.counts;
        counts.forwarded += forwarded;
        counts.refused += refused;
        counts.pending = (waiting + self.received.len() + self.unconfirmed.waiting()) as u64;
        counts.remaining = self.remaining();
        counts.remaining_untaken = self.remaining_untaken();
        counts.backpressure = match turn.backpressure {
            Backpressure::None if turn.is_throttled || trouble.is_some() => Backpressure::Flow,
            signalled => signalled,
        };
        if status.error.is_some() != trouble.is_some() {
            status.error = trouble.map(str::to_owned);
            if let Some(error) = trouble {
                tracing::warn!(vhost = %status.id.vhost, link = status.title, error, "link is held up");
            }
        }
    }

    /// Waits until the next turn may have work. Cancel safe.
    async fn wait(&mut self, turn: &Turn) {
        if turn.published_bytes > 0 {
            tokio::task::yield_now().await;
            return;
        }
        let retry_at = self.unconfirmed.retry_at();
        // The source has fewer messages than the limit, so their acks must not wait for the rest.
        let is_starved = self.acks.is_withholding() && self.is_idle();
        let now = Instant::now();
        tokio::select! {
            () = self.source.changed(false) => {}
            () = self.destination.changed(turn.is_throttled) => {}
            () = sleep_until(retry_at.unwrap_or(now)), if retry_at.is_some() => {}
            () = sleep_until(now + WITHHOLD_IDLE_MAX), if is_starved => self.acks.lift_budget(),
        }
        // Waking up need not suspend the task, so give other tasks their turn.
        tokio::task::coop::consume_budget().await;
    }
}
