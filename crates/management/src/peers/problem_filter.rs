//! Selects the problems that a request asks for and its user may see.

use broker_core::metadata::Metadata;
use serde::{Deserialize, Serialize};

use crate::access::Caller;
use crate::findings::{Condition, Kind};

/// Every node applies the filter to its own problems, so that only the selected ones are sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProblemFilter {
    pub(crate) caller: Caller,
    /// Leaves out the queues of other vhosts.
    pub(crate) vhost: Option<String>,
    /// Leaves out everything except the queues of this name.
    pub(crate) queue: Option<String>,
}

impl ProblemFilter {
    pub(crate) fn matches(&self, metadata: &Metadata, condition: &Condition) -> bool {
        let Condition::Queue(record, _) = condition else {
            // The other kinds affect every user, and health checks show them to every user too.
            let needs_monitor = matches!(
                condition.kind(),
                Kind::CertificateExpiring | Kind::ReloadFailed
            );
            return self.queue.is_none() && (!needs_monitor || self.caller.is_monitor());
        };
        let is = |wanted: &Option<String>, name: &str| {
            wanted.as_deref().is_none_or(|wanted| wanted == name)
        };
        is(&self.vhost, record.vhost.as_str())
            && is(&self.queue, record.name.as_str())
            && self.caller.can_see_vhost(metadata, &record.vhost)
            // The queue may have been deleted since the check.
            && metadata.queue_by_id(record.id).is_some()
    }
}
