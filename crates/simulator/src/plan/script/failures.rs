//! Scripts about workers that fail, and a leader that dies meanwhile. The checks `healthy-job`, `hot-loop`,
//! `group-order` and `retry-order` judge what happens in between.

use std::time::Duration;

use super::Condition::{Confirms, Deaths, Failover, FailuresAtLeast, Messages};
use super::Instruction::{self, Begin, Do, Expect, ExpectWithin, Outage, StartWorkers, Wait};
use super::Script;
use crate::plan::Fault::Kill;
use crate::plan::operations::Act::Publish;
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Failure::{Crash, Nack, Reject};
use crate::queues::{Failing, Order, Queue, Trouble};

/// How long an outage lasts under each leader. With plain counting, jobs would reach the default limit in it.
const OUTAGE_TIME: Instruction = Wait(Duration::from_secs(3));
/// Enough for the waits between all attempts of a poison job, and for those of jobs that a slow worker held.
const SEARCH_TIME: Duration = Duration::from_secs(60);
const FAILOVER: [Instruction; 2] = [Begin(Kill(LEADER)), Expect(Failover)];

/// Workers meet a backlog of this many jobs, and have failed a few times when `rest` begins.
fn script(name: &'static str, failing: Failing, jobs: usize, rest: &[&[Instruction]]) -> Script {
    let mut instructions = vec![Do(CLIENT, Publish(jobs)), Expect(Confirms(jobs))];
    instructions.extend((failing.trouble == Trouble::Outage).then_some(Outage(true)));
    instructions.extend([StartWorkers, Expect(FailuresAtLeast(2))]);
    instructions.extend(rest.concat());
    Script::new(name, Queue::Failing(failing), &instructions)
}

/// All jobs fail under two leaders. Within ten seconds of the recovery, the queue is empty.
fn outage(name: &'static str, failing: Failing, jobs: usize) -> Script {
    let recovery = [OUTAGE_TIME, Outage(false), Expect(Messages(OTHER, 0))];
    script(name, failing, jobs, &[&[OUTAGE_TIME], &FAILOVER, &recovery])
}

pub(super) fn all() -> Vec<Script> {
    let with = |failure| Failing::new(Trouble::Outage, failure);
    let in_order = |order| Failing {
        order,
        ..with(Nack)
    };
    let limited = Failing {
        set_limit: Some(2),
        ..with(Reject)
    };
    vec![
        outage("outage-with-nacks", with(Nack), 30),
        outage("outage-with-rejects", with(Reject), 30),
        outage("outage-with-crashes", with(Crash), 30),
        outage("outage-with-set-limit", limited, 30),
        outage("outage-with-groups", in_order(Order::Groups), 9),
        outage(
            "outage-with-single-active",
            in_order(Order::SingleActive),
            20,
        ),
        // Only the job that kills its worker is dead-lettered, although the next leader must search again.
        script(
            "poison-job",
            Failing::new(Trouble::PoisonJob, Crash),
            60,
            &[
                &[Expect(Deaths(0))],
                &FAILOVER,
                &[
                    ExpectWithin(SEARCH_TIME, Messages(OTHER, 0)),
                    Expect(Deaths(1)),
                ],
            ],
        ),
        // A worker that rejects everything uses up no job's limit while the healthy ones are busy.
        script(
            "broken-worker",
            Failing::new(Trouble::BrokenWorker, Reject),
            20,
            &[
                &[Wait(Duration::from_secs(2))],
                &FAILOVER,
                &[
                    ExpectWithin(SEARCH_TIME, Messages(OTHER, 0)),
                    Expect(Deaths(0)),
                ],
            ],
        ),
    ]
}
