//! Collects the publish counts of one turn, so that shared counters are updated once.

use std::sync::Arc;

use broker_core::channel::ChannelMode;
use smallvec::SmallVec;

use super::Channel;
use super::publish::Publish;
use crate::client::channel_state::ChannelState;
use crate::engine::route::Route;
use crate::stats::channel::ExchangePublishCounts;

/// The most routes whose counts are collected. They are searched linearly.
const ROUTES_MAX: usize = 32;

/// The counts of this turn's publishes, by route.
#[derive(Default)]
pub(crate) struct PendingPublishCounts {
    by_route: SmallVec<(Arc<Route>, ExchangePublishCounts), 1>,
}

impl PendingPublishCounts {
    pub(crate) fn add(
        &mut self,
        channel: &ChannelState,
        route: &Arc<Route>,
        counts: ExchangePublishCounts,
    ) {
        let mut known = self.by_route.iter_mut();
        if let Some((_, sum)) = known.find(|(own, _)| Arc::ptr_eq(own, route)) {
            *sum += counts;
            return;
        }
        if self.by_route.len() == ROUTES_MAX {
            self.flush(channel);
        }
        self.by_route.push((Arc::clone(route), counts));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_route.is_empty()
    }

    pub(crate) fn flush(&mut self, channel: &ChannelState) {
        for (route, counts) in self.by_route.drain(..) {
            // A publish to a control exchange bypasses routing, so its route has no exchange
            // counters.
            if let (Some(exchange), 1..) = (route.exchange(), counts.published) {
                exchange.add(counts, route.queue_count());
                let queues = route.queues().map(|queue| queue.id);
                channel.traffic.sent.lock().add(exchange, counts, queues);
            }
        }
    }
}

/// Whether a publish was unroutable and, if so, what happened to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unroutable {
    No,
    Returned,
    Dropped,
}

impl Channel {
    /// Counts a publish for the channel and for its exchange.
    #[inline(always)]
    pub(super) fn count_publish(&mut self, publish: &Publish<'_>, route: &Arc<Route>, taken: bool) {
        self.state.traffic.sizes.record(publish.body.len());
        let unroutable = match (route.is_empty() && !taken, publish.mandatory) {
            (false, _) => Unroutable::No,
            (true, true) => Unroutable::Returned,
            (true, false) => Unroutable::Dropped,
        };
        if !matches!(unroutable, Unroutable::No)
            && self.state.records_unroutable()
            && let Some(exchange) = route.exchange()
        {
            let (stats, message) = (
                &self.node.context().stats,
                (publish.routing_key, publish.properties),
            );
            self.state
                .record_unroutable(stats, exchange, message, publish.mandatory);
        }
        self.count_routed(route, 1, unroutable);
    }

    /// Like [`Channel::count_publish`] for several publishes, but does not record their sizes.
    #[inline(always)]
    pub(super) fn count_routed(
        &mut self,
        route: &Arc<Route>,
        publishes: u64,
        unroutable: Unroutable,
    ) {
        let all_if = |holds: bool| if holds { publishes } else { 0 };
        let counts = ExchangePublishCounts {
            published: publishes,
            to_confirm: all_if(self.mode == ChannelMode::Confirm),
            returned: all_if(unroutable == Unroutable::Returned),
            dropped: all_if(unroutable == Unroutable::Dropped),
        };
        let traffic = &self.state.traffic;
        traffic.publish.add(publishes);
        if unroutable != Unroutable::No {
            traffic.return_unroutable.add(counts.returned);
            traffic.drop_unroutable.add(counts.dropped);
        }
        self.publish_counts.add(&self.state, route, counts);
    }
}
