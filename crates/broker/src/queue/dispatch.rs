//! Calls the state machine to enqueue and dispatch messages, subject to fencing, the delivery
//! watermark and unacked quotas. While no tenant has a quota, that check costs one atomic load.

use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::queue::{ChannelId, ConsumerId, DispatchBudget, DispatchEnd, EnqueueRun};
use rustc_hash::FxHashMap;

use super::context::QueueContext;
use super::{Deferred, Queue, QueueState};
use crate::client::channel_state::ChannelState;
use crate::client::unacked_quota::{self, Quotas};
use crate::format::message_ref::MessageRef;

impl Queue {
    /// Suspends the machine while the node is fenced or starting, and otherwise resumes it. Returns
    /// whether it is suspended.
    ///
    /// No message may leave the queue until the node knows that it leads, which messages the
    /// clients hold, and where dead letters are routed.
    #[inline]
    pub(super) fn suspend_if_fenced(&self, context: &QueueContext, state: &mut QueueState) -> bool {
        let is_unsure = context.is_fenced(self.driver) || context.is_starting();
        state.machine.set_suspended(is_unsure);
        if !is_unsure && self.driver.is_replicated() {
            state.take_over_once();
        }
        is_unsure
    }

    /// Enqueues a run of messages.
    #[inline(always)]
    pub(super) fn enqueue_run(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        (row, messages): (EnqueueRun, impl ExactSizeIterator<Item = (MessageRef, u32)>),
        deferred: &mut Deferred,
    ) {
        if self.driver.is_replicated() {
            state.extend_reach(row.first_id);
        }
        let mut ask = self.quota_check(
            context,
            &state.clients.channels,
            &mut deferred.exhausted_quotas,
        );
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        machine.enqueue_run(now, row, messages, effects, &mut ask);
    }

    /// Dispatches ready messages to consumers, within `budget`.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        deferred: &mut Deferred,
    ) -> DispatchEnd {
        if self.suspend_if_fenced(context, state) {
            return DispatchEnd::NoCredit;
        }
        match self.may_hold_back(state) {
            true => self.dispatch_recorded(context, now, state, budget, deferred),
            false => self.dispatch_covered(context, now, state, budget, deferred),
        }
    }

    /// Dispatches the messages that the delivery watermark covers, within `budget`.
    pub(super) fn dispatch_covered(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        deferred: &mut Deferred,
    ) -> DispatchEnd {
        let unmarked = self.driver.is_replicated().then(|| state.first_uncovered());
        let mut ask = self.quota_check(
            context,
            &state.clients.channels,
            &mut deferred.exhausted_quotas,
        );
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        let Some(unmarked) = unmarked else {
            return machine.dispatch_with_quota(now, budget, effects, &mut ask);
        };
        let end = machine.dispatch_below(unmarked, now, budget, effects, &mut ask);
        drop(ask);
        end.unwrap_or_else(|next| {
            self.advance_watermark(context, state, next);
            DispatchEnd::NoCredit
        })
    }

    /// Like `dispatch_covered` on a replicated queue, for the messages behind the returned ones.
    pub(super) fn dispatch_behind_returned(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        deferred: &mut Deferred,
    ) -> DispatchEnd {
        let uncovered = state.first_uncovered();
        let mut ask = self.quota_check(
            context,
            &state.clients.channels,
            &mut deferred.exhausted_quotas,
        );
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        let end = machine.dispatch_behind_returned(uncovered, now, budget, effects, &mut ask);
        drop(ask);
        end.unwrap_or_else(|next| {
            self.advance_watermark(context, state, next);
            DispatchEnd::NoCredit
        })
    }

    fn quota_check<'a>(
        self: &'a Arc<Self>,
        context: &'a QueueContext,
        holders: &'a FxHashMap<ChannelId, Arc<ChannelState>>,
        looked_at: &'a mut Quotas,
    ) -> impl FnMut(ConsumerId, ChannelId) -> bool + 'a {
        let is_limited = context.unacked_quotas.any();
        move |consumer, channel| {
            if !is_limited {
                return true;
            }
            let Some(channel) = holders.get(&channel) else {
                return true;
            };
            unacked_quota::reserve_or_wait(self.id, (channel, consumer), looked_at, |id| {
                context.has_queue(id)
            })
        }
    }
}
