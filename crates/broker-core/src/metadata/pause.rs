//! Pauses and resumes the deliveries of queues. A pause may have an end time.

use std::sync::Arc;

use super::event::MetadataEvent;
use super::record::QueueRecord;
use super::{Metadata, MetadataChange};
use crate::ids::QueueId;
use crate::names::{QueueName, VhostName};
use crate::refusal::{Refusal, Result, StreamError};
use crate::settings::QueueKind;

impl Metadata {
    /// Returns a change for each pause whose end time is not after `now_ms`.
    pub fn due_pause_ends(&self, now_ms: u64) -> Vec<MetadataChange> {
        let due = self.pause_ends.iter().filter(|(_, at)| **at <= now_ms);
        due.map(|(&queue, &until_ms)| MetadataChange::EndPause { queue, until_ms })
            .collect()
    }

    /// Returns the id of a queue, if it exists. A stream is refused, because it cannot be paused.
    pub(super) fn queue_to_pause(
        &self,
        vhost: &VhostName,
        queue: &QueueName,
    ) -> Result<Option<QueueId>> {
        let found = self.vhost(vhost)?.queue(queue.as_str());
        if found.is_some_and(|record| record.kind == QueueKind::Stream) {
            return Err(Refusal::stream(StreamError::Action, queue, vhost));
        }
        Ok(found.map(|record| record.id))
    }

    pub(super) fn set_queue_paused(
        &mut self,
        queue: QueueId,
        paused: bool,
        until_ms: Option<u64>,
        events: &mut Vec<MetadataEvent>,
    ) {
        let paused_until_ms = until_ms.filter(|_| paused);
        let Some(current) = self.queues.get(&queue) else {
            return;
        };
        if (current.paused, current.paused_until_ms) == (paused, paused_until_ms) {
            return;
        }
        let record = Arc::new(self.with_queue_settings(QueueRecord {
            paused,
            paused_until_ms,
            ..QueueRecord::clone(current)
        }));
        self.index_pause_end(&record);
        let earlier = self.queues.insert(queue, record.clone());
        self.queues_by_group.put(&record, earlier.as_deref());
        if let Some(vhost) = self.vhosts.get_mut(&record.vhost) {
            vhost.update_queue(record.clone());
        }
        events.push(MetadataEvent::QueueReconfigured {
            record: record.clone(),
        });
        events.push(MetadataEvent::QueuePauseChanged { record });
    }

    pub(super) fn end_pause(
        &mut self,
        queue: QueueId,
        until_ms: u64,
        events: &mut Vec<MetadataEvent>,
    ) {
        if self.pause_ends.get(&queue) == Some(&until_ms) {
            self.set_queue_paused(queue, false, None, events);
        }
    }

    pub(super) fn index_pause_end(&mut self, record: &QueueRecord) {
        match record.paused_until_ms {
            Some(at) => self.pause_ends.insert(record.id, at),
            None => self.pause_ends.remove(&record.id),
        };
    }
}
