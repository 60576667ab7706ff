//! The delivery watermarks of releases up to 0.4.0, which have no intents. A watermark is a log index,
//! and only ever rises. They are only read.

use broker_core::queue::{EntryId, QueueMachine};

use crate::format::delivery_intent::LAST_ID;
use crate::format::ids::{first_id_after, index_of};
use crate::format::message_ref::MessageRef;
use crate::queue::QueueDriver;

/// How many log entries a leader of those releases delivers beyond the first message after its watermark.
const MARGIN_ENTRIES: u64 = 32;

/// Returns the last id that may have been delivered under a watermark.
pub(super) fn last_covered(
    index: u64,
    driver: QueueDriver,
    machine: &QueueMachine<MessageRef>,
) -> EntryId {
    // An unreplicated queue waits only for its first watermark.
    if !driver.is_replicated() {
        return LAST_ID;
    }
    let next = machine.first_live_from(EntryId(first_id_after(index)));
    let reach = next.map_or(index, |next| index_of(next) + MARGIN_ENTRIES);
    EntryId(first_id_after(reach) - 1)
}
