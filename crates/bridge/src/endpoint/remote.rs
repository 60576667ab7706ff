//! An end of a link in another broker.
//!
//! A task owns the socket (`driver`), so heartbeats continue while the link waits for its other end.
//! The link encodes a batch of frames and hands it over in one step. Messages use one channel, whose
//! closing ends the link. Declarations use another, which is opened when needed and closed
//! before the messages start. Several links may use one connection (`sharing`).

mod driver;
mod handover;
mod member;
mod methods;
mod receiver;
mod sharing;

use std::sync::Arc;
use std::time::Duration;

use amqp::protocol::{AMQPClass, channel};
use amqp::{BasicAck, BasicPublish, Content, FrameEncoder, Properties, Table, encode_ack};
use amqp_client::{ClientOptions, Endpoint};
use broker_core::QueueName;
use tokio::sync::oneshot;

use self::member::close_method;
use self::receiver::{CallResult, MESSAGE_CHANNEL, TOPOLOGY_CHANNEL};
use self::sharing::Membership;
use super::inbox::Inbox;
use super::request::{Reply, Request};
use crate::context::LinkContext;
use crate::error::LinkError;
use crate::message::Message;

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The most bytes that wait to be written, besides one message of the largest size. The limit of
/// unconfirmed messages keeps them below it, unless the broker confirms what it has not read.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;

pub(super) struct RemoteEnd {
    membership: Membership,
    inbox: Arc<Inbox>,
    encoder: FrameEncoder,
    /// The frames since the last flush.
    out: Vec<u8>,
    unwritten_bytes_max: u64,
    has_topology_channel: bool,
}

impl RemoteEnd {
    /// Connects. Also returns the properties that the broker has announced.
    pub(super) async fn open(
        context: &LinkContext,
        address: &Endpoint,
        options: &ClientOptions,
        inbox: &Arc<Inbox>,
        may_share: bool,
    ) -> Result<(Self, Table), LinkError> {
        let membership = sharing::join(context, address, options, inbox, may_share).await?;
        let properties = membership.handover.server_properties.clone();
        let size_max = context.node.options.max_message_size;
        let mut end = Self {
            encoder: membership.handover.encoder,
            membership,
            inbox: inbox.clone(),
            out: Vec::new(),
            unwritten_bytes_max: size_max.saturating_add(UNWRITTEN_BYTES_MAX),
            has_topology_channel: false,
        };
        end.open_channel(MESSAGE_CHANNEL).await?;
        Ok((end, properties))
    }

    pub(super) async fn call(&mut self, request: Request) -> Result<Reply, LinkError> {
        let (channel, method, table) = methods::encode(request)?;
        if channel == MESSAGE_CHANNEL && std::mem::take(&mut self.has_topology_channel) {
            self.exchange(TOPOLOGY_CHANNEL, &close_method(), &Table::new())
                .await?;
        }
        self.call_on(channel, &method, &table).await
    }

    /// Sends a request whose reply has no content, or with `nowait` asks for none.
    pub(super) async fn send(
        &mut self,
        request: Request,
        nowait: bool,
        uses_message_channel: bool,
    ) -> Result<(), LinkError> {
        let (mut channel, mut method, table) = methods::encode(request)?;
        if uses_message_channel {
            channel = MESSAGE_CHANNEL;
        }
        if !nowait {
            return self.call_on(channel, &method, &table).await.map(drop);
        }
        self.ensure_open(channel).await?;
        methods::set_nowait(&mut method);
        self.request(channel, &method, &table, None);
        Ok(())
    }

    /// Sends a request of the message channel, and ignores its reply or with `nowait` asks for none.
    pub(super) fn post(&mut self, request: Request, nowait: bool) -> Result<(), LinkError> {
        let (_, mut method, table) = methods::encode(request)?;
        if nowait {
            methods::set_nowait(&mut method);
        }
        let reply = (!nowait).then(|| oneshot::channel().0);
        self.request(MESSAGE_CHANNEL, &method, &table, reply);
        Ok(())
    }

