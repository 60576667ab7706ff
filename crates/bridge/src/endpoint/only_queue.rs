//! A destination in this broker whose messages enter one queue and keep their route.

use broker_core::QueueName;

use super::{End, Endpoint};
use crate::error::LinkError;

impl Endpoint {
    /// With a `queue`, makes every publish enter only that queue, with its own exchange and routing
    /// key. Only the links of administrators may do this.
    pub(crate) fn publishing_only_to(mut self, queue: Option<&str>) -> Result<Self, LinkError> {
        let Some(queue) = queue else {
            return Ok(self);
        };
        let End::Local(end) = &mut self.end else {
            return Err(LinkError::new(
                "another broker cannot keep the route of a message; use a URI without a host",
            ));
        };
        end.publish_only_to(QueueName::new(queue));
        Ok(self)
    }
}
