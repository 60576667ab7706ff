//! Applies the limits of users and vhosts on unacked deliveries to channels, and resumes the
//! consumers that wait for quota. `client::unacked_quota` keeps the counts.

use std::sync::Arc;

use broker_core::Refusal;
use broker_core::queue::{ConsumerId, Pause};
use broker_core::refusal::Tenant;

use super::Engine;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;
use crate::client::unacked_quota::{QuotaWaiter, Quotas, UnackedQuota};
use crate::queue::Queue;

/// A quota slot reserved for a `basic.get` in progress. Dropping it releases the reservation.
pub(crate) struct QuotaReservation {
    engine: Arc<Engine>,
    channel: Arc<ChannelState>,
}

impl Drop for QuotaReservation {
    fn drop(&mut self) {
        self.channel.deliveries.lock().use_reservations(1);
        self.engine.wake_channel_quotas(&self.channel);
    }
}

impl Engine {
    /// Reserves a quota slot for a `basic.get`. Returns `None` if no slot is needed.
    ///
    /// # Errors
    /// The user or the vhost has reached its limit of unacked deliveries.
    pub(crate) fn reserve_quota(
        self: &Arc<Self>,
        channel: &Arc<ChannelState>,
        no_ack: bool,
    ) -> Result<Option<QuotaReservation>, Refusal> {
        if no_ack || !self.context.unacked_quotas.any() {
            return Ok(None);
        }
        let taken = channel.deliveries.lock().quota_share.try_reserve();
        if let Err(full) = taken {
            // The failed attempt may have briefly taken a slot of the other quota, which a consumer
            // may now be waiting for.
            self.wake_channel_quotas(channel);
            return Err(full.refusal());
        }
        let (engine, channel) = (self.clone(), channel.clone());
        Ok(Some(QuotaReservation { engine, channel }))
    }

    fn quotas_of(&self, channel: &ChannelState) -> Quotas {
        if self.context.unacked_quotas.any() {
            channel.deliveries.lock().quota_share.quotas.clone()
        } else {
            Quotas::new()
        }
    }

    /// Resumes the consumers that wait for a channel's quotas, after its unacked count has dropped.
    /// Must not be called under a queue's lock.
    pub(crate) fn wake_channel_quotas(&self, channel: &ChannelState) {
        self.wake_quotas(&self.quotas_of(channel));
    }

    /// Resumes the consumers that wait for these quotas, as far as there are free slots.
    pub(super) fn wake_quotas(&self, counts: &[Arc<UnackedQuota>]) {
        for count in counts {
            self.wake_quota(count);
        }
    }

    /// Checks the quotas after a delivery from a remote queue. If one is exhausted, the consumer is
    /// paused at the queue's leader.
    pub(crate) fn check_quota_after_remote_delivery(
        &self,
        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        consumer: ConsumerId,
    ) {
        let counts = self.quotas_of(channel);
        let Some(full) = counts.iter().find(|count| !count.has_capacity()) else {
            return;
        };
        if let Some(cluster) = self.cluster() {
            cluster.pause_remote(queue, consumer, Pause::TENANT);
        }
        let waiter = QuotaWaiter {
            queue: queue.id,
            consumer,
            channel: channel.id,
        };
        full.wait(waiter, |id| self.context.has_queue(id));
        self.wake_quota(full);
    }

    /// Removes a cancelled consumer from the wait lists of its quotas.
    pub(crate) fn remove_quota_waiter(&self, channel: &ChannelState, consumer: ConsumerId) {
        for count in &self.quotas_of(channel) {
            count.remove_waiters(|waiter| waiter.consumer == consumer);
        }
    }

    /// Releases the quota slots of a closed channel and resumes the consumers that wait for them.
    pub(super) fn release_quotas(&self, channel: &ChannelState) {
        let counts = channel.deliveries.lock().release_quotas();
        for count in &counts {
            count.remove_waiters(|waiter| waiter.channel == channel.id);
        }
        self.wake_quotas(&counts);
    }

    /// Starts counting a new channel's deliveries if its user or vhost has a limit.
    pub(crate) fn init_quotas(&self, channel: &ChannelState) {
        let ConnectionState { options, .. } = &*channel.connection;
        let is_limited = || {
            let metadata = self.metadata.read();
            let mut limits = metadata.unacked_limits(&options.user, &options.vhost);
            limits.next().is_some()
        };
        // A remote channel is counted on its own node.
        if !channel.connection.is_remote() && is_limited() {
            self.assign_quotas(channel);
        }
    }

    /// Handles a change to the limits of a user or vhost: recounts its channels, and resumes the
    /// consumers that are now within the limit.
    pub(crate) fn on_unacked_limit_changed(&self, tenant: &Tenant) {
        let limit = self.metadata.read().unacked_limit(tenant);
        if self.context.unacked_quotas.limit_of(tenant) == limit {
            return;
        }
        for session in &self.context.connections {
            let options = &session.options;
            let is_meant = match tenant {
                Tenant::User(user) => options.user == *user,
                Tenant::Vhost(vhost) => options.vhost == *vhost,
            };
            if !is_meant || session.is_remote() {
                continue;
            }
            let channels = session.channels.lock().clone();
            channels
                .iter()
                .for_each(|channel| self.assign_quotas(channel));
        }
        if let Some(count) = self.context.unacked_quotas.set_limit(tenant, limit) {
            self.wake_quota(&count);
        }
    }

    /// Assigns a channel's deliveries to the quotas that its user and vhost currently have.
    fn assign_quotas(&self, channel: &ChannelState) {
        let ConnectionState { options, .. } = &*channel.connection;
        self.context.unacked_quotas.assign(channel, || {
            let metadata = self.metadata.read();
            let limits = metadata.unacked_limits(&options.user, &options.vhost);
            limits.collect()
        });
    }

    fn wake_quota(&self, count: &UnackedQuota) {
        count.wake(|queue, consumer| self.resume_by_id(queue, consumer, Pause::TENANT));
    }
}
