//! Recognises a shovel that would move the messages of its source back into it for ever.

use super::definition::{DEFAULT_VHOST, Definition, DeleteAfter};
use crate::uri::LinkUri;

pub(super) const ENDLESS: &str = "the shovel would feed itself, because it publishes to its own \
                                  source; set another dest-queue, dest-exchange or dest-uri, or \
                                  set src-delete-after";

/// Returns whether the shovel sends each message the way that led to its source, and nothing ends it.
pub(super) fn is_endless(definition: &Definition) -> bool {
    let [source, destination] = definition.ends();
    let ends = definition.delete_after != DeleteAfter::Never || definition.lifetime.is_some();
    let leads_back = match (
        &destination.queue,
        &destination.exchange,
        &destination.exchange_key,
    ) {
        (Some(_), _, _) => source.queue == destination.queue,
        // Each message keeps its exchange and its routing key.
        (None, None, None) => source.queue.is_some() || source.exchange.is_some(),
        (None, Some(exchange), Some(key)) if exchange.is_empty() => {
            source.queue.as_ref() == Some(key)
        }
        (None, exchange, key) => {
            source.exchange.is_some()
                && (exchange.is_none() || *exchange == source.exchange)
                && (key.is_none() || *key == source.exchange_key)
        }
    };
    // An end has no URIs if its URI is a secret.
    let (Some(first), false) = (source.uris.first(), destination.uris.is_empty()) else {
        return false;
    };
    let mut uris = source.uris.iter().chain(&destination.uris);
    !ends && leads_back && uris.all(|uri| is_same_vhost(first, uri))
}

fn is_same_vhost(one: &LinkUri, other: &LinkUri) -> bool {
    if one.is_local() && other.is_local() {
        one.vhost(DEFAULT_VHOST) == other.vhost(DEFAULT_VHOST)
    } else {
        one == other
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_shovel_without_an_end_into_its_own_source_is_endless() {
        for (changes, expected) in [
            (json!({}), true),
            (json!({"dest-uri": "amqp:///%2F"}), true),
            (json!({"src-uri": "amqp://h", "dest-uri": "amqp://h"}), true),
            (json!({"dest-uri": "amqp:///other"}), false),
            (json!({"dest-uri": "amqp://h"}), false),
            (json!({"dest-queue": "other"}), false),
            (json!({"src-delete-after": "queue-length"}), false),
            (json!({"dest-queue": null}), true),
            (json!({"dest-queue": null, "dest-uri": "amqp://h"}), false),
            (json!({"dest-queue": null, "dest-exchange": "x"}), false),
            (json!({"dest-queue": null, "dest-exchange-key": "k"}), false),
            (
                json!({"dest-queue": null, "dest-exchange": "", "dest-exchange-key": "q"}),
                true,
            ),
            (
                json!({"src-queue": null, "src-exchange": "x", "dest-queue": null, "dest-exchange": "x"}),
                true,
            ),
            (
                json!({"src-queue": null, "src-exchange": "x", "dest-queue": null, "dest-exchange": "y"}),
                false,
            ),
            (
                json!({"src-queue": null, "src-exchange": "x", "dest-queue": null, "dest-exchange-key": "k"}),
                false,
            ),
        ] {
            let mut value = json!({
                "src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "q",
            });
            let keys = value.as_object_mut().unwrap();
            keys.extend(changes.as_object().unwrap().clone());
            keys.retain(|_, value| !value.is_null());
            let value = serde_json::from_value(value).unwrap();
            let definition = Definition::read("s", &value, false).unwrap();
            assert_eq!(is_endless(&definition), expected, "{changes}");
        }
    }
}
