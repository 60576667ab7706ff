//! Moves messages from a source to a destination.
//!
//! The work is done in *turns*. A turn takes the destination's confirms, publishes a batch of
//! deliveries and acknowledges a batch to the source, usually with one `basic.ack`.
//!
//! Publishes are confirmed in every ack mode. The mode only decides when the source is acknowledged.
//! A message that the destination refuses or cannot route stays in the link and is published again
//! (`unconfirmed`). It is not requeued, because that could count towards a delivery limit. For the
//! same reason, a destination that fails while the link holds messages is opened again without
//! closing the source (`reconnect`). `restraint` protects the limit of a queue in another broker.

mod reconnect;
mod restraint;
mod source_acks;
mod unconfirmed;

use std::collections::VecDeque;
use std::time::Duration;

use broker::admin::Charge;
use broker_core::flow::InFlightKind;
use tokio::time::{Instant, sleep_until, timeout};

use self::reconnect::{DESTINATION_FAILED, Reconnect};
use self::restraint::Restraint;
use self::source_acks::SourceAcks;
use self::unconfirmed::Unconfirmed;
use crate::context::{LinkContext, StopReason};
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::message::{Delivery, Message, Outcome, Verdict};
use crate::status::Backpressure;

/// The most message bytes that one turn publishes.
const TURN_BYTES_MAX: usize = 256 << 10;
/// No further message is taken while the unconfirmed ones have this size.
const UNCONFIRMED_BYTES_MAX: usize = 8 << 20;
/// The same limit while the vhost's links have used up their share of the in-flight budget.
const UNCONFIRMED_BYTES_SCARCE: usize = 128 << 10;
/// How long a link that stops waits for its last confirms.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Acks that are withheld for a limit are sent when nothing has happened for this long.
const WITHHOLD_IDLE_MAX: Duration = Duration::from_secs(1);
/// A destination that has answered no publish for this long is reported.
const CONFIRM_WAIT_MAX: Duration = Duration::from_secs(30);

const SOURCE_FAILED: &str = "the source failed";
const NO_CONFIRMS: &str = "the destination has confirmed no message for 30 s; check that its queue \
                           is available, or restart the link";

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
    /// `None` from a failure until it has been opened again.
    destination: Option<Endpoint>,
    reconnect: Option<Reconnect<'a>>,
    /// Whether the destination has failed and has not been seen to work since.
    is_down: bool,
    /// Since when publishes have been in flight without any answer.
    unanswered_since: Option<Instant>,
    options: ForwardOptions,
    rewrite: Rewrite<'a>,
    /// Deliveries that have left the source's inbox and are not taken yet, and their size.
    received: VecDeque<Delivery>,
    received_bytes: usize,
    outcomes: Vec<Outcome>,
    unconfirmed: Unconfirmed,
    acks: SourceAcks,
    /// With `OnPublish`, the tags whose publish has failed. They are acknowledged when confirmed.
    unpublished: Vec<u64>,
    /// The number of deliveries that have been published or dropped.
    taken: u64,
    /// Whether further deliveries are taken.
    is_taking: bool,
    memory: Charge,
    restraint: Restraint,
}

/// What a turn has found.
#[derive(Default)]
struct Turn {
    published_bytes: usize,
    backpressure: Backpressure,
    is_throttled: bool,
    /// Whether the destination has answered a publish.
    is_answered: bool,
    /// Whether it has answered none for [`CONFIRM_WAIT_MAX`].
    is_stalled: bool,
}

