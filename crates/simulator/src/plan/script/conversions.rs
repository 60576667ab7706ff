//! Scripts in which a classic queue becomes a quorum queue. [`LEADER`] is its home.

use std::time::Duration;

use broker_core::metadata::ConversionPhase::{Copying, Draining, Failed, Sealed};

use super::Condition::{
    Closes, Confirms, Conversion, CountedAcks, Deliveries, Failover, Follows, IsQuorum, Messages,
};
use super::Instruction::{self, Begin, Do, End, Expect, ExpectWithin, Wait};
use super::{Script, isolation};
use crate::history::Step::Acked;
use crate::plan::operations::Act::{
    CancelConversion, Commit, Consume, Convert, Publish, PublishPlain, Settle, Transfer,
};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::plan::{Alarm, Fault};
use crate::queues::Queue::Converted;

/// It makes the seal last long enough for a script to act in it.
const SLOW_HOME: Fault = Fault::SlowDisk(LEADER, Duration::from_millis(200));
/// It holds a conversion before its first message.
const NO_MEMORY: Fault = Fault::Alarm(LEADER, Alarm::Memory);
const NO_SPACE: Fault = Fault::Alarm(LEADER, Alarm::Disk);
/// Time for a restart or an election, and for another attempt.
const RETRY_TIME: Duration = Duration::from_secs(40);

/// Returns a script whose queue has six messages at first.
fn filled(name: &'static str, parts: &[&[Instruction]]) -> Script {
    let mut instructions = vec![Do(CLIENT, Publish(6)), Expect(Confirms(6))];
    instructions.extend(parts.concat());
    Script::new(name, Converted, &instructions)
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
