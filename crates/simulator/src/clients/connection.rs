//! A connection with one channel. It records what the broker sends at the instant of sending.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use amqp::{Properties, Table, Value};
use broker::{
    Broker, Channel, MessageView, Outbox, Outgoing, Publish, Session, SessionOptions, Signal,
};
use broker_core::{Refusal, UserName, VhostName};
use tokio::sync::Notify;

use super::Role;
use crate::environment::network::address_of;
use crate::environment::shared::Shared;
use crate::history::{self, Check, ConnectionId, Event, MessageId, Step};
use crate::queues::{EXCHANGE, Queue};

pub(super) const USER: &str = "guest";
pub(super) const VHOST: &str = "/";
/// Encoded properties with only `delivery-mode: 2`.
const PERSISTENT: &[u8] = &[0x10, 0, 2];

/// What the broker has sent and the client has not handled yet.
#[derive(Default)]
pub(super) struct Received {
    /// The messages that await a confirm, by sequence number.
    pub(super) unconfirmed: BTreeMap<u64, MessageId>,
    /// Delivery tags with their messages.
    pub(super) deliveries: Vec<(u64, MessageId)>,
    pub(super) is_committed: bool,
    pub(super) is_cancelled: bool,
}

struct Inbox {
    connection: ConnectionId,
    queue: Queue,
    received: Shared<Received>,
    changed: Notify,
}

impl Inbox {
    fn record(&self, message: MessageId, step: Step) {
        history::record(Event::Message {
            connection: self.connection,
            queue: self.queue,
            message,
            step,
        });
    }

    fn deliver(&self, tag: u64, redelivered: bool, view: MessageView<'_>) {
        let properties = Properties::parse(view.properties).ok();
        let count = properties.and_then(|own| own.header("x-delivery-count")?.as_i64());
        let count = count.unwrap_or(0) as u32;
        let message = message_of(view.body);
        let offset = properties.and_then(|own| own.header("x-stream-offset")?.as_i64());
        let step = offset.map_or(Step::Delivered { redelivered, count }, |offset| {
            Step::Read {
                offset: offset as u64,
            }
        });
        self.record(message, step);
        self.received
            .with(|own| own.deliveries.push((tag, message)));
    }

    fn answer(&self, tag: u64, multiple: bool, step: Step) {
        let tags = if multiple { 0..=tag } else { tag..=tag };
        let answered = self
            .received
            .with(|own| Vec::from_iter(own.unconfirmed.extract_if(tags, |_, _| true)));
        for (_, message) in answered {
            self.record(message, step);
        }
    }
}

impl Outbox for Inbox {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        for outgoing in out {
            match *outgoing {
                Outgoing::Deliver {
                    delivery_tag,
                    redelivered,
                    message,
                    ..
                } => {
                    self.deliver(delivery_tag, redelivered, message);
                }
                Outgoing::Ack {
                    delivery_tag,
                    multiple,
                } => {
                    self.answer(delivery_tag, multiple, Step::Confirmed);
                }
                Outgoing::Nack {
                    delivery_tag,
                    multiple,
                } => {
                    self.answer(delivery_tag, multiple, Step::Nacked);
                }
                Outgoing::Return { message } | Outgoing::ReturnFull { message, .. } => {
                    self.record(message_of(message.body), Step::Returned);
                }
                Outgoing::CommitOk => self.received.with(|own| own.is_committed = true),
                Outgoing::CancelConsumer { .. } => {
                    self.received.with(|own| own.is_cancelled = true)
                }
            }
            self.changed.notify_one();
        }
        0
    }
}

/// Returns a body that repeats the message's id.
fn body_of(message: MessageId, bytes: usize) -> Vec<u8> {
    message
        .to_le_bytes()
        .repeat(1 + bytes / size_of::<MessageId>())
}

/// Returns the id in a body, and reports a body that no client has written.
pub(crate) fn message_of(body: &[u8]) -> MessageId {
    let message = body.first_chunk().map_or(0, |id| u64::from_le_bytes(*id));
    if body != body_of(message, body.len().saturating_sub(1)) {
        history::violation(
            Check::Invented,
            format!("the body of m{message} is damaged"),
        );
    }
    message
}

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    session: Session,
    channel: Channel,
    inbox: Arc<Inbox>,
    last_sequence: u64,
    is_closing: bool,
}

