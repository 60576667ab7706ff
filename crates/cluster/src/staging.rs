//! Collects commands into batches and decides when to propose them.
//!
//! While the group is idle, a command is proposed at once. The more entries are in flight, the
//! larger a batch must be before it is proposed, so batches grow with the load without a timer. The
//! bytes of a command are copied once, into the buffer that becomes the entry.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::{fmt, mem};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::countdown::Countdown;
use crate::group::{AppliedObserver, Batch, ReplicaGroup};

/// A batch is full at this many bytes, and is then proposed even while others are in flight.
pub const BATCH_BYTES: usize = 256 * 1024;
/// A batch is full at this many commands, and is then proposed even while others are in flight.
pub const BATCH_COMMANDS: usize = 1024;
/// A batch of this size is large: growing it further would cost more in copying than it saves.
pub const BATCH_LARGE_BYTES: usize = 32 * 1024;
/// Commands of this total size get an entry of their own, however busy the group is.
const BATCH_ALONE_BYTES: usize = BATCH_BYTES / 4;
/// With fewer entries in flight, a large batch is proposed.
pub const IN_FLIGHT_LARGE: usize = 16;
/// With fewer entries in flight, a full batch is proposed. Otherwise it waits, and `has_capacity`
/// returns false.
pub const IN_FLIGHT_FULL_MAX: usize = 64;

/// The minimum capacity of a new batch, so that its first commands cause no reallocation.
const BUFFER_BYTES_MIN: usize = 512;

type Epilogue = Box<dyn Fn(&mut Vec<u8>) + Send + Sync>;
type Refused<C> = Box<dyn Fn(Batch<C>, &str) + Send + Sync>;

/// Collects the commands for one group into batches.
///
/// Callers bound what is buffered here: they check `has_capacity` before they accept more work. The
/// buffer then holds at most one batch plus the work that each caller had already begun.
pub struct Staging<C: Send + 'static> {
    group: Arc<dyn ReplicaGroup<C>>,
    refused: Refused<C>,
    state: Mutex<StagingState<C>>,
}

struct StagingState<C> {
    /// The payload of the current batch.
    buffer: Vec<u8>,
    contexts: Vec<C>,
    commands: usize,
    logged: bool,
    /// Full batches that wait until fewer entries are in flight.
    full: VecDeque<Batch<C>>,
    /// Batches that the group refused, for the callback.
    refused: Vec<(Batch<C>, String)>,
    /// Reduced by each context that is staged.
    awaited: Option<Arc<Countdown>>,
    epilogue: Option<Epilogue>,
}

/// Holds the staging lock for several commands. Dropping it proposes the batches that are due.
pub struct StagingGuard<'a, C: Send + 'static> {
    staging: &'a Staging<C>,
    /// Taken when dropped.
    state: Option<MutexGuard<'a, StagingState<C>>>,
}

impl<C: Send + 'static> fmt::Debug for Staging<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Staging")
            .field("in_flight", &self.group.in_flight())
            .finish_non_exhaustive()
    }
}

impl<C: Send + 'static> fmt::Debug for StagingGuard<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Staged").finish_non_exhaustive()
    }
}

impl<C: Send + 'static> Staging<C> {
    /// Creates the staging for a group and registers it as the group's observer. `refused` receives
    /// the batches that the group refuses, with the reason. It is called without any lock held.
    pub fn new(
        group: Arc<dyn ReplicaGroup<C>>,
        refused: impl Fn(Batch<C>, &str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let state = StagingState {
            buffer: Vec::new(),
            contexts: Vec::new(),
            commands: 0,
            logged: false,
            full: VecDeque::new(),
            refused: Vec::new(),
            awaited: None,
            epilogue: None,
        };
        let staging = Arc::new(Self {
            group,
            refused: Box::new(refused),
            state: Mutex::new(state),
        });
        let observer: Weak<Self> = Arc::downgrade(&staging);
        staging.group.set_observer(observer);
        staging
    }

    /// Stages one command, which `build` appends to the batch. `logged` says whether the command
    /// must survive a restart. A batch with any such command is written whole; one without need not
    /// be written at all.
    pub fn stage(&self, logged: bool, context: Option<C>, build: impl FnOnce(&mut Vec<u8>)) {
        self.begin().command(logged, context, build);
    }

    /// Locks the staging for several commands. Hold the guard only briefly, and never across an
    /// await.
    pub fn begin(&self) -> StagingGuard<'_, C> {
        StagingGuard {
            staging: self,
            state: Some(self.state.lock()),
        }
    }

    /// Returns whether the group and its journal are keeping up. If not, publishers should be
    /// blocked. Commands that free capacity, such as settlements, may be staged anyway.
    pub fn has_capacity(&self) -> bool {
        self.group.has_capacity() && self.state.lock().full.is_empty()
    }

    /// Proposes all commands, however many entries are in flight. Call it at least before the group's
    /// journal is closed, which would refuse the batches that wait for their turn.
    pub fn propose_all(&self) {
        let mut state = self.state.lock();
        if state.commands > 0 {
            state.end_batch();
        }
        while let Some(batch) = state.full.pop_front() {
            state.propose_batch(&*self.group, batch);
        }
        self.finish(state);
    }

    /// Proposes the current batch as if it were large, for example because the journal is about to write.
    pub fn propose_early(&self) {
        let mut state = self.state.lock();
        if state.commands > 0 && self.group.in_flight() < IN_FLIGHT_LARGE {
            state.end_batch();
            self.finish(state);
        }
    }

    /// Subtracts the contexts that are staged from now on from `awaited`.
    pub(crate) fn count_contexts(&self, awaited: Arc<Countdown>) {
        self.state.lock().awaited = Some(awaited);
    }

    /// Has `epilogue` called with each batch that gets no more commands, so that it can add to it.
    /// It is called under the staging lock.
    pub fn set_epilogue(&self, epilogue: impl Fn(&mut Vec<u8>) + Send + Sync + 'static) {
        self.state.lock().epilogue = Some(Box::new(epilogue));
    }

    /// Returns the group that the commands are proposed to.
    pub fn group(&self) -> &Arc<dyn ReplicaGroup<C>> {
        &self.group
    }

    /// Proposes the batches that are due, releases the lock, and reports refused batches.
    fn finish(&self, mut state: MutexGuard<'_, StagingState<C>>) {
        state.propose(&*self.group);
        let refused = mem::take(&mut state.refused);
        drop(state);
        for (batch, why) in refused {
            (self.refused)(batch, &why);
        }
    }
}

