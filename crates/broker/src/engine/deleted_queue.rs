//! Saves the messages that a deletion must not drop, by way of a file (`dead_letter_files`).
//!
//! - *Pending dead letters.* `dead_letter::before_deletion` has moved them, unless the queue's node was away, an
//!   operator has accepted their loss, or they died during the deletion. The queue's leader saves the rest. So
//!   does any member that cannot rely on a leader, which can duplicate them.
//! - *Unleased messages* (`unleased`), including unacknowledged ones, which could no longer be requeued.
//!
//! The file is synced before the queue's store is dropped, and before a checkpoint can include the
//! deletion. After a crash, either the file exists or the deletion is applied again.

use broker_core::dead_letter::{
    DEFAULT_DEAD_LETTER_QUEUE, DeadLetterCause, DeadLetterRules, DeadLetterWay, GiveUpReason,
};
use broker_core::metadata::{Metadata, MetadataEvent, QueueDeleteReason, QueueId};
use broker_core::queue::{EntryId, RemovalCounts, RemovalReason};
use broker_core::settings::QueueSettings;

use super::Engine;
use super::dead_letter_files::{FileContent, SaveOutcome, encode_dead_letter};
use crate::base::error::OpenError;
use crate::metadata::MetadataStore;
use crate::queue::Queue;
use crate::queue::observer::QueueEvent;

impl Engine {
    /// Saves the messages of the queues that a change has deleted. Call it before they are removed.
    pub(super) fn save_deleted_by_change(&self, events: &[MetadataEvent]) {
        for event in events {
            if let MetadataEvent::QueueDeleted { record, why } = event
                && *why != QueueDeleteReason::VhostDeleted
                && let Some(queue) = self.context.queue(record.id)
            {
                self.save_pending_dead_letters(&queue, &record.settings);
                self.save_unleased(&queue);
            }
        }
    }

    /// Saves the messages of the queues that a snapshot of the metadata lacks. Call it before the
    /// snapshot is stored. A snapshot does not say why a queue was deleted.
    pub(crate) fn save_deleted_by_snapshot(&self, blob: &[u8]) -> Result<(), OpenError> {
        if !self.unleased.is_marked() && self.context.dead_letter_room.backlogs().is_empty() {
            return Ok(());
        }
        let snapshot = MetadataStore::new(Metadata::default(), None);
        snapshot.restore(blob)?;
        let metadata = snapshot.read();
        for queue in self.context.queues.iter() {
            let remains = metadata.queue_by_id(queue.id).is_some()
                || metadata.converted_id(queue.id).is_some();
            if !remains && metadata.vhost(&queue.vhost).is_ok() && !queue.is_delay_store() {
                self.save_pending_dead_letters(&queue, &self.settings_of(&queue));
                self.save_unleased(&queue);
            }
        }
        if let Some(why) = self.context.failure.reason() {
            return Err(OpenError::Failed(why.clone()));
        }
        Ok(())
    }

    /// Returns whether a queue must stay, because a failure may have kept its messages from being
    /// saved. The next start applies its deletion again.
    pub(super) fn may_have_unsaved_messages(&self, id: QueueId) -> bool {
        self.context.failure.has_failed()
            && self.context.queue(id).is_some_and(|queue| {
                self.unleased.first_id(&queue).is_some() || queue.leads_dead_letters(&self.context)
            })
    }

    /// Leaves out the unleased ones.
    fn save_pending_dead_letters(&self, queue: &Queue, settings: &QueueSettings) {
        let relies_on_leader = self
            .cluster()
            .is_some_and(|cluster| cluster.is_up_to_date() && cluster.has_live_leader(queue));
        if !self.context.leads(queue.driver) && relies_on_leader {
            return;
        }
        let (rules, end) = (DeadLetterRules::of(settings), self.unleased.first_id(queue));
        let pending = queue.pending_dead_letters();
        let letters = pending.iter().filter_map(|&(id, reason)| {
            let way = rules.way(DeadLetterCause::SourceDeleted(reason));
            (way.is_kept() && end.is_none_or(|end| id < end)).then_some((id, reason.name(), way))
        });
        if letters.clone().next().is_some() {
            self.save_and_count(FileContent::AfterDeletion, queue, letters);
        }
    }

