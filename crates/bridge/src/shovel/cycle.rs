//! Recognises a shovel that would move the messages of a queue back into it for ever.

use super::definition::{DEFAULT_VHOST, Definition, DeleteAfter};
use crate::uri::LinkUri;

pub(super) const ENDLESS: &str = "its source and its destination are the same queue; \
                                  change one of them, or set src-delete-after";

/// Returns whether both ends are certain to be the same queue, and nothing ends the shovel.
pub(super) fn is_endless(definition: &Definition) -> bool {
    let [source, destination] = definition.ends();
    let ends = definition.delete_after != DeleteAfter::Never || definition.lifetime.is_some();
    let has_one_name = source.queue.is_some() && source.queue == destination.queue;
    // An end has no URIs if its URI is a secret.
    let (Some(first), false) = (source.uris.first(), destination.uris.is_empty()) else {
        return false;
    };
    let mut uris = source.uris.iter().chain(&destination.uris);
    !ends && has_one_name && uris.all(|uri| is_same_vhost(first, uri))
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
    fn only_a_shovel_without_an_end_into_its_own_queue_is_endless() {
        for (changes, expected) in [
            (json!({}), true),
            (json!({"dest-uri": "amqp:///%2F"}), true),
            (json!({"src-uri": "amqp://h", "dest-uri": "amqp://h"}), true),
            (json!({"dest-uri": "amqp:///other"}), false),
            (json!({"dest-uri": "amqp://h"}), false),
            (json!({"dest-queue": "other"}), false),
            (json!({"src-delete-after": "queue-length"}), false),
        ] {
            let mut value = json!({
                "src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "q",
            });
            let keys = value.as_object_mut().unwrap();
            keys.extend(changes.as_object().unwrap().clone());
            let value = serde_json::from_value(value).unwrap();
            let definition = Definition::read("s", &value, false).unwrap();
            assert_eq!(is_endless(&definition), expected, "{changes}");
        }
    }
}
