//! Applies the tenant limits on unacknowledged deliveries to channels, and resumes the consumers that
//! wait for them. `client::unacked_quota` keeps the counts.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::queue::{ConsumerId, Pause};
use broker_core::refusal::Tenant;

use super::Engine;
use crate::client::channel_state::Holder;
use crate::client::connection_state::SessionShared;
use crate::client::unacked_quota::{Counts, InHand, Waiter};
use crate::queue::Queue;

/// The place of a message that is being fetched.
pub(crate) struct Fetching {
    engine: Arc<Engine>,
    holder: Arc<Holder>,
}

impl Drop for Fetching {
    fn drop(&mut self) {
        self.holder.deliveries.lock().arrived(1);
        self.engine.room_in_hand(&self.holder);
    }
}

impl Engine {
    /// Takes a place for a message that a channel wants to fetch.
    ///
    /// # Errors
    /// The user, or the vhost, has as much in hand as its limit allows.
    pub(crate) fn fetching(
        self: &Arc<Self>,
        holder: &Arc<Holder>,
        no_ack: bool,
    ) -> Result<Option<Fetching>, Refusal> {
        if no_ack || !self.in_hand.any() {
            return Ok(None);
        }
        let taken = holder.deliveries.lock().share.take();
        if let Err(full) = taken {
            // The place that was given back may be the one that somebody else waits for.
            self.room_in_hand(holder);
            return Err(full.refusal());
        }
        let (engine, holder) = (self.clone(), holder.clone());
        Ok(Some(Fetching { engine, holder }))
    }

    fn counts_of(&self, holder: &Holder) -> Counts {
        match self.in_hand.any() {
            true => holder.deliveries.lock().share.counts.clone(),
            false => Counts::new(),
        }
    }

    /// A channel has less in hand: consumers that waited for it go on. Not to be called under a
    /// queue's lock.
    pub(crate) fn room_in_hand(&self, holder: &Holder) {
        self.wake_waiting(&self.counts_of(holder));
    }

    /// Those who wait at these counts go on, where there is room.
    pub(super) fn wake_waiting(&self, counts: &[Arc<InHand>]) {
        for count in counts {
            self.wake(count);
        }
    }

    /// A delivery came for a consumer whose queue another node leads. At the limit the consumer is
    /// paused there.
    pub(crate) fn took_from_away(
        &self,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        consumer: ConsumerId,
    ) {
        let counts = self.counts_of(holder);
        let Some(full) = counts.iter().find(|count| !count.has_room()) else {
            return;
        };
        if let Some(cluster) = self.cluster() {
            cluster.pause_away(queue, consumer, Pause::TENANT);
        }
        let waiter = Waiter {
            queue: queue.id,
            consumer,
            holder: holder.id,
        };
        full.wait(waiter, |id| self.has_queue(id));
        self.wake(full);
    }

    /// A consumer that is gone waits no more.
    pub(crate) fn stop_waiting(&self, holder: &Holder, consumer: ConsumerId) {
        for count in &self.counts_of(holder) {
            count.forget(|waiter| waiter.consumer == consumer);
        }
    }

    /// A channel that is gone has nothing in hand.
    pub(super) fn empty_hands(&self, holder: &Holder) {
        let counts = holder.deliveries.lock().end_share();
        for count in &counts {
            count.forget(|waiter| waiter.holder == holder.id);
        }
        self.wake_waiting(&counts);
    }

    /// A channel's deliveries are counted from here on, if somebody limits them.
    pub(crate) fn count_in_hand(&self, holder: &Holder) {
        let SessionShared { options, .. } = &*holder.session;
        let is_limited = || {
            let metadata = self.metadata.read();
            let mut limits = metadata.unacked_limits(&options.user, &options.vhost);
            limits.next().is_some()
        };
        // The node that a guest comes from counts for it.
        if !holder.session.is_guest() && is_limited() {
            self.share_out(holder);
        }
    }

    /// The limits of a user or a vhost have changed: its channels are counted anew, and consumers
    /// that may go on do.
    pub(crate) fn in_hand_limits_changed(&self, tenant: &Tenant) {
        let limit = self.metadata.read().unacked_limit(tenant);
        if self.in_hand.limit_of(tenant) == limit {
            return;
        }
        for session in &self.sessions {
            let options = &session.options;
            let is_meant = match tenant {
                Tenant::User(user) => options.user == *user,
                Tenant::Vhost(vhost) => options.vhost == *vhost,
            };
            if !is_meant || session.is_guest() {
                continue;
            }
            let holders = session.channels.lock().clone();
            holders.iter().for_each(|holder| self.share_out(holder));
        }
        if let Some(count) = self.in_hand.set_limit(tenant, limit) {
            self.wake(&count);
        }
    }

    /// Puts a channel's deliveries into the counts that its user and vhost have now.
    fn share_out(&self, holder: &Holder) {
        let SessionShared { options, .. } = &*holder.session;
        self.in_hand.assign(holder, || {
            let metadata = self.metadata.read();
            let limits = metadata.unacked_limits(&options.user, &options.vhost);
            limits.collect()
        });
    }

    fn wake(&self, count: &InHand) {
        count.wake(|queue, consumer| self.resume_by_id(queue, consumer, Pause::TENANT));
    }
}
