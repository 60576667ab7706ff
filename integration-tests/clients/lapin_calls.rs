//! Short forms of the lapin calls that several tests make.

use std::net::SocketAddr;

use lapin::options::{
    BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable, LongString, ShortString};
use lapin::{
    BasicProperties, Channel, Connection, ConnectionProperties, Consumer, ExchangeKind,
    PublisherConfirm, Result,
};

pub(crate) async fn connect(address: SocketAddr, password: &str) -> Result<Connection> {
    let uri = format!("amqp://guest:{password}@{address}/%2f");
    Connection::connect(&uri, ConnectionProperties::default()).await
}

/// Connects as guest, and opens a channel in confirm mode.
pub(crate) async fn open(address: SocketAddr) -> Result<(Connection, Channel)> {
    let connection = connect(address, "guest").await?;
    let channel = connection.create_channel().await?;
    let options = ConfirmSelectOptions::default();
    channel.confirm_select(options).await?;
    Ok((connection, channel))
}

/// Declares a durable queue.
pub(crate) async fn declare_queue(
    channel: &Channel,
    queue: &str,
    arguments: FieldTable,
) -> Result<()> {
    let options = QueueDeclareOptions {
        durable: true,
        ..QueueDeclareOptions::default()
    };
    let declared = channel.queue_declare(queue.into(), options, arguments);
    declared.await.map(drop)
}

/// Declares a durable exchange.
pub(crate) async fn declare_exchange(
    channel: &Channel,
    name: &str,
    kind: ExchangeKind,
    arguments: FieldTable,
) -> Result<()> {
    let options = ExchangeDeclareOptions {
        durable: true,
        ..ExchangeDeclareOptions::default()
    };
    let declared = channel.exchange_declare(name.into(), kind, options, arguments);
    declared.await
}

pub(crate) async fn bind(channel: &Channel, queue: &str, exchange: &str, key: &str) -> Result<()> {
    let (options, table) = (QueueBindOptions::default(), FieldTable::default());
    let bound = channel.queue_bind(queue.into(), exchange.into(), key.into(), options, table);
    bound.await
}

/// Publishes without waiting for the confirm.
pub(crate) async fn publish(
    channel: &Channel,
    exchange: &str,
    key: &str,
    body: &str,
    properties: BasicProperties,
) -> Result<PublisherConfirm> {
    let (options, body) = (BasicPublishOptions::default(), body.as_bytes());
    let sent = channel.basic_publish(exchange.into(), key.into(), options, body, properties);
    sent.await
}

pub(crate) async fn consume(
    channel: &Channel,
    queue: &str,
    tag: &str,
    arguments: FieldTable,
) -> Result<Consumer> {
    let options = BasicConsumeOptions::default();
    let consumer = channel.basic_consume(queue.into(), tag.into(), options, arguments);
    consumer.await
}

/// Sets the prefetch count, and starts a consumer whose tag the broker chooses.
pub(crate) async fn consume_with_prefetch(
    channel: &Channel,
    queue: &str,
    count: u16,
) -> Result<Consumer> {
    channel.basic_qos(count, BasicQosOptions::default()).await?;
    consume(channel, queue, "", FieldTable::default()).await
}

pub(crate) fn text(value: &str) -> AMQPValue {
    AMQPValue::LongString(LongString::from(value))
}

pub(crate) fn table(pairs: &[(&str, AMQPValue)]) -> FieldTable {
    let mut table = FieldTable::default();
    for (name, value) in pairs {
        table.insert(ShortString::from(*name), value.clone());
    }
    table
}