    /// Takes the first message of a queue, and requeues it in the same write, so that a connection
    /// that fails cannot leave it unacknowledged. A refusal leaves the endpoint usable.
    pub(super) async fn get_and_requeue(&mut self, queue: QueueName) -> Result<(), LinkError> {
        let get = methods::get(queue)?;
        let called = self.call_on(TOPOLOGY_CHANNEL, &get, &Table::new()).await;
        called.map(drop)
    }

    pub(super) fn is_answered(&self) -> bool {
        self.membership.handover.is_answered(self.membership.base)
    }

    /// Returns the number that one of the link's two channels has in the connection.
    fn number(&self, channel: u16) -> u16 {
        self.membership.base + channel
    }

    /// Sends the frames so far, and then a method.
    fn request(
        &mut self,
        channel: u16,
        method: &AMQPClass,
        table: &Table,
        reply: Option<oneshot::Sender<CallResult>>,
    ) {
        self.flush();
        let handover = &self.membership.handover;
        handover.request(self.number(channel), method, table, reply);
    }

    async fn call_on(
        &mut self,
        channel: u16,
        method: &AMQPClass,
        table: &Table,
    ) -> Result<Reply, LinkError> {
        self.ensure_open(channel).await?;
        let reply = self.exchange(channel, method, table).await;
        if reply.is_err() {
            self.has_topology_channel = false;
        }
        reply.map(methods::decode_reply)
    }

    async fn ensure_open(&mut self, channel: u16) -> Result<(), LinkError> {
        if channel == TOPOLOGY_CHANNEL && !self.has_topology_channel {
            self.open_channel(channel).await?;
            self.has_topology_channel = true;
        }
        Ok(())
    }

    async fn open_channel(&mut self, channel: u16) -> Result<(), LinkError> {
        let open = AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}));
        self.exchange(channel, &open, &Table::new()).await.map(drop)
    }

    /// Sends a method and waits for the reply.
    async fn exchange(
        &mut self,
        channel: u16,
        method: &AMQPClass,
        table: &Table,
    ) -> Result<AMQPClass, LinkError> {
        let (sender, reply) = oneshot::channel();
        self.inbox.check()?;
        self.request(channel, method, table, Some(sender));
        let error = match tokio::time::timeout(REPLY_TIMEOUT, reply).await {
            Ok(Ok(reply)) => return reply,
            Ok(Err(_dropped)) => LinkError::new("the connection has ended"),
            Err(_elapsed) => {
                self.membership.handover.retire();
                LinkError::new("the broker did not answer a request within 60 s")
            }
        };
        // A late reply would be taken for that of the next request.
        self.inbox.update(|state| state.fail(error.clone()));
        Err(self.inbox.check().err().unwrap_or(error))
    }

    pub(super) fn publish(&mut self, message: &Message, mandatory: bool) {
        let publish = BasicPublish {
            exchange: message.exchange.as_bytes(),
            routing_key: &*message.routing_key,
            mandatory,
            immediate: false,
        };
        let content = Content {
            properties: Properties::trusted(&message.properties),
            body: &message.body,
        };
        let number = self.number(MESSAGE_CHANNEL);
        self.encoder
            .publish(&mut self.out, number, &publish, content);
    }

    pub(super) fn ack(&mut self, delivery_tag: u64, multiple: bool) {
        let ack = BasicAck {
            delivery_tag,
            multiple,
        };
        let number = self.number(MESSAGE_CHANNEL);
        encode_ack(&mut self.out, number, ack);
    }

    /// Requeues all unacknowledged deliveries up to this one.
    pub(super) fn requeue_through(&mut self, delivery_tag: u64) {
        let number = self.number(MESSAGE_CHANNEL);
        handover::encode_requeue(&mut self.out, number, delivery_tag);
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        if self.out.is_empty() {
            return;
        }
        let waiting = self
            .membership
            .handover
            .send(self.membership.base, &mut self.out);
        if waiting as u64 > self.unwritten_bytes_max {
            let error = LinkError::new("the broker does not read what the link sends");
            self.inbox.update(|state| state.fail(error));
        }
    }

    pub(super) fn resume_deliveries(&self) {
        self.membership.handover.wake();
    }
}

impl Drop for RemoteEnd {
    fn drop(&mut self) {
        self.flush();
    }
}