impl Connection {
    pub(super) fn open(broker: &Broker, id: ConnectionId, role: Role) -> Result<Self, Refusal> {
        let inbox = Arc::new(Inbox {
            connection: id,
            queue: match role {
                Role::Publisher(queue) | Role::Consumer(queue) | Role::Poller(queue) => queue,
                Role::Topology => Queue::Routed,
            },
            received: Shared::default(),
            changed: Notify::new(),
        });
        let node = broker.cluster_node().unwrap_or_default();
        let capabilities = Table::from_iter([("consumer_cancel_notify", Value::Bool(true))]);
        let session = broker.open_session(SessionOptions {
            user: UserName::new(USER),
            vhost: VhostName::new(VHOST),
            peer: address_of(0),
            local: address_of(node),
            client_properties: Table::from_iter([("capabilities", Value::Table(capabilities))]),
            outbox: inbox.clone(),
            channel_max: 2047,
            frame_max: 131_072,
            heartbeat_s: 0,
            mechanism: "PLAIN".into(),
            tls: None,
        })?;
        history::record(Event::Connected {
            connection: id,
            node,
            role: role.to_string(),
        });
        Ok(Self {
            id,
            channel: session.open_channel(1)?,
            session,
            inbox,
            last_sequence: 0,
            is_closing: false,
        })
    }

    /// Returns the channel for `basic.ack` and `end_turn`, which never wait for the metadata.
    pub(super) fn channel_now(&mut self) -> &mut Channel {
        &mut self.channel
    }

    /// Returns the channel for any other method, once the node's metadata is up to date.
    pub(super) async fn channel(&mut self) -> &mut Channel {
        if self.session.is_catching_up() {
            self.channel.end_turn();
            self.session.caught_up().await;
        }
        &mut self.channel
    }

    pub(super) fn record(&self, message: MessageId, step: Step) {
        self.inbox.record(message, step);
    }

    pub(super) fn received<T>(&self, work: impl FnOnce(&mut Received) -> T) -> T {
        self.inbox.received.with(work)
    }

    /// Returns whether the node would not read a publisher's socket.
    pub(super) fn is_blocked(&self) -> bool {
        self.session.is_blocked() || self.session.is_backlog_high()
    }

    /// Publishes to the connection's queue, or with `key` to the exchange.
    pub(super) async fn publish(
        &mut self,
        message: MessageId,
        body_bytes: usize,
        key: Option<u64>,
    ) -> Result<(), Refusal> {
        let (exchange, routing_key) = match key {
            Some(key) => (EXCHANGE, key.to_string()),
            None => ("", self.inbox.queue.name().to_owned()),
        };
        self.channel().await;
        if let Some(key) = key {
            self.record(message, Step::Keyed(key));
        }
        if self.inbox.queue == Queue::Transactions {
            self.record(message, Step::Buffered);
        } else {
            self.record(message, Step::Published);
            self.last_sequence += 1;
            self.received(|own| own.unconfirmed.insert(self.last_sequence, message));
        }
        self.channel.publish(Publish {
            exchange,
            routing_key: routing_key.as_bytes(),
            mandatory: true,
            immediate: false,
            properties: PERSISTENT,
            body: &body_of(message, body_bytes),
        })
    }

    /// Fetches a message with `basic.get`. It is then among the received deliveries.
    pub(super) async fn get(&mut self) -> Result<(), Refusal> {
        let queue = self.inbox.queue.name().into();
        if let Some(got) = self.channel().await.get(queue, false).await? {
            got.with_view(|view| self.inbox.deliver(got.delivery_tag, got.redelivered, view));
        }
        Ok(())
    }

    /// Commits, and waits for `commit-ok`.
    pub(super) async fn commit(&mut self) -> Result<(), Refusal> {
        let mut is_committed = self.channel().await.tx_commit().await?;
        while !is_committed {
            self.wait(Duration::from_secs(1)).await?;
            is_committed = self.received(|own| std::mem::take(&mut own.is_committed));
        }
        Ok(())
    }

    /// Ends the turn, and waits until something is received or the time has passed.
    ///
    /// # Errors
    /// The broker closes the channel or the connection.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Refusal> {
        self.channel.end_turn();
        let signal = tokio::select! {
            signal = self.session.next_signal() => signal,
            () = self.inbox.changed.notified() => return Ok(()),
            () = tokio::time::sleep(time) => return Ok(()),
        };
        match signal {
            Signal::CloseChannel { refusal, .. } | Signal::CloseConnection { refusal } => {
                Err(refusal)
            }
            Signal::ResumeCommits { .. } => self.channel.resume_commits().await,
            _ => Ok(()),
        }
    }

    /// Like `wait`, but for the whole time.
    pub(super) async fn pause(&mut self, time: Duration) -> Result<(), Refusal> {
        let end = tokio::time::Instant::now() + time;
        while let Some(left) = end.checked_duration_since(tokio::time::Instant::now()) {
            self.wait(left).await?;
        }
        Ok(())
    }

    /// Records that the client gives up its deliveries and its consumer.
    pub(super) fn begin_closing(&mut self) {
        if !std::mem::replace(&mut self.is_closing, true) {
            history::record(Event::Closing(self.id));
        }
    }

    /// Closes the channel and the connection, or sometimes just drops the connection.
    pub(super) async fn close(mut self) {
        self.begin_closing();
        self.channel.end_turn();
        if rand::random_bool(0.8) {
            self.channel.close().await;
            history::record(Event::Closed(self.id));
        }
        self.session.close().await;
    }
}
