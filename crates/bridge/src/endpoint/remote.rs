//! An end of a link in another broker.
//!
//! A task owns the socket (`driver`), so heartbeats continue while the link waits for its other end.
//! The link encodes a batch of frames and hands it over in one step. Messages use one channel, whose
//! closing ends the link. Declarations use another, which is opened again after a refusal.

mod driver;
mod methods;
mod receiver;

use std::sync::Arc;
use std::time::Duration;

use amqp::protocol::{AMQPClass, channel};
use amqp::{
    BasicAck, BasicNack, BasicPublish, Content, FrameEncoder, Properties, Table, encode_ack,
    encode_method_with_table, encode_nack,
};
use amqp_client::{ClientOptions, Connection, Endpoint};
use tokio::sync::oneshot;

use self::driver::{Driver, Handover};
use self::receiver::{MESSAGE_CHANNEL, TOPOLOGY_CHANNEL};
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
    handover: Arc<Handover>,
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
    ) -> Result<(Self, Table), LinkError> {
        let mut connection = Connection::open(address, options).await?;
        connection.open_channel(MESSAGE_CHANNEL).await?;
        let properties = std::mem::take(&mut connection.server_properties);
        let size_max = context.node.options.max_message_size;
        let end = Self {
            handover: Arc::default(),
            inbox: inbox.clone(),
            encoder: connection.encoder,
            out: Vec::new(),
            unwritten_bytes_max: size_max.saturating_add(UNWRITTEN_BYTES_MAX),
            has_topology_channel: false,
        };
        let driver = Driver::new(connection, end.handover.clone(), inbox.clone(), size_max);
        context.endpoint_tasks.spawn(driver.run());
        Ok((end, properties))
    }

    pub(super) async fn call(&mut self, request: Request) -> Result<Reply, LinkError> {
        let (channel, method, table) = methods::encode(request)?;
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
        encode_method_with_table(&mut self.out, channel, &method, &table);
        self.flush();
        Ok(())
    }

    /// Sends a request of the message channel, and ignores its reply or with `nowait` asks for none.
    pub(super) fn post(&mut self, request: Request, nowait: bool) -> Result<(), LinkError> {
        let (_, mut method, table) = methods::encode(request)?;
        if nowait {
            methods::set_nowait(&mut method);
        } else {
            self.handover
                .expect_reply(MESSAGE_CHANNEL, oneshot::channel().0);
        }
        encode_method_with_table(&mut self.out, MESSAGE_CHANNEL, &method, &table);
        self.flush();
        Ok(())
    }

    pub(super) fn is_answered(&self) -> bool {
        self.handover.is_answered()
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
            let open = AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}));
            self.exchange(channel, &open, &Table::new()).await?;
            self.has_topology_channel = true;
        }
        Ok(())
    }

    /// Sends a method and waits for the reply.
    async fn exchange(
        &mut self,
        channel: u16,
        method: &AMQPClass,
        table: &Table,
    ) -> Result<AMQPClass, LinkError> {
        let (sender, reply) = oneshot::channel();
        self.handover.expect_reply(channel, sender);
        // A driver that fails from now on drops the sender.
        self.inbox.check()?;
        encode_method_with_table(&mut self.out, channel, method, table);
        self.flush();
        let error = match tokio::time::timeout(REPLY_TIMEOUT, reply).await {
            Ok(Ok(reply)) => return reply,
            Ok(Err(_dropped)) => LinkError::new("the connection has ended"),
            Err(_elapsed) => LinkError::new("the broker did not answer a request within 60 s"),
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
        self.encoder
            .publish(&mut self.out, MESSAGE_CHANNEL, &publish, content);
    }

    pub(super) fn ack(&mut self, delivery_tag: u64, multiple: bool) {
        let ack = BasicAck {
            delivery_tag,
            multiple,
        };
        encode_ack(&mut self.out, MESSAGE_CHANNEL, ack);
    }

    /// Requeues all unacknowledged deliveries up to this one.
    pub(super) fn requeue_through(&mut self, delivery_tag: u64) {
        let nack = BasicNack {
            delivery_tag,
            multiple: true,
            requeue: true,
        };
        encode_nack(&mut self.out, MESSAGE_CHANNEL, nack);
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        if self.out.is_empty() {
            return;
        }
        let waiting = self.handover.send(&mut self.out);
        if waiting as u64 > self.unwritten_bytes_max {
            let error = LinkError::new("the broker does not read what the link sends");
            self.inbox.update(|state| state.fail(error));
        }
    }

    pub(super) fn resume_deliveries(&self) {
        self.handover.wake();
    }
}

impl Drop for RemoteEnd {
    fn drop(&mut self) {
        self.flush();
        self.handover.close();
    }
}
