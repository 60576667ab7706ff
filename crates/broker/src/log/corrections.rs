//! Stages the corrections of a conversion's copy. Unlike a queue's own removals, they may come from a node
//! that does not lead the group, and their sender waits for the commit.

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::EntryId;

use super::GroupLogs;
use super::completion::Completion;
use crate::format::batch;
use crate::format::delivery_state::DeliveryState;
use crate::resources::write_backlog::WriteBacklog;

/// What has happened in a source to a message that its copy already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Correction {
    Removed,
    Returned(DeliveryState),
}

impl GroupLogs {
    /// Stages corrections, with a barrier in the same batch whose outcome is theirs.
    pub(crate) fn stage_corrections(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        (copy, corrections): (QueueId, &[(EntryId, Correction)]),
        completion: Completion,
    ) {
        self.with_group(group, |group| {
            group.stage_with_barrier(backlog, completion, |batch| {
                let mut removed = Vec::new();
                for (id, correction) in corrections {
                    match correction {
                        Correction::Removed => removed.push(id.0),
                        Correction::Returned(state) => {
                            batch::put_returned(batch, copy.0, id.0, state);
                        }
                    }
                }
                if !removed.is_empty() {
                    batch::put_remove(batch, copy.0, &removed);
                }
            });
        });
    }
}
