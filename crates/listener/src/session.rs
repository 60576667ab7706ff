//! A listener's connection, with its lanes and their consumers.
//!
//! The connection carries no publishes of the application, so a broker that blocks publishers
//! cannot stop its acknowledgements.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use lapin::options::{BasicCancelOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Connection, Consumer};
use tokio_util::task::AbortOnDropHandle;

use crate::connector::{self, Connector};
use crate::control_exchange::ControlExchanges;
use crate::dispatch::Dispatcher;
use crate::lane::Lane;

/// A consumer and the task that reads it. The task returns why the consumer ended.
struct Subscription {
    tag: ShortString,
    prefetch: u16,
    reader: AbortOnDropHandle<String>,
}

struct OpenLane {
    lane: Arc<Lane>,
    subscription: Option<Subscription>,
    /// The number of consumers that this channel has had.
    consumers: u64,
}

impl OpenLane {
    /// Cancels the consumer, and dispatches what it had received.
    async fn cancel(&mut self) -> lapin::Result<()> {
        if let Some(Subscription { tag, reader, .. }) = self.subscription.take()
            && self.lane.is_open()
        {
            self.lane
                .channel
                .basic_cancel(tag, BasicCancelOptions::default())
                .await?;
            let _ = reader.await;
        }
        Ok(())
    }
}

pub(crate) struct Session {
    dispatcher: Arc<Dispatcher>,
    connection: Connection,
    control: Arc<ControlExchanges>,
    lanes: Vec<OpenLane>,
}

impl Session {
    pub(crate) async fn open(
        dispatcher: Arc<Dispatcher>,
        connector: &Connector,
        broker_extensions: bool,
    ) -> Result<Self, String> {
        let connection = connector.connect().await?;
        let control = if broker_extensions {
            ControlExchanges::discover(&connection).await
        } else {
            ControlExchanges::default()
        };
        tracing::info!(
            listener = dispatcher.scope.name,
            login = connector.login(),
            extends_deadlines = control.deadline.is_available(),
            stores_reasons = control.reason.is_available(),
            "connected"
        );
        Ok(Self {
            dispatcher,
            connection,
            control: Arc::new(control),
            lanes: Vec::new(),
        })
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connection.status().connected()
    }

    /// Gives every lane a consumer with this prefetch. Leaves alone those that have one.
    pub(crate) async fn consume(&mut self, queue: &str, prefetch: u16) -> lapin::Result<()> {
        let scope = self.dispatcher.scope.clone();
        for index in 0..scope.options.lanes {
            if !self
                .lanes
                .get(index)
                .is_some_and(|open| open.lane.is_open())
            {
                let open = self.open_lane().await?;
                match self.lanes.get_mut(index) {
                    Some(closed) => *closed = open,
                    None => self.lanes.push(open),
                }
            }
            let open = &mut self.lanes[index];
            open.subscription
                .take_if(|current| current.reader.is_finished());
            if open
                .subscription
                .as_ref()
                .is_some_and(|current| current.prefetch == prefetch)
            {
                continue;
            }
            // A prefetch applies only to new consumers. The channel stays, so the deliveries of the
            // old consumer can still be settled.
            open.cancel().await?;
            open.consumers += 1;
            let tag = ShortString::from(format!("{}-{}.{}", scope.name, index + 1, open.consumers));
            let channel = &open.lane.channel;
            channel
                .basic_qos(prefetch, BasicQosOptions::default())
                .await?;
            let (options, arguments) = (BasicConsumeOptions::default(), FieldTable::default());
            let consumer = channel
                .basic_consume(queue.into(), tag.clone(), options, arguments)
                .await?;
            let reader = tokio::spawn(read(consumer, open.lane.clone(), self.dispatcher.clone()));
            open.subscription = Some(Subscription {
                tag,
                prefetch,
                reader: AbortOnDropHandle::new(reader),
            });
        }
        Ok(())
    }

    async fn open_lane(&self) -> lapin::Result<OpenLane> {
        let ack = &self.dispatcher.scope.options.ack;
        let channel = self.connection.create_channel().await?;
        let status = self.connection.status().clone();
        let lane = Arc::new(Lane::new(
            channel,
            status,
            self.control.clone(),
            ack.messages_per_ack,
        ));
        if ack.messages_per_ack > 1 {
            tokio::spawn(flush_periodically(Arc::downgrade(&lane), ack.interval));
        }
        Ok(OpenLane {
            lane,
            subscription: None,
            consumers: 0,
        })
    }

    /// Cancels all consumers. Their deliveries continue.
    pub(crate) async fn cancel(&mut self) {
        // It can only fail with its channel, which ends the consumer too.
        futures::future::join_all(self.lanes.iter_mut().map(OpenLane::cancel)).await;
    }

    /// Waits until a consumer ends without having been cancelled here, and returns why.
    pub(crate) async fn consumer_lost(&mut self) -> String {
        poll_fn(|context| {
            for open in &mut self.lanes {
                if let Some(subscription) = &mut open.subscription
                    && let Poll::Ready(cause) = subscription.reader.poll_unpin(context)
                {
                    open.subscription = None;
                    return Poll::Ready(cause.unwrap_or_else(|error| error.to_string()));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Sends the collected acknowledgements and requeues all other deliveries.
    pub(crate) async fn settle_rest(&self) {
        for open in &self.lanes {
            open.lane.flush().await;
            open.lane.requeue_all().await;
        }
    }

    pub(crate) async fn close(self) {
        connector::close(&self.connection).await;
    }
}

async fn read(mut consumer: Consumer, lane: Arc<Lane>, dispatcher: Arc<Dispatcher>) -> String {
    loop {
        match consumer.next().await {
            Some(Ok(delivery)) => dispatcher.dispatch(&lane, delivery),
            Some(Err(error)) => return error.to_string(),
            None => return "the broker cancelled the consumer".into(),
        }
    }
}

async fn flush_periodically(lane: Weak<Lane>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(lane) = lane.upgrade() else { return };
        lane.flush().await;
    }
}
