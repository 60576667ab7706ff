//! Scripts about workers that fail, and a leader that dies meanwhile. The checks of `checks/failures.rs`,
//! `requeue-count` and `group-order` judge what happens in between.

use std::time::Duration;

use super::Condition::{Confirms, Deaths, Failover, FailuresAtLeast, Messages, Slowed, Suspect};
use super::Instruction::{self, Begin, Do, Expect, ExpectWithin, Outage, StartWorkers, Wait};
use super::Script;
use crate::plan::Fault::Kill;
use crate::plan::operations::Act::Publish;
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Failure::{Crash, Nack, Reject};
use crate::queues::Order::{Any, Groups, SingleActive};
use crate::queues::{Failing, Order, Queue, Trouble};

/// More than the workers can hold in an outage.
const JOBS: usize = 10;
/// More than one worker can hold beside a poison job.
const NEIGHBOURS: usize = 60;
/// More than the workers finish while a poison job uses up the default limit. Alone, it would be no suspect.
const BACKLOG: usize = 1_200;
const FAILOVER: [Instruction; 2] = [Begin(Kill(LEADER)), Expect(Failover)];
const EMPTY: Instruction = Expect(Messages(OTHER, 0));

/// Workers meet a backlog of this many jobs, and have failed twice when `rest` begins.
fn script(name: &'static str, failing: Failing, jobs: usize, rest: &[&[Instruction]]) -> Script {
    let mut instructions = vec![Do(CLIENT, Publish(jobs)), Expect(Confirms(jobs))];
    instructions.extend((failing.trouble == Trouble::Outage).then_some(Outage(true)));
    instructions.extend([StartWorkers, Expect(FailuresAtLeast(2))]);
    instructions.extend(rest.concat());
    Script::new(name, Queue::Failing(failing), &instructions)
}

/// The workers nack everything. Both leaders slow the loop, no job is lost, and all are done within two seconds of
/// the recovery.
fn ridden_out(name: &'static str, order: Order) -> Script {
    let failing = Failing {
        order,
        ..Failing::new(Trouble::Outage, Nack)
    };
    let slowed = [
        ExpectWithin(Duration::from_secs(30), Slowed),
        Wait(Duration::from_secs(2)),
    ];
    let recovery = [
        Outage(false),
        ExpectWithin(Duration::from_secs(2), Messages(OTHER, 0)),
        Expect(Deaths(0)),
    ];
    script(
        name,
        failing,
        JOBS,
        &[&slowed, &FAILOVER, &slowed, &recovery],
    )
}

/// The workers fail on everything in a way that counts, so each job leaves at its limit.
fn exhausting(name: &'static str, failing: Failing) -> Script {
    script(
        name,
        failing,
        JOBS,
        &[&FAILOVER, &[EMPTY, Expect(Deaths(JOBS))]],
    )
}

/// One job fails whenever it runs, and only that one is dead-lettered.
fn poisoned(name: &'static str, failing: Failing, meanwhile: &[Instruction]) -> Script {
    script(
        name,
        failing,
        NEIGHBOURS,
        &[meanwhile, &[EMPTY, Expect(Deaths(1))]],
    )
}

pub(super) fn all() -> Vec<Script> {
    let outage = |failure| Failing::new(Trouble::Outage, failure);
    let limited = |failure| Failing {
        set_limit: Some(2),
        ..outage(failure)
    };
    let poison = Failing::new(Trouble::PoisonJob, Crash);
    let in_order = |order| Failing { order, ..poison };
    let drained = ExpectWithin(Duration::from_secs(30), Messages(OTHER, 0));
    vec![
        ridden_out("outage-with-nacks", Any),
        ridden_out("outage-with-groups", Groups),
        ridden_out("outage-with-single-active", SingleActive),
        exhausting("outage-with-rejects", outage(Reject)),
        exhausting("outage-with-set-limit", limited(Nack)),
        exhausting("outage-with-crashes", limited(Crash)),
        script(
            "poison-job",
            Failing {
                set_limit: None,
                ..poison
            },
            BACKLOG,
            &[&[Expect(Suspect), drained.clone(), Expect(Deaths(1))]],
        ),
        poisoned(
            "poison-job-in-failover",
            poison,
            &[&FAILOVER[..], &[Expect(Suspect)]].concat(),
        ),
        poisoned("poison-job-with-groups", in_order(Groups), &[]),
        poisoned("poison-job-with-single-active", in_order(SingleActive), &[]),
        poisoned(
            "rejected-job",
            Failing::new(Trouble::PoisonJob, Reject),
            &FAILOVER,
        ),
        // A worker that nacks everything uses up no job's limit while the healthy ones are busy.
        script(
            "broken-worker",
            Failing::new(Trouble::BrokenWorker, Nack),
            20,
            &[
                &[Wait(Duration::from_secs(2))],
                &FAILOVER,
                &[drained, Expect(Deaths(0))],
            ],
        ),
    ]
}
