//! Publishing with confirms through a pool of channels.

mod channel_pool;
mod connections;
mod publication;
mod reply_cache;

use std::collections::VecDeque;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use lapin::options::BasicPublishOptions;
use lapin::{Confirmation, PublisherConfirm};
use tokio::time::{Instant, timeout_at};

use crate::activity::{Activity, Blocked, Cause};
use crate::config::Priority;
use crate::error::Error;
use crate::pool::{Caller, Lease};
use crate::snapshot::PublisherSnapshot;
pub(crate) use channel_pool::ChannelPool;
use connections::PooledChannel;
pub use publication::Publication;
use publication::Target;

/// A confirm that takes longer than this counts as held by the broker.
const HELD_AFTER: Duration = Duration::from_millis(250);
/// The prefix of the addresses of direct reply-to.
const DIRECT_REPLY_PREFIX: &str = "amq.rabbitmq.reply-to";

/// A handle to a publisher pool. It is cheap to clone.
///
/// ```no_run
/// # async fn example(listeners: sluicemq_listener::Listeners) -> Result<(), sluicemq_listener::Error> {
/// use sluicemq_listener::Publication;
///
/// let publisher = listeners.publisher("default").await?;
/// publisher.publish(Publication::to_queue("orders", "one coffee")).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Publisher {
    pool: Arc<ChannelPool>,
    caller: Caller,
    /// The clock of the listener whose handlers use this handle.
    activity: Option<Arc<Activity>>,
}

impl Publisher {
    pub(crate) fn new(
        pool: Arc<ChannelPool>,
        name: &str,
        priority: Priority,
        activity: Option<Arc<Activity>>,
    ) -> Self {
        let name = name.into();
        Self {
            pool,
            caller: Caller { name, priority },
            activity,
        }
    }

    /// Publishes a message and waits for its confirm.
    ///
    /// # Errors
    /// Those of [`Publisher::acquire`] and [`PublisherChannel::publish`].
    pub async fn publish(&self, publication: Publication) -> Result<(), Error> {
        self.acquire().await?.publish(publication).await
    }

    /// Publishes messages in order on one channel, with up to `confirm_window` unconfirmed.
    ///
    /// # Errors
    /// Those of [`Publisher::acquire`] and [`PublisherChannel::publish_all`].
    pub async fn publish_all(
        &self,
        publications: impl IntoIterator<Item = Publication>,
    ) -> Result<(), Error> {
        self.acquire().await?.publish_all(publications).await
    }

    /// Takes a channel out of the pool until the result is dropped.
    ///
    /// # Errors
    /// [`Error::PoolExhausted`] after `acquire_timeout`, or at once beyond `max_waiters`.
    /// [`Error::Closed`] after a shutdown.
    pub async fn acquire(&self) -> Result<PublisherChannel<'_>, Error> {
        self.acquire_preferring(None).await
    }

    /// Returns the counters of the pool.
    pub fn snapshot(&self) -> PublisherSnapshot {
        self.pool.snapshot()
    }

    pub(crate) fn pool(&self) -> &ChannelPool {
        &self.pool
    }

    /// Publishes a reply, if possible on the channel that last replied to the same queue.
    pub(crate) async fn reply(&self, reply_to: &str, reply: Publication) -> Result<(), Error> {
        if reply_to.starts_with(DIRECT_REPLY_PREFIX) {
            return self.publish(reply).await;
        }
        let cached = self.pool.replies.lock().channel_for(reply_to);
        let mut channel = self.acquire_preferring(cached).await?;
        self.pool
            .replies
            .lock()
            .record(reply_to, channel.lease.id());
        channel.publish(reply).await
    }

    async fn acquire_preferring(&self, id: Option<u64>) -> Result<PublisherChannel<'_>, Error> {
        let request = self.pool.channels.acquire(&self.caller, id);
        let _blocked = request.is_waiting().then(|| self.enter(Cause::NoChannel));
        Ok(PublisherChannel {
            publisher: self,
            lease: request.lease().await?,
        })
    }

    fn enter(&self, cause: Cause) -> Option<Blocked> {
        self.activity.as_ref().map(|activity| activity.enter(cause))
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Publisher").field(&self.pool.name).finish()
    }
}

