//! Collects the messages of one turn for transient queues, and enqueues them together.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use broker_core::channel::PublishOutcome;
use broker_core::queue::EntryId;

use super::route::Route;
use super::{Engine, complete};
use crate::base::clock;
use crate::format::batch::{self, BlobSpan, EntryMeta, NewMessage};
use crate::format::message_ref::ResidentBatch;
use crate::log::completion::Completion;
use crate::queue::{Deferred, IncomingRun};

/// The messages of one turn for transient queues. Batching takes each queue's lock once and copies
/// each message once.
#[derive(Default)]
pub(crate) struct TransientBatch {
    bytes: Vec<u8>,
    runs: Vec<TransientRun>,
    /// The location of each message in `bytes`.
    blobs: Vec<BlobSpan>,
    completions: Vec<Completion>,
}

/// Consecutive messages with the same route and the same `EntryMeta`.
struct TransientRun {
    route: Arc<Route>,
    meta: EntryMeta,
    messages: Range<usize>,
}

/// A batch is flushed early at this size, which bounds the memory that one unconsumed message can
/// pin.
const TRANSIENT_BATCH_BYTES_MAX: usize = 256 << 10;

impl TransientBatch {
    pub(super) fn add(
        &mut self,
        route: &Arc<Route>,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        completion: Completion,
    ) {
        let at = self.bytes.len();
        batch::put_blob(&mut self.bytes, message);
        self.blobs.push(BlobSpan {
            at: at as u32,
            len: (self.bytes.len() - at) as u32,
            lengths: message.lengths(),
            dead_lettered: message.dead_lettered,
        });
        self.completions.push(completion);
        let end = self.blobs.len();
        match self.runs.last_mut() {
            Some(row) if Arc::ptr_eq(&row.route, route) && row.meta == *meta => {
                row.messages.end = end
            }
            _ => self.runs.push(TransientRun {
                route: route.clone(),
                meta: *meta,
                messages: end - 1..end,
            }),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= TRANSIENT_BATCH_BYTES_MAX
    }

    /// Enqueues the messages and reports the outcomes to their publishers.
    pub(crate) fn flush(&mut self, engine: &Engine) {
        if self.runs.is_empty() {
            return;
        }
        let now = clock::now();
        let shared = self.runs.iter().filter(|row| row.route.transient.len() > 1);
        let shared = shared.flat_map(|row| &self.blobs[row.messages.clone()]);
        let batch = Arc::new(ResidentBatch {
            bytes: std::mem::take(&mut self.bytes).into(),
            position: None,
            shared: shared.map(|blob| (blob.at, AtomicU32::new(0))).collect(),
        });
        let mut rejected: Vec<usize> = Vec::new();
        for run in self.runs.chunk_by(|a, b| Arc::ptr_eq(&a.route, &b.route)) {
            let (first, end) = (run[0].messages.start, run[run.len() - 1].messages.end);
            for queue in &run[0].route.transient {
                let mut deferred = Deferred::default();
                let rows = run.iter().map(|row| IncomingRun {
                    first_id: None,
                    meta: &row.meta,
                    rules: None,
                    blobs: &self.blobs[row.messages.clone()],
                });
                let base = queue.enqueue(&engine.context, now, &batch, rows, &mut deferred);
                let last = EntryId(base + (end - first) as u64 - 1);
                engine
                    .unpinner
                    .track(&batch, queue.id, EntryId(base), last, now);
                let refused = deferred.refused.iter();
                rejected.extend(refused.map(|id| first + (id.0 - base) as usize));
                engine.run_deferred(queue, deferred);
            }
        }
        rejected.sort_unstable();
        self.runs.clear();
        self.blobs.clear();
        complete::report_outcomes(engine, &self.completions, |at| {
            match rejected.binary_search(&at) {
                Ok(_) => PublishOutcome::Rejected,
                Err(_) => PublishOutcome::Stored,
            }
        });
        self.completions.clear();
    }
}
