//! Selects the queues whose consumers a node is queried for.

use std::sync::Arc;

use broker_core::metadata::{QueueRecord, Vhost};
use serde::{Deserialize, Serialize};

use crate::state::Api;

/// Selects queues by vhost and name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ConsumerFilter {
    /// `None` selects all vhosts.
    pub(crate) vhost: Option<String>,
    /// `None` selects all queues.
    pub(crate) queue: Option<String>,
}

impl ConsumerFilter {
    pub(crate) fn of_queue(record: &QueueRecord) -> Self {
        Self {
            vhost: Some(record.vhost.to_string()),
            queue: Some(record.name.to_string()),
        }
    }

    fn matches(&self, record: &QueueRecord) -> bool {
        let is =
            |wanted: &Option<String>, name: &str| wanted.as_deref().is_none_or(|it| it == name);
        is(&self.vhost, record.vhost.as_str()) && is(&self.queue, record.name.as_str())
    }

    pub(crate) fn records(&self, api: &Api) -> Vec<Arc<QueueRecord>> {
        let metadata = api.broker().metadata();
        let queues = metadata.vhosts().flat_map(Vhost::queues);
        queues
            .filter(|record| self.matches(record))
            .cloned()
            .collect()
    }
}
