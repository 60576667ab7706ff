//! Scripts about a leader that is cut off briefly, and returns before an election.

use std::time::Duration;

use super::Condition::{Closes, Deliveries, Messages};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::{Script, isolation};
use crate::environment::network::LinkFault;
use crate::history::Step::Acked;
use crate::plan::operations::Act::{Consume, Publish, Settle};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::plan::{Fault, Shape};
use crate::queues::Queue::Work;

pub(super) fn all() -> Vec<Script> {
    let own_link = Fault::Network(Shape::Links(vec![(LEADER, CLIENT)]), LinkFault::Refuse);
    vec![
        // The leader learns that the holder's node has ended their session before it can reach that node.
        Script::new(
            "leader-returns-before-its-link",
            Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                Do(LEADER, Consume),
                Begin(isolation(LEADER)),
                Begin(own_link.clone()),
                Wait(Duration::from_millis(600)),
                End(isolation(LEADER)),
                Wait(Duration::from_millis(400)),
                End(own_link),
                Wait(Duration::from_secs(5)),
                Expect(Deliveries(1)),
                Do(CLIENT, Settle(Acked)),
                Expect(Messages(OTHER, 0)),
                Expect(Closes(0)),
            ],
        ),
    ]
}
