//! Saves the dead letters that a deleted queue still has, by way of a file (`dead_letter_files`).
//!
//! `before_deletion` has moved them, unless the queue's node was away, an operator has accepted their loss,
//! or they died during the deletion. The queue's leader saves the rest when it applies the deletion. So does
//! any member that cannot rely on a leader, which can duplicate them.
//!
//! A node that was away has the only copies. As in `unleased`, a crash or a failed write makes it apply the
//! deletion again.

use std::io;

use broker_core::dead_letter::{
    DEFAULT_DEAD_LETTER_QUEUE, DeadLetterCause, DeadLetterRules, DeadLetterWay, DeathReason,
};
use broker_core::queue::{EntryId, RemovalCounts, RemovalReason};
use broker_core::settings::QueueSettings;

use crate::base::offload;
use crate::engine::Engine;
use crate::engine::dead_letter_files::encode_dead_letter_for;
use crate::format::dead_letter_file::DeadLetterWriter;
use crate::queue::observer::QueueEvent;
use crate::queue::{Queue, QueueDriver};

type Pending = (EntryId, DeathReason, DeadLetterWay);

impl Engine {
    /// Saves the pending dead letters before the id `end`. Call it before the queue is removed.
    pub(in crate::engine) fn save_pending_dead_letters(
        &self,
        queue: &Queue,
        settings: &QueueSettings,
        end: Option<EntryId>,
    ) {
        let leads = self.context.leads(queue.driver);
        let relies_on_leader = self
            .cluster()
            .is_some_and(|cluster| cluster.is_up_to_date() && cluster.has_live_leader(queue));
        if !leads && relies_on_leader {
            return;
        }
        let rules = DeadLetterRules::of(settings);
        let pending = queue.pending_dead_letters().into_iter();
        let pending = pending
            .map(|(id, reason)| {
                (
                    id,
                    reason,
                    rules.way(DeadLetterCause::SourceDeleted(reason)),
                )
            })
            .filter(|(id, _, way)| way.is_kept() && end.is_none_or(|end| *id < end));
        let pending: Vec<Pending> = pending.collect();
        if pending.is_empty() {
            return;
        }
        let mut outcomes = Vec::new();
        let written = offload::in_place(offload::MANY_MESSAGES, || {
            (self.dead_letter_files).write(
                &self.context.data_dir,
                &queue.vhost,
                &queue.name,
                0,
                |out| self.write_pending(queue, &pending, out, &mut outcomes),
            )
        });
        self.context.activity.record();
        if let Err(error) = written {
            if matches!(queue.driver, QueueDriver::Logged(_)) && !self.has_lease() {
                return self.context.fail(&format!(
                    "failed to write the dead letters of the deleted queue '{}' in vhost '{}' to \
                     {error}; check the disk and its free space, and start the node again",
                    queue.name, queue.vhost,
                ));
            }
            tracing::error!(vhost = %queue.vhost, queue = %queue.name, %error,
                "failed to write the dead letters of a deleted queue that go to \
                 {DEFAULT_DEAD_LETTER_QUEUE}; they are dropped; check the disk and its free space");
            let dropped = pending
                .iter()
                .map(|(id, ..)| (*id, RemovalReason::DeadLetterDropped));
            outcomes = dropped.collect();
        }
        if !leads {
            return;
        }
        let mut counts = RemovalCounts::default();
        for (id, outcome) in outcomes {
            counts.add(outcome, 1);
            (self.context).observe(queue.id, || QueueEvent::Removed(id, outcome));
        }
        for (outcome, messages) in counts.iter() {
            queue.count_before_deletion(&self.context, outcome, messages);
        }
    }

    fn write_pending(
        &self,
        queue: &Queue,
        pending: &[Pending],
        out: &mut DeadLetterWriter<'_>,
        outcomes: &mut Vec<(EntryId, RemovalReason)>,
    ) -> io::Result<()> {
        let mut encoded = Vec::new();
        for &(id, reason, way) in pending {
            // It may have reached its target meanwhile.
            let Some(loaded) = queue.load_entry(&self.context, id) else {
                continue;
            };
            let Some(blob) = loaded.as_ref().and_then(|loaded| loaded.blob()) else {
                outcomes.push((id, RemovalReason::Unreadable));
                continue;
            };
            encode_dead_letter_for(way, &queue.name, &blob, reason.name(), &mut encoded);
            out.add(&encoded)?;
            outcomes.push((id, RemovalReason::DefaultDeadLetterQueue));
        }
        Ok(())
    }
}
