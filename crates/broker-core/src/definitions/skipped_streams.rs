//! Records the queues that an import has skipped.

use crate::metadata::{Metadata, MetadataChange};
use crate::names::{QueueName, VhostName};
use crate::policy_value::PolicyValue;

/// The global parameter that lists the streams which imports have skipped, for `sluicectl doctor`.
const SKIPPED_STREAMS_PARAMETER: &str = "skipped_streams";

/// The maximum number of streams in the parameter. The report and the log name all of them.
const SKIPPED_STREAMS_MAX: usize = 100;

/// Returns the change that adds streams to `SKIPPED_STREAMS_PARAMETER`, or `None` if there is
/// nothing to add.
pub fn record_skipped_streams(
    metadata: &Metadata,
    streams: &[(VhostName, QueueName)],
) -> Option<MetadataChange> {
    let stored = metadata
        .global_parameters()
        .find(|(name, _)| *name == SKIPPED_STREAMS_PARAMETER);
    let mut listed = match stored {
        Some((_, PolicyValue::List(listed))) => listed.clone(),
        _ => Vec::new(),
    };
    let known = listed.len();
    for (vhost, queue) in streams {
        if listed.len() >= SKIPPED_STREAMS_MAX {
            break;
        }
        let entry = PolicyValue::Map(vec![
            ("name".into(), PolicyValue::text(queue.as_str())),
            ("vhost".into(), PolicyValue::text(vhost.as_str())),
        ]);
        if !listed.contains(&entry) {
            listed.push(entry);
        }
    }
    (listed.len() > known).then(|| MetadataChange::SetGlobalParameter {
        name: SKIPPED_STREAMS_PARAMETER.into(),
        value: PolicyValue::List(listed),
    })
}
