//! Scripts about changes of a replica group's members.

use std::time::Duration;

use super::Condition::{Behind, Confirms, Failover, Members, Messages};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::Script;
use crate::plan::Fault::{Drain, Kill, LoseDirectory, RemoveMember, Replace};
use crate::plan::operations::Act::Publish;
use crate::plan::operations::{CLIENT, GROUP, LEADER, OTHER};
use crate::queues::Queue::Work;

pub(super) fn all() -> Vec<Script> {
    vec![
        // A member that the majority needs is removed only when the stopped one has returned.
        Script::new(
            "remove-needed-member",
            Work,
            &[
                Begin(Kill(OTHER)),
                Begin(RemoveMember(GROUP, CLIENT)),
                // The leader gives up its first attempt after two seconds.
                Wait(Duration::from_secs(3)),
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                Expect(Members(LEADER, &[1, 2, 3])),
                End(Kill(OTHER)),
                Expect(Members(LEADER, &[1, 3])),
            ],
        ),
        // A drained leader keeps its group until the only other running member may vote.
        Script::new(
            "drain-with-empty-member",
            Work,
            &[
                Begin(LoseDirectory(CLIENT)),
                End(LoseDirectory(CLIENT)),
                Expect(Behind(CLIENT)),
                Begin(Kill(OTHER)),
                // The leader notices that the connection is closed.
                Wait(Duration::from_millis(500)),
                Begin(Drain(LEADER)),
                Expect(Behind(CLIENT)),
                Expect(Failover),
                Do(CLIENT, Publish(1)),
                Expect(Confirms(1)),
            ],
        ),
        // A forgotten node leaves the group, and the node that replaces it gets the messages.
        Script::new(
            "replace-member",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                Begin(Replace(OTHER)),
                End(Replace(OTHER)),
                Expect(Members(LEADER, &[1, 2, 4])),
                Expect(Messages(OTHER, 1)),
            ],
        ),
    ]
}
