//! Deliveries that are not acknowledged in time, and extensions of their deadlines.

use std::sync::Arc;

use broker_core::queue::{Effect, Effects, EntryId, HolderId, TimedOut, TimeoutAction};

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::client::channel_state::Holder;
use crate::format::message_ref::Content;
use crate::stats::incidents::IncidentKind;

impl Queue {
    /// Invalidates the tags of deliveries that have timed out. This must happen before the same
    /// messages are redelivered with new tags.
    pub(super) fn withdraw_late(
        &self,
        context: &QueueContext,
        state: &QueueState,
        effects: &Effects<Content>,
    ) {
        for effect in effects {
            let Effect::TimedOut(late) = effect else {
                continue;
            };
            if let Some(peers) = context.peers() {
                peers.tell_late(self.id, late);
            }
            if late.action == TimeoutAction::CloseChannel {
                continue;
            }
            if let Some(holder) = state.clients.holders.get(&late.holder) {
                holder.withdraw(self.id, &late.entries);
            }
        }
    }

    /// Builds the incidents for deliveries that have timed out. Call this before their tags are
    /// withdrawn, because each incident names a tag.
    pub(super) fn about_late(
        &self,
        state: &QueueState,
        effects: &Effects<Content>,
    ) -> Vec<(Arc<Holder>, TimedOut, IncidentKind)> {
        let late = effects.iter().filter_map(|effect| match effect {
            Effect::TimedOut(late) => Some(&**late),
            _ => None,
        });
        let told = late.filter_map(|late| {
            let holder = state.clients.holders.get(&late.holder)?;
            let tag = holder.deliveries.lock().unacked.tag_of(self.id, late.entry);
            let kind = IncidentKind::DeliveryTimedOut {
                consumer: late.tag.clone(),
                client: holder.session.client_name(),
                channel: holder.number,
                delivery_tag: tag.map(|tag| tag.0),
                timeout_ms: late.timeout_ms,
                action: late.action,
            };
            Some((holder.clone(), late.clone(), kind))
        });
        told.collect()
    }

    /// Extends the deadline of a delivery. Returns whether the channel has that delivery.
    pub(crate) fn extend(
        self: &Arc<Self>,
        context: &QueueContext,
        holder: HolderId,
        entry: EntryId,
        after: &mut After,
    ) -> bool {
        let mut extended = false;
        self.act(context, after, |machine, now, _| {
            extended = machine.extend(now, holder, entry);
        });
        extended
    }
}
