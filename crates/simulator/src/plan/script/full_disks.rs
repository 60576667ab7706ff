//! Scripts in which a backlog is removed from disks that have no free space.

use std::time::Duration;

use super::Condition::{Confirms, Deliveries, DiskAlarm, Messages};
use super::Instruction::{self, Begin, Do, Expect, Wait};
use super::Script;
use crate::history::{Request, Step};
use crate::plan::Fault::SmallDisk;
use crate::plan::operations::Act::{Consume, Publish, PublishLarge, Send, Settle};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Queue::Work;

/// Returns a script that stores three large messages, fills every disk, and expects that `way_out` ends
/// the alarms.
fn on_full_disks(name: &'static str, way_out: &[Instruction]) -> Script {
    let each = |instruction: fn(_) -> Instruction| [LEADER, CLIENT, OTHER].map(instruction);
    let instructions = [
        // The wait lets the messages move from the journal to segments.
        &[
            Do(LEADER, PublishLarge),
            Expect(Confirms(3)),
            Wait(Duration::from_secs(3)),
        ][..],
        &each(|machine| Begin(SmallDisk(machine, 0))),
        &each(|machine| Expect(DiskAlarm(machine, true))),
        way_out,
        &each(|machine| Expect(Messages(machine, 0))),
        &each(|machine| Expect(DiskAlarm(machine, false))),
        &[Do(CLIENT, Publish(1)), Expect(Confirms(4))],
    ];
    Script::new(name, Work, &instructions.concat())
}

pub(super) fn all() -> Vec<Script> {
    let ack = || Do(LEADER, Settle(Step::Acked));
    vec![
        on_full_disks("purge-on-full-disks", &[Do(CLIENT, Send(Request::Purge))]),
        on_full_disks(
            "acks-on-full-disks",
            &[
                Do(LEADER, Consume),
                Expect(Deliveries(3)),
                ack(),
                ack(),
                ack(),
            ],
        ),
    ]
}
