//! Selects the consumers that a node is queried for.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker::admin::ConsumerSnapshot;
use broker_core::VhostName;
use broker_core::metadata::{Metadata, QueueRecord, Vhost};
use serde::{Deserialize, Serialize};

use crate::state::Api;

/// The default selects all consumers. Field names are part of the format between nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ConsumerFilter {
    /// `None` selects all vhosts.
    vhost: Option<String>,
    /// `None` selects all queues.
    queue: Option<String>,
    /// Selects the consumers of the channel with this name, on the node that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    channel: Option<String>,
    /// Selects the consumers with these ids on the queues with these names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    listed: Option<(BTreeSet<u64>, BTreeSet<String>)>,
}

impl ConsumerFilter {
    pub(crate) fn of_vhost(vhost: &str) -> Self {
        Self {
            vhost: Some(vhost.to_owned()),
            ..Self::default()
        }
    }

    pub(crate) fn of_queue(record: &QueueRecord) -> Self {
        Self {
            queue: Some(record.name.to_string()),
            ..Self::of_vhost(record.vhost.as_str())
        }
    }

    pub(crate) fn of_channel(vhost: &str, channel: &str) -> Self {
        Self {
            channel: Some(channel.to_owned()),
            ..Self::of_vhost(vhost)
        }
    }

    pub(crate) fn of_ids(vhost: &str, ids: BTreeSet<u64>, queues: BTreeSet<String>) -> Self {
        Self {
            listed: Some((ids, queues)),
            ..Self::of_vhost(vhost)
        }
    }

    /// Returns what this node knows about the selected consumers.
    pub(crate) fn consumers(&self, api: &Api) -> Vec<ConsumerSnapshot> {
        let broker = api.broker();
        if let Some(name) = &self.channel {
            let channels = broker.channels_named(name).into_iter();
            return channels
                .flat_map(|view| broker.consumers_on(&view))
                .collect();
        }
        let records = self.records(&broker.metadata());
        match &self.listed {
            Some((ids, _)) => broker.selected_consumers(&records, |id| ids.contains(&id)),
            None => broker.consumers_of(&records),
        }
    }

    fn records(&self, metadata: &Metadata) -> Vec<Arc<QueueRecord>> {
        let vhosts: Vec<&Vhost> = match &self.vhost {
            Some(name) => Vec::from_iter(metadata.vhost(&VhostName::new(name.as_str())).ok()),
            None => metadata.vhosts().collect(),
        };
        let mut records: Vec<&Arc<QueueRecord>> = Vec::new();
        for vhost in vhosts {
            match (&self.queue, &self.listed) {
                (Some(name), _) => records.extend(vhost.queue(name)),
                (None, Some((_, names))) => {
                    records.extend(names.iter().filter_map(|name| vhost.queue(name)));
                }
                (None, None) => records.extend(vhost.queues()),
            }
        }
        records.into_iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_of_release_0_6_0_is_read_and_written_unchanged() {
        let sent = r#"{"vhost":"shop","queue":null}"#;
        let read: ConsumerFilter = serde_json::from_str(sent).expect("a filter");
        for filter in [read, ConsumerFilter::of_vhost("shop")] {
            assert_eq!(serde_json::to_string(&filter).expect("JSON"), sent);
        }
    }
}
