//! Takes messages outside of a dispatch: for `basic.get`, and for an operator who moves them.

use std::sync::Arc;

use broker_core::queue::{EntryId, EntryState, Got, QueueFault};

use super::context::QueueContext;
use super::{After, Queue, Unreadable};
use crate::base::clock;
use crate::base::limits::DISPATCH_SLICE;
use crate::client::channel_state::Holder;
use crate::format::message_ref::{Content, LoadedBlob};

/// A message taken by `basic.get`.
pub(crate) struct Fetched {
    pub(crate) got: Got<Content>,
    pub(crate) loaded: LoadedBlob,
}

impl Queue {
    /// Takes one message for `basic.get`.
    pub(crate) fn get(
        self: &Arc<Self>,
        context: &QueueContext,
        holder: &Arc<Holder>,
        no_ack: bool,
        after: &mut After,
    ) -> Result<Option<Fetched>, QueueFault> {
        let now = clock::now();
        let mut state = self.state.lock();
        if state.is_ending(now) {
            return Err(QueueFault::BeingDeleted);
        }
        if self.has_stepped_down(context, &state) {
            return Ok(None);
        }
        self.suspend_if_unsure(context, &mut state);
        let mut fetched = None;
        for _ in 0..DISPATCH_SLICE {
            let (machine, effects) = state.machine_and_effects();
            let Some(mut got) = machine.get(now, holder.id, no_ack, effects)? else {
                break;
            };
            // rabbitmq: expired messages behind the fetched one are removed at once.
            machine.expire(now, effects);
            got.ready_left = machine.counts().ready;
            // Load the message before its storage is released.
            let loaded = context.load(self.store(), &got.delivery.content);
            self.leaves(context, &mut state, &got.delivery);
            if let Some(loaded) = loaded {
                fetched = Some(Fetched { got, loaded });
                break;
            }
            self.set_aside(context, &mut state, now, &[Unreadable::of(&got.delivery)]);
        }
        if let Some(Fetched { got, .. }) = &fetched {
            state.clients.add_holder(holder);
            state.clients.traffic.got(no_ack, got.delivery.redelivered);
        } else {
            state.clients.traffic.get_empty += 1;
        }
        self.run(context, now, &mut state, after);
        Ok(fetched)
    }

    /// Assigns those of `entries` that are ready to this channel as unacked. Returns the entries
    /// that the channel then has.
    pub(crate) fn hold_chosen(
        &self,
        context: &QueueContext,
        holder: &Arc<Holder>,
        entries: &[EntryId],
    ) -> Vec<EntryId> {
        let mut state = self.state.lock();
        if state.deleted || self.has_stepped_down(context, &state) {
            return Vec::new();
        }
        state.clients.add_holder(holder);
        let machine = &mut state.machine;
        machine.hold_again(clock::now(), holder.id, None, entries);
        let is_held = |id: &&EntryId| {
            let entry = machine.entry(**id);
            entry.is_some_and(|entry| {
                matches!(entry.state, EntryState::Unacked { holder: by, .. } if by == holder.id)
            })
        };
        entries.iter().filter(is_held).copied().collect()
    }
}
