//! Scripts in which one publisher offers more than the disks take.

use std::time::Duration;

use super::Condition::{Confirms, ConfirmsWithin, MedianConfirmBelow};
use super::Instruction::{Begin, Do, End, Expect, Use, Wait};
use super::Script;
use crate::environment::volume::VolumeSpeed;
use crate::plan::Fault::Overload;
use crate::plan::operations::Act::{Flood, Publish};
use crate::plan::operations::CLIENT;
use crate::queues::Queue::{Backlog, Work};

const QUIET_MESSAGES: usize = 15;
const QUIET_INTERVAL: Duration = Duration::from_millis(200);
/// The ordinary write window holds 500 ms.
const CONFIRM_TIME_MAX: Duration = Duration::from_millis(250);
/// The disks take 240 messages of the flood while the quiet publisher sends its own. The short window
/// costs up to half of that.
const FLOOD_CONFIRMS_MIN: usize = 100;

/// A quiet publisher does not wait behind the backlog of a flood, and the flood goes on beside it.
fn quiet_beside_flood() -> Script {
    let overload = Overload(VolumeSpeed {
        mb_per_s: 8,
        operation_time: Duration::from_millis(1),
    });
    let mut instructions = vec![Begin(overload.clone()), Do(CLIENT, Flood), Use(Backlog)];
    for _ in 0..QUIET_MESSAGES {
        instructions.extend([Do(CLIENT, Publish(1)), Wait(QUIET_INTERVAL)]);
    }
    instructions.extend([
        Expect(Confirms(QUIET_MESSAGES)),
        Expect(MedianConfirmBelow(CONFIRM_TIME_MAX)),
        End(overload),
        Use(Work),
        Expect(ConfirmsWithin(
            FLOOD_CONFIRMS_MIN,
            QUIET_INTERVAL * QUIET_MESSAGES as u32,
        )),
    ]);
    // A flush would compete for the disks.
    Script::new("quiet-beside-flood", Work, &instructions).with_journal_file_bytes(32 << 20)
}

pub(super) fn all() -> Vec<Script> {
    vec![quiet_beside_flood()]
}
