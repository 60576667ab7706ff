//! The known defects of the broker that the checks find. This is the only place that excuses one.
//!
//! An entry names an aimed run that must violate a check, so a fix must shorten the list. It also
//! excuses that check in the same operation under the listed faults, and in the listed queues of a
//! random seed. Any other violation fails its run.

use crate::checks::Violation;
use crate::history::Check;
use crate::plan::Plan;
use crate::plan::aimed::AimedFault::{
    self, IsolateReceiver, IsolateSender, LeaderLoss, Lost, PauseReceiver, PauseSender, Reset,
};
use crate::queues::Queue::{
    self, AutoAcked, AutoDelete, Exclusive, Expiring, Fetched, PlainClassic, Purged, PurgedClassic,
    Replies, Retries,
};

const ISOLATION: &[AimedFault] = &[IsolateSender, IsolateReceiver];
const SILENCE: &[AimedFault] = &[IsolateSender, IsolateReceiver, PauseSender, PauseReceiver];
const BROKEN_LINK: &[AimedFault] = &[
    IsolateSender,
    IsolateReceiver,
    PauseSender,
    PauseReceiver,
    Lost,
    Reset,
    LeaderLoss,
];
/// Stands for every stage of a pipeline.
const STAGE: Queue = Queue::Stage(0);

/// The check, the run that shows it, the faults and the queues.
#[rustfmt::skip]
const ALL: &[(Check, &str, &[AimedFault], &[Queue])] = &[
    // `if-empty` is decided before the deletion is logged.
    (Check::DeletedNonempty, "delete-if-empty/PrepareDelete.2-1/pause-sender", SILENCE, &[PurgedClassic]),
    // A new leader applies the purge of a deposed leader as acks.
    (Check::PurgedUnacked, "purge-on-leader/start/isolate-sender", ISOLATION, &[Purged, STAGE]),
    (Check::PurgedUnacked, "purge-blocking/start/isolate-sender", ISOLATION, &[]),
    // A call without a response is repeated, and a deposed leader answers a purge from its old state.
    (Check::RequestOnce, "purge/Response.1-2/reset", BROKEN_LINK, &[Purged, STAGE]),
    (Check::RequestOnce, "purge-classic/Response.1-2/lost", &[Lost, Reset], &[PurgedClassic]),
    (Check::AutoAckLoss, "get-auto-ack/Response.1-2/lost", BROKEN_LINK, &[Fetched]),
    // A home that is cut off confirms messages for a queue that the others have deleted.
    (Check::DeletedConfirm, "delete-classic/start/isolate-receiver", ISOLATION, &[PurgedClassic, STAGE]),
    (Check::DeletedConfirm, "delete-if-empty/ProposeInTerm.2-1/isolate-receiver", ISOLATION, &[]),
    (Check::DeletedConfirm, "delete-if-unused/ProposeInTerm.2-1/isolate-receiver", ISOLATION, &[]),
    (Check::DeletedConfirm, "deliver-exclusive/start/isolate-receiver", ISOLATION, &[Exclusive]),
    // The end of a link between two nodes counts as the end of their clients.
    (Check::DeletedInUse, "deliver-auto-delete/Deliver.1-2/reset", BROKEN_LINK, &[AutoDelete]),
    (Check::DeletedInUse, "deliver-expiring/start/isolate-receiver", SILENCE, &[Expiring]),
    (Check::DeletedInUse, "deliver-exclusive/start/pause-receiver", SILENCE, &[Exclusive]),
    (Check::ExtraCount, "requeue/start/lost", &[Lost], &[Retries]),
    (Check::ExtraCount, "reject/start/lost", &[Lost], &[]),
    // What is on its way between two nodes is not sent again, and its client is not told.
    (Check::PlainLoss, "publish-plain-classic/Publish.2-1/reset", BROKEN_LINK, &[PlainClassic]),
    (Check::AutoAckLoss, "deliver-auto-ack/Deliver.1-2/reset", BROKEN_LINK, &[AutoAcked]),
    (Check::ReplyLoss, "direct-reply/DirectReplyTo.1-2/reset", BROKEN_LINK, &[Replies]),
];

/// Returns the aimed runs that must fail, each with its check.
pub(crate) fn runs() -> impl Iterator<Item = (&'static str, Check)> {
    ALL.iter().map(|(check, run, ..)| (*run, *check))
}

/// Returns whether a known defect explains the violation.
pub(crate) fn covers(plan: &Plan, violation: &Violation) -> bool {
    let queue = violation.queue.map(|queue| {
        if matches!(queue, Queue::Stage(_)) {
            STAGE
        } else {
            queue
        }
    });
    let mut entries = ALL.iter().filter(|(check, ..)| *check == violation.check);
    entries.any(|(_, run, faults, queues)| match &plan.aimed {
        Some(aimed) => {
            run.split('/').next() == Some(aimed.operation.name)
                && aimed
                    .aim
                    .as_ref()
                    .is_some_and(|(_, fault)| faults.contains(fault))
        }
        None => {
            queue.is_some_and(|queue| queues.contains(&queue))
                && plan.machines > 1
                && violation.is_near_fault
        }
    })
}