/// A channel in confirm mode that one caller has taken from a [`Publisher`].
pub struct PublisherChannel<'a> {
    publisher: &'a Publisher,
    lease: Lease<PooledChannel>,
}

impl PublisherChannel<'_> {
    /// Publishes a message and waits for its confirm.
    ///
    /// # Errors
    /// [`Error::Nacked`], [`Error::Unroutable`] and [`Error::NameTooLong`] mean that the message is
    /// not in all of its queues. After [`Error::Unconfirmed`] that is unknown.
    pub async fn publish(&mut self, publication: Publication) -> Result<(), Error> {
        self.publish_all([publication]).await
    }

    /// Publishes messages in order, with up to `confirm_window` unconfirmed.
    ///
    /// # Errors
    /// The first error, as for [`PublisherChannel::publish`]. Other messages, even later ones, may
    /// have been stored.
    pub async fn publish_all(
        &mut self,
        publications: impl IntoIterator<Item = Publication>,
    ) -> Result<(), Error> {
        let window = self.publisher.pool.options.confirm_window;
        let mut pending = VecDeque::new();
        for publication in publications {
            if pending.len() >= window
                && let Some(oldest) = pending.pop_front()
            {
                self.confirm(oldest).await?;
            }
            pending.push_back(self.send(publication).await?);
        }
        while let Some(oldest) = pending.pop_front() {
            self.confirm(oldest).await?;
        }
        Ok(())
    }

    async fn send(&mut self, publication: Publication) -> Result<Pending, Error> {
        let target = publication.target()?;
        let options = BasicPublishOptions {
            mandatory: publication.mandatory,
            immediate: false,
        };
        let deadline = Instant::now() + self.publisher.pool.options.publish_timeout;
        self.lease.unconfirmed += 1;
        let sending = self.lease.channel.basic_publish(
            target.exchange.clone(),
            target.routing_key.clone(),
            options,
            &publication.body,
            publication.properties,
        );
        let confirm = self.wait(sending, &target, deadline).await?;
        Ok(Pending {
            confirm,
            target,
            deadline,
        })
    }

    async fn confirm(&mut self, pending: Pending) -> Result<(), Error> {
        let confirmation = self
            .wait(pending.confirm, &pending.target, pending.deadline)
            .await?;
        self.lease.unconfirmed -= 1;
        match confirmation {
            Confirmation::Ack(None) => Ok(()),
            // lapin attaches a returned message to the next confirm, which may be another's.
            Confirmation::Ack(Some(returned)) => {
                let target = Target {
                    exchange: returned.delivery.exchange,
                    routing_key: returned.delivery.routing_key,
                };
                let target = target.to_string();
                Err(Error::Unroutable { target })
            }
            Confirmation::Nack(_) | Confirmation::NotRequested => {
                let target = pending.target.to_string();
                Err(Error::Nacked { target })
            }
        }
    }

    /// Waits for the broker, and accounts a long wait to the listener.
    async fn wait<T>(
        &self,
        future: impl Future<Output = lapin::Result<T>>,
        target: &Target,
        deadline: Instant,
    ) -> Result<T, Error> {
        let mut future = pin!(future);
        let mut _blocked = None;
        let cause = loop {
            match timeout_at(deadline.min(Instant::now() + HELD_AFTER), &mut future).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) => break error.to_string(),
                Err(_) if Instant::now() >= deadline => {
                    let timeout = self.publisher.pool.options.publish_timeout;
                    break format!("publish_timeout ({timeout:?}) has passed");
                }
                Err(_) => {
                    _blocked = self.publisher.enter(if self.lease.is_blocked() {
                        Cause::BrokerBlocked
                    } else {
                        Cause::BrokerHeld
                    });
                }
            }
        };
        let target = target.to_string();
        Err(Error::Unconfirmed { target, cause })
    }
}

impl fmt::Debug for PublisherChannel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PublisherChannel")
            .field(&self.publisher.pool.name)
            .finish()
    }
}

/// A message that has been sent and not confirmed.
struct Pending {
    confirm: PublisherConfirm,
    target: Target,
    deadline: Instant,
}
