//! Scripts about the clients of a node that the cluster gives up.

use super::Condition::{Closes, Deliveries};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::Script;
use crate::excuse::Excuse;
use crate::history::NOTICE_TIME;
use crate::node::NODE_TIMEOUT;
use crate::plan::Fault::Pause;
use crate::plan::operations::Act::{Consume, Publish};
use crate::plan::operations::{CLIENT, LEADER};
use crate::queues::Queue::AutoDelete;

pub(super) fn all() -> Vec<Script> {
    vec![
        // The queue is deleted as unused, and its consumer is closed only afterwards.
        Script::new(
            "auto-delete-with-paused-consumer",
            AutoDelete,
            &[
                Do(CLIENT, Consume),
                Do(LEADER, Publish(1)),
                Expect(Deliveries(1)),
                Begin(Pause(CLIENT)),
                Wait(NODE_TIMEOUT + 3 * NOTICE_TIME),
                End(Pause(CLIENT)),
                Expect(Closes(1)),
            ],
        )
        .needing(Excuse::LostConsumer),
    ]
}
