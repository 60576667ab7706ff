//! Keeps stored routing keys readable by nodes of release 0.1.0 while the cluster still has one.

use amqp::SHORT_STRING_BYTES_MAX;

use super::Engine;
use crate::format::routing_key;

impl Engine {
    /// Returns the escaped form of a key if it must be stored in that form. The result may be too
    /// long to store.
    #[inline]
    pub(crate) fn escaped_key(&self, key: &[u8]) -> Option<String> {
        let is_readable =
            !self.is_clustered() || routing_key::needs_no_escape(key) || self.all_nodes_upgraded();
        (!is_readable).then(|| routing_key::escape(key))
    }

    /// Like [`Engine::escaped_key`], but truncates the result to fit. Used for messages that the
    /// broker publishes itself and cannot refuse.
    pub(super) fn escaped_key_truncated(&self, key: &[u8]) -> Option<String> {
        let mut escaped = self.escaped_key(key)?;
        escaped.truncate(escaped.floor_char_boundary(SHORT_STRING_BYTES_MAX));
        Some(escaped)
    }

    /// Returns whether every node can read the formats of this release.
    pub(super) fn all_nodes_upgraded(&self) -> bool {
        !self.is_clustered() || self.cluster().is_some_and(|cluster| cluster.is_upgraded())
    }
}