impl<C: Send + 'static> AppliedObserver for Staging<C> {
    fn applied(&self, _index: u64) {
        self.finish(self.state.lock());
    }
}

impl<C: Send + 'static> StagingGuard<'_, C> {
    /// Announces `bytes` of commands that are already in a buffer of their own. If that is large,
    /// the current batch is ended first, so that their buffer can become the entry without a copy.
    pub fn prepare_for(&mut self, bytes: usize) {
        let state = self.state.as_mut().filter(|state| state.commands > 0);
        if let Some(state) = state.filter(|_| bytes >= BATCH_ALONE_BYTES) {
            state.end_batch();
        }
    }

    /// See `Staging::stage`. The length of the buffer when `build` is called is the command's
    /// offset in the entry.
    pub fn command(&mut self, logged: bool, context: Option<C>, build: impl FnOnce(&mut Vec<u8>)) {
        self.commands(1, logged, context, build);
    }

    /// As `command`, for `count` commands with any number of contexts.
    pub fn commands(
        &mut self,
        count: usize,
        logged: bool,
        contexts: impl IntoIterator<Item = C>,
        build: impl FnOnce(&mut Vec<u8>),
    ) {
        if let Some(state) = self.state.as_mut() {
            state.add(count, logged, contexts, build);
        }
    }
}

impl<C: Send + 'static> Drop for StagingGuard<'_, C> {
    fn drop(&mut self) {
        if let Some(state) = self.state.take() {
            self.staging.finish(state);
        }
    }
}

/// Removes the bytes of a command if its builder panics, because a partial command must not be
/// logged.
struct RollbackGuard<'a> {
    buffer: &'a mut Vec<u8>,
    len: usize,
}

impl Drop for RollbackGuard<'_> {
    fn drop(&mut self) {
        self.buffer.truncate(self.len);
    }
}

/// Returns the capacity for the batch that follows one of this size.
fn next_capacity(bytes: usize) -> usize {
    if bytes < BATCH_LARGE_BYTES {
        bytes.max(BUFFER_BYTES_MIN)
    } else {
        // A busy group's batches end with the commands that make them large, so their sizes vary.
        bytes.clamp(2 * BATCH_LARGE_BYTES, BATCH_BYTES)
    }
}

impl<C> StagingState<C> {
    fn add(
        &mut self,
        count: usize,
        logged: bool,
        contexts: impl IntoIterator<Item = C>,
        build: impl FnOnce(&mut Vec<u8>),
    ) {
        let mut unfinished = RollbackGuard {
            len: self.buffer.len(),
            buffer: &mut self.buffer,
        };
        build(unfinished.buffer);
        unfinished.len = unfinished.buffer.len();
        drop(unfinished);
        let contexts_before = self.contexts.len();
        self.contexts.extend(contexts);
        if let Some(awaited) = &self.awaited {
            awaited.subtract(self.contexts.len() - contexts_before);
        }
        self.commands += count;
        self.logged |= logged;
        if self.buffer.len() >= BATCH_BYTES || self.commands >= BATCH_COMMANDS {
            self.end_batch();
        }
    }

    /// Ends the current batch and queues it as full.
    fn end_batch(&mut self) {
        let batch = self.cut();
        self.full.push_back(batch);
    }

    /// Takes the current batch, and starts the next one.
    fn cut(&mut self) -> Batch<C> {
        if let Some(epilogue) = &self.epilogue {
            epilogue(&mut self.buffer);
        }
        let capacity = next_capacity(self.buffer.len());
        let mut buffer = mem::replace(&mut self.buffer, Vec::with_capacity(capacity));
        // The payload stays in memory as long as any of its items, so it must not have much spare
        // capacity.
        if buffer.capacity() - buffer.len() > buffer.len() / 4 {
            buffer.shrink_to_fit();
        }
        self.commands = 0;
        let contexts = Vec::with_capacity(self.contexts.len());
        Batch {
            payload: Bytes::from(buffer),
            contexts: mem::replace(&mut self.contexts, contexts),
            logged: mem::take(&mut self.logged),
        }
    }

    fn propose(&mut self, group: &dyn ReplicaGroup<C>) {
        while group.in_flight() < IN_FLIGHT_FULL_MAX
            && let Some(batch) = self.full.pop_front()
        {
            self.propose_batch(group, batch);
        }
        if self.commands == 0 || !self.full.is_empty() {
            return;
        }
        let in_flight = group.in_flight();
        let is_large = self.buffer.len() >= BATCH_LARGE_BYTES;
        if is_large && in_flight < IN_FLIGHT_LARGE || in_flight < group.in_flight_when_busy() {
            let batch = self.cut();
            self.propose_batch(group, batch);
        }
    }

    fn propose_batch(&mut self, group: &dyn ReplicaGroup<C>, batch: Batch<C>) {
        if let Err(error) = group.propose(batch) {
            let why = error.to_string();
            self.refused.push((error.into_batch(), why));
        }
    }
}
