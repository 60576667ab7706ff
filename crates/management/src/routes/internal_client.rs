//! An in-process client that publishes, gets and moves messages for the HTTP API.
//!
//! [`InternalClient`] uses a session and a channel like any AMQP client, so the caller's
//! permissions and limits apply.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker::admin::{INTERNAL_MECHANISM, OPERATOR_MECHANISM};
use broker::{Broker, Channel, Outbox, Outgoing, PlannedMove, Publish, Session, SessionOptions};
use broker_core::metadata::QueueId;
use broker_core::{QueueName, Refusal, VhostName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::access::Caller;
use crate::error::{ApiError, Result};

/// The longest wait for a publisher confirm. A full queue may block its publishers.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// A move lets other tasks run after this many messages. Its thread may be the one that polls all
/// sockets.
const MOVES_PER_TURN: usize = 32;

const CHANNEL: u16 = 1;
const FRAME_BYTES_MAX: u32 = 131_072;

/// A session with one channel. Must be closed by [`InternalClient::close`].
pub(crate) struct InternalClient {
    session: Session,
    channel: Channel,
    confirms: Arc<ConfirmTracker>,
    published: u64,
}

/// An exchange and a routing key.
pub(crate) type Address = (String, Vec<u8>);

/// A copy of a stored message, with the destination to move it to.
pub(crate) struct MessageCopy {
    pub(crate) to: Address,
    /// What its consumers see as its exchange and routing key.
    pub(crate) shown: Address,
    pub(crate) properties: Vec<u8>,
    pub(crate) body: Vec<u8>,
}

/// A move whose parts have been published and await their confirms.
struct PendingMove<'a> {
    planned: PlannedMove<'a>,
    to: &'a Address,
    /// The publish sequence number of each part; `None` for a part that was returned or refused
    /// immediately.
    tags: Vec<Option<u64>>,
}

/// The client's outbox. It records the confirms and returns of outstanding publishes.
#[derive(Debug, Default)]
struct ConfirmTracker {
    state: Mutex<ConfirmTrackerState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct ConfirmTrackerState {
    /// Whether the current publish was returned.
    returned: bool,
    /// Sequence numbers of the publishes that await a confirm.
    unconfirmed: BTreeSet<u64>,
    nacked: BTreeSet<u64>,
}

impl ConfirmTrackerState {
    fn is_acked(&self, tag: u64) -> bool {
        !self.unconfirmed.contains(&tag) && !self.nacked.contains(&tag)
    }

    fn settle(&mut self, tag: u64, multiple: bool, is_ack: bool) {
        let settled: Vec<u64> = if multiple {
            self.unconfirmed.range(..=tag).copied().collect()
        } else {
            self.unconfirmed.get(&tag).copied().into_iter().collect()
        };
        for tag in settled {
            self.unconfirmed.remove(&tag);
            if !is_ack {
                self.nacked.insert(tag);
            }
        }
    }
}

impl Outbox for ConfirmTracker {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        let mut state = self.state.lock();
        for outgoing in out {
            match outgoing {
                // A full queue is distinguished from an unroutable message by the nack that
                // follows.
                Outgoing::Return { .. } => state.returned = true,
                Outgoing::Ack {
                    delivery_tag,
                    multiple,
                } => state.settle(*delivery_tag, *multiple, true),
                Outgoing::Nack {
                    delivery_tag,
                    multiple,
                } => state.settle(*delivery_tag, *multiple, false),
                // This client has no consumers and no transactions.
                Outgoing::Deliver { .. }
                | Outgoing::CancelConsumer { .. }
                | Outgoing::ReturnFull { .. }
                | Outgoing::CommitOk => {}
            }
        }
        drop(state);
        self.changed.notify_one();
        0
    }
}

impl InternalClient {
    /// Opens a session for a user.
    ///
    /// # Errors
    /// The user has no access to the vhost, or a limit is reached.
    pub(crate) async fn open(broker: &Broker, caller: &Caller, vhost: &VhostName) -> Result<Self> {
        let confirms = Arc::new(ConfirmTracker::default());
        let nowhere = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        let options = SessionOptions {
            user: caller.user.clone(),
            vhost: vhost.clone(),
            peer: nowhere,
            local: nowhere,
            client_properties: amqp::Table::default(),
            outbox: confirms.clone(),
            channel_max: CHANNEL,
            frame_max: FRAME_BYTES_MAX,
            heartbeat_s: 0,
            mechanism: if caller.is_operator {
                OPERATOR_MECHANISM.into()
            } else {
                INTERNAL_MECHANISM.into()
            },
            tls: None,
        };
        let session = match caller.external_user() {
            Some(user) => broker.open_external_session(options, user).await?,
            None => broker.open_session(options)?,
        };
        let channel = session.open_channel(CHANNEL)?;
        Ok(Self {
            session,
            channel,
            confirms,
            published: 0,
        })
    }

