//! The field `revision` of a logged metadata change, which tells a change that an earlier release has
//! refused from an equal one that a later release has accepted.

use broker_core::Refusal;
use broker_core::metadata::{Metadata, MetadataChange};
use serde::Deserialize;

#[derive(Deserialize)]
struct LoggedRevision {
    revision: u32,
}

/// Refuses a change, logged as `json`, that the release which logged it has refused.
pub(crate) fn check(
    metadata: &Metadata,
    change: &MetadataChange,
    json: &[u8],
) -> Result<(), Refusal> {
    metadata.judge_logged(change, || {
        serde_json::from_slice::<LoggedRevision>(json).map_or(0, |logged| logged.revision)
    })
}
