//! Stages publishes with their groups, or holds or diverts them as the `redirects` say.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use broker_core::Millis;
use broker_core::channel::PublishOutcome;
use broker_core::dead_letter::GiveUpReason;
use broker_core::metadata::{GroupId, QueueId};

use super::moved::hand_back;
use super::redirects::{HeldPublish, Stage, Target};
use crate::client::ack_barrier::AckBarrier;
use crate::client::channel_state::ChannelState;
use crate::engine::route::Route;
use crate::engine::{Engine, complete};
use crate::format::batch::{Blob, EntryMeta, NewMessage, publish_targets, publishes, put_blob};
use crate::log::completion::{Completion, PeerReceipt};
use crate::log::{self, EncodedPublishes, PublishCommand};
use crate::queue::admission::Gate;
use crate::resources::write_backlog::SharedWindow;

/// Makes one outcome of those of a message whose queues no longer share a group.
struct JoinedOutcome {
    engine: Weak<Engine>,
    completion: Completion,
    pending: AtomicUsize,
    is_rejected: AtomicBool,
}

impl PeerReceipt for JoinedOutcome {
    fn complete(&self, _position: u32, outcome: PublishOutcome) {
        self.is_rejected
            .fetch_or(outcome == PublishOutcome::Rejected, Ordering::AcqRel);
        if self.pending.fetch_sub(1, Ordering::AcqRel) == 1
            && let Some(engine) = self.engine.upgrade()
        {
            let outcome = if self.is_rejected.load(Ordering::Acquire) {
                PublishOutcome::Rejected
            } else {
                PublishOutcome::Stored
            };
            complete::report_outcomes(&engine, std::slice::from_ref(&self.completion), |_| outcome);
        }
    }

    fn record_loss(&self, _position: u32) {
        complete::record_loss(&self.completion);
        if let Some(channel) = self.completion.plain_publisher() {
            channel.close_for_loss();
        }
    }

    fn record_move(&self, _position: u32, source: QueueId) -> bool {
        match &self.completion {
            Completion::Peer(receipt, position) => receipt.record_move(*position, source),
            _ => false,
        }
    }
}

/// Returns one completion for each message that this one stands for.
pub(super) fn singly(completion: Completion) -> Vec<Completion> {
    match completion {
        Completion::Channel {
            channel,
            first_seq,
            count,
            is_plain,
        } => Vec::from_iter((0..u64::from(count)).map(|at| Completion::Channel {
            channel: channel.clone(),
            first_seq: first_seq.map(|first| first + at),
            count: 1,
            is_plain,
        })),
        other => vec![other],
    }
}

impl Engine {
    /// Stages messages of one publisher, each with a completion.
    #[inline]
    pub(crate) fn stage(
        &self,
        group: GroupId,
        command: &PublishCommand<'_>,
        completions: impl IntoIterator<Item = Completion>,
    ) {
        if self.redirects.has_any() && self.diverts_any(command.queues.iter().copied()) {
            for (message, completion) in command.messages.iter().zip(completions) {
                self.divert(group, command.queues, (command.meta, message), completion);
            }
            return;
        }
        let context = &self.context;
        context
            .groups
            .publish(group, &context.write_backlog, command, completions);
    }

    /// Stages the publishes that a channel has collected.
    #[inline]
    pub(crate) fn stage_batch(
        &self,
        channel: &ChannelState,
        run: EncodedPublishes,
        completions: impl Iterator<Item = Completion>,
    ) {
        if self.redirects.has_any() && self.diverts_batch(&run.batch) {
            return self.divert_batch(&run, Vec::from_iter(completions.flat_map(singly)));
        }
        let context = &self.context;
        context
            .groups
            .publish_batch(&context.write_backlog, channel, run, completions);
    }

    #[cold]
    fn diverts_any(&self, mut queues: impl Iterator<Item = u64>) -> bool {
        let table = self.redirects.table.read();
        queues.any(|queue| table.diverts(QueueId(queue)))
    }

    #[cold]
    fn diverts_batch(&self, batch: &[u8]) -> bool {
        let table = self.redirects.table.read();
        publish_targets(batch)
            .any(|targets| targets.iter().any(|queue| table.diverts(QueueId(queue))))
    }

