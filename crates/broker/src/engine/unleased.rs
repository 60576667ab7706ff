//! Keeps what a cut-off node has confirmed for a classic queue that the majority has deleted.
//!
//! A message is *unleased* if it entered a classic queue after its home last held a metadata lease.
//! The queue may have been deleted by then, so its deletion must not drop the message.
//!
//! 1. Before the node serves as cut off, it sets a *mark* where the unleased messages begin
//!    (`replication::lease::mark`). It clears the mark when it holds a lease again, because it has
//!    then applied every deletion that it missed.
//! 2. While the mark is set, a deletion first writes those messages to a file, as dead letters. That
//!    includes unacknowledged ones, which could no longer be requeued.
//! 3. `session::dead_letter_files` publishes the file to the default dead-letter queue.
//!
//! The file is synced before the queue's store is dropped, and before a checkpoint can include the
//! deletion. After a crash, either the file exists or the deletion is applied again.

use std::io;
use std::ops::RangeInclusive;

use broker_core::dead_letter::{DEFAULT_DEAD_LETTER_QUEUE, GiveUpReason};
use broker_core::metadata::{Metadata, MetadataEvent, QueueDeleteReason, QueueId};
use broker_core::queue::{EntryId, RemovalCounts, RemovalReason};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::Engine;
use super::dead_letter_files::encode_dead_letter;
use crate::base::error::OpenError;
use crate::base::offload;
use crate::format::dead_letter_file::DeadLetterWriter;
use crate::format::ids::first_id_after;
use crate::log::LOCAL_GROUP;
use crate::metadata::MetadataStore;
use crate::queue::observer::QueueEvent;
use crate::queue::{Queue, QueueDriver};

/// What a node knows about its unleased messages.
#[derive(Default)]
pub(crate) struct Unleased {
    mark: Mutex<Option<Mark>>,
}

struct Mark {
    /// The last entry of the local group's log that has no unleased message.
    local_index: u64,
    /// The first unleased message of each transient queue. A later queue has only unleased ones.
    transient: FxHashMap<QueueId, EntryId>,
}

impl Unleased {
    pub(crate) fn clear_mark(&self) {
        *self.mark.lock() = None;
    }

    /// Returns the id from which a queue's messages are unleased, or `None` if it can have none.
    fn first_id(&self, queue: &Queue) -> Option<EntryId> {
        let mark = self.mark.lock();
        let mark = mark.as_ref().filter(|_| !queue.is_delay_store())?;
        match queue.driver {
            QueueDriver::Transient => Some(*mark.transient.get(&queue.id).unwrap_or(&EntryId(0))),
            QueueDriver::Logged(LOCAL_GROUP) => Some(EntryId(first_id_after(mark.local_index))),
            QueueDriver::Logged(_) | QueueDriver::Replicated(_) | QueueDriver::Remote(_) => None,
        }
    }
}

impl Engine {
    /// Marks the messages after this entry of the local group's log as unleased, and the future
    /// ones of transient queues. An earlier mark stays. Returns the index that applies.
    pub(crate) fn mark_unleased(&self, local_index: u64) -> u64 {
        if let Some(mark) = &mut *self.unleased.mark.lock() {
            mark.local_index = mark.local_index.min(local_index);
            return mark.local_index;
        }
        let queues = &self.context.queues;
        let transient = queues
            .iter_where(|driver| driver == QueueDriver::Transient)
            .filter_map(|queue| Some((queue.id, queue.next_transient_id()?)))
            .collect();
        *self.unleased.mark.lock() = Some(Mark {
            local_index,
            transient,
        });
        local_index
    }

    /// Saves the unleased messages and the pending dead letters of the queues that a change has deleted.
    /// Call it before they are removed.
    pub(super) fn save_unleased_of_change(&self, events: &[MetadataEvent]) {
        for event in events {
            if let MetadataEvent::QueueDeleted { record, why } = event
                && *why != QueueDeleteReason::VhostDeleted
                && let Some(queue) = self.context.queue(record.id)
            {
                let first = self.unleased.first_id(&queue);
                self.save_pending_dead_letters(&queue, &record.settings, first);
                self.save_unleased(&queue);
            }
        }
    }

