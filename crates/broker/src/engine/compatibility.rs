//! Keeps routing keys and queue declarations readable for nodes of release 0.1.0, while a cluster
//! still has one.

use amqp::SHORT_STRING_BYTES_MAX;
use broker_core::arguments::{QUEUE_LEADER_LOCATOR, QUEUE_MASTER_LOCATOR};
use broker_core::metadata::{MetadataChange, QueueDeclaration};

use super::Node;
use crate::format::routing_key;

impl Node {
    /// The escaped form of a key, if it must be stored in that form. It may be too long to store.
    #[inline]
    pub(crate) fn escaped_key(&self, key: &[u8]) -> Option<String> {
        let is_readable =
            self.replication.is_none() || routing_key::needs_no_escape(key) || self.is_upgraded();
        (!is_readable).then(|| routing_key::escape(key))
    }

    /// As [`Node::escaped_key`], cut to fit: for messages that the broker sends and cannot refuse.
    pub(crate) fn escaped_own_key(&self, key: &[u8]) -> Option<String> {
        let mut escaped = self.escaped_key(key)?;
        escaped.truncate(escaped.floor_char_boundary(SHORT_STRING_BYTES_MAX));
        Some(escaped)
    }

    /// The declaration of a new queue with `x-queue-master-locator` under its newer name, if some
    /// node knows only that one.
    pub(crate) fn with_renamed_locator(&self, change: &MetadataChange) -> Option<MetadataChange> {
        let MetadataChange::DeclareQueue(wanted) = change else {
            return None;
        };
        let locator = wanted.arguments.get(QUEUE_MASTER_LOCATOR)?;
        if self.is_upgraded() {
            return None;
        }
        let metadata = self.metadata.read();
        let vhost = metadata.vhost(&wanted.vhost).ok()?;
        if vhost.queue(wanted.queue.as_str()).is_some() || metadata.check(change).is_err() {
            return None;
        }
        let mut arguments = wanted.arguments.clone();
        arguments.remove(QUEUE_MASTER_LOCATOR);
        if !arguments.contains_key(QUEUE_LEADER_LOCATOR) {
            arguments.insert(QUEUE_LEADER_LOCATOR, locator.clone());
        }
        Some(MetadataChange::DeclareQueue(QueueDeclaration {
            arguments,
            ..wanted.clone()
        }))
    }
}
