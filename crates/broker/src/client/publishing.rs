//! Adds the publishes of channels to the histories of their queues and exchanges.
//!
//! A channel counts its publishes anyway. Their growth is recorded once a second and when the channel
//! closes, so that a publish does no further work.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use broker_core::ExchangeName;
use parking_lot::Mutex;

use super::channel_state::ChannelState;
use crate::base::clock;
use crate::stats::Stats;
use crate::stats::exchange::ExchangeTraffic;
use crate::stats::history::{Removal, RemovalCause, SINGLE_REMOVALS_MAX, Subject, qualified_user};

/// The channels whose publishes are not recorded yet.
#[derive(Default)]
pub(crate) struct PublishingChannels(Mutex<Vec<Weak<ChannelState>>>);

impl PublishingChannels {
    /// Call it after the channel has added to its counts.
    #[inline]
    pub(crate) fn add(&self, channel: &Arc<ChannelState>) {
        if !channel.traffic.is_listed.swap(true, Ordering::AcqRel) {
            self.0.lock().push(Arc::downgrade(channel));
        }
    }

    pub(crate) fn record_all(&self, stats: &Stats) {
        let channels = std::mem::take(&mut *self.0.lock());
        for channel in channels.iter().filter_map(Weak::upgrade) {
            channel.traffic.is_listed.store(false, Ordering::Release);
            channel.record_publishes(stats);
        }
    }
}

impl ChannelState {
    /// Records what the channel has published since the last call.
    pub(super) fn record_publishes(&self, stats: &Stats) {
        self.traffic.unroutable_recorded.store(0, Ordering::Relaxed);
        let new = self.traffic.sent.lock().take_unrecorded();
        for (exchange, is_returned, messages) in new.unroutable {
            let cause = RemovalCause::Unroutable { is_returned };
            self.add_unroutable(
                stats,
                &exchange,
                Removal::counted(clock::now(), cause, messages),
            );
        }
        if new.to_queues.is_empty() {
            return;
        }
        let (options, client) = (&self.connection.options, self.connection.program_name());
        let user = qualified_user(self.connection.user_backend, options.user.as_str());
        let (now, by) = (clock::now(), (user.as_str(), client.as_str()));
        for (queue, messages) in new.to_queues {
            stats.histories.add_publishes(queue, now, by, messages);
        }
    }

    /// Returns whether the next unroutable message gets its own entry. Otherwise it is only counted.
    #[inline(always)]
    pub(crate) fn records_unroutable(&self) -> bool {
        self.traffic.unroutable_recorded.load(Ordering::Relaxed) < SINGLE_REMOVALS_MAX
    }

    /// Records one unroutable message, before the channel counts it.
    #[cold]
    pub(crate) fn record_unroutable(
        &self,
        stats: &Stats,
        exchange: &Arc<ExchangeTraffic>,
        (routing_key, properties): (&[u8], &[u8]),
        is_returned: bool,
    ) {
        self.traffic
            .unroutable_recorded
            .fetch_add(1, Ordering::Relaxed);
        self.traffic
            .sent
            .lock()
            .mark_unroutable_recorded(exchange, is_returned);
        let cause = RemovalCause::Unroutable { is_returned };
        let mut removal = Removal::single(clock::now(), cause, Some(properties));
        removal.routing_key = Some(String::from_utf8_lossy(routing_key).into_owned());
        self.add_unroutable(stats, exchange, removal);
    }

    fn add_unroutable(&self, stats: &Stats, exchange: &ExchangeTraffic, mut removal: Removal) {
        let vhost = &self.connection.options.vhost;
        // The exchange may have been deleted, and another may have its name.
        let current = stats.traffic.exchanges.find(vhost, exchange.name());
        if current.is_some_and(|current| current.id == exchange.id) {
            removal.client = Some(self.connection.client_name());
            let subject = Subject::Exchange(vhost.clone(), ExchangeName::new(exchange.name()));
            stats.histories.add_removal(subject, removal);
        }
    }
}
