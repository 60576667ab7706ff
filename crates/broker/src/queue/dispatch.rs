//! Calls the state machine to enqueue and dispatch messages, subject to fencing, the delivery
//! watermark and unacked quotas. While no tenant has a quota, that check costs one atomic load.

use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::queue::{ConsumerId, DispatchBudget, DispatchEnd, HolderId, Row};
use rustc_hash::FxHashMap;

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::client::channel_state::Holder;
use crate::client::unacked_quota::{self, Counts};
use crate::format::message_ref::Content;

impl Queue {
    /// Suspends the machine while the node is fenced or starting, and otherwise resumes it. Returns
    /// whether it is suspended.
    ///
    /// No message may leave the queue until the node knows that it leads, which messages the
    /// clients hold, and where dead letters are routed.
    #[inline]
    pub(super) fn suspend_if_unsure(&self, context: &QueueContext, state: &mut QueueState) -> bool {
        let is_unsure = context.withholds(self.lane) || context.is_starting();
        state.machine.suspend(is_unsure);
        if !is_unsure && self.lane.is_replicated() {
            state.take_over_once();
        }
        is_unsure
    }

    /// Enqueues a run of messages.
    #[inline(always)]
    pub(super) fn take_in(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (row, messages): (Row, impl ExactSizeIterator<Item = (Content, u32)>),
        after: &mut After,
    ) {
        let mut ask = self.ask(context, &state.clients.holders, &mut after.full_hands);
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        machine.enqueue_row(now, row, messages, effects, &mut ask);
    }

    /// Dispatches ready messages to consumers, within `budget`.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        after: &mut After,
    ) -> DispatchEnd {
        if self.suspend_if_unsure(context, state) {
            return DispatchEnd::NoCredit;
        }
        let unmarked = self.lane.is_replicated().then(|| state.unmarked());
        let mut ask = self.ask(context, &state.clients.holders, &mut after.full_hands);
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        let Some(unmarked) = unmarked else {
            return machine.dispatch_asking(now, budget, effects, &mut ask);
        };
        let end = machine.dispatch_below(unmarked, now, budget, effects, &mut ask);
        drop(ask);
        end.unwrap_or_else(|next| {
            self.mark_ahead(context, state, next);
            DispatchEnd::NoCredit
        })
    }

    fn ask<'a>(
        self: &'a Arc<Self>,
        context: &'a QueueContext,
        holders: &'a FxHashMap<HolderId, Arc<Holder>>,
        looked_at: &'a mut Counts,
    ) -> impl FnMut(ConsumerId, HolderId) -> bool + 'a {
        let is_limited = context.in_hand.any();
        move |consumer, holder| {
            if !is_limited {
                return true;
            }
            let Some(holder) = holders.get(&holder) else {
                return true;
            };
            unacked_quota::may_take(self.id, (holder, consumer), looked_at, |id| {
                context.has_queue(id)
            })
        }
    }
}
