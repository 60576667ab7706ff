//! Changes when failed messages are retried, for a consumer or an operator.

use std::sync::Arc;

use broker_core::Millis;
use broker_core::queue::{ChannelId, EntryId};

use super::context::QueueContext;
use super::{Deferred, Queue};
use crate::base::clock;

impl Queue {
    /// Makes a delivery wait until `delay` from now if the channel requeues it. Returns whether the
    /// queue has accepted that.
    pub(crate) fn set_retry_delay(
        &self,
        channel: ChannelId,
        entry: EntryId,
        delay: Millis,
    ) -> bool {
        let until = clock::now() + delay;
        self.lock()
            .is_some_and(|mut state| state.machine.set_retry_time(channel, entry, until))
    }

    /// Makes at most `max` messages deliverable that wait for a retry. Returns how many, or `None` if
    /// this node does not run the queue.
    pub(crate) fn retry_now(
        self: &Arc<Self>,
        context: &QueueContext,
        max: u32,
        deferred: &mut Deferred,
    ) -> Option<u32> {
        let mut retried = None;
        self.with_machine(context, deferred, |machine, now, effects| {
            retried = Some(machine.retry_now(now, max, effects));
        });
        retried
    }
}