    /// Returns the channel, for every operation except publishing.
    pub(crate) fn channel(&mut self) -> &mut Channel {
        &mut self.channel
    }

    /// Publishes a message and waits for its confirm. Returns whether it was routed to a queue.
    ///
    /// # Errors
    /// The exchange or a queue refuses the message, or the confirm times out.
    pub(crate) async fn publish(
        &mut self,
        exchange: &str,
        routing_key: &str,
        properties: &[u8],
        body: &[u8],
    ) -> Result<bool> {
        let publish = mandatory_publish(exchange, routing_key.as_bytes(), properties, body);
        self.channel.fetch_publish_permissions(publish).await;
        let (tag, returned) = self.start_publish(|channel| channel.publish(publish))?;
        self.channel.end_turn();
        self.wait_for_confirms().await?;
        if self.confirms.state.lock().nacked.remove(&tag) {
            // rabbitmq: POST of a message that a queue refuses
            let why = "rejected Unable to publish message. Check queue limits.";
            return Err(ApiError::bad_request(why));
        }
        Ok(!returned)
    }

    /// Publishes copies of messages that the channel holds in `queue`, each given with its entry
    /// number, and waits until each is acked or nacked. Returns for each message why it must
    /// stay, unless all its target queues accepted it.
    ///
    /// # Errors
    /// The confirms time out.
    pub(crate) async fn move_all(
        &mut self,
        queue: QueueId,
        copies: &[(u64, &MessageCopy)],
    ) -> Result<Vec<Result<(), String>>> {
        // The caller cannot change a message, whose `user_id` was checked when it was published.
        self.channel.trust_user_ids();
        let mut moves = Vec::with_capacity(copies.len());
        for (entry, copy) in copies {
            let (exchange, key) = &copy.to;
            let publish = mandatory_publish(exchange, key, &copy.properties, &copy.body);
            self.channel.fetch_publish_permissions(publish).await;
            moves.push(self.begin_move(queue, *entry, copy));
            if moves.len().is_multiple_of(MOVES_PER_TURN) {
                self.channel.end_turn();
                tokio::task::yield_now().await;
            }
        }
        self.channel.end_turn();
        let in_time = self.wait_for_confirms().await;
        let mut moved = Vec::with_capacity(moves.len());
        for begun in moves {
            moved.push(begun.and_then(|begun| self.end_move(begun, in_time.is_ok())));
        }
        in_time.map(|()| moved)
    }

    /// Publishes the parts of one move, or returns why it is refused.
    fn begin_move<'a>(
        &mut self,
        queue: QueueId,
        entry: u64,
        copy: &'a MessageCopy,
    ) -> Result<PendingMove<'a>, String> {
        let (to, (exchange, key)) = (&copy.to, &copy.shown);
        let publish = mandatory_publish(exchange, key, &copy.properties, &copy.body);
        let planned = self
            .channel
            .plan_move(queue, entry, (to.0.as_str(), to.1.as_slice()), publish)
            .map_err(|refusal| refusal.to_string())?
            .ok_or("the source queue has been deleted")?;
        let mut tags = Vec::with_capacity(planned.parts());
        for part in 0..planned.parts() {
            let begun = self.start_publish(|channel| {
                channel.publish_part(&planned, part);
                Ok(())
            });
            tags.push(match begun {
                Ok((tag, false)) => Some(tag),
                Ok((_, true)) | Err(_) => None,
            });
        }
        Ok(PendingMove { planned, to, tags })
    }

    /// Succeeds if the message can be removed from its queue. If not, records which targets
    /// already have it, so that a repeated move skips them.
    fn end_move(&self, begun: PendingMove<'_>, is_in_time: bool) -> Result<(), String> {
        let PendingMove { planned, to, tags } = begun;
        let confirmed: Vec<usize> = {
            let state = self.confirms.state.lock();
            let is_acked = |part: &usize| tags[*part].is_some_and(|tag| state.is_acked(tag));
            (0..tags.len()).filter(is_acked).collect()
        };
        let refused = (0..tags.len()).find(|part| confirmed.binary_search(part).is_err());
        if is_in_time && refused.is_none() {
            return Ok(());
        }
        let target = refused.and_then(|part| planned.target_of(part));
        self.channel.record_confirmed_parts(planned, &confirmed);
        Err(why_not_moved(to, target.as_ref()))
    }

    /// Runs one publish. Returns its sequence number, and whether it was returned immediately.
    fn start_publish(
        &mut self,
        publish: impl FnOnce(&mut Channel) -> Result<(), Refusal>,
    ) -> Result<(u64, bool)> {
        self.channel.confirm_select()?;
        let tag = self.published + 1;
        {
            let mut state = self.confirms.state.lock();
            state.returned = false;
            state.unconfirmed.insert(tag);
        }
        let sent = publish(&mut self.channel);
        let mut state = self.confirms.state.lock();
        if let Err(refusal) = sent {
            state.unconfirmed.remove(&tag);
            return Err(publish_error(&refusal));
        }
        self.published = tag;
        Ok((tag, state.returned))
    }

    /// Waits until every outstanding publish is acked or nacked.
    async fn wait_for_confirms(&self) -> Result<()> {
        let all = tokio::time::timeout(CONFIRM_TIMEOUT, self.confirms.wait_until_settled()).await;
        all.map_err(|_| {
            ApiError::Unavailable(
                "timed out waiting for a publisher confirm; check whether the target queue is full"
                    .into(),
            )
        })
    }

    /// Closes the session. Messages that were fetched and not settled are requeued.
    pub(crate) async fn close(self) {
        self.channel.close().await;
        self.session.close().await;
    }
}

