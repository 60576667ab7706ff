//! Runs the [`SourceLimit`] of a default dead-letter queue. The leader does so in every turn, while
//! the new messages are still in memory. `engine::dead_letter::default_queue_limits` reads
//! the others.

use std::sync::Arc;

use amqp::Properties;
use broker_core::dead_letter::Source;
use broker_core::queue::{QueueMachine, SourceLimit};

use super::QueueRemovals;
use crate::base::clock;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};

impl Queue {
    /// Gives access to the sources, after counting the new messages. Works on any replica.
    pub(crate) fn with_sources<R>(
        &self,
        visit: impl FnOnce(&mut SourceLimit<MessageRef>, &QueueMachine<MessageRef>) -> R,
    ) -> Option<R> {
        self.with_state(|state| {
            let limit = limit_in(&mut state.removals);
            limit.update(&state.machine);
            visit(limit, &state.machine)
        })
    }

    /// Returns the size of the waiting messages whose sources have to be read from disk.
    pub(crate) fn unread_source_bytes(&self) -> u64 {
        self.with_sources(|limit, _| limit.unread_bytes())
            .unwrap_or(0)
    }

    /// Lets a slice of the dead letters give way on the leader, for earlier arrivals and for
    /// `demand_bytes` that are needed elsewhere. Returns whether more remain.
    pub(crate) fn give_way(
        self: &Arc<Self>,
        context: &QueueContext,
        demand_bytes: u64,
        deferred: &mut Deferred,
    ) -> bool {
        let Some(mut state) = self.lock() else {
            return false;
        };
        if state.deleted || self.has_stepped_down(context, &state) {
            return false;
        }
        self.suspend_if_fenced(context, &mut state);
        let has_more = self.enforce_source_limit(context, &mut state, demand_bytes, deferred);
        self.run(context, clock::now(), &mut state, deferred);
        has_more
    }

    /// Executes [`SourceLimit::enforce`].
    #[inline(never)]
    pub(in crate::queue) fn enforce_source_limit(
        self: &Arc<Self>,
        context: &QueueContext,
        state: &mut QueueState,
        arrived_bytes: u64,
        deferred: &mut Deferred,
    ) -> bool {
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        let limit = limit_in(&mut state.removals);
        limit.add_arrivals(arrived_bytes);
        let Some(measured) = context.dead_letter_room.measured(&self.vhost) else {
            // The queue is new. Its sources must be noted while its messages are in memory.
            limit.update(machine);
            return false;
        };
        let has_more = limit.enforce(machine, measured.space, effects);
        let unreadable = self.execute_effects(context, clock::now(), state, deferred);
        self.delay_unreadable(context, state, clock::now(), &unreadable);
        self.log_removals(context, state);
        has_more
    }
}

fn limit_in(removals: &mut Option<Box<QueueRemovals>>) -> &mut SourceLimit<MessageRef> {
    let sources = &mut removals.get_or_insert_default().sources;
    sources
        .get_or_insert_with(|| Box::new(SourceLimit::new(source_in_memory)))
        .as_mut()
}

fn source_in_memory(content: &MessageRef) -> Source {
    match content {
        MessageRef::Resident { batch, at, len } => {
            source_of(&LoadedBlob::resident(batch, *at, *len))
        }
        MessageRef::Stored(_) | MessageRef::Paged(_) => Source::UNREAD,
    }
}

pub(crate) fn source_of(loaded: &LoadedBlob) -> Source {
    loaded.blob().map_or(Source::UNREADABLE, |blob| {
        Source::of(Properties::trusted(blob.properties), blob.dead_lettered)
    })
}
