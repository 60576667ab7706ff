//! Keeps a link that waits for its destination from using up the delivery limit of a remote queue.
//!
//! AMQP does not report the limit, so the link returns each message as few times as it can:
//!
//! - Deliveries that did not fit into the inbox are requeued once, and taken again with a prefetch
//!   count that fits.
//! - An attempt that ends while it is held back leaves a `Probe`. Later attempts take nothing until
//!   the destination has accepted it. They then take the returned messages one at a time, and
//!   acknowledge the probe's original without publishing it.
//! - The probe is lost when its node restarts. So a link that is held back with a message close to the
//!   limit (`delivery_limit`) stops, and stores that in the metadata (`stop`).
//!
//! The last two rules need a redelivery that shows a count, or a stated limit below 2. Other queues
//! have no limit, and may be streams or be deleted when they have no consumer.
//!
//! A queue without a consumer can expire. So a link marks it as used while it takes nothing, and
//! leaves no probe where returning the messages costs nothing.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::source_acks::PROBE_TAG;
use super::{AckMode, Forwarder, Turn};
use crate::delivery_limit::Margin;
use crate::error::LinkError;
use crate::message::{Delivery, Message, Verdict};
use crate::redelivery::{Probe, is_counted};
use crate::status::Backpressure;

/// How long messages are held without any progress. It is below the usual consumer timeouts.
const HOLD_MAX: Duration = Duration::from_secs(600);

/// The same for a message that is close to the delivery limit.
const HOLD_NEAR_LIMIT_MAX: Duration = Duration::from_secs(1);

/// An attempt that ends after waiting this long for a confirm was held back by a slow destination.
const SLOW_CONFIRM: Duration = Duration::from_millis(500);

const HELD_TOO_LONG: &str = "the destination has accepted no message for 10 minutes, so the link \
                             has returned its messages to the source; check the destination";
const PROBING: &str = "the link takes nothing from the source until the destination accepts a \
                       message; check whether the destination is blocked or full";

#[derive(Default)]
pub(super) struct Restraint {
    step: Step,
    /// Since when the destination has held the link back, and the count of acks at that time.
    held: Option<(Instant, u64)>,
    is_probing: bool,
    /// Whether the latest message that was taken alone had been returned before.
    was_counted: bool,
}

/// How far the link is with the deliveries that its inbox has discarded.
#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    Consuming,
    /// It forwards the deliveries that were kept, and has only the placeholder as a consumer.
    Forwarding,
    /// It has requeued the others, and waits for its own consumer to start.
    Resuming,
}

impl Restraint {
    /// Explains why the link takes nothing.
    pub(super) fn stall_reason(&self) -> Option<&'static str> {
        self.is_probing.then_some(PROBING)
    }
}

