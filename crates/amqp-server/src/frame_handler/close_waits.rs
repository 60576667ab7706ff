//! Withholds `close-ok` until a channel's publishes without confirms are stored.
//!
//! If a message is lost, the whole connection is closed with the error, and no `close-ok` follows.
//! Closing only the channel would not reach the application: amqplib ignores a `channel.close` that
//! crosses its own, and so does pika while it closes its connection.

use std::future::{pending, ready};

use broker::Channel;
use broker_core::Refusal;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use rustc_hash::FxHashMap;

use super::FrameHandler;
use crate::close_reason::CloseReason;
use crate::protocol_error::MethodId;
use crate::reply::{self, Close};

/// The result of [`Channel::store_wait`].
type StoreWait = BoxFuture<'static, Result<(), Refusal>>;

/// A [`StoreWait`] that has ended.
struct EndedWait {
    id: u64,
    number: u16,
    outcome: Result<(), Refusal>,
}

/// The closed channels of a connection whose publishes are not known to be stored. Each has a
/// number that is in use or a pending message, which bounds them.
#[derive(Default)]
pub(super) struct CloseWaits {
    running: FuturesUnordered<BoxFuture<'static, EndedWait>>,
    last_id: u64,
    /// The channels that are owed `close-ok`, each with the id of its wait.
    owed: FxHashMap<u16, u64>,
    /// The channels that the server has closed, until the client shows that it knows the error.
    closed_by_server: FxHashMap<u16, StoreWait>,
    has_failed: bool,
}

impl CloseWaits {
    /// Starts a wait and returns its id.
    fn start(&mut self, number: u16, wait: StoreWait) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        let ended = wait.map(move |outcome| EndedWait {
            id,
            number,
            outcome,
        });
        self.running.push(ended.boxed());
        id
    }
}

impl FrameHandler {
    /// Closes an open channel for the client, and replies when its publishes are stored.
    pub(crate) async fn close_for_client(&mut self, number: u16) {
        let mut wait = None;
        if let Some(open) = self.channels.close_by_client(number) {
            wait = open.channel.close_for_client().await;
        }
        self.reply_when_stored(number, wait);
    }

    /// Closes all channels, because the client closes its connection.
    pub(crate) async fn close_all_for_client(&mut self) {
        self.partial = None;
        let channels = self
            .channels
            .take_all()
            .into_iter()
            .map(|open| open.channel);
        for (number, wait) in self.session.close_for_client(channels.collect()).await {
            self.close_waits.get_or_insert_default().start(number, wait);
        }
        self.start_all_store_waits();
    }

    /// Handles a `channel.close` that crossed the server's. The client may ignore the server's
    /// error, so the reply waits like any other.
    pub(crate) fn on_crossed_close(&mut self, number: u16) {
        self.channels.mark_close_crossed(number);
        let waits = self.close_waits.as_mut();
        let wait = waits.and_then(|waits| waits.closed_by_server.remove(&number));
        self.reply_when_stored(number, wait);
    }

    fn reply_when_stored(&mut self, number: u16, wait: Option<StoreWait>) {
        let unfinished = wait.and_then(|mut wait| match wait.as_mut().now_or_never() {
            Some(Ok(())) => None,
            Some(failure) => Some(ready(failure).boxed()),
            None => Some(wait),
        });
        let Some(wait) = unfinished else {
            return self.outbox.reply(number, &reply::channel_close_ok());
        };
        self.channels.begin_storing(number);
        let waits = self.close_waits.get_or_insert_default();
        let id = waits.start(number, wait);
        waits.owed.insert(number, id);
    }

    /// Cancels the `close-ok` of a channel whose number the client opens again, as the Java client
    /// does after its close has timed out. The close of the connection still waits for it.
    pub(crate) fn cancel_close_ok(&mut self, number: u16) {
        self.channels.end_storing(number);
        if let Some(waits) = &mut self.close_waits {
            waits.owed.remove(&number);
        }
    }

    /// Keeps the wait of a channel that the server is about to close.
    pub(super) fn keep_store_wait(&mut self, channel: &mut Channel) {
        if let Some(wait) = channel.store_wait() {
            let waits = self.close_waits.get_or_insert_default();
            waits.closed_by_server.insert(channel.number(), wait);
        }
    }

    /// Undoes `keep_store_wait`, because the client has acknowledged the channel's error.
    pub(crate) fn forget_store_wait(&mut self, number: u16) {
        if let Some(waits) = &mut self.close_waits {
            waits.closed_by_server.remove(&number);
        }
    }

    /// Starts the waits of all channels, because the connection closes.
    pub(super) fn start_all_store_waits(&mut self) {
        for open in self.channels.all_open() {
            if let Some(wait) = open.channel.store_wait() {
                let waits = self.close_waits.get_or_insert_default();
                waits.start(open.channel.number(), wait);
            }
        }
        if let Some(waits) = &mut self.close_waits {
            for (number, wait) in std::mem::take(&mut waits.closed_by_server) {
                waits.start(number, wait);
            }
        }
    }

    /// Returns whether `connection.close-ok` must be withheld. Close all channels first.
    pub(crate) fn has_unstored_publishes(&self) -> bool {
        let waits = self.close_waits.as_ref();
        waits.is_some_and(|waits| waits.has_failed || !waits.running.is_empty())
    }

    /// Waits until the publishes of a closed channel are stored, and sends its `close-ok`. Never
    /// returns if no channel waits. This method is cancel safe.
    ///
    /// # Errors
    /// A message was lost, so the connection must be closed.
    pub(crate) async fn finish_next_close(&mut self) -> Result<(), CloseReason> {
        let Some(waits) = &mut self.close_waits else {
            return pending().await;
        };
        let Some(ended) = waits.running.next().await else {
            return pending().await;
        };
        if let Err(refusal) = &ended.outcome {
            waits.has_failed = true;
            let close = Close::refusal(refusal, MethodId::NONE);
            return Err(CloseReason::ClosedByServer(close));
        }
        if waits.owed.get(&ended.number) == Some(&ended.id) {
            waits.owed.remove(&ended.number);
            self.channels.end_storing(ended.number);
            self.outbox.reply(ended.number, &reply::channel_close_ok());
        }
        Ok(())
    }
}
