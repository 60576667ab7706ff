//! SluiceMQ's control exchanges, which extend the deadline of a delivery and attach a reason to it.
//!
//! The broker does not announce them, so each is looked for with a passive declare. Each has a
//! channel of its own: a broker that lacks the exchange, or refuses the user's publish, closes only
//! that channel, and the feature is off for the rest of the connection.

use std::time::Duration;

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions};
use lapin::types::{AMQPValue, ChannelId, DeliveryTag, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ExchangeKind};

const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// The control exchanges that a connection may use.
#[derive(Default)]
pub(crate) struct ControlExchanges {
    pub(crate) deadline: ControlExchange,
    pub(crate) reason: ControlExchange,
}

impl ControlExchanges {
    pub(crate) async fn discover(connection: &Connection) -> Self {
        let mut found = Self::default();
        match ControlExchange::open(connection, "sluicemq.deadline").await {
            Ok(deadline) => found.deadline = deadline,
            Err(error) if is_not_found(&error) => return found,
            Err(_) => {}
        }
        if let Ok(reason) = ControlExchange::open(connection, "sluicemq.reason").await {
            found.reason = reason;
        }
        found
    }
}

fn is_not_found(error: &lapin::Error) -> bool {
    matches!(error.kind(), lapin::ErrorKind::ProtocolError(error) if error.get_id() == 404)
}

/// One control exchange and its channel, or nothing if it is not available.
#[derive(Default)]
pub(crate) struct ControlExchange(Option<(&'static str, Channel)>);

impl ControlExchange {
    async fn open(connection: &Connection, name: &'static str) -> lapin::Result<Self> {
        let channel = connection.create_channel().await?;
        let passive = ExchangeDeclareOptions {
            passive: true,
            ..ExchangeDeclareOptions::default()
        };
        let arguments = FieldTable::default();
        channel
            .exchange_declare(name.into(), ExchangeKind::Direct, passive, arguments)
            .await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        Ok(Self(Some((name, channel))))
    }

    pub(crate) fn is_available(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|(_, channel)| channel.status().connected())
    }

    /// Sends a command about a delivery on another channel. Returns whether it was confirmed.
    pub(crate) async fn send(&self, about: ChannelId, tag: DeliveryTag, body: &[u8]) -> bool {
        let Some((name, channel)) = self.0.as_ref().filter(|_| self.is_available()) else {
            return false;
        };
        let mut headers = FieldTable::default();
        headers.insert("channel".into(), AMQPValue::LongInt(about.into()));
        headers.insert(
            "delivery-tag".into(),
            AMQPValue::LongLongInt(tag.cast_signed()),
        );
        let properties = BasicProperties::default().with_headers(headers);
        let publish = async {
            let options = BasicPublishOptions::default();
            channel
                .basic_publish((*name).into(), "".into(), options, body, properties)
                .await?
                .await
        };
        match tokio::time::timeout(CONFIRM_TIMEOUT, publish).await {
            Ok(Ok(confirmation)) => confirmation.is_ack(),
            Ok(Err(error)) => {
                tracing::warn!(
                    exchange = name, %error,
                    "failed to use a control exchange; check the user's write permission for it"
                );
                false
            }
            Err(_) => false,
        }
    }
}