impl ConfirmTracker {
    async fn wait_until_settled(&self) {
        loop {
            let arrived = self.changed.notified();
            let is_settled = self.state.lock().unconfirmed.is_empty();
            if is_settled {
                return;
            }
            arrived.await;
        }
    }
}

/// Returns why a message stays in its queue: the queue `refusing` does not take it, or it reaches none.
pub(crate) fn why_not_moved(to: &Address, refusing: Option<&QueueName>) -> String {
    let (exchange, key) = (&to.0, String::from_utf8_lossy(&to.1));
    match refusing {
        Some(queue) => format!(
            "queue '{queue}' did not accept the message, because it is at a limit or has no \
             reachable leader; `sluicectl queue why` shows its state"
        ),
        None if exchange.is_empty() => format!("queue '{key}' does not exist"),
        None => format!("exchange '{exchange}' routes the key '{key}' to no queue"),
    }
}

/// Builds a publish with the mandatory flag, so that an unroutable message is returned.
fn mandatory_publish<'a>(
    exchange: &'a str,
    routing_key: &'a [u8],
    properties: &'a [u8],
    body: &'a [u8],
) -> Publish<'a> {
    Publish {
        exchange,
        routing_key,
        mandatory: true,
        immediate: false,
        properties,
        body,
    }
}

/// Converts a refused publish, which would close an AMQP channel, to an API error.
// rabbitmq: management reports the reply code and text with which its channel was closed
fn publish_error(refusal: &Refusal) -> ApiError {
    let number = refusal.code().number();
    match amqp::ReplyCode::from_number(number) {
        Some(amqp::ReplyCode::NotFound) => ApiError::NotFound("exchange_not_found".into()),
        Some(amqp::ReplyCode::InternalError) | None => ApiError::Internal(refusal.to_string()),
        Some(code) => ApiError::bad_request(format!("{number} {} - {refusal}", code.name())),
    }
}

/// Converts a refused get to an API error with AMQP's reply text.
// rabbitmq: management reports the channel close; a permission error has no numeric code
pub(crate) fn get_error(refusal: Refusal) -> ApiError {
    let number = refusal.code().number();
    match amqp::ReplyCode::from_number(number) {
        Some(amqp::ReplyCode::AccessRefused) => {
            ApiError::Forbidden(format!("ACCESS_REFUSED - {refusal}"))
        }
        Some(code @ amqp::ReplyCode::ResourceLocked) => {
            ApiError::bad_request(format!("{number} {} - {refusal}", code.name()))
        }
        // rabbitmq: this text has the number of the code, but not its name
        _ if matches!(refusal, Refusal::Stream { .. }) => {
            ApiError::bad_request(format!("{number} {refusal}"))
        }
        _ => lookup_error(refusal),
    }
}

/// Converts a refusal to an API error, with RabbitMQ's short reasons for a missing queue or
/// exchange.
pub(crate) fn lookup_error(refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::QueueNotFound { .. } => ApiError::NotFound("queue_not_found".into()),
        Refusal::ExchangeNotFound { .. } => ApiError::NotFound("exchange_not_found".into()),
        other => other.into(),
    }
}
