//! Scripts about the time with which a cluster goes on after all of its nodes were stopped.

use std::time::Duration;

use super::Condition::{Confirms, Messages};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::Script;
use crate::plan::Fault::{ClockJump, Kill};
use crate::plan::operations::Act::Publish;
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Queue::LongTtl;

const HOUR_MS: i64 = 3_600_000;
const MACHINES: usize = 5;

pub(super) fn all() -> Vec<Script> {
    // The two wrong clocks are most of those that start, but a minority of all.
    let mut steps = vec![
        Do(LEADER, Publish(2)),
        Expect(Confirms(2)),
        Expect(Messages(CLIENT, 2)),
    ];
    steps.extend((0..MACHINES).map(|machine| Begin(Kill(machine))));
    steps.extend([
        Begin(ClockJump(LEADER, HOUR_MS)),
        Begin(ClockJump(OTHER, HOUR_MS)),
        End(Kill(LEADER)),
        End(Kill(OTHER)),
        End(Kill(CLIENT)),
        Wait(Duration::from_secs(10)),
        Expect(Messages(CLIENT, 2)),
    ]);
    vec![Script::new("minority-starts-with-wrong-clock", LongTtl, &steps).with_machines(MACHINES)]
}
