//! The field `revision` of a logged metadata change, which tells a change that an earlier release has
//! refused from an equal one that a later release has accepted.

use broker_core::Refusal;
use broker_core::metadata::{Metadata, MetadataChange};
use serde::Deserialize;

#[derive(Deserialize)]
struct LoggedRevision {
    revision: u32,
}

/// Returns the revision to log with a change. Nodes of release 0.5.0 ask for it beyond the floor too, so
/// it is logged until `is_upgraded` says that there is none.
pub(crate) fn for_change(
    change: &MetadataChange,
    is_upgraded: impl FnOnce() -> bool,
) -> Option<u32> {
    change.revision_to_log().filter(|_| !is_upgraded())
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
