//! What a member knows of a message, and what follows from the knowledge of all members.

use broker_core::metadata::GroupId;
use broker_core::queue::EntryId;
use serde::{Deserialize, Serialize};

use self::Presence::{Absent, Leaving, Live, Removed};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::first_id_after;
use crate::queue::context::QueueContext;
use crate::replication::replica_call::MessageKey;

/// The state of a message on a member that has applied its publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Presence {
    Live,
    /// Its removal is not committed, or the member does not have its queue, or has it as a conversion's copy.
    Leaving,
    /// The member's checkpoint or log has its removal.
    Removed,
    /// The member has neither the message nor a record of its removal.
    Absent,
}

/// Returns the presence of each message on this member. Blocks.
pub(in crate::replication) fn find(
    context: &QueueContext,
    group: GroupId,
    keys: &[MessageKey],
) -> Vec<Presence> {
    keys.chunk_by(|one, other| one.0 == other.0)
        .flat_map(|keys| {
            find_in_queue(context, group, keys).unwrap_or_else(|| vec![Leaving; keys.len()])
        })
        .collect()
}

fn find_in_queue(
    context: &QueueContext,
    group: GroupId,
    keys: &[MessageKey],
) -> Option<Vec<Presence>> {
    // The home of a conversion removes messages from its replica of the copy before that is committed.
    let queue = context.queue(keys.first()?.0);
    let queue = queue.filter(|queue| !queue.is_copy())?;
    let mut found = queue.with_state(|state| {
        let mut found =
            Vec::from_iter(
                keys.iter()
                    .map(|(_, id)| match state.machine.entry(EntryId(*id)) {
                        Some(_) => Live,
                        None if state.checkpoint.is_removed(*id) => Removed,
                        None => Absent,
                    }),
            );
        queue.log_removals(context, state);
        context
            .groups
            .for_each_pending_removal(group, queue.id, |pending| {
                for (first, last) in &pending.ranges {
                    let start = keys.partition_point(|key| key.1 < *first);
                    let count = keys[start..].partition_point(|key| key.1 <= *last);
                    found[start..start + count].fill(Leaving);
                }
            });
        (!state.is_deleted()).then_some(found)
    })??;
    if found.contains(&Absent)
        && let Ok(stored) = context.storage.checkpoints().get(queue.store())
    {
        // Later messages have come from the log since the start, so the log has also removed them.
        let replayed = first_id_after(stored.as_ref().map_or(0, |stored| stored.covered));
        let checkpoint = stored.and_then(|stored| QueueCheckpoint::read(&stored.blob));
        let floor = checkpoint.map_or(0, |checkpoint| checkpoint.floor);
        for (presence, (_, id)) in found.iter_mut().zip(keys) {
            if *presence == Absent && !(floor..replayed).contains(id) {
                *presence = Removed;
            }
        }
    }
    Some(found)
}

/// What a member does about a message in which the members differ.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Another member has to act.
    Wait,
    /// It fetches the message from the member at this position.
    Fetch(usize),
    Remove,
    /// It keeps the message for an operator.
    Keep {
        may_be_lost: bool,
    },
}

pub(super) fn differ(presences: &[Presence]) -> bool {
    presences.contains(&Live)
        && !presences.contains(&Leaving)
        && presences.iter().any(|own| *own != Live)
}

/// Decides for the first of the members that have responded. They have reported `after` when they
/// had applied all that was committed at the time of `before`. Returns `None` if a removal in
/// progress can explain the reports.
pub(super) fn decide(before: &[Presence], after: &[Presence], members: usize) -> Option<Decision> {
    let has_left = |(before, after): (&Presence, &Presence)| *before == Live && *after != Live;
    if !differ(before) || !differ(after) || before.iter().zip(after).any(has_left) {
        return None;
    }
    let is_majority = |kind| after.iter().filter(|own| **own == kind).count() > members / 2;
    Some(
        match (
            after.iter().position(|own| *own == Live)?,
            is_majority(Live),
        ) {
            (0, false) if is_majority(Removed) => Decision::Remove,
            (0, false) => Decision::Keep {
                may_be_lost: after.contains(&Absent),
            },
            (0, true) | (_, false) => Decision::Wait,
            (source, true) => Decision::Fetch(source),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_changes_a_replica_and_a_removal_needs_its_records() {
        let keep = |may_be_lost| Decision::Keep { may_be_lost };
        for (reports, members, decision) in [
            (&[Absent, Live, Live][..], 3, Decision::Fetch(1)),
            (&[Removed, Absent, Live, Live, Live], 5, Decision::Fetch(2)),
            (&[Live, Absent, Live], 3, Decision::Wait),
            (&[Absent, Absent, Live], 3, Decision::Wait),
            (&[Live, Removed, Removed], 3, Decision::Remove),
            (&[Live, Removed, Removed], 5, keep(false)),
            (&[Live, Removed], 2, keep(false)),
            (&[Live, Removed, Absent], 3, keep(true)),
        ] {
            assert_eq!(
                decide(reports, reports, members),
                Some(decision),
                "{reports:?}"
            );
        }
    }

    #[test]
    fn a_removal_in_progress_is_no_difference() {
        for (before, after) in [
            ([Live, Live, Live], [Live, Removed, Removed]),
            ([Live, Live, Removed], [Live, Removed, Removed]),
            ([Live, Live, Removed], [Removed, Removed, Removed]),
            ([Leaving, Live, Live], [Removed, Live, Live]),
            ([Leaving, Live, Live], [Leaving, Live, Live]),
        ] {
            assert_eq!(decide(&before, &after, 3), None, "{before:?} {after:?}");
        }
    }
}
