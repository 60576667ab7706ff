//! Passes a connection's events to the detectors of `broker_core::client_patterns`, and reports
//! what they find as incidents.
//!
//! This runs on the node that the client is connected to. Publishes, deliveries to consumers and
//! acks never reach it.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use broker_core::client_patterns::{ChannelGrowth, ClientPattern, Polling};
use broker_core::metadata::QueueId;
use broker_core::queue::ChannelId;
use broker_core::{ConsumerTag, QueueName, Timestamp};
use parking_lot::Mutex;

use super::connection_state::ConnectionState;
use crate::base::clock;
use crate::stats::Stats;
use crate::stats::client_patterns::ClientKey;
use crate::stats::incidents::{Incident, IncidentKind};

/// The state of the detectors that look at one connection.
#[derive(Debug, Default)]
pub(crate) struct ConnectionPatterns {
    polling: Mutex<Polling>,
    channel_growth: Mutex<ChannelGrowth>,
    /// The number of open channels that have a consumer.
    consuming_channels: AtomicUsize,
    is_closed_by_broker: AtomicBool,
    /// Whether the broker has closed a channel of its own accord, and none has been opened since.
    has_lost_channel: AtomicBool,
}

impl ConnectionPatterns {
    /// Records that the broker is closing the connection. Its client is then not reported for that.
    pub(crate) fn mark_closed_by_broker(&self) {
        self.is_closed_by_broker.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed_by_broker(&self) -> bool {
        self.is_closed_by_broker.load(Ordering::Acquire)
    }

    /// Records that the broker is closing a channel of its own accord. Many clients then close their
    /// connection, and they are not reported for that either.
    pub(crate) fn mark_channel_closed_by_broker(&self) {
        self.has_lost_channel.store(true, Ordering::Release);
    }

    fn has_lost_channel(&self) -> bool {
        self.has_lost_channel.load(Ordering::Acquire)
    }

    /// Records that a channel has got its first consumer, or lost its last.
    pub(crate) fn count_consuming_channel(&self, is_consuming: bool) {
        if is_consuming {
            self.consuming_channels.fetch_add(1, Ordering::Relaxed)
        } else {
            self.consuming_channels.fetch_sub(1, Ordering::Relaxed)
        };
    }
}

/// The deliveries to consumers of one queue that a closing channel has not settled.
pub(crate) struct UnackedAtClose<'a> {
    pub(crate) channel: ChannelId,
    /// An id between those of the existing channels and those of later ones.
    pub(crate) next_channel: ChannelId,
    pub(crate) queue: (QueueId, &'a QueueName),
    /// The consumer of the oldest delivery, unless it has been cancelled.
    pub(crate) consumer: Option<ConsumerTag>,
    pub(crate) messages: u64,
}

/// Receives the events of one connection.
pub(crate) struct PatternWatcher<'a> {
    connection: &'a ConnectionState,
    stats: &'a Stats,
}

impl<'a> PatternWatcher<'a> {
    /// Returns `None` for a session of the HTTP API, and for one that the broker is closing.
    pub(crate) fn of(connection: &'a ConnectionState, stats: &'a Stats) -> Option<Self> {
        let is_closed = connection.patterns.is_closed_by_broker();
        (!is_closed && !connection.is_internal()).then_some(Self { connection, stats })
    }

    pub(crate) fn on_connection_open(&self) {
        let now = Timestamp(self.connection.connected_at_ms);
        let client = self.client_key();
        let found = self.stats.patterns.churn.lock().on_open(now, &client);
        if let Some(pattern) = found {
            self.report(now, pattern, None, None);
        }
    }

    pub(crate) fn on_connection_close(&self) {
        if self.connection.patterns.has_lost_channel() {
            return;
        }
        let (now, client) = (clock::now(), self.client_key());
        self.stats.patterns.churn.lock().on_close(now, client);
    }

    /// Handles a new channel, with which the connection has `open` channels.
    pub(crate) fn on_channel_open(&self, open: usize) {
        let (now, patterns) = (clock::now(), &self.connection.patterns);
        patterns.has_lost_channel.store(false, Ordering::Release);
        let consuming = patterns.consuming_channels.load(Ordering::Relaxed);
        let others = open.saturating_sub(consuming) as u64;
        let found = patterns.channel_growth.lock().on_open(now, others);
        if let Some(pattern) = found {
            self.report(now, pattern, None, None);
        }
    }

    /// Handles a `basic.get`. Only an empty one reads the clock.
    pub(crate) fn on_get(&self, queue: &QueueName, is_empty: bool) {
        let polling = &self.connection.patterns.polling;
        if !is_empty {
            return polling.lock().on_fetched();
        }
        let now = clock::now();
        let found = polling.lock().on_empty(now);
        if let Some(pattern) = found {
            self.report(now, pattern, Some(queue), None);
        }
    }

    pub(crate) fn on_close_with_unacked(&self, unacked: UnackedAtClose<'_>) {
        if self.connection.patterns.has_lost_channel() {
            return;
        }
        let (queue, name) = unacked.queue;
        let (now, key) = (clock::now(), (self.client_key(), queue));
        let channels = (unacked.channel, unacked.next_channel);
        let closes = &self.stats.patterns.unacked_closes;
        let found = closes.lock().on_close(now, key, channels, unacked.messages);
        if let Some(pattern) = found {
            self.report(now, pattern, Some(name), unacked.consumer);
        }
    }

    fn client_key(&self) -> ClientKey {
        let options = &self.connection.options;
        ClientKey {
            address: options.peer.ip(),
            connection_name: self.connection.provided_name().map(str::to_owned),
            user: options.user.clone(),
            vhost: options.vhost.clone(),
        }
    }

    fn report(
        &self,
        now: Timestamp,
        pattern: ClientPattern,
        queue: Option<&QueueName>,
        consumer: Option<ConsumerTag>,
    ) {
        let queue = queue.cloned().unwrap_or_else(|| QueueName::new(""));
        let key = (self.client_key(), queue.clone());
        if !self.stats.patterns.admit(now, pattern, key) {
            return;
        }
        let options = &self.connection.options;
        let kind = IncidentKind::Client {
            pattern,
            client: self.connection.client_name(),
            user: options.user.clone(),
            address: options.peer.ip(),
            consumer,
        };
        self.stats
            .report(Incident::new(&options.vhost, &queue, kind));
    }
}
