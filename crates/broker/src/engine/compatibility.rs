//! Keeps routing keys readable for nodes of release 0.1.0, while a cluster still has one.

use amqp::SHORT_STRING_BYTES_MAX;

use super::Engine;
use crate::format::routing_key;

impl Engine {
    /// The escaped form of a key, if it must be stored in that form. It may be too long to store.
    #[inline]
    pub(crate) fn escaped_key(&self, key: &[u8]) -> Option<String> {
        let is_readable =
            !self.is_clustered() || routing_key::needs_no_escape(key) || self.all_nodes_upgraded();
        (!is_readable).then(|| routing_key::escape(key))
    }

    /// As [`Engine::escaped_key`], cut to fit: for messages that the broker sends and cannot refuse.
    pub(super) fn escaped_own_key(&self, key: &[u8]) -> Option<String> {
        let mut escaped = self.escaped_key(key)?;
        escaped.truncate(escaped.floor_char_boundary(SHORT_STRING_BYTES_MAX));
        Some(escaped)
    }

    /// Whether every node reads the formats of this release.
    pub(super) fn all_nodes_upgraded(&self) -> bool {
        !self.is_clustered() || self.cluster().is_some_and(|cluster| cluster.is_upgraded())
    }
}
