//! Messages enter and are handed out, where what consumers have in hand may be limited: then each
//! consumer's user and vhost are asked first. While nobody has such a limit, that costs one load.

use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::queue::{ConsumerId, DispatchBudget, DispatchEnd, HolderId, Row};
use rustc_hash::FxHashMap;

use super::{After, Queue, QueueState};
use crate::client::channel_state::Holder;
use crate::client::unacked_quota::{self, Counts};
use crate::engine::Node;
use crate::format::message_ref::Content;

impl Queue {
    /// Nothing leaves before it is known who leads, who holds what, and where dead letters go. Answers whether that is open.
    #[inline]
    pub(super) fn suspend_if_unsure(&self, node: &Node, state: &mut QueueState) -> bool {
        let is_unsure = node.withholds(self.lane) || node.is_starting();
        state.machine.suspend(is_unsure);
        if !is_unsure && node.replicates(self.lane) {
            state.take_over_once();
        }
        is_unsure
    }

    /// A row of messages enters.
    #[inline(always)]
    pub(super) fn take_in(
        self: &Arc<Self>,
        node: &Node,
        now: Timestamp,
        state: &mut QueueState,
        (row, messages): (Row, impl ExactSizeIterator<Item = (Content, u32)>),
        after: &mut After,
    ) {
        let mut ask = self.ask(node, &state.clients.holders, &mut after.full_hands);
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        machine.enqueue_row(now, row, messages, effects, &mut ask);
    }

    /// Messages are handed out.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        node: &Node,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        after: &mut After,
    ) -> DispatchEnd {
        if self.suspend_if_unsure(node, state) {
            return DispatchEnd::NoCredit;
        }
        let unmarked = node.replicates(self.lane).then(|| state.unmarked());
        let mut ask = self.ask(node, &state.clients.holders, &mut after.full_hands);
        let (machine, effects) = (&mut state.machine, state.scratch.effects());
        let Some(unmarked) = unmarked else {
            return machine.dispatch_asking(now, budget, effects, &mut ask);
        };
        let end = machine.dispatch_below(unmarked, now, budget, effects, &mut ask);
        drop(ask);
        end.unwrap_or_else(|next| {
            self.mark_ahead(node, state, next);
            DispatchEnd::NoCredit
        })
    }

    fn ask<'a>(
        self: &'a Arc<Self>,
        node: &'a Node,
        holders: &'a FxHashMap<HolderId, Arc<Holder>>,
        looked_at: &'a mut Counts,
    ) -> impl FnMut(ConsumerId, HolderId) -> bool + 'a {
        let is_limited = node.in_hand.any();
        move |consumer, holder| {
            if !is_limited {
                return true;
            }
            let Some(holder) = holders.get(&holder) else {
                return true;
            };
            unacked_quota::may_take(node, self, (holder, consumer), looked_at)
        }
    }
}
