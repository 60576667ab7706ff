//! The order in which a client's close takes effect, and what its `close-ok` waits for.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::time::timeout;

use super::Channel;
use crate::client::channel_state::ChannelState;
use crate::client::channel_state::plain_publishes::unconfirmed_by_queue;
use crate::session::Session;

/// How long admitted messages may take to be stored. A queue without a majority may never respond.
const IN_FLIGHT_WAIT_MAX: Duration = Duration::from_secs(30);

/// Succeeds when `close-ok` is due. The client must not get that reply if it fails.
type CloseWait = BoxFuture<'static, Result<(), Refusal>>;

impl Session {
    /// Closes these channels because the client closes its connection. Returns the waits of
    /// [`Channel::close_for_client`], each with the number of its channel.
    pub async fn close_for_client(&self, channels: Vec<Channel>) -> Vec<(u16, CloseWait)> {
        self.stop_deliveries();
        let closing = channels.into_iter().map(|channel| async {
            let number = channel.number();
            Some((number, channel.close_for_client().await?))
        });
        // Close them concurrently, because each may wait for its acks to be committed.
        join_all(closing).await.into_iter().flatten().collect()
    }
}

impl Channel {
    /// Closes the channel because the client has asked for that, and returns what `close-ok` must
    /// still wait for. That wait fails if a publish is lost, or if the node has failed and so may
    /// have lost acks.
    ///
    /// The deliveries are requeued at once, except for those with deferred acks. They stay until
    /// the acks are due.
    pub async fn close_for_client(mut self) -> Option<CloseWait> {
        let stored = self.store_wait();
        if !self.begin_close().await {
            return match self.close_and_report_failure().await {
                Ok(()) => stored,
                failure => Some(ready(failure).boxed()),
            };
        }
        let wait = async move {
            self.wait_for_deferred_acks().await;
            self.close_and_report_failure().await?;
            stored.unwrap_or_else(|| ready(Ok(())).boxed()).await
        };
        Some(wait.boxed())
    }

    async fn close_and_report_failure(self) -> Result<(), Refusal> {
        let node = self.node.clone();
        self.close().await;
        let failure = &node.context().failure;
        if failure.has_failed() {
            Err(failure.refusal())
        } else {
            Ok(())
        }
    }

    /// Ends the turn, and returns `None` if everything that the channel has published without
    /// confirms is stored. Otherwise returns a future that completes when it is, or fails when a
    /// message is lost. The client must not get `close-ok` unless that future succeeds.
    ///
    /// Call this just before [`Channel::close`], and await the future afterwards, so that the
    /// channel's deliveries are requeued in the meantime.
    pub fn store_wait(&mut self) -> Option<CloseWait> {
        self.end_turn();
        match self.state.plain_publishes.outcome() {
            Some(Ok(())) => None,
            _ => Some(wait_until_stored(self.state.clone()).boxed()),
        }
    }
}

/// Waits for the channel's plain publishes. Flow control bounds the wait for parked ones.
async fn wait_until_stored(channel: Arc<ChannelState>) -> Result<(), Refusal> {
    let publishes = &channel.plain_publishes;
    loop {
        let had_parked = channel.flow.lock().hold.parked_messages() > 0;
        // The outcome is read below, whether or not this times out.
        let _ = timeout(IN_FLIGHT_WAIT_MAX, publishes.wait_for_outcome()).await;
        if let Some(outcome) = publishes.outcome() {
            return outcome;
        }
        if !had_parked {
            return Err(unconfirmed_by_queue(channel.number));
        }
    }
}
