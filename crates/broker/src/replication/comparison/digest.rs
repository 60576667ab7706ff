//! Lists a group's live messages in pages, and computes their digests.

use std::ops::Range;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::EntryId;
use serde::{Deserialize, Serialize};

use crate::format::ids::first_id_after;
use crate::queue::QueueDriver;
use crate::queue::context::QueueContext;
use crate::replication::replica_call::MessageKey;

pub(super) const ALL_KEYS: Range<MessageKey> = (QueueId(0), 0)..(QueueId(u64::MAX), 0);

/// The most messages of a page, which bounds how long a queue is locked, and the most queues.
const PAGE_SIZE: usize = 4_096;

/// The live messages from some key to before `end`. A stream has none.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) keys: Vec<MessageKey>,
    pub(in crate::replication) end: MessageKey,
}

impl Page {
    /// Reads the first page of a range, with the messages that were published up to `index`.
    pub(in crate::replication) fn read(
        context: &QueueContext,
        group: GroupId,
        index: u64,
        range: Range<MessageKey>,
    ) -> Self {
        let (mut keys, mut end) = (Vec::new(), range.end);
        let is_in_group = |driver| driver == QueueDriver::Replicated(group);
        for (count, queue) in context
            .queues
            .iter_from(range.start.0, is_in_group)
            .enumerate()
        {
            let first = range.start.max((queue.id, 0));
            if count == PAGE_SIZE || first >= end {
                end = end.min(first);
                break;
            }
            let stop = end.min((queue.id, first_id_after(index)));
            queue.with_state(|state| {
                let live = state.machine.live_from(EntryId(first.1));
                let mut live = live
                    .map(|entry| (queue.id, entry.id.0))
                    .take_while(|key| *key < stop);
                keys.extend(live.by_ref().take(PAGE_SIZE - keys.len()));
                end = live.next().unwrap_or(end);
            });
        }
        Self { keys, end }
    }

    pub(in crate::replication) fn digest(&self) -> u64 {
        let words = self.keys.iter().flat_map(|(queue, id)| [queue.0, *id]);
        words.fold(self.keys.len() as u64, |digest, word| {
            let product = (digest ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            product ^ (product >> 32)
        })
    }

    /// Returns the keys that the other page lacks.
    pub(super) fn without(&self, other: &Self) -> impl Iterator<Item = MessageKey> {
        let keys = self.keys.iter().copied();
        keys.filter(|key| other.keys.binary_search(key).is_err())
    }
}
