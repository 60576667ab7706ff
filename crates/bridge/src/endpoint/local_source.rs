//! Tells a destination in this broker which local queue a link drains, so that a disk limit does
//! not block a link that only moves messages.

use broker_core::{QueueName, VhostName};

use super::{End, Endpoint};

/// A queue in this broker that a link consumes from.
#[derive(Clone)]
pub(crate) struct LocalSource {
    pub(super) vhost: VhostName,
    pub(super) queue: QueueName,
    /// Whether the link may enlarge the properties of its messages.
    pub(super) adds_properties: bool,
}

impl Endpoint {
    /// Describes a queue of this endpoint as a source. Returns `None` in another broker.
    pub(crate) fn local_source(
        &self,
        queue: &QueueName,
        adds_properties: bool,
    ) -> Option<LocalSource> {
        self.uri.is_local().then(|| LocalSource {
            vhost: self.vhost.clone(),
            queue: queue.clone(),
            adds_properties,
        })
    }

    /// Declares that each publish replaces a message of `source`.
    pub(crate) fn publish_in_place_of(&mut self, source: Option<&LocalSource>) {
        if let (End::Local(end), Some(source)) = (&mut self.end, source) {
            end.publish_in_place_of(source);
        }
    }
}