    #[cold]
    fn divert_batch(&self, run: &EncodedPublishes, completions: Vec<Completion>) {
        for ((meta, targets, blob), completion) in publishes(&run.batch).zip(completions) {
            let blob = Blob::parse(blob).expect("the channel has just encoded it");
            let (queues, message) = (Vec::from_iter(targets.iter()), blob.as_new_message());
            self.divert(run.group, &queues, (&meta, &message), completion);
        }
    }

    /// Stages one message for those of its queues that are not diverted, and holds or diverts it for the others.
    #[cold]
    fn divert(
        &self,
        group: GroupId,
        queues: &[u64],
        publish: (&EntryMeta, &NewMessage<'_>),
        completion: Completion,
    ) {
        let (diverted, others): (Vec<u64>, Vec<u64>) = {
            let table = self.redirects.table.read();
            let queues = queues.iter().copied();
            queues.partition(|queue| table.diverts(QueueId(*queue)))
        };
        let publisher = completion.plain_publisher().cloned();
        match (&diverted[..], others.is_empty()) {
            ([], _) => self.stage_one(group, &others, publish, completion),
            ([queue], true) => {
                self.hold_or_stage((group, QueueId(*queue)), publish, completion, publisher)
            }
            _ => {
                let count = diverted.len() + usize::from(!others.is_empty());
                let joined = self.join_outcomes(completion, count);
                let part = || Completion::Peer(joined.clone(), 0);
                if !others.is_empty() {
                    self.stage_one(group, &others, publish, part());
                }
                for queue in &diverted {
                    self.hold_or_stage(
                        (group, QueueId(*queue)),
                        publish,
                        part(),
                        publisher.clone(),
                    );
                }
            }
        }
    }

    /// Returns a receipt that reports to `completion` when it has `count` outcomes.
    pub(super) fn join_outcomes(
        &self,
        completion: Completion,
        count: usize,
    ) -> Arc<dyn PeerReceipt> {
        Arc::new(JoinedOutcome {
            engine: self.weak_engine.clone(),
            completion,
            pending: AtomicUsize::new(count),
            is_rejected: AtomicBool::new(false),
        })
    }

    /// Adds a held message to the write backlog, which holds its publisher if the window is full.
    pub(super) fn count_held(&self, window: &SharedWindow, bytes: usize, completion: &Completion) {
        if let Some(position) = self.context.write_backlog.stage(window, bytes)
            && let Completion::Channel { channel, .. } | Completion::Commit { channel, .. } =
                completion
        {
            channel.connection.write_holds.add(window, position);
        }
    }

    /// Defers the later acks of a channel's connection, unless its message for this queue will not be held.
    fn barrier_for(&self, channel: &ChannelState, queue: QueueId) -> Option<AckBarrier> {
        if let Some((Stage::Switched(_), _)) = self.redirects.stage_of(queue) {
            return None;
        }
        let queue = self.queue_or_replacement(queue);
        let is_kept = queue.is_some_and(|queue| self.keeps_given_up(&queue));
        Some(AckBarrier::raise(&channel.connection, is_kept))
    }

    fn hold_or_stage(
        &self,
        routed: Target,
        (meta, message): (&EntryMeta, &NewMessage<'_>),
        completion: Completion,
        plain_publisher: Option<Arc<ChannelState>>,
    ) {
        // This takes other locks, and so comes before that of the table.
        let barrier = plain_publisher
            .as_ref()
            .and_then(|channel| self.barrier_for(channel, routed.1));
        let mut table = self.redirects.table.write();
        let is_diverted = table.diverts(routed.1);
        let (group, queue) = match table.get_mut(routed.1).filter(|_| is_diverted) {
            None => routed,
            Some(redirect) if matches!(redirect.stage, Stage::Switched(_)) => redirect.to,
            Some(redirect) => {
                let mut blob = Vec::with_capacity(message.blob_len());
                put_blob(&mut blob, message);
                self.count_held(&redirect.window, blob.len(), &completion);
                let held = if routed.1 == redirect.from.1 {
                    &mut redirect.held_for_source
                } else {
                    &mut redirect.held_for_copy
                };
                return held.push(HeldPublish {
                    meta: *meta,
                    blob,
                    completion,
                    plain_publisher,
                    barrier,
                });
            }
        };
        drop(table);
        if queue == routed.1 || !hand_back(routed.1, &completion) {
            self.stage_one(group, &[queue.0], (meta, message), completion);
        }
    }

    /// Stages a message whatever the redirects say.
    pub(crate) fn stage_one(
        &self,
        group: GroupId,
        queues: &[u64],
        (meta, message): (&EntryMeta, &NewMessage<'_>),
        completion: Completion,
    ) {
        let command = PublishCommand {
            queues,
            meta,
            messages: std::slice::from_ref(message),
            logged: log::is_logged(group, meta),
        };
        let context = &self.context;
        context
            .groups
            .publish(group, &context.write_backlog, &command, [completion]);
    }

    /// Gives up the held messages, because the node stops.
    pub(in crate::engine) fn give_up_all_held(&self) {
        for (ids, window, held) in self.redirects.take_all_held() {
            let queue = ids.into_iter().find_map(|id| self.context.queue(id));
            for publish in held {
                if let Some((channel, queue)) = publish.plain_publisher.as_ref().zip(queue.as_ref())
                {
                    let blob = Blob::parse(&publish.blob).expect("this node has encoded it");
                    let (queues, reason) = (std::slice::from_ref(queue), GiveUpReason::NodeStopped);
                    self.take_back_message(channel, publish.meta, &blob, queues, reason);
                }
                complete::report_lost(self, std::slice::from_ref(&publish.completion));
                let backlog = &self.context.write_backlog;
                backlog.drain(&window, publish.blob.len());
            }
        }
    }

    /// Stages the held messages in order, for the converted queue after a switch and for the source otherwise.
    /// Those that arrive meanwhile are still held, and so cannot overtake them. Parked ones follow.
    pub(super) fn release_held(&self, source: QueueId) {
        loop {
            if let Some((Stage::Switching, _)) = self.redirects.stage_of(source) {
                self.release_moved(source);
            }
            let mut table = self.redirects.table.write();
            let Some(redirect) = table.get_mut(source) else {
                return;
            };
            let is_switched = matches!(redirect.stage, Stage::Switching | Stage::Switched(_));
            let (group, queue) = if is_switched {
                redirect.to
            } else {
                redirect.from
            };
            self.context.seals.end_cut(source);
            let replaced = (is_switched && !redirect.held_for_source.is_empty()).then_some(source);
            let (held, window) = (redirect.take_held(), redirect.window.clone());
            if held.is_empty() {
                if is_switched {
                    redirect.stage = Stage::Switched(Instant::now());
                } else {
                    table.remove(source);
                }
                drop(table);
                let target = self.context.queue(queue);
                if let Some(target) = target.filter(|target| target.admission.gate() != Gate::Open)
                {
                    target.admission.set_gate(Gate::Open);
                    self.release_parked(&target);
                }
                self.redirects.changed.notify_waiters();
                return;
            }
            drop(table);
            self.stage_held((group, queue), held, &window, replaced);
        }
    }

    /// Stages messages that were held in this window. `replaced` is the queue that they were routed to, if
    /// that is not their target any more.
    pub(super) fn stage_held(
        &self,
        (group, queue): Target,
        held: Vec<HeldPublish>,
        window: &SharedWindow,
        replaced: Option<QueueId>,
    ) {
        let target = self.context.queue(queue);
        let ttl_ms = (target.as_ref()).and_then(|target| target.admission.message_ttl_ms());
        // The source has admitted them, so the converted queue does not count them yet.
        let uncounted = Route::of(target.filter(|_| replaced.is_some()).into_iter());
        for mut publish in held {
            if !replaced.is_some_and(|source| hand_back(source, &publish.completion)) {
                // The group's leader may not have applied the switch yet, and its copy has no TTL.
                let meta = &mut publish.meta;
                let by_queue = ttl_ms.map(|ttl_ms| meta.published_at + Millis(ttl_ms));
                meta.expires_at = meta.expires_at.into_iter().chain(by_queue).min();
                let blob = Blob::parse(&publish.blob).expect("this node has encoded it");
                let message = blob.as_new_message();
                uncounted.admit_internal(self, &message);
                self.stage_one(
                    group,
                    &[queue.0],
                    (&publish.meta, &message),
                    publish.completion,
                );
            }
            // The acks behind it follow it into the log.
            drop(publish.barrier);
            let backlog = &self.context.write_backlog;
            backlog.drain(window, publish.blob.len());
        }
    }
}
