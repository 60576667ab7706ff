//! Scripts about disks that have no free space.

use std::time::Duration;

use super::Condition::{Confirms, Deliveries, DiskAlarm, Messages};
use super::Instruction::{self, Begin, Do, End, Expect, Wait};
use super::Script;
use crate::excuse::Excuse;
use crate::history::{Request, Step};
use crate::plan::Fault::{FullDisk, SmallDisk, Stop};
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
        // A stop does not wait for space, and the node starts again once it has some.
        Script::new(
            "restart-on-full-disk",
            Work,
            &[
                Do(LEADER, Publish(2)),
                Expect(Messages(OTHER, 2)),
                Begin(FullDisk(OTHER)),
                // These get there before the alarm, and wait for space.
                Do(LEADER, Publish(400)),
                Wait(Duration::from_secs(1)),
                Begin(Stop(OTHER)),
                Wait(Duration::from_secs(20)),
                End(Stop(OTHER)),
                Wait(Duration::from_secs(3)),
                End(FullDisk(OTHER)),
                Expect(Messages(OTHER, 402)),
            ],
        )
        .needing(Excuse::NoSpace),
    ]
}