    /// Saves the same messages of the queues that a snapshot of the metadata lacks. Call it
    /// before the snapshot is stored. A snapshot does not say why a queue was deleted.
    pub(crate) fn save_unleased_of_snapshot(&self, blob: &[u8]) -> Result<(), OpenError> {
        let has_dead_letters = !self.context.dead_letter_room.backlogs().is_empty();
        if self.unleased.mark.lock().is_none() && !has_dead_letters {
            return Ok(());
        }
        let snapshot = MetadataStore::new(Metadata::default(), None);
        snapshot.restore(blob)?;
        let metadata = snapshot.read();
        for queue in self.context.queues.iter() {
            let remains = metadata.queue_by_id(queue.id).is_some()
                || metadata.converted_id(queue.id).is_some();
            if !remains && metadata.vhost(&queue.vhost).is_ok() {
                if !queue.is_delay_store() {
                    let first = self.unleased.first_id(&queue);
                    self.save_pending_dead_letters(&queue, &self.settings_of(&queue), first);
                }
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
            && self.context.queue(id).is_some_and(|own| {
                self.unleased.first_id(&own).is_some() || own.leads_dead_letters(&self.context)
            })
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
        let mut outcomes = Outcomes::default();
        let written = offload::in_place(offload::MANY_MESSAGES, || {
            (self.dead_letter_files).write(
                &self.context.data_dir,
                &queue.vhost,
                &queue.name,
                0,
                |out| self.write_dead_letters(queue, first..=last, out, &mut outcomes),
            )
        });
        match written {
            Ok(()) => self.report_saved(queue, &outcomes),
            Err(error) => self.context.fail(&format!(
                "failed to write the messages of the deleted queue '{}' in vhost '{}' to {error}; \
                 check the disk and its free space, and start the node again",
                queue.name, queue.vhost,
            )),
        }
    }

    /// Takes the queue's lock for one message at a time, so that no other thread waits for long.
    fn write_dead_letters(
        &self,
        queue: &Queue,
        ids: RangeInclusive<EntryId>,
        out: &mut DeadLetterWriter<'_>,
        outcomes: &mut Outcomes,
    ) -> io::Result<()> {
        let (mut next, mut encoded) = (*ids.start(), Vec::new());
        while let Some((id, loaded)) = queue.load_first_from(&self.context, next)
            && ids.contains(&id)
        {
            next = EntryId(id.0 + 1);
            let reason = match loaded.as_ref().and_then(|loaded| loaded.blob()) {
                None => RemovalReason::Unreadable,
                Some(blob) => {
                    encode_dead_letter(
                        &queue.name,
                        &blob,
                        GiveUpReason::QueueDeleted.name(),
                        &mut encoded,
                    );
                    out.add(&encoded)?;
                    RemovalReason::DefaultDeadLetterQueue
                }
            };
            outcomes.counts.add(reason, 1);
            if self.context.is_observed() {
                outcomes.observed.push((id, reason));
            }
        }
        Ok(())
    }

    fn report_saved(&self, queue: &Queue, outcomes: &Outcomes) {
        for &(id, reason) in &outcomes.observed {
            self.context
                .observe(queue.id, || QueueEvent::Removed(id, reason));
        }
        for (reason, messages) in outcomes.counts.iter() {
            queue.count_before_deletion(&self.context, reason, messages);
        }
        let messages = outcomes.counts.get(RemovalReason::DefaultDeadLetterQueue);
        let dropped = outcomes.counts.total() - messages;
        tracing::warn!(vhost = %queue.vhost, queue = %queue.name, messages, dropped,
            "a queue was deleted while this node was cut off; the messages that it accepted \
             meanwhile go to {DEFAULT_DEAD_LETTER_QUEUE}; inspect or redrive them there");
    }
}

/// What has become of the unleased messages of a queue. It holds only once their file is synced.
#[derive(Default)]
struct Outcomes {
    counts: RemovalCounts,
    /// Empty unless there is an observer.
    observed: Vec<(EntryId, RemovalReason)>,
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
        engine.save_unleased_of_change(&events);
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

    #[test]
    fn a_later_mark_does_not_replace_an_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        assert_eq!(
            [7, 9, 5].map(|index| engine.mark_unleased(index)),
            [7, 7, 5]
        );
    }
}
