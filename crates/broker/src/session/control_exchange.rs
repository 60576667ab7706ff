//! Control exchanges: built-in exchanges through which a client sends the broker a command about
//! one of its unacked deliveries. Their messages go to no queue.
//!
//! - `sluicemq.deadline` restarts the delivery's ack timeout.
//! - `sluicemq.reason` stores the body as the application's reason for how it is about to settle
//!   the delivery. The reason appears in the dead letter.
//!
//! The header `delivery-tag` identifies the delivery. The header `channel` identifies its channel
//! on the same connection, and defaults to the publishing channel. Publishing needs write
//! permission for an exchange of that name. The command takes effect at once, even in a
//! transaction. If the delivery is no longer outstanding, a mandatory message is returned.

use std::sync::Arc;

use amqp::Properties;
use broker_core::Refusal;

use super::channel::Publish;
use super::node::Node;
use crate::client::channel_state::ChannelState;

const PREFIX: &str = "sluicemq.";
const CHANNEL_HEADER: &str = "channel";
const TAG_HEADER: &str = "delivery-tag";

/// One of the built-in control exchanges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ControlExchange {
    Deadline,
    Reason,
}

impl ControlExchange {
    /// Returns the control exchange with this name, if there is one.
    pub(crate) fn of(exchange: &str) -> Option<Self> {
        match exchange.strip_prefix(PREFIX)? {
            "deadline" => Some(ControlExchange::Deadline),
            "reason" => Some(ControlExchange::Reason),
            _ => None,
        }
    }

    /// Executes the command in a message. Returns whether the delivery is still outstanding.
    ///
    /// # Errors
    /// A header is missing or not a non-negative integer, or the reason is not valid UTF-8.
    pub(crate) fn publish(
        self,
        node: &Node,
        channel_state: &Arc<ChannelState>,
        publish: &Publish<'_>,
    ) -> Result<bool, Refusal> {
        let invalid = |why: &str| Refusal::InvalidControlMessage {
            exchange: publish.exchange.into(),
            why: why.into(),
        };
        let properties = Properties::trusted(publish.properties);
        let headers = properties.headers().ok().flatten().unwrap_or_default();
        let number = |name: &str| match headers.get(name) {
            None => Ok(None),
            Some(value) => value
                .as_i64()
                .and_then(|number| u64::try_from(number).ok())
                .map(Some)
                .ok_or_else(|| invalid(&format!("header '{name}' must be a non-negative integer"))),
        };
        let tag = number(TAG_HEADER)?
            .ok_or_else(|| invalid(&format!("header '{TAG_HEADER}' is missing")))?;
        let channel = number(CHANNEL_HEADER)?.unwrap_or(channel_state.number.into());
        let reason = match self {
            ControlExchange::Deadline => "",
            ControlExchange::Reason => std::str::from_utf8(publish.body)
                .map_err(|_| invalid("the body is not valid UTF-8"))?,
        };
        let channels = channel_state.connection.channels.lock();
        let named = channels.iter().find(|of| u64::from(of.number) == channel);
        let named = named.cloned();
        drop(channels);
        let Some(named) = named else {
            return Ok(false);
        };
        let unsettled = named.deliveries.lock().unacked.peek(tag).copied();
        let Some(unsettled) = unsettled else {
            return Ok(false);
        };
        let Some(queue) = node.context().queue(unsettled.queue) else {
            return Ok(false);
        };
        Ok(match self {
            ControlExchange::Deadline => node.extend_timeout(&queue, &named, unsettled.entry),
            ControlExchange::Reason => {
                node.set_application_reason(&queue, named.id, unsettled.entry, reason)
            }
        })
    }
}