impl<'a> Forwarder<'a> {
    /// Puts the destination into confirm mode. `rewrite` is called once for each message. It sets the
    /// exchange and routing key to publish to, and may change the rest.
    ///
    /// If the destination has held back an earlier attempt, this waits until it accepts a message.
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
        let mut forwarder = Self {
            context,
            source,
            destination: Some(destination),
            reconnect: None,
            is_down: false,
            unanswered_since: None,
            options,
            rewrite: Box::new(rewrite),
            received: VecDeque::new(),
            received_bytes: 0,
            outcomes: Vec::new(),
            unconfirmed: Unconfirmed::new(context.is_retry),
            acks: SourceAcks::new(budget),
            unpublished: Vec::new(),
            taken: 0,
            is_taking: true,
            memory: context
                .broker()
                .in_flight_budget()
                .empty_charge(InFlightKind::Links, &context.vhost()),
            restraint: Restraint::default(),
        };
        forwarder.pass_probe().await?;
        Ok(forwarder)
    }

    /// Sets how a destination that fails while the link holds messages is opened again, with the
    /// link's reconnect delay. Without a delay, [`Forwarder::run`] fails instead.
    pub(crate) fn reconnect_with<F>(
        &mut self,
        delay: Option<Duration>,
        connect: impl Fn() -> F + Send + 'a,
    ) where
        F: Future<Output = Result<Endpoint, LinkError>> + Send + 'a,
    {
        self.reconnect = delay.map(|delay| Reconnect::new(delay, connect));
    }

    /// Drops and counts the messages that the destination returns, instead of keeping them.
    pub(crate) fn drop_returned(&mut self) {
        self.unconfirmed.drop_returned();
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
        if !self.is_down {
            context.set_running();
        }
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
        self.reconnect = None;
        if self.destination.is_some()
            && let Ok(drained) = timeout(DRAIN_TIMEOUT, self.drain()).await
        {
            drained?;
        }
        self.is_taking = false;
        if self.acks.is_withholding() {
            self.source.cancel().await?;
            self.acks.lift_budget();
        }
        self.send_acks()?;
        match self.context.stop_reason() {
            Some(StopReason::Replaced | StopReason::Restart) => self.check_early_end(),
            _ => Ok(()),
        }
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

    /// Returns how many messages must still be confirmed to reach the limit, if there is one.
    pub(crate) fn remaining(&self) -> Option<u64> {
        Some(self.remaining_untaken()? + self.unconfirmed.len() as u64)
    }

    fn turn(&mut self) -> Result<Turn, LinkError> {
        let mut turn = Turn::default();
        // A source that has failed delivers its unacknowledged messages again.
        self.is_taking &= self.options.ack_mode == AckMode::NoAck || self.source.check().is_ok();
        let published = self.use_destination(&mut turn);
        if published.is_err() {
            self.acks.lift_budget();
        }
        let restrained = self.restrain(&turn);
        // What was confirmed before a failure is still acknowledged.
        let acked = self.send_acks();
        self.report(&turn);
        if let Err(error) = published {
            self.on_destination_failure(error.context(DESTINATION_FAILED))?;
        }
        let checked = acked.and_then(|()| self.source.check());
        if let Err(error) = checked {
            self.check_early_end()?;
            return Err(error.context(SOURCE_FAILED));
        }
        restrained?;
        Ok(turn)
    }

    /// Takes the confirms and publishes. A destination that fails is closed.
    fn use_destination(&mut self, turn: &mut Turn) -> Result<(), LinkError> {
        let Some(mut destination) = self.destination.take() else {
            return Ok(());
        };
        let now = Instant::now();
        let is_remote = !destination.uri().is_local();
        self.unconfirmed.set_destination_remote(is_remote);
        destination.take_outcomes(&mut self.outcomes);
        turn.is_answered = !self.outcomes.is_empty();
        let published = self
            .settle_outcomes(now)
            .and_then(|()| self.publish(&mut destination, turn));
        destination.flush();
        published?;
        self.destination = Some(destination);

        let is_held_back = turn.backpressure != Backpressure::None || turn.is_throttled;
        let expects_answer = self.unconfirmed.has_in_flight() && !is_held_back;
        let since = self
            .unanswered_since
            .filter(|_| !turn.is_answered)
            .unwrap_or(now);
        self.unanswered_since = expects_answer.then_some(since);
        turn.is_stalled = expects_answer && now >= since + CONFIRM_WAIT_MAX;
        // A new connection alone proves nothing, because the same publish may close it again.
        if self.is_down && (turn.is_answered || turn.is_stalled || !expects_answer) {
            self.is_down = false;
            self.context.set_running();
        }
        Ok(())
    }

    /// Keeps the messages for the next connection. Returns the error if the attempt ends instead.
    fn on_destination_failure(&mut self, error: LinkError) -> Result<(), LinkError> {
        let has_messages = !self.is_idle();
        let Some(reconnect) = self.reconnect.as_mut().filter(|_| has_messages) else {
            return Err(error);
        };
        reconnect.on_failure(self.context, &error);
        self.unconfirmed.restart();
        (self.is_down, self.unanswered_since) = (true, None);
        Ok(())
    }

    fn settle_outcomes(&mut self, now: Instant) -> Result<(), LinkError> {
        let acks_on_confirm = self.options.ack_mode == AckMode::OnConfirm;
        for outcome in self.outcomes.drain(..) {
            self.unconfirmed.on_outcome(outcome, now, |tag| {
                if acks_on_confirm {
                    self.acks.mark_done(tag);
                } else if let Some(at) = self.unpublished.iter().position(|own| *own == tag) {
                    self.acks.mark_done(self.unpublished.swap_remove(at));
                }
            })?;
        }
        self.unconfirmed.release_retries(now);
        Ok(())
    }

    fn publish(&mut self, destination: &mut Endpoint, turn: &mut Turn) -> Result<(), LinkError> {
        turn.backpressure = destination.check()?;
        if turn.backpressure != Backpressure::None {
            return Ok(());
        }
        let bytes_max = if self.memory.is_scarce() {
            UNCONFIRMED_BYTES_SCARCE
        } else {
            UNCONFIRMED_BYTES_MAX
        };
        while turn.published_bytes < TURN_BYTES_MAX && self.unconfirmed.may_publish() {
            if destination.is_throttled() {
                turn.is_throttled = true;
                break;
            }
            if let Some(message) = self.unconfirmed.next_retry() {
                turn.published_bytes += message.size();
                destination.publish(message, self.options.mandatory)?;
                continue;
            }
            if self.unconfirmed.bytes() >= bytes_max {
                break;
            }
            let Some(delivery) = self.next_delivery() else {
                break;
            };
            turn.published_bytes += delivery.message.size();
            self.forward(destination, delivery)?;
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

    fn forward(
        &mut self,
        destination: &mut Endpoint,
        mut delivery: Delivery,
    ) -> Result<(), LinkError> {
        let (mode, tag) = (self.options.ack_mode, delivery.tag);
        if mode != AckMode::NoAck {
            self.acks.add(tag);
        }
        let verdict = (self.rewrite)(&mut delivery.message);
        let is_done = match self.review(verdict, &delivery.message) {
            Verdict::Drop => mode != AckMode::NoAck,
            Verdict::Forward => {
                let published = destination.publish(&delivery.message, self.options.mandatory);
                self.unconfirmed.add(delivery);
                if published.is_err() && mode == AckMode::OnPublish {
                    self.unpublished.push(tag);
                }
                published?;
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
        let (waiting, _) = self.source.waiting();
        let taken_bytes = self.received_bytes + self.unconfirmed.bytes();
        let bytes = self
            .source
            .report_held(taken_bytes, self.memory.is_scarce());
        self.memory.set(bytes as u64);
        let (forwarded, refused) = self.unconfirmed.take_counts();
        if forwarded > 0
            && let Some(reconnect) = &mut self.reconnect
        {
            reconnect.reset_delay();
        }
        let stall_reason = turn
            .is_stalled
            .then_some(NO_CONFIRMS)
            .or(self.unconfirmed.stall_reason())
            .or(self.restraint.stall_reason());
        let mut status = self.context.cell.status.lock();
        let counts = &mut status.counts;
        counts.forwarded += forwarded;
        counts.refused += refused;
        counts.dropped += self.unconfirmed.take_dropped();
        counts.pending = (waiting + self.received.len() + self.unconfirmed.waiting()) as u64;
        counts.remaining = self.remaining();
        counts.remaining_untaken = self.remaining_untaken();
        counts.backpressure = match turn.backpressure {
            Backpressure::None if turn.is_throttled || stall_reason.is_some() => Backpressure::Flow,
            signalled => signalled,
        };
        if !self.is_down && status.error.as_deref() != stall_reason {
            status.error = stall_reason.map(str::to_owned);
            if let Some(error) = stall_reason {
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
        let since = self.unanswered_since.filter(|_| !turn.is_stalled);
        let stalled_at = since.map(|since| since + CONFIRM_WAIT_MAX);
        let release_at = self.release_at();
        let due_at = self
            .unconfirmed
            .retry_at()
            .into_iter()
            .chain(stalled_at)
            .chain(release_at)
            .min();
        // The source has fewer messages than the limit, so their acks must not wait for the rest.
        let is_starved = self.acks.is_withholding() && self.is_idle();
        let now = Instant::now();
        if let Some(destination) = &mut self.destination {
            tokio::select! {
                () = self.source.changed(false) => {}
                () = destination.changed(turn.is_throttled) => {}
                () = sleep_until(due_at.unwrap_or(now)), if due_at.is_some() => {}
                () = sleep_until(now + WITHHOLD_IDLE_MAX), if is_starved => self.acks.lift_budget(),
            }
        } else if let Some(reconnect) = &mut self.reconnect {
            tokio::select! {
                () = self.source.changed(false) => {}
                opened = reconnect.connected(self.context) => self.destination = Some(opened),
                () = sleep_until(release_at.unwrap_or(now)), if release_at.is_some() => {}
            }
        }
        // Waking up need not suspend the task, so give other tasks their turn.
        tokio::task::coop::consume_budget().await;
    }
}
