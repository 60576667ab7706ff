//! Applies the limits of users and vhosts on unacked deliveries to channels, and resumes the
//! consumers that wait for quota. `client::unacked_quota` keeps the counts.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::queue::{ConsumerId, Pause};
use broker_core::refusal::Tenant;

use super::Engine;
use crate::client::channel_state::Holder;
use crate::client::connection_state::SessionShared;
use crate::client::unacked_quota::{Counts, InHand, Waiter};
use crate::queue::Queue;

/// A quota slot reserved for a `basic.get` in progress. Dropping it releases the reservation.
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
    /// Reserves a quota slot for a `basic.get`. Returns `None` if no slot is needed.
    ///
    /// # Errors
    /// The user or the vhost has reached its limit of unacked deliveries.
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
            // The failed attempt may have briefly taken a slot of the other quota, which a consumer
            // may now be waiting for.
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

    /// Resumes the consumers that wait for a channel's quotas, after its unacked count has dropped.
    /// Must not be called under a queue's lock.
    pub(crate) fn room_in_hand(&self, holder: &Holder) {
        self.wake_waiting(&self.counts_of(holder));
    }

    /// Resumes the consumers that wait for these quotas, as far as there are free slots.
    pub(super) fn wake_waiting(&self, counts: &[Arc<InHand>]) {
        for count in counts {
            self.wake(count);
        }
    }

    /// Checks the quotas after a delivery from a remote queue. If one is exhausted, the consumer is
    /// paused at the queue's leader.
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

    /// Removes a cancelled consumer from the wait lists of its quotas.
    pub(crate) fn stop_waiting(&self, holder: &Holder, consumer: ConsumerId) {
        for count in &self.counts_of(holder) {
            count.forget(|waiter| waiter.consumer == consumer);
        }
    }

    /// Releases the quota slots of a closed channel and resumes the consumers that wait for them.
    pub(super) fn empty_hands(&self, holder: &Holder) {
        let counts = holder.deliveries.lock().end_share();
        for count in &counts {
            count.forget(|waiter| waiter.holder == holder.id);
        }
        self.wake_waiting(&counts);
    }

    /// Starts counting a new channel's deliveries if its user or vhost has a limit.
    pub(crate) fn count_in_hand(&self, holder: &Holder) {
        let SessionShared { options, .. } = &*holder.session;
        let is_limited = || {
            let metadata = self.metadata.read();
            let mut limits = metadata.unacked_limits(&options.user, &options.vhost);
            limits.next().is_some()
        };
        // A remote channel is counted on its own node.
        if !holder.session.is_guest() && is_limited() {
            self.share_out(holder);
        }
    }

    /// Handles a change to the limits of a user or vhost: recounts its channels, and resumes the
    /// consumers that are now within the limit.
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

    /// Assigns a channel's deliveries to the quotas that its user and vhost currently have.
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
