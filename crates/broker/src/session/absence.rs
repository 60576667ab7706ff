//! The rule for a request that does not find its queue.
//!
//! An operation succeeds only if it has acted. If its queue is missing, or is gone when the operation
//! reaches it, the result is `QueueNotFound`. That answer, and the `delete-ok` that stands for it, are
//! given only if the name had no queue at some time during the request. A node that was cut off when it
//! looked the name up cannot conclude that: the others may have declared or replaced the queue.

use broker_core::{QueueName, Refusal, VhostName};

use super::node::Node;

impl Node {
    /// Fails unless a request may report this queue as missing. `was_cut_off` is what
    /// [`Node::is_cut_off`] returned before the request looked up the name.
    pub(super) async fn confirm_absence(
        &self,
        vhost: &VhostName,
        queue: &QueueName,
        was_cut_off: bool,
    ) -> Result<(), Refusal> {
        if !was_cut_off {
            return Ok(());
        }
        self.caught_up().await;
        let is_up_to_date = !self.is_cut_off();
        let metadata = self.engine.metadata.read();
        let has_queue = metadata.vhost(vhost)?.queue(queue.as_str()).is_some();
        if is_up_to_date && !has_queue {
            return Ok(());
        }
        let what = format!(
            "queue '{queue}' in vhost '{vhost}' was not changed: this node was cut off from the \
             majority of its cluster, and may not have known the present queue; try again or use \
             another node"
        );
        Err(Refusal::NoMajority { what: what.into() })
    }
}
