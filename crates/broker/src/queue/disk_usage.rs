//! The disk space that a queue's messages use, as the disk limits count it.
//!
//! Only live messages count, whether they are still in the journal or already in a segment. The
//! usage therefore falls with every ack, although files are freed later. It is derived from
//! counters that the queue and the storage keep anyway, so it costs nothing per message.

use broker_core::flow::DiskLimit;
use broker_core::queue::QueueCounts;
use broker_core::settings::QueueKind;
use storage::Tier;

use super::context::QueueContext;
use super::{Queue, QueueRole, QueueState};
use crate::resources::disk_limits::DiskPools;
use crate::resources::memory::ENTRY_BYTES;

/// The overhead of a message that is assumed while the queue has none to measure.
const OVERHEAD_DEFAULT_BYTES: u64 = 100;

/// One measurement of a queue. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueDiskBytes {
    /// The messages that survive a restart.
    pub(crate) store: u64,
    /// The other messages, as far as they are paged out.
    pub(crate) temp: u64,
    /// The average size of a message beyond what the queue's length limits count: its names, its
    /// framing and, in a classic queue, its properties.
    overhead: u64,
}

impl Queue {
    /// Measures the queue. Messages that have not been loaded since the start do not count yet.
    pub(crate) fn disk_bytes(&self, context: &QueueContext) -> QueueDiskBytes {
        self.with_disk_bytes(context, |bytes| bytes)
    }

    /// Like [`Queue::disk_bytes`], but corrects the queue's [`DiskCharge`] with the result, and
    /// adds the persistent messages that are admitted and not stored yet.
    pub(crate) fn refresh_disk_charge(&self, context: &QueueContext) -> QueueDiskBytes {
        self.with_disk_bytes(context, |mut bytes| {
            bytes.store += self.admission.correct_disk_charge(context, bytes);
            bytes
        })
    }

    /// Calls `then` with a measurement, under the lock of a queue that has one.
    fn with_disk_bytes<R>(
        &self,
        context: &QueueContext,
        then: impl FnOnce(QueueDiskBytes) -> R,
    ) -> R {
        match &self.role {
            QueueRole::Stream(stream) => then(QueueDiskBytes {
                store: stream.stored_bytes(),
                temp: 0,
                overhead: 0,
            }),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                let state = state.lock_unloaded();
                then(self.measure_disk(context, &state))
            }
        }
    }

    fn measure_disk(&self, context: &QueueContext, state: &QueueState) -> QueueDiskBytes {
        let counts = state.machine.counts();
        let mut copies = state.memory.resident_messages();
        let mut copy_bytes = state.memory.resident_bytes();
        let mut temp = 0;
        if copies < counts.messages() {
            for tier in [Tier::Durable, Tier::Paged] {
                let usage = context.storage.tier(tier).usage(self.store());
                copies += usage.live_items;
                copy_bytes += usage.live_bytes + usage.live_items * ENTRY_BYTES;
                if tier == Tier::Paged {
                    temp = usage.live_bytes;
                }
            }
        }
        // A message has two copies while it is being moved, so only their average size is used.
        let averages = copy_bytes
            .checked_div(copies)
            .zip(counts.bytes().checked_div(counts.messages()));
        let overhead = averages.map_or(OVERHEAD_DEFAULT_BYTES, |(whole, counted)| {
            whole.saturating_sub(counted)
        });
        let store = match self.driver.group() {
            Some(_) => stored_bytes(self.kind, &counts, overhead),
            None => 0,
        };
        QueueDiskBytes {
            store,
            temp,
            overhead,
        }
    }
}

/// Returns the size of the messages that a durable queue keeps across a restart.
fn stored_bytes(kind: QueueKind, counts: &QueueCounts, overhead_bytes: u64) -> u64 {
    match kind {
        QueueKind::Quorum | QueueKind::Stream => {
            counts.bytes() + counts.messages() * overhead_bytes
        }
        QueueKind::Classic => counts.persistent_bytes + counts.persistent * overhead_bytes,
    }
}

/// A durable queue's part of the totals of its disk pools. Dropping it takes that part out.
pub(super) struct DiskCharge {
    pools: DiskPools,
    kind: QueueKind,
    overhead_bytes: u64,
    stored_bytes: u64,
    /// The persistent messages that are admitted and not stored yet.
    arriving_bytes: u64,
}

impl DiskCharge {
    pub(super) fn new(pools: DiskPools, kind: QueueKind) -> Self {
        Self {
            pools,
            kind,
            overhead_bytes: OVERHEAD_DEFAULT_BYTES,
            stored_bytes: 0,
            arriving_bytes: 0,
        }
    }

    pub(super) fn pools(&self) -> &DiskPools {
        &self.pools
    }

    /// Returns the limit of the first pool that is exhausted.
    pub(super) fn exhausted_limit(&self) -> Option<DiskLimit> {
        let exhausted = self.pools.iter().find(|pool| pool.is_exhausted());
        exhausted.map(|pool| pool.limit)
    }

    /// Counts an admitted message, if the queue will store it.
    pub(super) fn add_arriving(&mut self, bytes: u64, is_persistent: bool) {
        if is_persistent || self.kind.is_replicated() {
            self.set(self.stored_bytes, self.arriving_bytes + bytes);
        }
    }

    /// Follows a change of the queue's size. `arrived_bytes` were enqueued since the last call.
    pub(super) fn size_changed(&mut self, counts: &QueueCounts, arrived_bytes: u64) {
        let stored = match self.kind {
            // Its messages are not in `counts`. The next measurement shows what retention removes.
            QueueKind::Stream => self.stored_bytes + arrived_bytes,
            kind => stored_bytes(kind, counts, self.overhead_bytes),
        };
        // Dead letters, transient messages and those of other nodes arrive without being counted.
        self.set(stored, self.arriving_bytes.saturating_sub(arrived_bytes));
    }

    /// Adopts a measurement, and returns the arriving bytes, which are at most `arriving_max`.
    pub(super) fn correct(&mut self, measured: QueueDiskBytes, arriving_max: u64) -> u64 {
        self.overhead_bytes = measured.overhead;
        self.set(measured.store, self.arriving_bytes.min(arriving_max));
        self.arriving_bytes
    }

    fn set(&mut self, stored: u64, arriving: u64) {
        for pool in &self.pools {
            pool.update(self.stored_bytes + self.arriving_bytes, stored + arriving);
        }
        (self.stored_bytes, self.arriving_bytes) = (stored, arriving);
    }
}

impl Drop for DiskCharge {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}
