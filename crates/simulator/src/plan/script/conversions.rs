//! Scripts in which a classic queue becomes a quorum queue. [`LEADER`] is its home.

use std::time::Duration;

use broker_core::metadata::ConversionPhase::{Copying, Draining, Failed, Sealed};

use super::Condition::{
    Arrivals, Closes, Confirms, Conversion, CountedAcks, Deliveries, Failover, Follows,
    HasJobOrResult, IsQuorum, Members, Messages,
};
use super::Instruction::{self, Begin, Do, End, Expect, ExpectWithin, Use, Wait};
use super::{Script, isolation};
use crate::environment::network::LinkFault;
use crate::excuse::Excuse;
use crate::history::Step::Acked;
use crate::plan::operations::Act::{
    CancelConversion, Commit, Consume, Convert, Process, ProcessAcrossSeal, Publish, PublishPlain,
    Scrub, Settle, Transfer,
};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::plan::{Alarm, Fault, Machine, Shape};
use crate::queues::Queue::{Converted, ConvertedJobs};

/// It makes the seal last long enough for a script to act in it.
const SLOW_HOME: Fault = Fault::SlowDisk(LEADER, Duration::from_millis(200));
/// It holds a conversion before its first message.
const NO_MEMORY: Fault = Fault::Alarm(LEADER, Alarm::Memory);
const NO_SPACE: Fault = Fault::Alarm(LEADER, Alarm::Disk);
/// Time for a restart or an election, and for another attempt.
pub(super) const RETRY_TIME: Duration = Duration::from_secs(40);

/// Returns a script whose queue has six messages at first.
fn filled(name: &'static str, parts: &[&[Instruction]]) -> Script {
    let mut instructions = vec![Do(CLIENT, Publish(6)), Expect(Confirms(6))];
    instructions.extend(parts.concat());
    Script::new(name, Converted, &instructions)
}

/// On two of the three nodes, this delays every commit.
const fn slow(machine: Machine) -> Fault {
    Fault::SlowDisk(machine, Duration::from_millis(400))
}

/// Returns a script in which a worker on this machine processes a job, and the home is then killed in the seal.
fn with_worker(name: &'static str, worker: Machine, process: &[Instruction]) -> Script {
    // A worker needs its node to keep up with the metadata.
    let second = if worker == LEADER { CLIENT } else { LEADER };
    let start = [
        Do(LEADER, Publish(1)),
        Do(worker, Consume),
        Expect(Deliveries(1)),
        Use(Converted),
        Begin(slow(second)),
        Begin(slow(OTHER)),
        Do(LEADER, Convert),
    ];
    let crash = [
        Use(Converted),
        // The ack reaches the other members.
        Wait(Duration::from_millis(80)),
        Expect(Conversion(LEADER, Some(Sealed))),
        Begin(Fault::Kill(LEADER)),
        End(slow(second)),
        End(slow(OTHER)),
        Expect(Failover),
        End(Fault::Kill(LEADER)),
        ExpectWithin(RETRY_TIME, IsQuorum(OTHER)),
    ];
    Script::new(name, ConvertedJobs, &[&start, process, &crash].concat())
}

/// `job-result` excuses a crash of the worker's node, so this script looks for the result itself.
fn worker_on_crashing_home() -> Script {
    let process = [
        ExpectWithin(RETRY_TIME, Conversion(LEADER, Some(Draining))),
        Use(ConvertedJobs),
        Do(LEADER, ProcessAcrossSeal),
    ];
    let mut script = with_worker("worker-on-home-lost-during-seal", LEADER, &process);
    let outcome = [
        Use(ConvertedJobs),
        // An ack that has survived takes effect.
        Wait(Duration::from_secs(3)),
        Expect(HasJobOrResult(OTHER)),
    ];
    script.instructions.extend(outcome);
    script
}

