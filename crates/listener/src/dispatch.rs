//! The path of a delivery: it waits for a handler, is handled, and is settled by the outcome.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use lapin::message::Delivery;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::activity::{Activity, Blocked, Cause};
use crate::config::{OnError, Priority};
use crate::context::{Context, Scope};
use crate::handler::Instance;
use crate::lane::Lane;
use crate::message::{Message, Outcome};
use crate::pool::{Acquire, Caller, Pool};
use crate::snapshot::ListenerSnapshot;
use crate::timing::from_now;

/// Runs a listener's deliveries, each in a task of its own.
pub(crate) struct Dispatcher {
    pub(crate) scope: Arc<Scope>,
    pub(crate) handlers: Pool<Instance>,
    pub(crate) activity: Arc<Activity>,
    /// The counters. The other fields are filled in when a snapshot is taken.
    pub(crate) counts: Mutex<ListenerSnapshot>,
    pub(crate) deliveries: TaskTracker,
    /// Ends the delays of retries.
    pub(crate) draining: CancellationToken,
    /// Ends all deliveries without settling them.
    pub(crate) aborting: CancellationToken,
    caller: Caller,
}

impl Dispatcher {
    pub(crate) fn new(scope: Scope, handlers: Pool<Instance>, activity: Arc<Activity>) -> Self {
        Self {
            caller: Caller {
                name: scope.name.as_str().into(),
                priority: Priority::Normal,
            },
            scope: Arc::new(scope),
            handlers,
            activity,
            counts: Mutex::default(),
            deliveries: TaskTracker::new(),
            draining: CancellationToken::new(),
            aborting: CancellationToken::new(),
        }
    }

    /// Starts a delivery. Deliveries get their handlers in the order of these calls.
    pub(crate) fn dispatch(self: &Arc<Self>, lane: &Arc<Lane>, delivery: Delivery) {
        let message = Message {
            body: delivery.data,
            properties: delivery.properties,
            exchange: delivery.exchange.into(),
            routing_key: delivery.routing_key.into(),
            redelivered: delivery.redelivered,
        };
        {
            let mut counts = self.counts.lock();
            counts.received += 1;
            counts.redelivered += u64::from(message.redelivered);
        }
        let tag = delivery.delivery_tag;
        lane.received(tag);
        let context = Context::new(self.scope.clone(), lane.clone(), tag, &message);
        let request = self.handlers.acquire(&self.caller, None);
        let blocked = request
            .is_waiting()
            .then(|| self.activity.enter(Cause::NoHandler));
        // Each level of the task's future would hold its own copy of the message.
        let message = Box::new(message);
        let this = self.clone();
        self.deliveries.spawn(async move {
            let outcome = tokio::select! {
                biased;
                outcome = this.handle(request, blocked, message, &context) => outcome,
                () = this.aborting.cancelled() => None,
            };
            match outcome {
                Some(outcome) => this.settle(outcome, &context).await,
                None => this.counts.lock().handled.abandoned += 1,
            }
        });
    }

    /// Waits for a handler and calls it. Returns nothing if the delivery is left to the broker.
    async fn handle(
        &self,
        request: Acquire<Instance>,
        blocked: Option<Blocked>,
        message: Box<Message>,
        context: &Context,
    ) -> Option<Outcome> {
        let mut handler = tokio::select! {
            biased;
            lease = request.lease() => lease.ok()?,
            () = context.expired() => return Some(Outcome::Requeue),
        };
        let has_waited = blocked.is_some();
        drop(blocked);
        // The broker delivers the messages of a closed channel again. The check takes two of
        // lapin's locks, so a delivery that has only just arrived skips it.
        if has_waited && !context.lane().is_open() || self.aborting.is_cancelled() {
            return None;
        }
        let options = &self.scope.options;
        let timeout = options
            .handler_timeout
            .unwrap_or_else(|| options.hold_limit());
        context.set_handler_timeout(Some(timeout));
        let result = tokio::select! {
            biased;
            result = AssertUnwindSafe(handler.call(*message, context.clone())).catch_unwind() => {
                Some(result)
            }
            () = context.expired() => None,
        };
        let failure = match result {
            Some(Ok(Ok(outcome))) => return Some(outcome),
            Some(Ok(Err(error))) => {
                self.counts.lock().errors += 1;
                error.to_string()
            }
            Some(Err(panic)) => {
                self.counts.lock().panics += 1;
                format!("the handler panicked: {}", panic_text(&*panic))
            }
            None => {
                self.counts.lock().timeouts += 1;
                "the handler was cancelled at its deadline".into()
            }
        };
        let (listener, on_error) = (&self.scope.name, options.on_error);
        tracing::warn!(listener, ?failure, ?on_error, "failed to handle a message");
        Some(match on_error {
            OnError::Retry => Outcome::retry(failure),
            OnError::Dead => Outcome::dead(failure),
            OnError::Requeue => Outcome::Requeue,
            OnError::Drop => Outcome::Drop,
        })
    }

    async fn settle(&self, outcome: Outcome, context: &Context) {
        let (lane, tag) = (context.lane(), context.tag());
        // The rare paths are boxed to keep the task of a delivery small.
        let is_sent = match &outcome {
            Outcome::Ack | Outcome::Drop => lane.ack(tag).await,
            Outcome::Requeue => Box::pin(lane.requeue(tag)).await,
            Outcome::Retry { after, reason } => Box::pin(self.retry(*after, reason, context)).await,
            Outcome::Dead { reason } => Box::pin(self.dead_letter(reason, context)).await,
        };
        let mut counts = self.counts.lock();
        counts.late_acks += u64::from(!is_sent);
        match outcome {
            Outcome::Ack => counts.handled.ack += 1,
            Outcome::Retry { .. } => counts.handled.retry += 1,
            Outcome::Dead { .. } => counts.handled.dead += 1,
            Outcome::Requeue => counts.handled.requeue += 1,
            Outcome::Drop => counts.handled.drop += 1,
        }
    }

    async fn retry(&self, after: Option<Duration>, reason: &str, context: &Context) -> bool {
        let delay = after.unwrap_or(self.scope.options.retry_delay);
        let (listener, attempt) = (&self.scope.name, context.attempt());
        tracing::info!(listener, ?reason, attempt, ?delay, "retrying a message");
        context.set_handler_timeout(None);
        if !delay.is_zero() {
            tokio::select! {
                () = tokio::time::sleep_until(from_now(delay)) => {}
                () = context.expired() => {}
                () = self.draining.cancelled() => {}
            }
        }
        // This attempt may be the last that the queue's delivery limit allows.
        context.lane().give_reason(context.tag(), reason).await;
        context.lane().reject(context.tag(), true).await
    }

    async fn dead_letter(&self, reason: &str, context: &Context) -> bool {
        tracing::warn!(
            listener = self.scope.name,
            ?reason,
            "dead-lettering a message"
        );
        context.lane().give_reason(context.tag(), reason).await;
        context.lane().reject(context.tag(), false).await
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(owned)
        .unwrap_or("no message")
}
