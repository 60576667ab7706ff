//! Scripts about a sick minority, which must not stop the healthy nodes and groups.

use std::time::Duration;

use super::Condition::{
    Closes, Confirms, Deliveries, Failover, Follows, JournalWithinCap, Messages, Votes,
};
use super::Instruction::{self, Begin, Do, End, Expect, ExpectWithin, Use, Wait};
use super::{Script, isolation};
use crate::environment::network::LinkFault;
use crate::plan::Fault::{Kill, LoseDirectory, Network, PowerLoss};
use crate::plan::Shape;
use crate::plan::operations::Act::{Consume, Publish};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Queue::{Classic, Replies, Work};

/// Together they are several times the cap of the journal.
const ROUNDS: usize = 10;
const ROUND_MESSAGES: usize = 300;

/// The leader of a group of two loses the other member, and gets a message that it cannot commit. Its
/// classic queue then takes several journals of messages, before `end` follows.
fn beside_waiting_group(name: &'static str, end: &[Instruction]) -> Script {
    let mut steps = vec![
        Do(LEADER, Publish(1)),
        Expect(Confirms(1)),
        Begin(PowerLoss(CLIENT)),
        Do(LEADER, Publish(1)),
        Use(Classic),
    ];
    for round in 1..=ROUNDS {
        steps.extend([
            Do(LEADER, Publish(ROUND_MESSAGES)),
            Expect(Confirms(round * ROUND_MESSAGES)),
        ]);
    }
    steps.extend([Expect(JournalWithinCap(LEADER)), Use(Work)]);
    steps.extend_from_slice(end);
    Script::new(name, Work, &steps).with_group_size(2)
}

/// A node starts while the requester's node is cut off, and so has no session with it.
fn reply_before_first_session() -> Script {
    // A node that refuses connections would count as gone at once.
    let cut = Network(Shape::Split(vec![OTHER]), LinkFault::Drop);
    let steps = [
        Do(OTHER, Consume),
        Wait(Duration::from_millis(500)),
        Begin(Kill(CLIENT)),
        Begin(cut.clone()),
        End(Kill(CLIENT)),
        Expect(Follows(CLIENT, LEADER)),
        // It gets its metadata lease.
        Wait(Duration::from_secs(2)),
        Do(CLIENT, Publish(2)),
        Wait(Duration::from_millis(500)),
        Expect(Confirms(0)),
        End(cut),
        Wait(Duration::from_secs(5)),
        Do(CLIENT, Publish(1)),
        Expect(Deliveries(1)),
    ];
    Script::new("reply-before-first-session", Replies, &steps)
}

/// A round trip to the leader outlasts a metadata lease, but its heartbeats still arrive.
fn leader_too_far_for_leases() -> Script {
    let delay = LinkFault::Delay(Duration::from_millis(460));
    let delay = Network(Shape::Split(vec![LEADER]), delay);
    let steps = [
        Do(CLIENT, Publish(1)),
        Expect(Confirms(1)),
        Begin(delay.clone()),
        Wait(Duration::from_secs(2)),
        Do(CLIENT, Publish(1)),
        ExpectWithin(Duration::from_secs(7), Confirms(2)),
        Expect(Failover),
        End(delay),
    ];
    Script::new("leader-too-far-for-leases", Work, &steps)
}

pub(super) fn all() -> Vec<Script> {
    vec![
        reply_before_first_session(),
        leader_too_far_for_leases(),
        // The waiting message is committed later, and outlasts the next flushes and a crash.
        beside_waiting_group(
            "waiting-group",
            &[
                End(PowerLoss(CLIENT)),
                Expect(Confirms(2)),
                Use(Classic),
                Do(LEADER, Publish(3 * ROUND_MESSAGES)),
                Expect(Confirms((ROUNDS + 3) * ROUND_MESSAGES)),
                Use(Work),
                Begin(PowerLoss(LEADER)),
                End(PowerLoss(LEADER)),
                Wait(Duration::from_secs(5)),
                Expect(Messages(LEADER, 2)),
            ],
        ),
        // After a crash, only a checkpoint has the entries that the node has not applied.
        beside_waiting_group(
            "waiting-group-crash",
            &[
                Begin(Kill(LEADER)),
                End(Kill(LEADER)),
                End(PowerLoss(CLIENT)),
                Wait(Duration::from_secs(5)),
                Expect(Messages(LEADER, 2)),
                Expect(Messages(CLIENT, 2)),
            ],
        ),
        // The metadata leader sees all connections refused, and still has its lease.
        Script::new(
            "briefly-isolated-leader",
            Work,
            &[
                Do(CLIENT, Consume),
                Do(OTHER, Consume),
                Begin(isolation(LEADER)),
                Wait(Duration::from_millis(600)),
                End(isolation(LEADER)),
                Wait(Duration::from_secs(5)),
                Do(CLIENT, Publish(2)),
                Expect(Deliveries(2)),
                Expect(Closes(0)),
            ],
        ),
        // An empty member joins through the three that are healthy.
        Script::new(
            "empty-member-beside-dead-one",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                Begin(Kill(OTHER)),
                Begin(LoseDirectory(CLIENT)),
                End(LoseDirectory(CLIENT)),
                Wait(Duration::from_secs(5)),
                Expect(Messages(CLIENT, 1)),
                Expect(Votes(CLIENT)),
                Do(CLIENT, Publish(1)),
                Expect(Confirms(2)),
            ],
        )
        .with_machines(5),
    ]
}
