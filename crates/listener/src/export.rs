//! Copies snapshots to the `metrics` facade.
//!
//! Counters and gauges are copied periodically, which keeps them off the path of a message and
//! equal to the snapshot. Histograms are recorded where the duration is measured.

use std::collections::HashMap;

use metrics::{Histogram, Label};

use crate::snapshot::{ListenerSnapshot, ListenerState, PoolSnapshot, PublisherSnapshot};

/// A label that distinguishes the series of one counter.
type Series = Option<(&'static str, &'static str)>;

/// The metrics of one listener or one publisher pool.
pub(crate) struct Exporter {
    labels: Vec<Label>,
    /// The facade gets increments, so a listener that is started again continues its counters.
    exported: HashMap<(&'static str, Series), u64>,
}

impl Exporter {
    pub(crate) fn for_listener(name: &str) -> Self {
        Self::new(&[("kind", "handlers"), ("name", name)])
    }

    pub(crate) fn for_publisher(name: &str, login: &str) -> Self {
        Self::new(&[("kind", "channels"), ("name", name), ("login", login)])
    }

    fn new(labels: &[(&'static str, &str)]) -> Self {
        let label = |&(key, value): &(&'static str, &str)| Label::new(key, value.to_owned());
        Self {
            labels: labels.iter().map(label).collect(),
            exported: HashMap::new(),
        }
    }

    pub(crate) fn histogram(&self, name: &str) -> Histogram {
        metrics::histogram!(full_name(name), self.labels.clone())
    }

    pub(crate) fn listener(&mut self, listener: &ListenerSnapshot) {
        self.pool(&listener.handlers);
        self.gauge(
            "consuming",
            (listener.state == ListenerState::Consuming).into(),
        );
        self.gauge("prefetch", listener.prefetch.into());
        self.gauge("handler_busy", listener.handlers.in_use);
        self.gauge("handler_waiting_messages", listener.handlers.waiters);
        self.counter("received_total", None, listener.received);
        self.counter("redelivered_total", None, listener.redelivered);
        self.counter("late_ack_total", None, listener.late_acks);
        self.counter("ack_timeout_near_total", None, listener.ack_timeout_near);
        self.counter("reconnects_total", None, listener.reconnects.count);
        let handled = &listener.handled;
        let outcomes = [
            ("ack", handled.ack),
            ("retry", handled.retry),
            ("dead", handled.dead),
            ("requeue", handled.requeue),
            ("drop", handled.drop),
            ("abandoned", handled.abandoned),
        ];
        self.counters("handled_total", "outcome", outcomes);
        let failures = [
            ("error", listener.errors),
            ("panic", listener.panics),
            ("timeout", listener.timeouts),
        ];
        self.counters("handler_failures_total", "cause", failures);
        let blocked = &listener.blocked_seconds;
        let causes = [
            ("disconnected", blocked.disconnected),
            ("paused", blocked.paused),
            ("broker_blocked", blocked.broker_blocked),
            ("broker_held", blocked.broker_held),
            ("no_channel", blocked.no_channel),
            ("no_handler", blocked.no_handler),
            ("no_message", blocked.no_message),
        ];
        // The facade's counters are whole numbers.
        let causes = causes.map(|(cause, seconds)| (cause, seconds as u64));
        self.counters("blocked_seconds_total", "cause", causes);
    }

    pub(crate) fn publisher(&mut self, publisher: &PublisherSnapshot) {
        self.pool(&publisher.channels);
        let cache = &publisher.reply_cache;
        let results = [
            ("hit", cache.hit),
            ("miss", cache.miss),
            ("evict", cache.evict),
        ];
        self.counters("reply_cache_total", "result", results);
    }

    fn pool(&mut self, pool: &PoolSnapshot) {
        self.gauge("size", pool.size);
        self.gauge("in_use", pool.in_use);
        self.gauge("idle", pool.idle);
        self.gauge("min", pool.min);
        self.gauge("max", pool.max);
        self.gauge("waiters", pool.waiters);
        self.gauge("waiters_peak", pool.waiters_peak);
        self.counter("at_max_seconds_total", None, pool.at_max_seconds as u64);
        self.counter("create_errors_total", None, pool.create_errors);
        self.counter("regret_total", None, pool.regret);
        let (acquires, created, closed) = (&pool.acquires, &pool.created, &pool.closed);
        let results = [
            ("direct", acquires.direct),
            ("waited", acquires.waited),
            ("timed_out", acquires.timed_out),
            ("rejected", acquires.rejected),
            ("cancelled", acquires.cancelled),
        ];
        self.counters("acquire_total", "result", results);
        let reasons = [
            ("warm", created.warm),
            ("grow", created.grow),
            ("replace", created.replace),
        ];
        self.counters("created_total", "reason", reasons);
        let reasons = [
            ("shrink", closed.shrink),
            ("lifetime", closed.lifetime),
            ("error", closed.error),
            ("broker", closed.broker),
            ("user", closed.user),
        ];
        self.counters("closed_total", "reason", reasons);
    }

    fn gauge(&self, name: &str, value: usize) {
        metrics::gauge!(full_name(name), self.labels.clone()).set(value as f64);
    }

    fn counters(
        &mut self,
        name: &'static str,
        key: &'static str,
        totals: impl IntoIterator<Item = (&'static str, u64)>,
    ) {
        for (value, total) in totals {
            self.counter(name, Some((key, value)), total);
        }
    }

    fn counter(&mut self, name: &'static str, series: Series, total: u64) {
        let exported = self.exported.entry((name, series)).or_default();
        let increment = total.saturating_sub(*exported);
        *exported += increment;
        let mut labels = self.labels.clone();
        labels.extend(series.map(|(key, value)| Label::new(key, value)));
        metrics::counter!(full_name(name), labels).increment(increment);
    }
}

fn full_name(name: &str) -> String {
    format!("listener_{name}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use metrics::{Counter, Gauge, Key, KeyName, Metadata, Recorder, SharedString, Unit};
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct Recorded(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl Recorded {
        fn cell(&self, key: &Key) -> Arc<AtomicU64> {
            let values: Vec<_> = key.labels().map(Label::value).collect();
            let series = format!("{} {}", key.name(), values.join(" "));
            self.0.lock().entry(series).or_default().clone()
        }

        fn get(&self, series: &str) -> u64 {
            self.0.lock()[series].load(Ordering::Relaxed)
        }
    }

    impl Recorder for Recorded {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.cell(key))
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::from_arc(self.cell(key))
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn the_facade_shows_the_snapshot_and_the_manual_lists_every_metric() {
        let recorded = Recorded::default();
        let mut snapshot = ListenerSnapshot::default();
        snapshot.handlers.max = 37;
        metrics::with_local_recorder(&recorded, || {
            let mut exporter = Exporter::for_listener("orders");
            for waited in [3, 5, 5] {
                snapshot.handlers.acquires.waited = waited;
                exporter.listener(&snapshot);
            }
            // The same listener, started again.
            Exporter::for_listener("orders").listener(&snapshot);
        });
        assert_eq!(
            recorded.get("listener_acquire_total handlers orders waited"),
            10
        );
        assert_eq!(
            f64::from_bits(recorded.get("listener_max handlers orders")),
            37.0
        );

        let manual = include_str!("../../../docs/reference/consumer-pools.md");
        for series in recorded.0.lock().keys() {
            let name = series
                .split(' ')
                .next()
                .unwrap()
                .trim_start_matches("listener_");
            assert!(manual.contains(&format!("`{name}")), "{name}");
        }
    }
}
