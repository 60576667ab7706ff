//! Scripts about the count of a delivery whose consumer's node crashes.

use std::time::Duration;

use super::Condition::{Arrivals, Confirms, Deaths, Deliveries, Failover, Follows, Messages};
use super::Instruction::{self, Begin, Do, End, Expect, Recover, Use, Wait};
use super::Script;
use crate::excuse::Excuse;
use crate::plan::Fault::{Kill, PowerLoss};
use crate::plan::operations::Act::{Consume, Publish, Transfer};
use crate::plan::operations::{CLIENT, LEADER, OTHER};
use crate::queues::{DEFAULT_DELIVERY_LIMIT, Failing, Failure, Queue, Trouble};

/// Long enough for the delivery to be logged.
const TIME_TO_CRASH: Instruction = Wait(Duration::from_millis(600));

/// In a queue without arguments, the message is delivered once more than the default limit, and is then a dead
/// letter. `before` and `after` surround each crash of the consumer's machine, which is [`OTHER`].
fn script(name: &'static str, before: &[Instruction], after: &[Instruction]) -> Script {
    let queue = Queue::Failing(Failing {
        set_limit: None,
        ..Failing::new(Trouble::PoisonJob, Failure::Crash)
    });
    let mut instructions = vec![Do(CLIENT, Publish(1)), Expect(Confirms(1))];
    for attempt in 1..=DEFAULT_DELIVERY_LIMIT as usize + 1 {
        instructions.extend_from_slice(before);
        instructions.extend([
            Do(OTHER, Consume),
            Expect(Deliveries(attempt)),
            TIME_TO_CRASH,
        ]);
        instructions.extend([Expect(Deaths(0)), Begin(Kill(OTHER))]);
        instructions.extend_from_slice(after);
        instructions.extend([End(Kill(OTHER)), Recover]);
    }
    instructions.extend([Expect(Deaths(1)), Expect(Messages(CLIENT, 0))]);
    instructions.extend([Use(Queue::DefaultDeadLetters), Expect(Arrivals(1))]);
    Script::new(name, queue, &instructions)
}

pub(super) fn all() -> Vec<Script> {
    vec![
        script(
            "message-crashes-follower",
            &[Expect(Follows(OTHER, LEADER))],
            &[],
        ),
        script(
            "message-crashes-leader",
            &[Do(CLIENT, Transfer), Expect(Follows(OTHER, OTHER))],
            &[Expect(Failover)],
        ),
        // A leader that a transfer has appointed does not count the delivery that a silent node held.
        Script::new(
            "crash-before-transfer",
            Queue::Work,
            &[
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                TIME_TO_CRASH,
                Begin(PowerLoss(CLIENT)),
                Do(LEADER, Transfer),
                Expect(Follows(OTHER, OTHER)),
                // The resync ends without that node.
                Wait(Duration::from_secs(5)),
                End(PowerLoss(CLIENT)),
                Do(OTHER, Consume),
                Expect(Deliveries(2)),
            ],
        )
        .needing(Excuse::CrashAtTransfer),
    ]
}
