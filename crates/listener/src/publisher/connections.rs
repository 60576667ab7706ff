//! Spreads the channels of a publisher pool over as few connections as its settings allow.

use std::sync::{Arc, Weak};

use futures::FutureExt;
use futures::future::BoxFuture;
use lapin::options::ConfirmSelectOptions;
use lapin::{Channel, Connection};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use crate::connector::{self, CLOSE_TIMEOUT, Connector, REPLY_SUCCESS};
use crate::pool::{CloseReason, Member};

/// A channel in confirm mode. A connection lives as long as one of its channels.
pub(crate) struct PooledChannel {
    pub(super) channel: Channel,
    connection: Arc<Connection>,
    /// Messages whose confirm has not been read.
    pub(super) unconfirmed: usize,
}

impl PooledChannel {
    pub(super) fn is_blocked(&self) -> bool {
        self.connection.status().blocked()
    }
}

impl Member for PooledChannel {
    fn defect(&self) -> Option<CloseReason> {
        if !self.channel.status().connected() || !self.connection.status().connected() {
            return Some(CloseReason::Broker);
        }
        // The next caller would wait behind those messages, or be blamed for their return.
        (self.unconfirmed > 0).then_some(CloseReason::Error)
    }

    fn close(self) -> BoxFuture<'static, ()> {
        async move {
            let _ = timeout(
                CLOSE_TIMEOUT,
                self.channel.close(REPLY_SUCCESS, "OK".into()),
            )
            .await;
            if let Some(connection) = Arc::into_inner(self.connection) {
                connector::close(&connection).await;
            }
        }
        .boxed()
    }
}

pub(super) struct Connections {
    connector: Connector,
    channels_each: usize,
    /// Locked while connecting, so that channels that are opened together share one connection.
    open: Mutex<Vec<Weak<Connection>>>,
}

impl Connections {
    pub(super) fn new(connector: Connector, channels_each: usize) -> Self {
        Self {
            connector,
            channels_each,
            open: Mutex::default(),
        }
    }

    pub(super) async fn open_channel(self: Arc<Self>) -> Result<PooledChannel, String> {
        let deadline = Instant::now() + self.connector.timeout;
        let connection = timeout_at(deadline, self.connection_with_space()).await;
        let connection = connection.map_err(|_| self.connector.timed_out())??;
        if connection.status().blocked() {
            return Err("the broker has blocked the connection; check its alarms".into());
        }
        let open = async {
            let channel = connection.create_channel().await?;
            channel
                .confirm_select(ConfirmSelectOptions::default())
                .await?;
            Ok::<_, lapin::Error>(channel)
        };
        let channel = timeout_at(deadline, open)
            .await
            .map_err(|_| self.connector.timed_out())?;
        Ok(PooledChannel {
            channel: channel.map_err(|error| error.to_string())?,
            connection,
            unconfirmed: 0,
        })
    }

    async fn connection_with_space(&self) -> Result<Arc<Connection>, String> {
        let mut open = self.open.lock().await;
        open.retain(|weak| weak.upgrade().is_some_and(|open| open.status().connected()));
        for connection in open.iter().filter_map(Weak::upgrade) {
            let limit = self
                .channels_each
                .min(connection.configuration().channel_max().into());
            // Every channel holds one reference, and this one is for the new channel.
            if Arc::strong_count(&connection) <= limit {
                return Ok(connection);
            }
        }
        let connection = Arc::new(self.connector.connect().await?);
        open.push(Arc::downgrade(&connection));
        Ok(connection)
    }
}
