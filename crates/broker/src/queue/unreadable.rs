//! Messages that lie on the disk and cannot be read. They are set aside, so that they take up nobody's
//! prefetch, and tried again later: a disk may have had a bad moment. One event a minute tells of them.

use broker_core::queue::{Delivery, EntryId, HolderId};
use broker_core::{Millis, Timestamp};

use super::{Queue, QueueState};
use crate::content::Content;
use crate::node::Node;
use crate::observe::incidents::IncidentKind;

/// How long such a message is set aside. Nothing is cheap about reading a broken disk.
const TRY_AGAIN_AFTER: Millis = Millis(300_000);

/// A message that was handed out, and whose bytes could not be found.
pub(crate) struct Unreadable {
    holder: HolderId,
    entry: EntryId,
    content: Content,
}

impl Unreadable {
    pub(crate) fn of(delivery: &Delivery<Content>) -> Self {
        Self {
            holder: delivery.holder,
            entry: delivery.entry,
            content: delivery.content.clone(),
        }
    }
}

impl Queue {
    /// Takes back what could not be sent. What needs no ack has left the queue already, and is lost.
    pub(super) fn set_aside(
        &self,
        node: &Node,
        state: &mut QueueState,
        now: Timestamp,
        unreadable: &[Unreadable],
    ) {
        let Some(first) = unreadable.first() else {
            return;
        };
        let (machine, effects) = state.machine_and_effects();
        for Unreadable { holder, entry, .. } in unreadable {
            machine.set_aside(*holder, *entry, now + TRY_AGAIN_AFTER, effects);
        }
        let storm = &mut state.storms.get_or_insert_default().unreadable;
        if let Some(messages) = storm.add(now, unreadable.len() as u64) {
            let why = node.why_unreadable(self.store(), &first.content);
            node.incident(self, IncidentKind::MessagesUnreadable { messages, why });
        }
    }
}
