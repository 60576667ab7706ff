//! Control exchanges: built-in exchanges through which a client sends the broker a command about
//! one of its unacked deliveries. Their messages go to no queue.
//!
//! - `sluicemq.deadline` restarts the delivery's ack timeout.
//! - `sluicemq.reason` stores the body as the application's reason for how it is about to settle
//!   the delivery. The reason appears in the dead letter.
//! - `sluicemq.retry-after` sets when the message is delivered again if the consumer requeues it.
//!
//! The header `delivery-tag` identifies the delivery. The header `channel` identifies its channel
//! on the same connection, and defaults to the publishing channel. Publishing needs write
//! permission for an exchange of that name. The command takes effect at once, even in a
//! transaction. If the delivery is no longer outstanding, a mandatory message is returned.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use amqp::Properties;
use broker_core::metadata::ControlExchange;
use broker_core::{Millis, Refusal, Timestamp, VhostName};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::channel::Publish;
use super::node::Node;
use crate::base::clock;
use crate::base::limits::RETRY_AFTER_MS_MAX;
use crate::client::channel_state::ChannelState;

const CHANNEL_HEADER: &str = "channel";
const TAG_HEADER: &str = "delivery-tag";

/// What a message to a control exchange asks for.
enum Command<'a> {
    Deadline,
    Reason(&'a str),
    RetryAfter(Millis),
}

impl Node {
    /// Returns the control exchange that has this name in the vhost, if there is one.
    ///
    /// # Errors
    /// The vhost is gone, or the exchange needs an upgrade of the cluster that is unfinished.
    #[inline]
    pub(super) fn control_exchange(
        &self,
        vhost: &VhostName,
        name: &str,
    ) -> Result<Option<ControlExchange>, Refusal> {
        let Some(exchange) = ControlExchange::named(name) else {
            return Ok(None);
        };
        let exists = self
            .engine
            .metadata
            .read()
            .has_control_exchange(vhost, name)?;
        Ok(exists.then_some(exchange))
    }

    /// Executes the command in a message. Returns whether the delivery is still outstanding.
    ///
    /// # Errors
    /// A header is missing or not a non-negative integer, or the body is invalid.
    pub(super) fn publish_command(
        &self,
        exchange: ControlExchange,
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
        let text = || {
            std::str::from_utf8(publish.body).map_err(|_| invalid("the body is not valid UTF-8"))
        };
        let command = match exchange {
            ControlExchange::Deadline => Command::Deadline,
            ControlExchange::Reason => Command::Reason(text()?),
            ControlExchange::RetryAfter => {
                let delay = parse_retry_after(text()?, clock::wall());
                Command::RetryAfter(delay.map_err(|why| invalid(&why))?)
            }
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
        let Some(queue) = self.context().queue(unsettled.queue) else {
            return Ok(false);
        };
        let entry = unsettled.entry;
        Ok(match command {
            Command::Deadline => self.extend_timeout(&queue, &named, entry),
            Command::Reason(reason) => self.set_application_reason(&queue, named.id, entry, reason),
            Command::RetryAfter(delay) => self.set_retry_delay(&queue, named.id, entry, delay),
        })
    }
}

/// Parses a value of the HTTP header `Retry-After` into the delay from the wall time `now`.
fn parse_retry_after(text: &str, now: Timestamp) -> Result<Millis, String> {
    let text = text.trim_ascii();
    let delay = if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        // Digits fail to parse only if they overflow.
        Millis(text.parse().unwrap_or(u64::MAX).saturating_mul(1000))
    } else {
        let seconds = epoch_seconds_of(text)
            .ok_or("the body must be whole seconds, such as 120, or an HTTP date")?;
        Timestamp(seconds * 1000).since(now)
    };
    if delay.0 > RETRY_AFTER_MS_MAX {
        let days = RETRY_AFTER_MS_MAX / 86_400_000;
        return Err(format!(
            "the time is more than {days} days away; choose an earlier one"
        ));
    }
    Ok(delay)
}

/// Parses an HTTP date. As RFC 9110 encourages, it also takes the dates of mail, which servers send too.
fn epoch_seconds_of(date: &str) -> Option<u64> {
    let date = date.replace("UTC", "GMT");
    if let Ok(time) = httpdate::parse_http_date(&date) {
        return Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs());
    }
    let time = OffsetDateTime::parse(&date, &Rfc2822).ok()?;
    Some(u64::try_from(time.unix_timestamp()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sunday, 6 November 1994, 08:49:37 UTC.
    const NOW: Timestamp = Timestamp(784_111_777_000);

    #[test]
    fn a_retry_time_is_whole_seconds_or_an_http_date() {
        for (text, ms) in [
            ("0", 0),
            (" 120\r\n", 120_000),
            ("2678400", RETRY_AFTER_MS_MAX),
            ("Sun, 06 Nov 1994 08:50:37 GMT", 60_000),
            ("Sat, 05 Nov 1994 08:49:37 GMT", 0),
            ("Sunday, 06-Nov-94 08:50:37 UTC", 60_000),
            ("Sun, 06 Nov 1994 08:50:37 UTC", 60_000),
            ("Sun, 06 Nov 1994 08:50:37 -0000", 60_000),
            ("Sun, 6 Nov 1994 10:50:37 +0200", 60_000),
            ("06 Nov 1994 03:50:37 EST", 60_000),
            ("Wed, 31 Dec 1969 23:59:59 GMT", 0),
        ] {
            assert_eq!(parse_retry_after(text, NOW), Ok(Millis(ms)), "{text}");
        }
    }

    #[test]
    fn a_malformed_or_distant_retry_time_is_refused() {
        for text in ["", "-1", "+1", "1.5", "30s", "1994-11-06T08:50:37Z", "é"] {
            let why = parse_retry_after(text, NOW).unwrap_err();
            assert!(why.contains("whole seconds"), "{text}: {why}");
        }
        for text in [
            "2678401",
            "99999999999999999999999",
            "Mon, 06 Nov 1995 08:49:37 GMT",
        ] {
            let why = parse_retry_after(text, NOW).unwrap_err();
            assert!(why.contains("31 days"), "{text}: {why}");
        }
    }
}
