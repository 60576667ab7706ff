//! Scripts about a write that fails, and that the page cache still has at the next start.

use std::time::Duration;

use super::Condition::{Confirms, WriteFailed};
use super::Instruction::{Begin, Do, End, Expect, Wait};
use super::Script;
use crate::excuse::Excuse;
use crate::plan::Fault::{FailedWrite, PowerLoss};
use crate::plan::operations::Act::Publish;
use crate::plan::operations::LEADER;
use crate::queues::Queue::Classic;

/// Together they fill the journal several times.
const ROUNDS: usize = 10;
const ROUND_MESSAGES: usize = 300;

/// The queue has no other copy. Its node restarts by itself, releases journal files, and loses its cache.
fn with_failed_write(name: &'static str, file: &'static str) -> Script {
    let mut steps = vec![
        Do(LEADER, Publish(1)),
        Expect(Confirms(1)),
        Begin(FailedWrite(LEADER, file)),
    ];
    for _ in 0..ROUNDS {
        steps.extend([
            Do(LEADER, Publish(ROUND_MESSAGES)),
            Wait(Duration::from_secs(3)),
        ]);
    }
    steps.extend([
        Expect(WriteFailed(LEADER)),
        Begin(PowerLoss(LEADER)),
        End(PowerLoss(LEADER)),
    ]);
    Script::new(name, Classic, &steps).needing(Excuse::FailedWrite)
}

pub(super) fn all() -> Vec<Script> {
    vec![
        with_failed_write("failed-write-to-segment", "segments"),
        with_failed_write("failed-write-to-checkpoint", "checkpoints"),
    ]
}