    fn save_unleased(&self, queue: &Queue) {
        let Some(first) = self.unleased.first_id(queue) else {
            return;
        };
        // A publish that is still on its way would be in neither the queue nor the file.
        self.tombstones.add(queue.id);
        let Some((last, messages)) = queue.refuse_publishes(first) else {
            return;
        };
        if !self.uses_default_queue_for_given_up(queue) {
            queue.count_before_deletion(&self.context, RemovalReason::DeadLetterDropped, messages);
            tracing::warn!(vhost = %queue.vhost, queue = %queue.name, messages,
                "dropped messages that this node accepted while it was cut off: their queue was \
                 deleted meanwhile; enable quorum.default_dead_letter_queue to keep such messages");
            return;
        }
        let next = |id: &EntryId| queue.first_id_from(EntryId(id.0 + 1));
        let letters = std::iter::successors(queue.first_id_from(first), next)
            .take_while(|id| *id <= last)
            .map(|id| (id, GiveUpReason::QueueDeleted.name(), DeadLetterWay::Keep));
        if let Some(counts) = self.save_and_count(FileContent::Unleased, queue, letters) {
            let messages = counts.get(RemovalReason::DefaultDeadLetterQueue);
            let dropped = counts.total() - messages;
            tracing::warn!(vhost = %queue.vhost, queue = %queue.name, messages, dropped,
                "a queue was deleted while this node was cut off; the messages that it accepted \
                 meanwhile go to {DEFAULT_DEAD_LETTER_QUEUE}; inspect or redrive them there");
        }
    }

