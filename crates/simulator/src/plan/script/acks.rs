//! Scripts about deliveries and their settlements during a failover.

use std::time::Duration;

use super::Condition::{Confirms, Deliveries, Failover, Follows, Messages};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::Script;
use crate::excuse::Excuse;
use crate::history::Step::Acked;
use crate::plan::Fault::{Kill, Pause, PowerLoss};
use crate::plan::operations::Act::{Cancel, Close, Consume, Publish, Settle};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::Queue::{Reconnects, Work};

pub(super) fn all() -> Vec<Script> {
    vec![
        // An ack that was sent to a dead leader is replayed to the next one.
        Script::new(
            "ack-to-lost-leader",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                Begin(PowerLoss(LEADER)),
                Do(CLIENT, Settle(Acked)),
                Expect(Follows(CLIENT, LEADER)),
                Expect(Failover),
                Expect(Messages(OTHER, 0)),
            ],
        ),
        // A consumer keeps its delivery in a failover, and can ack it afterwards.
        Script::new(
            "ack-after-failover",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                Begin(Kill(LEADER)),
                Expect(Failover),
                // The next delivery shows that the resync has ended.
                Do(OTHER, Publish(1)),
                Expect(Deliveries(2)),
                Do(CLIENT, Settle(Acked)),
                Expect(Messages(OTHER, 1)),
            ],
        ),
        // A close waits for the next leader to commit the channel's acks, so they outlive their node.
        Script::new(
            "ack-and-close-in-failover",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                // With a consumer, the close would also wait for the leader to cancel it.
                Do(CLIENT, Cancel),
                Begin(PowerLoss(LEADER)),
                Do(CLIENT, Settle(Acked)),
                Expect(Follows(CLIENT, LEADER)),
                Do(CLIENT, Close),
                Begin(Kill(CLIENT)),
                End(PowerLoss(LEADER)),
                End(Kill(CLIENT)),
                Expect(Messages(OTHER, 0)),
            ],
        ),
        // A delivery that waits for a paused node reaches its consumer after another one has acked the message.
        Script::new(
            "delivery-to-paused-node",
            Reconnects,
            &[
                Do(CLIENT, Consume),
                Wait(Duration::from_millis(500)),
                Begin(Pause(CLIENT)),
                Do(LEADER, Publish(1)),
                Expect(Confirms(1)),
                Do(OTHER, Consume),
                Expect(Deliveries(1)),
                Do(OTHER, Settle(Acked)),
                Expect(Messages(LEADER, 0)),
                End(Pause(CLIENT)),
                Expect(Deliveries(2)),
            ],
        )
        .needing(Excuse::DelayedDelivery),
        // The next leader requeues what a closed channel held, without waiting for the silent node.
        Script::new(
            "close-to-lost-leader",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                // The leader logs the delivery as unacknowledged.
                Wait(Duration::from_secs(1)),
                Begin(PowerLoss(LEADER)),
                Expect(Follows(CLIENT, LEADER)),
                Do(CLIENT, Close),
                Expect(Failover),
                Do(OTHER, Consume),
                Expect(Deliveries(2)),
            ],
        ),
    ]
}
