//! Frees batches that are pinned in memory by a few remaining messages.
//!
//! A queued message refers to the buffer of the batch that it arrived in, so one unconsumed message
//! keeps the whole batch alive. [`Unpinner`] tracks the batches of messages that exist only in
//! memory. Once a batch is old enough and a queue's remaining messages use at most half of it, each
//! of them is copied into its own buffer.
//!
//! Persisted messages do not need this, because they leave memory with their journal file.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use parking_lot::Mutex;

use super::Engine;
use crate::format::message_ref::{MessageRef, ResidentBatch};
use crate::queue::QueueState;

/// Smaller batches are not worth tracking.
const BATCH_BYTES_MIN: usize = 4 << 10;
/// The most batches that are tracked. Beyond this, the oldest are no longer checked.
const BATCHES_MAX: usize = 1 << 16;
/// The number of batches checked in one tick.
const BATCHES_PER_TICK: usize = 64;
/// The age at which a batch is checked. Most messages are consumed sooner, and their batch then
/// needs no work.
const AGE_MIN_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Unpinner(Mutex<VecDeque<PinnedBatch>>);

#[derive(Debug)]
struct PinnedBatch {
    batch: Weak<ResidentBatch>,
    queue: QueueId,
    first: EntryId,
    last: EntryId,
    due: Timestamp,
}

impl Unpinner {
    /// Tracks a batch whose messages entered a queue with the ids `first` to `last` and exist only
    /// in memory.
    pub(crate) fn track(
        &self,
        batch: &Arc<ResidentBatch>,
        queue: QueueId,
        first: EntryId,
        last: EntryId,
        now: Timestamp,
    ) {
        if batch.bytes.len() < BATCH_BYTES_MIN {
            return;
        }
        let mut watched = self.0.lock();
        if watched.len() == BATCHES_MAX {
            watched.pop_front();
        }
        watched.push_back(PinnedBatch {
            batch: Arc::downgrade(batch),
            queue,
            first,
            last,
            due: Timestamp(now.0 + AGE_MIN_MS),
        });
    }

    /// Checks a bounded number of the batches that are due.
    pub(crate) fn sweep(&self, engine: &Engine, now: Timestamp) {
        for _ in 0..BATCHES_PER_TICK {
            let next = self.0.lock().pop_front_if(|next| next.due <= now);
            let Some(mut next) = next else { return };
            if next.try_unpin(engine) {
                next.due = Timestamp(now.0 + AGE_MIN_MS);
                self.0.lock().push_back(next);
            }
        }
    }
}

impl PinnedBatch {
    /// Copies the remaining messages out of the batch if they use at most half of it. Returns
    /// whether the batch must be checked again later.
    fn try_unpin(&self, engine: &Engine) -> bool {
        let Some(batch) = self.batch.upgrade() else {
            return false;
        };
        let Some(queue) = engine.context.queue(self.queue) else {
            return false;
        };
        queue.with_state(|state| {
            let survivors = self.survivors(state, &batch);
            let live_bytes: usize = survivors.iter().map(|(_, len)| *len).sum();
            if 2 * live_bytes > batch.bytes.len() {
                return true;
            }
            for (id, _) in survivors {
                let QueueState {
                    machine, memory, ..
                } = state;
                let detached = machine.entry(id).map(|entry| entry.content.copied_out());
                let Some(detached) = detached else { continue };
                memory.add(&detached);
                if let Some(before) = machine.replace_content(id, detached) {
                    memory.remove(&before);
                }
            }
            false
        }) == Some(true)
    }

    fn survivors(&self, state: &QueueState, batch: &Arc<ResidentBatch>) -> Vec<(EntryId, usize)> {
        let live = state.machine.live_from(self.first);
        let live = live.take_while(|entry| entry.id <= self.last);
        live.filter_map(|entry| match &*entry.content {
            MessageRef::Resident {
                batch: held, len, ..
            } if Arc::ptr_eq(held, batch) => Some((entry.id, *len as usize)),
            _ => None,
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::{self, transient_queue};
    use crate::format::batch::{BlobSpan, EntryMeta};
    use crate::queue::{Deferred, IncomingRun};

    const BODY_BYTES: u32 = 1 << 10;

    #[test]
    fn a_batch_is_unpinned_only_if_few_of_its_messages_remain() {
        let dir = tempfile::tempdir().expect("a folder");
        let engine = &testing::engine(dir.path());
        let queue = engine.add_declared_queue(engine.new_queue(&transient_queue()));
        let batch = Arc::new(ResidentBatch {
            bytes: (0..64 * BODY_BYTES)
                .map(|n| (n / BODY_BYTES) as u8)
                .collect(),
            position: None,
            shared: Box::default(),
        });
        let blobs = Vec::from_iter((0..64).map(|n| BlobSpan {
            at: n * BODY_BYTES,
            len: BODY_BYTES,
            ..BlobSpan::default()
        }));
        let arrivals = IncomingRun {
            first_id: None,
            meta: &EntryMeta::default(),
            rules: None,
            blobs: &blobs,
        };
        let now = Timestamp(1_000);
        let base = queue.enqueue(
            &engine.context,
            now,
            &batch,
            [arrivals].into_iter(),
            &mut Deferred::default(),
        );
        let (first, last) = (EntryId(base), EntryId(base + 63));
        engine.unpinner.track(&batch, queue.id, first, last, now);
        let weak = Arc::downgrade(&batch);
        drop(batch);
        let forget = |ids: std::ops::Range<u64>| {
            let ids: Vec<EntryId> = ids.map(|n| EntryId(base + n)).collect();
            queue.with_state(|state| state.machine.remove_entries(&ids, &mut Vec::new()));
        };
        forget(0..10);
        let sweep = |at_ms: u64| engine.unpinner.sweep(engine, Timestamp(1_000 + at_ms));
        sweep(AGE_MIN_MS - 1);
        sweep(AGE_MIN_MS);
        assert_eq!(weak.strong_count(), 54, "more than half of it lives");
        forget(10..63);
        sweep(2 * AGE_MIN_MS - 1);
        assert_eq!(weak.strong_count(), 1, "not looked at so soon");
        sweep(2 * AGE_MIN_MS);
        assert_eq!(weak.strong_count(), 0, "the batch is given back");
        let kept = queue.with_state(|state| {
            let kept = state
                .machine
                .entry(last)
                .map(|entry| entry.content.into_owned());
            kept.expect("the last one lives")
        });
        let Some(MessageRef::Resident { batch, at: 0, len }) = kept else {
            panic!("it has bytes of its own: {kept:?}");
        };
        assert_eq!(batch.bytes[..len as usize], [63; BODY_BYTES as usize]);
    }
}
