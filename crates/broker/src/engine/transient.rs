//! Collects the messages of one turn for transient queues, and enqueues them together.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use broker_core::channel::Verdict;
use broker_core::queue::EntryId;

use super::route::Route;
use super::{Engine, complete};
use crate::base::clock;
use crate::format::batch::{self, BlobPlace, EntryMeta, NewMessage};
use crate::format::message_ref::Batch;
use crate::log::completion::Origin;
use crate::queue::{After, Arrivals};

/// The messages of one turn for transient queues. Batching takes each queue's lock once and copies
/// each message once.
#[derive(Default)]
pub(crate) struct InlineTurn {
    bytes: Vec<u8>,
    rows: Vec<InlineRow>,
    /// The location of each message in `bytes`.
    blobs: Vec<BlobPlace>,
    origins: Vec<Origin>,
}

/// Consecutive messages with the same route and the same `EntryMeta`.
struct InlineRow {
    route: Arc<Route>,
    meta: EntryMeta,
    messages: Range<usize>,
}

/// A batch is flushed early at this size, which bounds the memory that one unconsumed message can
/// pin.
const INLINE_TURN_BYTES_MAX: usize = 256 << 10;

impl InlineTurn {
    pub(super) fn add(
        &mut self,
        route: &Arc<Route>,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        origin: Origin,
    ) {
        let at = self.bytes.len();
        batch::put_blob(&mut self.bytes, message);
        self.blobs.push(BlobPlace {
            at: at as u32,
            len: (self.bytes.len() - at) as u32,
            lengths: message.lengths(),
            dead_lettered: message.dead_lettered,
        });
        self.origins.push(origin);
        let end = self.blobs.len();
        match self.rows.last_mut() {
            Some(row) if Arc::ptr_eq(&row.route, route) && row.meta == *meta => {
                row.messages.end = end
            }
            _ => self.rows.push(InlineRow {
                route: route.clone(),
                meta: *meta,
                messages: end - 1..end,
            }),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= INLINE_TURN_BYTES_MAX
    }

    /// Enqueues the messages and reports the outcomes to their publishers.
    pub(crate) fn end(&mut self, engine: &Engine) {
        if self.rows.is_empty() {
            return;
        }
        let now = clock::now();
        let shared = self.rows.iter().filter(|row| row.route.inline.len() > 1);
        let shared = shared.flat_map(|row| &self.blobs[row.messages.clone()]);
        let batch = Arc::new(Batch {
            bytes: std::mem::take(&mut self.bytes).into(),
            at: None,
            shared: shared.map(|blob| (blob.at, AtomicU32::new(0))).collect(),
        });
        let mut rejected: Vec<usize> = Vec::new();
        for run in self.rows.chunk_by(|a, b| Arc::ptr_eq(&a.route, &b.route)) {
            let (first, end) = (run[0].messages.start, run[run.len() - 1].messages.end);
            for queue in &run[0].route.inline {
                let mut after = After::default();
                let rows = run.iter().map(|row| Arrivals {
                    first_id: None,
                    meta: &row.meta,
                    blobs: &self.blobs[row.messages.clone()],
                });
                let base = queue.enqueue(engine, now, &batch, rows, &mut after);
                let last = EntryId(base + (end - first) as u64 - 1);
                engine
                    .leftovers
                    .note(&batch, queue.id, EntryId(base), last, now);
                let refused = after.refused.iter();
                rejected.extend(refused.map(|id| first + (id.0 - base) as usize));
                engine.carry_out(queue, after);
            }
        }
        rejected.sort_unstable();
        self.rows.clear();
        self.blobs.clear();
        complete::tell(engine, &self.origins, |at| {
            match rejected.binary_search(&at) {
                Ok(_) => Verdict::Rejected,
                Err(_) => Verdict::Stored,
            }
        });
        self.origins.clear();
    }
}
