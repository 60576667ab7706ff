//! Lets an import restore the queues of a vhost or a user that is over its `max-queues`.
//!
//! Lowering a limit deletes no queue, so an export can have more queues than its own limits allow. The
//! limits are never lifted for the import, so clients stay bound by them throughout, and after a failure.

use std::collections::BTreeSet;

use super::ImportPlanner;
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::metadata::{MAX_QUEUES, MetadataChange};

impl ImportPlanner<'_> {
    /// Exempts each new queue from the limit of its user, and from that of its vhost if the definitions
    /// set it themselves. A limit that only the broker has still refuses the import, as in RabbitMQ.
    pub(super) fn admit_excess_queues(&mut self) {
        if !self.is_of_administrator() {
            return;
        }
        // Limits precede queues in the plan.
        let mut limited = BTreeSet::new();
        for change in &mut self.changes {
            match &*change {
                MetadataChange::SetVhostLimits { vhost, limits }
                    if limits.get(MAX_QUEUES).is_some() =>
                {
                    limited.insert(vhost.clone());
                }
                // The broker creates the default queue itself, and it counts against no limit.
                MetadataChange::DeclareQueue(wanted)
                    if wanted.queue.as_str() != DEFAULT_DEAD_LETTER_QUEUE
                        && (wanted.user.is_some() || limited.contains(&wanted.vhost)) =>
                {
                    *change = MetadataChange::ImportQueue {
                        declaration: wanted.clone(),
                        may_exceed_vhost_limit: limited.contains(&wanted.vhost),
                    };
                }
                _ => {}
            }
        }
    }
}
