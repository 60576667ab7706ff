//! What a handler can do about its message, and the deadlines of that message.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lapin::BasicProperties;
use lapin::types::{DeliveryTag, ShortString};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::ListenerOptions;
use crate::error::Error;
use crate::lane::Lane;
use crate::message::Message;
use crate::publisher::{Publication, Publisher};
use crate::timing::from_now;

const TRANSIENT: u8 = 1;

/// What all deliveries of a listener share.
pub(crate) struct Scope {
    pub(crate) name: String,
    pub(crate) options: ListenerOptions,
    pub(crate) publisher: Publisher,
    pub(crate) ack_timeout_near: AtomicU64,
}

struct Deadlines {
    /// When the running handler is cancelled.
    handler: Option<Instant>,
    /// When the broker's acknowledgement timeout started or was last restarted.
    ack_timer_started: Instant,
    /// Half of that timeout has passed, and it was not extended.
    is_overdue: bool,
}

struct Delivery {
    scope: Arc<Scope>,
    lane: Arc<Lane>,
    tag: DeliveryTag,
    attempt: u64,
    reply_to: Option<ShortString>,
    correlation_id: Option<ShortString>,
    deadlines: Mutex<Deadlines>,
}

/// A handler's access to the broker, for one message. It is cheap to clone.
#[derive(Clone)]
pub struct Context(Arc<Delivery>);

impl Context {
    pub(crate) fn new(
        scope: Arc<Scope>,
        lane: Arc<Lane>,
        tag: DeliveryTag,
        message: &Message,
    ) -> Self {
        Self(Arc::new(Delivery {
            scope,
            lane,
            tag,
            attempt: message.attempt(),
            reply_to: message.properties.reply_to().clone(),
            correlation_id: message.properties.correlation_id().clone(),
            deadlines: Mutex::new(Deadlines {
                handler: None,
                ack_timer_started: Instant::now(),
                is_overdue: false,
            }),
        }))
    }

    /// Sends a transient reply to the message's `reply_to` with its correlation id, and waits for
    /// the confirm. It is no error if the requester has gone.
    ///
    /// # Errors
    /// [`Error::NoReplyTo`], or an error of [`Publisher::publish`].
    pub async fn reply(&self, body: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.reply_with(body, BasicProperties::default()).await
    }

    /// Replies with properties. The correlation id and the delivery mode are added if they are
    /// missing.
    ///
    /// # Errors
    /// As for [`Context::reply`].
    pub async fn reply_with(
        &self,
        body: impl Into<Vec<u8>>,
        mut properties: BasicProperties,
    ) -> Result<(), Error> {
        let reply_to = self.reply_to().ok_or(Error::NoReplyTo)?;
        if let (None, Some(id)) = (properties.correlation_id(), &self.0.correlation_id) {
            properties = properties.with_correlation_id(id.clone());
        }
        let mode = properties.delivery_mode().unwrap_or(TRANSIENT);
        let reply = Publication::to_exchange("", reply_to, body);
        let reply = reply.properties(properties.with_delivery_mode(mode));
        self.publisher().reply(reply_to, reply).await
    }

    /// Returns where the message asks for a reply.
    pub fn reply_to(&self) -> Option<&str> {
        let reply_to = self.0.reply_to.as_ref().map(ShortString::as_str);
        reply_to.filter(|reply_to| !reply_to.is_empty())
    }

    /// Returns the listener's publisher pool.
    pub fn publisher(&self) -> &Publisher {
        &self.0.scope.publisher
    }

    /// Returns the number of this delivery of the message, starting at 1. Only quorum queues count
    /// deliveries; from other queues, every redelivery is attempt 2.
    pub fn attempt(&self) -> u64 {
        self.0.attempt
    }

    /// Returns when the handler will be cancelled.
    pub fn deadline(&self) -> Instant {
        let deadlines = self.0.deadlines.lock();
        let limit = deadlines.ack_timer_started + self.0.scope.options.hold_limit();
        match deadlines.handler {
            Some(handler) if self.0.lane.can_extend() && !deadlines.is_overdue => handler,
            Some(handler) => handler.min(limit),
            None => limit,
        }
    }

    /// Gives the handler at least `time` from now. Returns whether it got all of it.
    ///
    /// SluiceMQ's acknowledgement timeout is restarted as often as needed. RabbitMQ's cannot be, so
    /// there the deadline stays within 80 % of `consumer_timeout`.
    pub async fn extend(&self, time: Duration) -> bool {
        let wanted = from_now(time);
        if let Some(handler) = &mut self.0.deadlines.lock().handler {
            *handler = wanted.max(*handler);
        }
        self.restart_ack_timer().await;
        self.deadline() >= wanted
    }

    /// Starts or stops the handler's own timeout.
    pub(crate) fn set_handler_timeout(&self, timeout: Option<Duration>) {
        self.0.deadlines.lock().handler = timeout.map(from_now);
    }

    /// Completes when the message may not be held any longer. Until then, it restarts the broker's
    /// timeout whenever half of it has passed.
    pub(crate) async fn expired(&self) {
        let options = &self.0.scope.options;
        loop {
            let (handler, started, is_overdue) = {
                let deadlines = self.0.deadlines.lock();
                (
                    deadlines.handler,
                    deadlines.ack_timer_started,
                    deadlines.is_overdue,
                )
            };
            let by_broker = if is_overdue {
                started + options.hold_limit()
            } else {
                started + options.consumer_timeout / 2
            };
            let next = handler.map_or(by_broker, |handler| handler.min(by_broker));
            if Instant::now() < next {
                tokio::time::sleep_until(next).await;
            } else if is_overdue || handler == Some(next) {
                return;
            } else {
                // Boxed because it is large and rare, and this future is part of every delivery.
                Box::pin(self.on_half_timeout()).await;
            }
        }
    }

    async fn on_half_timeout(&self) {
        let scope = &self.0.scope;
        scope.ack_timeout_near.fetch_add(1, Ordering::Relaxed);
        let extended = self.restart_ack_timer().await;
        self.0.deadlines.lock().is_overdue = !extended;
        tracing::warn!(
            listener = scope.name,
            extended,
            "a message has been held for half of consumer_timeout"
        );
    }

    async fn restart_ack_timer(&self) -> bool {
        let now = Instant::now();
        let restarted = self.0.lane.extend(self.0.tag).await;
        if restarted {
            let mut deadlines = self.0.deadlines.lock();
            deadlines.ack_timer_started = now;
            deadlines.is_overdue = false;
        }
        restarted
    }

    pub(crate) fn lane(&self) -> &Lane {
        &self.0.lane
    }

    pub(crate) fn tag(&self) -> DeliveryTag {
        self.0.tag
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("listener", &self.0.scope.name)
            .field("attempt", &self.0.attempt)
            .finish_non_exhaustive()
    }
}
