//! Describes a saturated disk, for the list of problems and for the diagnosis of a queue.

use management_api::text::bytes;

pub(super) const NEXT_STEP: &str =
    "give the volume more bandwidth or IOPS, check what else uses it, or publish less";

/// `bytes_per_s` is `None` for a user who may not see the figures of nodes.
pub(super) fn cause(bytes_per_s: Option<u64>) -> String {
    let rate = bytes_per_s.map(|rate| format!(", which takes {}/s", bytes(rate)));
    format!(
        "writes are waiting for the disk{}",
        rate.unwrap_or_default()
    )
}
