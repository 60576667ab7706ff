//! Refuses policy files whose reading or planning would take the node over its container's memory limit.
//!
//! The sizes are rounded from the growth of a process's resident memory.

use std::path::Path;

use broker::Broker;
use broker::admin::AnnouncedMemory;
use broker_core::Metadata;
use broker_core::desired_state::DesiredState;
use broker_core::metadata::FileOwner;
use broker_core::object_memory::sizes::PLANNED_OBJECT_BYTES;

/// The rest of the limit is left to the work that is running already.
const USABLE_PERCENT: u64 = 90;
/// What the parser takes for each byte of a file.
const PARSER_BYTES: u64 = 28;
/// The part of [`PLANNED_OBJECT_BYTES`] that stays.
const STORED_OBJECT_BYTES: u64 = 2_000;

/// Reserves the memory for reading the files at this path. They are parsed one at a time.
pub(super) fn reserve_reading(broker: &Broker, path: &Path) -> Result<AnnouncedMemory, String> {
    let sizes = settings::policy_paths(path)
        .into_iter()
        .filter_map(|file| file.metadata().ok());
    let largest = sizes.map(|file| file.len()).max().unwrap_or(0);
    reserve(
        broker,
        "reading the largest policy file",
        largest.saturating_mul(PARSER_BYTES),
    )
}

/// Returns the memory that planning and applying these files takes.
pub(super) fn plan_bytes(state: &DesiredState, metadata: &Metadata) -> u64 {
    let named = state.named_objects().len();
    let stored = metadata.file_objects(FileOwner::Broker).take(named).count();
    named as u64 * PLANNED_OBJECT_BYTES - stored as u64 * STORED_OBJECT_BYTES
}

/// Announces so many more bytes to the broker, if the control group has room for them. It blocks.
pub(super) fn reserve(broker: &Broker, work: &str, bytes: u64) -> Result<AnnouncedMemory, String> {
    let too_little = || {
        let group = platform::group_memory()?;
        let left_bytes =
            (group.limit_bytes / 100 * USABLE_PERCENT).saturating_sub(group.unreclaimable_bytes);
        (left_bytes < bytes).then_some(left_bytes)
    };
    let left_bytes = too_little().and_then(|_| {
        broker::trim_heap();
        too_little()
    });
    let Some(left_bytes) = left_bytes else {
        return Ok(broker.announce_memory(bytes));
    };
    Err(format!(
        "{work} needs about {} MiB of memory, and the container's limit leaves {} MiB; raise that limit, or \
         name fewer objects in the files",
        bytes.div_ceil(1 << 20),
        left_bytes >> 20
    ))
}