    /// Saves messages, each with the name of its reason and its way. Returns what has become of them,
    /// unless they stay or this node does not lead the queue.
    ///
    /// It takes the queue's lock for one message at a time, so that no other thread waits for long.
    fn save_and_count(
        &self,
        content: FileContent,
        queue: &Queue,
        letters: impl Iterator<Item = (EntryId, &'static str, DeadLetterWay)> + Clone,
    ) -> Option<RemovalCounts> {
        let leads = self.context.leads(queue.driver);
        let mut outcomes = Outcomes::default();
        let blobs = letters.clone().filter_map(|(id, reason, way)| {
            // It may have left the queue meanwhile.
            let loaded = queue.load_entry(&self.context, id)?;
            let Some(blob) = loaded.as_ref().and_then(|loaded| loaded.blob()) else {
                outcomes.add(self, id, RemovalReason::Unreadable);
                return None;
            };
            outcomes.add(self, id, RemovalReason::DefaultDeadLetterQueue);
            Some(Ok(encode_dead_letter(way, &queue.name, &blob, reason)))
        });
        let saved = self.save_dead_letters(content, queue, blobs);
        if saved == SaveOutcome::Retained || !leads {
            return None;
        }
        if saved == SaveOutcome::Dropped {
            outcomes = Outcomes::default();
            letters.for_each(|(id, ..)| outcomes.add(self, id, RemovalReason::DeadLetterDropped));
        }
        for (id, reason) in outcomes.observed {
            (self.context).observe(queue.id, || QueueEvent::Removed(id, reason));
        }
        for (reason, messages) in outcomes.counts.iter() {
            queue.count_before_deletion(&self.context, reason, messages);
        }
        Some(outcomes.counts)
    }
}

/// What becomes of the messages of a file. It is reported only once the write has ended.
#[derive(Default)]
struct Outcomes {
    counts: RemovalCounts,
    /// Empty unless there is an observer.
    observed: Vec<(EntryId, RemovalReason)>,
}

impl Outcomes {
    fn add(&mut self, engine: &Engine, id: EntryId, reason: RemovalReason) {
        self.counts.add(reason, 1);
        if engine.context.is_observed() {
            self.observed.push((id, reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use amqp::Properties;

    use super::*;
    use crate::base::data_dir::DataDir;
    use crate::engine::route::Route;
    use crate::engine::testing;
    use crate::engine::transient::TransientBatch;
    use crate::format::batch::{Blob, EntryMeta, NewMessage};
    use crate::format::dead_letter_file::{self, DeadLetterReader};
    use crate::log::completion::Completion;

    fn add_queue(engine: &Engine) -> Arc<Queue> {
        engine.add_declared_queue(engine.new_queue(&testing::transient_queue()))
    }

    fn publish(engine: &Engine, queue: &Arc<Queue>, body: &[u8]) {
        let message = NewMessage {
            body,
            ..NewMessage::EMPTY
        };
        let route = Arc::new(Route::of(std::iter::once(queue.clone())));
        let (meta, mut turn) = (EntryMeta::default(), TransientBatch::default());
        route.admit_internal(engine, &message);
        route.send(engine, &meta, &message, &mut turn, || Completion::Ignored);
        turn.flush(engine);
    }

    fn delete(engine: &Engine, queue: &Queue, why: QueueDeleteReason) {
        let (record, queue) = (Arc::new(testing::transient_queue()), queue.id);
        let events = [MetadataEvent::QueueDeleted { record, why }];
        engine.save_deleted_by_change(&events);
        engine.remove_queue(queue);
    }

    fn saved_blobs(dir: &DataDir) -> Vec<Vec<u8>> {
        let mut blobs = Vec::new();
        for name in dir.names().unwrap() {
            if dead_letter_file::is_name(&name) {
                let mut reader = DeadLetterReader::new(dir.open(&name).unwrap()).unwrap();
                blobs.extend(std::iter::from_fn(|| reader.next_blob().unwrap()));
            }
        }
        blobs
    }

    #[test]
    fn a_deletion_saves_only_the_messages_after_the_mark() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        let queue = add_queue(&engine);
        publish(&engine, &queue, b"leased");
        engine.mark_unleased(0);
        publish(&engine, &queue, b"unleased");
        delete(&engine, &queue, QueueDeleteReason::Restarted);

        let blobs = saved_blobs(&engine.context.data_dir);
        assert_eq!(blobs.len(), 1);
        let blob = Blob::parse(&blobs[0]).unwrap();
        assert_eq!(blob.body, b"unleased");
        let headers = Properties::trusted(blob.properties).headers();
        let headers = headers.unwrap().unwrap();
        let text = |name: &str| headers.get(name).and_then(|value| value.as_str());
        assert_eq!(text("x-last-death-queue"), Some("q"));
        assert_eq!(text("x-last-death-reason"), Some("queue_deleted"));
        let totals = engine.context.stats.removals.totals();
        assert_eq!(totals.get(RemovalReason::DefaultDeadLetterQueue), 1);
        assert_eq!(totals.get(RemovalReason::QueueDeleted), 1);
        assert!(engine.dead_letter_files.take_announcement());
        assert!(engine.tombstones.contains(queue.id));
    }

    #[test]
    fn nothing_is_saved_once_the_mark_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        let queue = add_queue(&engine);
        engine.mark_unleased(0);
        publish(&engine, &queue, b"unleased");
        engine.unleased.clear_mark();
        delete(&engine, &queue, QueueDeleteReason::Deleted);
        assert!(saved_blobs(&engine.context.data_dir).is_empty());
    }

    #[test]
    fn a_failed_write_fails_the_node_and_keeps_the_queue() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        let queue = add_queue(&engine);
        engine.mark_unleased(0);
        publish(&engine, &queue, b"unleased");
        std::fs::create_dir(dir.path().join("dead-letters.tmp")).unwrap();
        delete(&engine, &queue, QueueDeleteReason::Deleted);
        assert!(engine.context.failure.has_failed());
        assert!(engine.context.has_queue(queue.id));
    }
}
