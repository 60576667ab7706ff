//! Recognises the messages that a source delivers again.

use amqp::{Properties, PropertiesBuilder};

use crate::message::Message;

/// Quorum queues add these to redeliveries.
const COUNT_HEADERS: [&str; 2] = ["x-delivery-count", "x-acquired-count"];
/// Links add these, with values that can differ between two deliveries of one message.
const LINK_HEADERS: [&str; 3] = ["x-received-from", "x-shovelled", "x-shovelled-timestamp"];

/// Returns whether it is a redelivery from a queue that counts them, and so may have a limit.
pub(crate) fn is_counted(message: &Message) -> bool {
    let properties = Properties::trusted(&message.properties);
    message.redelivered
        && COUNT_HEADERS
            .into_iter()
            .any(|name| properties.header(name).is_some())
}

/// Returns how many returns of the message its queue has counted towards the delivery limit.
pub(crate) fn delivery_count(message: &Message) -> u64 {
    if !message.redelivered {
        return 0;
    }
    let count = || {
        Properties::trusted(&message.properties)
            .header(COUNT_HEADERS[0])?
            .as_i64()
    };
    u64::try_from(count().unwrap_or(0)).unwrap_or(0)
}

/// A copy of the oldest message that a link has returned to its source. The link finds out with it
/// when the destination accepts messages again.
#[derive(Clone)]
pub(crate) struct Probe {
    /// The message as the link publishes it.
    pub(crate) message: Message,
    pub(crate) is_accepted: bool,
}

impl Probe {
    /// Returns whether publishing `other` would repeat this message.
    pub(crate) fn is_copy_of(&self, other: &Message) -> bool {
        let own = &self.message;
        other.redelivered
            && own.exchange == other.exchange
            && own.routing_key == other.routing_key
            && own.body == other.body
            && constant_properties(own).is_some_and(|own| Some(own) == constant_properties(other))
    }
}

fn constant_properties(message: &Message) -> Option<Vec<u8>> {
    let builder = PropertiesBuilder::from(Properties::trusted(&message.properties));
    let edited = builder.edit_headers(|headers| {
        for name in COUNT_HEADERS.into_iter().chain(LINK_HEADERS) {
            headers.remove(name);
        }
    });
    Some(edited.ok()?.build())
}

#[cfg(test)]
mod tests {
    use amqp::Table;

    use super::*;
    use crate::message::NameCache;

    fn message(redelivered: bool, headers: &[(&'static str, i64)]) -> Message {
        let headers: Table = headers.iter().copied().collect();
        Message {
            properties: PropertiesBuilder::new().headers(&headers).build(),
            ..NameCache::default().message(b"", b"q", redelivered)
        }
    }

    #[test]
    fn a_header_of_the_publisher_is_no_count() {
        assert!(is_counted(&message(true, &[("x-delivery-count", 1)])));
        assert!(!is_counted(&message(false, &[("x-delivery-count", 1)])));
        assert!(!is_counted(&message(true, &[])));
    }

    #[test]
    fn a_probe_matches_only_a_redelivery_with_the_same_headers() {
        let probe = Probe {
            message: message(false, &[("id", 1)]),
            is_accepted: true,
        };
        assert!(probe.is_copy_of(&message(true, &[("id", 1), ("x-delivery-count", 2)])));
        assert!(!probe.is_copy_of(&message(true, &[("id", 2), ("x-delivery-count", 2)])));
        assert!(!probe.is_copy_of(&message(false, &[("id", 1)])));
    }
}