/// Moves the leadership of the metadata and of the queues' group to `successor`, by draining the two other nodes.
fn hand_over(successor: Machine, third: Machine) -> [Instruction; 8] {
    [
        Begin(Fault::Drain(third)),
        Wait(Duration::from_secs(1)),
        Begin(Fault::Drain(LEADER)),
        Expect(Follows(third, successor)),
        Wait(Duration::from_secs(2)),
        End(Fault::Drain(third)),
        End(Fault::Drain(LEADER)),
        Wait(Duration::from_secs(1)),
    ]
}

/// The home hands two messages back to a node that misses the switch, and restarts before it gets two more.
fn session_ends_before_switch() -> Script {
    let lag = Fault::Network(Shape::Links(vec![(OTHER, CLIENT)]), LinkFault::Drop);
    let steps = [
        Begin(slow(LEADER)),
        Begin(slow(OTHER)),
        Do(CLIENT, Convert),
        ExpectWithin(RETRY_TIME, Conversion(LEADER, Some(Sealed))),
        Expect(Conversion(CLIENT, Some(Sealed))),
        Do(CLIENT, PublishPlain(2)),
        Begin(lag.clone()),
        End(slow(LEADER)),
        End(slow(OTHER)),
        Expect(IsQuorum(LEADER)),
        Wait(Duration::from_millis(100)),
        Begin(Fault::Kill(LEADER)),
        Do(CLIENT, PublishPlain(2)),
        Expect(Conversion(CLIENT, Some(Sealed))),
        End(Fault::Kill(LEADER)),
        Wait(Duration::from_secs(3)),
        End(lag),
        ExpectWithin(RETRY_TIME, IsQuorum(CLIENT)),
        Do(CLIENT, PublishPlain(2)),
        ExpectWithin(RETRY_TIME, Arrivals(6)),
    ];
    let steps = [&hand_over(OTHER, CLIENT)[..], &steps].concat();
    Script::new("session-ends-before-switch", Converted, &steps)
}

/// The leader of the copy's group applies its publishes and its corrections before it knows the copy.
fn ack_before_leader_knows_copy() -> Script {
    // Both directions, or each step would wait for that node's lease. After 3 s the home would relay the links.
    let links = Shape::Links(vec![(CLIENT, OTHER), (OTHER, CLIENT)]);
    let lag = Fault::Network(links, LinkFault::Drop);
    let steps = [
        Do(CLIENT, Transfer),
        Expect(Follows(LEADER, OTHER)),
        Do(LEADER, Publish(6)),
        Expect(Confirms(6)),
        Do(LEADER, Consume),
        Expect(Deliveries(4)),
        Begin(lag.clone()),
        Do(LEADER, Convert),
        Expect(Conversion(LEADER, Some(Draining))),
        Do(LEADER, Settle(Acked)),
        Expect(IsQuorum(LEADER)),
        Expect(Follows(LEADER, OTHER)),
        Expect(Conversion(OTHER, None)),
        End(lag),
        Expect(IsQuorum(OTHER)),
        Expect(Messages(OTHER, 5)),
    ];
    let steps = [&hand_over(CLIENT, OTHER)[..], &steps].concat();
    Script::new("ack-before-leader-knows-copy", Converted, &steps)
}

/// A member compares its replica of the copy while the home's removal is on its way to the leader.
///
/// That member cannot be the home, whose calls to the leader would wait behind the removal. Another one reports only
/// a message that it does not find on a majority. So it reaches only the home and the leader, of five members.
fn comparison_during_correction() -> Script {
    // They stay down for about 3 s, until they are relayed.
    let links = Shape::Links(vec![(LEADER, OTHER), (CLIENT, 3), (CLIENT, 4)]);
    let lag = Fault::Network(links, LinkFault::Drop);
    let steps = [
        Do(LEADER, Transfer),
        Expect(Follows(LEADER, OTHER)),
        Do(LEADER, Consume),
        Expect(Deliveries(4)),
        Do(CLIENT, Convert),
        Expect(Conversion(OTHER, Some(Draining))),
        Do(LEADER, Settle(Acked)),
        Begin(lag.clone()),
        Expect(Conversion(LEADER, Some(Sealed))),
        // The home waits 1 s for the group's leader to apply the seal, and then removes the message.
        Wait(Duration::from_millis(1_200)),
        Do(CLIENT, Scrub),
        Wait(Duration::from_millis(700)),
        Expect(Conversion(LEADER, Some(Sealed))),
        Expect(Follows(CLIENT, OTHER)),
        End(lag),
        ExpectWithin(RETRY_TIME, IsQuorum(CLIENT)),
        Expect(Messages(CLIENT, 5)),
    ];
    filled("comparison-during-correction", &[&steps]).with_machines(5)
}

