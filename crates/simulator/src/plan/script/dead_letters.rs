//! Scripts about the dead letters of a node that has no metadata lease.
//!
//! In a group of one member, an isolated node goes on leading its quorum queues.

use super::Condition::{Arrivals, Confirms, CutOff, Deaths, Deliveries, NotCutOff};
use super::Instruction::{Begin, Do, End, Expect, Use};
use super::{Script, isolation};
use crate::history::Request::{Delete, Purge};
use crate::history::Step::Rejected;
use crate::plan::Fault::Kill;
use crate::plan::operations::Act::{Close, Consume, Declare, Publish, Send, Settle};
use crate::plan::operations::{LEADER, OTHER};
use crate::queues::Queue::{DeadLetters, DefaultDeadLetters, PurgedClassic, Retries};

pub(super) fn all() -> Vec<Script> {
    vec![
        // A dead letter waits for the lease, and so does not enter a target that others have deleted.
        Script::new(
            "dead-letter-to-replaced-target",
            Retries,
            &[
                Do(LEADER, Publish(1)),
                // A reject would wait until the node is cut off, so closes use up the delivery limit.
                Do(LEADER, Consume),
                Expect(Deliveries(1)),
                Do(LEADER, Close),
                Do(LEADER, Consume),
                Expect(Deliveries(2)),
                Do(LEADER, Close),
                Do(LEADER, Consume),
                Expect(Deliveries(3)),
                Do(LEADER, Close),
                Do(LEADER, Consume),
                Expect(Deliveries(4)),
                Begin(isolation(LEADER)),
                Use(DeadLetters),
                Do(OTHER, Send(Delete)),
                Use(Retries),
                Do(LEADER, Close),
                Expect(Deaths(1)),
                // A cut-off node would also hold back the target's confirm until it has a lease.
                Expect(NotCutOff(LEADER)),
                End(isolation(LEADER)),
                Use(DeadLetters),
                Do(OTHER, Declare),
                Do(OTHER, Consume),
                Expect(Deliveries(1)),
            ],
        )
        .with_group_size(1),
        // A purge spares a dead letter that waits for the lease.
        Script::new(
            "purge-before-lease",
            Retries,
            &[
                Do(LEADER, Publish(1)),
                Do(LEADER, Consume),
                Expect(Deliveries(1)),
                Begin(isolation(LEADER)),
                Expect(CutOff(LEADER)),
                Do(LEADER, Settle(Rejected)),
                Expect(Deaths(1)),
                Do(LEADER, Send(Purge)),
                Use(DeadLetters),
                Expect(Arrivals(0)),
                End(isolation(LEADER)),
                Expect(Arrivals(1)),
            ],
        )
        .with_group_size(1),
        // What a cut-off home confirms for a deleted classic queue becomes a dead letter.
        Script::new(
            "publish-to-deleted-classic",
            PurgedClassic,
            &[
                Begin(isolation(LEADER)),
                Do(OTHER, Send(Delete)),
                Expect(CutOff(LEADER)),
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                End(isolation(LEADER)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(1)),
            ],
        ),
        // That also holds if the home crashes before it learns of the deletion.
        Script::new(
            "crash-with-deleted-classic",
            PurgedClassic,
            &[
                Begin(isolation(LEADER)),
                Do(OTHER, Send(Delete)),
                Expect(CutOff(LEADER)),
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                Begin(Kill(LEADER)),
                End(isolation(LEADER)),
                End(Kill(LEADER)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(1)),
            ],
        ),
    ]
}
