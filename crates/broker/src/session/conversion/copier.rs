//! Makes the copy of a conversion equal to its source, while clients use that.
//!
//! Messages are published to the copy like any others, so its group's log replicates them. Only this node
//! writes to the copy, one window at a time, and so the new ids in its own replica are those of the window,
//! in order. What then happens to a message in the source follows as a [`Correction`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::channel::PublishOutcome;
use broker_core::metadata::GroupId;
use broker_core::queue::EntryId;
use tokio::time::{Instant, sleep, timeout_at};

use super::Setback;
use crate::base::{clock, offload};
use crate::engine::route::Route;
use crate::log::LOCAL_GROUP;
use crate::log::completion::Completion;
use crate::log::corrections::Correction;
use crate::queue::Queue;
use crate::queue::conversion::SourceMessage;
use crate::queue::segments::scan_buffers::ScanBuffers;
use crate::session::node::Node;

/// A window has up to this many messages, and ends with the one that reaches this many bytes.
const WINDOW_MESSAGES: usize = 4_096;
const WINDOW_BYTES: u64 = 2 << 20;
/// The number of messages that are compared each time the source's lock is taken.
const COMPARED_PER_LOCK: usize = 4_096;
/// The most corrections in one batch, which then has up to half a MiB.
const CORRECTIONS_PER_BATCH: usize = 16_384;
/// How long the copy's group may take for one batch. That covers an election.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One attempt to fill a copy. After a [`Setback`], the copy is of no use.
pub(super) struct Copier<'a> {
    node: &'a Node,
    pub(super) source: Arc<Queue>,
    pub(super) copy: Arc<Queue>,
    group: GroupId,
    /// The messages that the copy has, each with its id in the source and in the copy. Both ascend.
    pairs: Vec<(EntryId, EntryId)>,
    /// The lowest ids that a further pair can have.
    next: (EntryId, EntryId),
    /// Set while clients wait. Nothing then waits for memory, or beyond this time.
    pub(super) deadline: Option<Instant>,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        node: &'a Node,
        source: Arc<Queue>,
        copy: Arc<Queue>,
        group: GroupId,
    ) -> Self {
        Self {
            node,
            source,
            copy,
            group,
            pairs: Vec::new(),
            next: Default::default(),
            deadline: None,
        }
    }

    /// Fails if the attempt cannot go on.
    pub(super) fn check(&self) -> Result<(), Setback> {
        let context = self.node.context();
        if context.is_stopping.load(Ordering::Acquire)
            || context.failure.has_failed()
            || !context.has_queue(self.source.id)
            || !context.has_queue(self.copy.id)
        {
            return Err(Setback::Ended);
        }
        if context.flow.alarms.is_low_on_disk() {
            return Err(Setback::NoSpace);
        }
        if self.deadline.is_some_and(|end| Instant::now() >= end) {
            return Err(Setback::TooSlow);
        }
        Ok(())
    }

    fn commit_deadline(&self) -> Instant {
        self.deadline
            .unwrap_or_else(|| Instant::now() + COMMIT_TIME_MAX)
    }

    /// Waits until the source has the messages that were staged for it.
    pub(super) async fn await_source(&self) -> Result<(), Setback> {
        let (context, (barrier, outcome)) = (self.node.context(), Completion::waiter());
        context
            .groups
            .stage_barrier(LOCAL_GROUP, &context.write_backlog, barrier);
        match timeout_at(self.commit_deadline(), outcome).await {
            Ok(Ok(PublishOutcome::Stored)) => Ok(()),
            _ => Err(Setback::TooSlow),
        }
    }

    /// Copies the messages that the source has now and the copy lacks.
    pub(super) async fn copy_new(&mut self) -> Result<(), Setback> {
        let last = self.source.with_state(|state| state.machine.last_id());
        while last.flatten().is_some_and(|last| self.next.0 <= last) {
            self.await_memory().await?;
            let window = self
                .source
                .source_messages(self.next.0, WINDOW_MESSAGES, WINDOW_BYTES);
            let Some(end) = window.last() else { break };
            self.next.0 = EntryId(end.id.0 + 1);
            let staged = offload::blocking(|| self.stage(window))?;
            let ids = self.await_ids(staged.len()).await?;
            let mut flags = Vec::new();
            for (message, id) in staged.iter().zip(ids) {
                self.pairs.push((message.id, id));
                self.next.1 = EntryId(id.0 + 1);
                flags.extend(message.flag().map(|flag| (id, flag)));
            }
            self.correct(&flags).await?;
        }
        self.check()
    }

    async fn await_memory(&self) -> Result<(), Setback> {
        let context = self.node.context();
        loop {
            self.check()?;
            let is_free =
                || !context.flow.alarms.is_low_on_memory() && context.write_backlog.admits_broker();
            if self.deadline.is_some() || is_free() {
                return Ok(());
            }
            sleep(MEMORY_POLL_INTERVAL).await;
        }
    }

    /// Publishes those of the messages to the copy that the source still has, and returns them. Blocks.
    fn stage(&self, window: Vec<SourceMessage>) -> Result<Vec<SourceMessage>, Setback> {
        let (engine, context) = (&self.node.engine, self.node.context());
        let route = Route::of(std::iter::once(self.copy.clone()));
        let (mut staged, mut ahead) = (Vec::with_capacity(window.len()), ScanBuffers::new(context));
        for listed in window {
            let Some(loaded) = self
                .source
                .load_source_message(context, &listed, &mut ahead)
            else {
                continue;
            };
            let blob = loaded.as_ref().and_then(|loaded| loaded.blob());
            let blob = blob.ok_or(Setback::Unreadable)?;
            let (meta, message) = (listed.meta(&blob, clock::now()), blob.as_new_message());
            route.admit_internal(engine, &message);
            context
                .write_backlog
                .charge_broker(message.blob_len() as u64);
            let (queues, completion) = ([self.copy.id.0], Completion::Ignored);
            engine.stage_one(self.group, &queues, (&meta, &message), completion);
            staged.push(listed);
        }
        Ok(staged)
    }

    /// Waits until this node's replica has exactly so many new messages, and returns their ids. A replica
    /// has only what is committed.
    async fn await_ids(&self, count: usize) -> Result<Vec<EntryId>, Setback> {
        let end = self.commit_deadline();
        loop {
            let ids = self.copy.ids_from(self.next.1);
            if ids.len() == count {
                return Ok(ids);
            }
            self.pause_until(end).await?;
        }
    }

    async fn pause_until(&self, end: Instant) -> Result<(), Setback> {
        self.check()?;
        if Instant::now() >= end {
            return Err(Setback::TooSlow);
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Removes from the copy what has left the source. With `is_last`, it also returns what was delivered.
    /// That is done only once, because the order of returns is the order of redelivery.
    pub(super) async fn reconcile(&mut self, is_last: bool) -> Result<(), Setback> {
        let (mut corrections, mut kept) = (Vec::new(), 0);
        for start in (0..self.pairs.len()).step_by(COMPARED_PER_LOCK) {
            let end = self.pairs.len().min(start + COMPARED_PER_LOCK);
            let ids = Vec::from_iter(self.pairs[start..end].iter().map(|pair| pair.0));
            for (at, correction) in (start..end).zip(self.source.corrections_of(&ids)) {
                let pair = self.pairs[at];
                let is_removed = correction == Some(Correction::Removed);
                if !is_removed {
                    self.pairs[kept] = pair;
                    kept += 1;
                }
                let correction = correction.filter(|_| is_removed || is_last);
                corrections.extend(correction.map(|correction| (pair.1, correction)));
            }
            if corrections.len() + COMPARED_PER_LOCK > CORRECTIONS_PER_BATCH {
                self.correct(&corrections).await?;
                corrections.clear();
            }
            tokio::task::yield_now().await;
        }
        self.pairs.truncate(kept);
        self.correct(&corrections).await?;
        let end = self.commit_deadline();
        while self.copy.counts().messages() != kept as u64 {
            self.pause_until(end).await?;
        }
        self.check()
    }

    /// Applies and logs corrections, and waits for their commit.
    async fn correct(&self, corrections: &[(EntryId, Correction)]) -> Result<(), Setback> {
        self.check()?;
        if corrections.is_empty() {
            return Ok(());
        }
        let context = self.node.context();
        let applied = offload::blocking(|| self.copy.correct(context, corrections));
        applied.map_err(|_| Setback::Unreadable)?;
        self.node.engine.refresh_size(&self.copy);
        let (barrier, outcome) = Completion::waiter();
        context.groups.stage_corrections(
            self.group,
            &context.write_backlog,
            (self.copy.id, corrections),
            barrier,
        );
        match timeout_at(self.commit_deadline(), outcome).await {
            Ok(Ok(PublishOutcome::Stored)) => Ok(()),
            _ => Err(Setback::TooSlow),
        }
    }
}