pub(super) fn all() -> Vec<Script> {
    let led_by_other = [Do(LEADER, Transfer), Expect(Follows(LEADER, OTHER))];
    let consumed = [Do(CLIENT, Consume), Expect(Deliveries(4))];
    let sealed = [
        Begin(SLOW_HOME),
        Do(CLIENT, Convert),
        Expect(Conversion(LEADER, Some(Sealed))),
    ];
    let copying = [
        Begin(NO_MEMORY),
        Do(CLIENT, Convert),
        Expect(Conversion(LEADER, Some(Copying))),
    ];
    let ends_with = |messages| {
        [
            ExpectWithin(RETRY_TIME, IsQuorum(CLIENT)),
            Expect(Messages(CLIENT, messages)),
        ]
    };
    // The commit is answered only after the switch.
    let commit_during_seal = |name, machine| {
        let commits = [
            Do(machine, Commit(2)),
            Expect(IsQuorum(machine)),
            Do(machine, Commit(2)),
            End(SLOW_HOME),
            Expect(Confirms(10)),
            Expect(Closes(0)),
        ];
        filled(name, &[&sealed, &commits, &ends_with(10)])
    };
    vec![
        // The consumer stays, and gets its four deliveries again.
        filled(
            "convert-with-held-deliveries",
            &[
                &consumed,
                &[Do(CLIENT, Convert)],
                &ends_with(6),
                &[
                    Expect(Deliveries(8)),
                    Do(CLIENT, Settle(Acked)),
                    Do(CLIENT, Publish(1)),
                    Expect(Confirms(7)),
                    Expect(Closes(0)),
                ],
            ],
        ),
        filled(
            "ack-after-copy",
            &[
                &led_by_other,
                &consumed,
                &[
                    Do(CLIENT, Convert),
                    Expect(Conversion(LEADER, Some(Draining))),
                    Do(CLIENT, Settle(Acked)),
                ],
                &ends_with(5),
                &[
                    Expect(Messages(OTHER, 5)),
                    Expect(Messages(LEADER, 5)),
                    Expect(IsQuorum(OTHER)),
                    Expect(CountedAcks(OTHER, 0)),
                ],
            ],
        ),
        filled(
            "publish-during-seal",
            &[
                &sealed,
                &[
                    Do(LEADER, Publish(2)),
                    Do(CLIENT, Publish(2)),
                    Expect(IsQuorum(CLIENT)),
                    Do(CLIENT, Publish(2)),
                    End(SLOW_HOME),
                    Expect(Confirms(12)),
                    Expect(Closes(0)),
                ],
                &ends_with(12),
            ],
        ),
        filled(
            "plain-during-seal",
            &[
                &sealed,
                &[
                    Do(LEADER, PublishPlain(2)),
                    Do(CLIENT, PublishPlain(2)),
                    Expect(IsQuorum(CLIENT)),
                    Do(LEADER, PublishPlain(2)),
                    Do(CLIENT, PublishPlain(2)),
                    End(SLOW_HOME),
                ],
                &ends_with(14),
                &[Expect(Closes(0))],
            ],
        ),
        worker_on_crashing_home(),
        with_worker(
            "worker-beside-home-lost-during-seal",
            CLIENT,
            &[
                ExpectWithin(RETRY_TIME, Conversion(LEADER, Some(Sealed))),
                Use(ConvertedJobs),
                Do(CLIENT, Process),
            ],
        ),
        session_ends_before_switch(),
        ack_before_leader_knows_copy(),
        comparison_during_correction(),
        commit_during_seal("commit-on-home-during-seal", LEADER),
        commit_during_seal("commit-during-seal", CLIENT),
        filled(
            "home-lost-during-seal",
            &[
                &sealed,
                &[
                    Begin(Fault::PowerLoss(LEADER)),
                    End(SLOW_HOME),
                    Expect(Failover),
                    End(Fault::PowerLoss(LEADER)),
                ],
                &ends_with(6),
            ],
        ),
        filled(
            "leader-lost-during-seal",
            &[
                &led_by_other,
                &sealed,
                &[
                    Do(CLIENT, Publish(2)),
                    Begin(Fault::PowerLoss(OTHER)),
                    End(SLOW_HOME),
                    ExpectWithin(RETRY_TIME, Confirms(8)),
                ],
                &ends_with(8),
            ],
        ),
        filled(
            "member-emptied-during-seal",
            &[
                &sealed,
                &[
                    Begin(Fault::LoseDirectory(OTHER)),
                    End(SLOW_HOME),
                    End(Fault::LoseDirectory(OTHER)),
                ],
                &ends_with(6),
                &[ExpectWithin(RETRY_TIME, Messages(OTHER, 6))],
            ],
        ),
        filled(
            "home-damaged-before-conversion",
            &[&[
                // Enough for the messages to move from the journal to segments.
                Do(LEADER, Publish(1_500)),
                Expect(Confirms(1_506)),
                Wait(Duration::from_secs(3)),
                Begin(Fault::DamagedSegments(LEADER)),
                Do(CLIENT, Publish(1)),
                Expect(Confirms(1_507)),
            ]],
        )
        .needing(Excuse::DamagedMessage),
        filled(
            "home-emptied-after-switch",
            &[
                &[
                    Do(CLIENT, Convert),
                    Expect(IsQuorum(CLIENT)),
                    Begin(Fault::LoseDirectory(LEADER)),
                    Expect(Failover),
                    End(Fault::LoseDirectory(LEADER)),
                    ExpectWithin(RETRY_TIME, Messages(LEADER, 6)),
                ],
                &ends_with(6),
            ],
        ),
        filled(
            "switch-missed-by-node",
            &[
                &[Begin(isolation(OTHER)), Do(CLIENT, Convert)],
                &ends_with(6),
                &[
                    End(isolation(OTHER)),
                    Expect(IsQuorum(OTHER)),
                    // The node closes its clients once it learns that it was given up.
                    Wait(Duration::from_secs(2)),
                    Do(OTHER, Publish(1)),
                    Expect(Confirms(7)),
                    Expect(Messages(OTHER, 7)),
                ],
            ],
        ),
        filled(
            "home-forgotten-before-conversion",
            &[&[
                // The nodes report where the queue is.
                Wait(Duration::from_secs(1)),
                Begin(Fault::Replace(LEADER)),
                Expect(Failover),
                End(Fault::Replace(LEADER)),
                ExpectWithin(RETRY_TIME, Members(CLIENT, &[2, 3, 4])),
                Do(CLIENT, Publish(1)),
                Expect(Confirms(7)),
            ]],
        )
        .needing(Excuse::ForgottenHome),
        filled(
            "cancel-conversion",
            &[
                &copying,
                &[
                    Do(CLIENT, CancelConversion),
                    End(NO_MEMORY),
                    Expect(Conversion(LEADER, None)),
                    Do(CLIENT, Publish(1)),
                    Expect(Confirms(7)),
                ],
            ],
        ),
        filled(
            "conversion-without-space",
            &[
                &copying,
                &[
                    Begin(NO_SPACE),
                    Expect(Conversion(CLIENT, Some(Failed))),
                    End(NO_SPACE),
                    End(NO_MEMORY),
                    Do(CLIENT, Publish(1)),
                    Expect(Confirms(7)),
                    Do(CLIENT, Convert),
                ],
                &ends_with(7),
            ],
        ),
    ]
}