impl Forwarder<'_> {
    /// Waits until the destination has accepted the probe, if an earlier attempt has left one.
    pub(super) async fn pass_probe(&mut self) -> Result<(), LinkError> {
        let probe = self.context.cell.probe.lock().clone();
        let Some(probe) = probe.filter(|_| self.source.is_remote_queue()) else {
            return Ok(());
        };
        self.source.start_with_one();
        if probe.is_accepted {
            return Ok(());
        }
        self.unconfirmed.add(Delivery {
            tag: PROBE_TAG,
            message: probe.message,
        });
        self.unconfirmed.restart();
        self.restraint.is_probing = true;
        let mut renewal = self.source.start_renewal().await?;
        let mut renew_at = Instant::now() + renewal.interval();
        loop {
            let turn = self.turn()?;
            if self.unconfirmed.is_empty() {
                break;
            }
            if renew_at <= Instant::now() {
                renewal = self.source.renew(renewal).await?;
                renew_at = Instant::now() + renewal.interval();
            }
            // Either way, the next turn follows.
            let _ = timeout_at(renew_at, self.wait(&turn)).await;
        }
        self.restraint.is_probing = false;
        if let Some(probe) = self.context.cell.probe.lock().as_mut() {
            probe.is_accepted = true;
        }
        self.source.end_renewal()
    }

    /// Returns the verdict on a rewritten message, which is `Drop` for the probe's original.
    pub(super) fn review(&mut self, verdict: Verdict, message: &Message) -> Verdict {
        if !self.source.takes_one() {
            return verdict;
        }
        self.restraint.was_counted = is_counted(message);
        let mut probe = self.context.cell.probe.lock();
        match probe.take_if(|own| own.is_accepted && own.is_copy_of(message)) {
            Some(_) => Verdict::Drop,
            None => verdict,
        }
    }

    /// Adapts the source's consumer. It comes before the acks of a turn, so that a consumer is
    /// replaced while it has no credit and no delivery is under way.
    pub(super) fn restrain(&mut self, turn: &Turn) -> Result<(), LinkError> {
        if !self.source.is_remote_queue() {
            return Ok(());
        }
        self.source.set_memory_scarce(self.memory.is_scarce());
        self.track_hold(turn);
        let is_at_risk = self.is_held_near_limit();
        if is_at_risk != *self.context.is_at_risk.borrow() {
            self.context.is_at_risk.send_replace(is_at_risk);
        }
        if !self.is_taking {
            return Ok(());
        }
        if self.release_at().is_some_and(|at| at <= Instant::now()) {
            if self.source.margin() != Margin::Wide {
                return Err(LinkError::near_delivery_limit());
            }
            return Err(LinkError::new(HELD_TOO_LONG));
        }
        let step = self.restraint.step;
        match step {
            Step::Consuming if self.source.has_discarded() => {
                self.source.start_placeholder()?;
                self.restraint.step = Step::Forwarding;
            }
            Step::Consuming if self.may_take_many() => self.take_many()?,
            Step::Forwarding if self.is_idle() && self.source.is_answered() => {
                self.acks.lift_budget();
                self.send_acks()?;
                self.source.requeue_discarded();
                self.take_many()?;
                self.restraint.step = Step::Resuming;
            }
            Step::Resuming if self.source.is_answered() => {
                self.source.cancel_placeholder()?;
                self.restraint.step = Step::Consuming;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns when the attempt ends to return its messages, unless it makes progress until then.
    pub(super) fn release_at(&self) -> Option<Instant> {
        // A link that takes nothing more is about to end anyway.
        let since = self.held_since().filter(|_| self.is_taking)?;
        match self.source.margin() {
            Margin::Wide => Some(since + HOLD_MAX),
            // Returning the messages would remove one of them.
            Margin::Exhausted if !self.source.has_free_nacks() => None,
            Margin::Narrow | Margin::Exhausted => Some(since + HOLD_NEAR_LIMIT_MAX),
        }
    }

    /// Fails if the attempt ends while it is held back near the limit. A series of short attempts
    /// would otherwise use up the limit before any of them had waited long enough to stop.
    pub(super) fn check_early_end(&self) -> Result<(), LinkError> {
        let is_slow = self
            .unanswered_since
            .is_some_and(|since| since.elapsed() >= SLOW_CONFIRM);
        if self.is_held_near_limit() || is_slow && self.is_near_limit() {
            return Err(LinkError::near_delivery_limit());
        }
        Ok(())
    }

    fn is_held_near_limit(&self) -> bool {
        self.restraint.held.is_some() && self.is_near_limit()
    }

    fn is_near_limit(&self) -> bool {
        self.has_limit() && self.source.margin() != Margin::Wide
    }

    /// Returns since when the link has been held back with messages that have a delivery limit.
    fn held_since(&self) -> Option<Instant> {
        let (since, _) = self.restraint.held?;
        self.has_limit().then_some(since)
    }

    fn has_limit(&self) -> bool {
        self.options.ack_mode == AckMode::OnConfirm
            && !self.restraint.is_probing
            && self.source.is_counting()
    }

    /// Returns whether the end of this attempt is no reason for the next one to take nothing. Where
    /// nacks are free, only lost connections count, and the first of them is accepted.
    fn may_consume_again(&mut self) -> bool {
        self.source.has_free_nacks()
            && (self.source.check().is_ok() || self.source.highest_count() == 0)
    }

    fn track_hold(&mut self, turn: &Turn) {
        let is_held_back = self.destination.is_none()
            || turn.backpressure != Backpressure::None
            || turn.is_throttled
            || turn.is_stalled
            || self.unconfirmed.waiting() > 0;
        if self.is_idle() || (turn.is_answered && !is_held_back) {
            self.restraint.held = None;
        } else if is_held_back {
            let settled = self.context.settled();
            let unchanged = self.restraint.held.filter(|(_, then)| *then == settled);
            self.restraint.held = unchanged.or(Some((Instant::now(), settled)));
        }
    }

    /// Returned messages come first, and there are at most as many as the prefetch count.
    fn may_take_many(&self) -> bool {
        let is_accepted =
            self.unconfirmed.is_empty() || self.options.ack_mode != AckMode::OnConfirm;
        let is_past_returned = !self.restraint.was_counted
            || self.taken > u64::from(self.source.configured_prefetch());
        self.source.takes_one() && self.taken > 0 && is_accepted && is_past_returned
    }

    fn take_many(&mut self) -> Result<(), LinkError> {
        *self.context.cell.probe.lock() = None;
        self.source.take_many()
    }

    /// Returns the oldest message that the link holds, as it is published.
    fn oldest_message(&mut self) -> Option<Message> {
        self.unconfirmed.restart();
        if let Some(message) = self.unconfirmed.next_retry() {
            return Some(message.clone());
        }
        if self.received.is_empty() {
            self.source.take_deliveries(&mut self.received);
        }
        let mut message = self.received.pop_front()?.message;
        let verdict = (self.rewrite)(&mut message);
        (verdict == Verdict::Forward).then_some(message)
    }
}

/// An attempt can end at any await, so this is the only place that sees every end.
impl Drop for Forwarder<'_> {
    fn drop(&mut self) {
        if !self.source.is_counting() || std::thread::panicking() {
            return;
        }
        if self.held_since().is_some()
            && !self.may_consume_again()
            && let Some(message) = self.oldest_message()
        {
            *self.context.cell.probe.lock() = Some(Probe {
                message,
                is_accepted: false,
            });
        }
        self.source.requeue_all();
    }
}
