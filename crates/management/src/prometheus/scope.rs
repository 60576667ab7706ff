//! The scope of a scrape: which objects it covers, and whether their values are summed or reported
//! individually.

use std::cell::OnceCell;
use std::iter::Sum;

use broker::Broker;
use broker::admin::{ChannelView, ConnectionView, QueueScan, QueueView, TrafficCounts};
use broker_core::VhostName;

use super::exposition::{Exposition, Labels, MetricValue};
use super::table::Metric;
use crate::http::name_filter::NameFilter;

/// How the values of many objects are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grouping {
    /// One sum over all objects.
    Aggregated,
    /// One sample per object.
    PerObject,
    /// One sample per object, for selected families, with the prefix `rabbitmq_detailed_`.
    Detailed,
}

/// The objects that a scrape covers.
pub(super) struct Scope {
    grouping: Grouping,
    vhosts: Vec<String>,
    queue: Option<NameFilter>,
    /// The result of `queues::views`, which many families need.
    pub(super) views: OnceCell<Vec<QueueView>>,
    scan: OnceCell<QueueScan>,
    connections: OnceCell<Vec<ConnectionView>>,
    channels: OnceCell<Vec<ChannelView>>,
    traffic: OnceCell<TrafficCounts>,
}

impl Scope {
    pub(super) fn new(grouping: Grouping, vhosts: Vec<String>, queue: Option<NameFilter>) -> Self {
        Self {
            grouping,
            vhosts,
            queue,
            views: OnceCell::new(),
            scan: OnceCell::new(),
            connections: OnceCell::new(),
            channels: OnceCell::new(),
            traffic: OnceCell::new(),
        }
    }

    pub(super) fn everything(grouping: Grouping) -> Self {
        Self::new(grouping, Vec::new(), None)
    }

    /// Returns the scrape's one pass over all queues, including those outside the scope.
    pub(super) fn scan(&self, broker: &Broker) -> &QueueScan {
        self.scan.get_or_init(|| broker.scan_queues())
    }

    /// Returns the node's message counts, including those outside the scope.
    pub(super) fn traffic(&self, broker: &Broker) -> &TrafficCounts {
        self.traffic.get_or_init(|| broker.total_traffic())
    }

    /// Returns the connections in the scope. A scrape lists them once.
    pub(super) fn connections(&self, broker: &Broker) -> &[ConnectionView] {
        self.connections.get_or_init(|| {
            let mut connections = broker.connections();
            connections.retain(|connection| self.has_vhost(connection.vhost()));
            connections
        })
    }

    /// Returns the channels of those connections.
    pub(super) fn channels(&self, broker: &Broker) -> &[ChannelView] {
        self.channels.get_or_init(|| {
            let connections = self.connections(broker).iter();
            connections.flat_map(ConnectionView::channels).collect()
        })
    }

    pub(super) fn has_vhost(&self, vhost: &VhostName) -> bool {
        self.vhosts.is_empty() || self.vhosts.iter().any(|wanted| wanted == vhost.as_str())
    }

    pub(super) fn has_queue(&self, name: &str) -> bool {
        self.queue.as_ref().is_none_or(|regex| regex.matches(name))
    }

    /// Returns whether all objects are reported as one sum.
    pub(super) fn is_aggregated(&self) -> bool {
        self.grouping == Grouping::Aggregated && self.vhosts.is_empty()
    }

    pub(super) fn prefix(&self) -> &'static str {
        match self.grouping {
            Grouping::Aggregated | Grouping::PerObject => "rabbitmq_",
            Grouping::Detailed => "rabbitmq_detailed_",
        }
    }

    /// Writes a table of RabbitMQ's metrics, whose names get the scope's prefix: the samples of
    /// each object, or their sums.
    pub(super) fn write<T: Labelled>(&self, out: &mut Exposition, table: &[Metric<T>], all: &[T]) {
        self.write_with_prefix(out, self.prefix(), table, all);
    }

    /// Like [`Scope::write`], for metrics that have the same prefix in every scope.
    pub(super) fn write_with_prefix<T: Labelled, V: MetricValue + Sum>(
        &self,
        out: &mut Exposition,
        prefix: &str,
        table: &[Metric<T, V>],
        all: &[T],
    ) {
        if self.grouping == Grouping::Aggregated {
            for metric in table {
                let name = format!("{prefix}{}", metric.name);
                let sum: V = all.iter().map(metric.value).sum();
                out.add(metric.kind, &name, metric.help, &[], sum);
            }
            return;
        }
        for object in all {
            object.with_labels(|labels| out.add_table(prefix, table, labels, object));
        }
    }
}

/// An object that has labels when it is reported individually.
pub(super) trait Labelled {
    fn with_labels(&self, write: impl FnOnce(Labels<'_>));
}

#[cfg(test)]
mod tests {
    use super::super::audience::Audience;
    use super::super::table::gauge;
    use super::*;

    struct Thing(&'static str, u64);

    impl Labelled for Thing {
        fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
            write(&[("thing", self.0)]);
        }
    }

    fn written(grouping: Grouping) -> Vec<String> {
        let mut out = Exposition::new(Audience::Trusted);
        let things = [Thing("a", 1), Thing("b", 2)];
        let scope = Scope::everything(grouping);
        let table = [gauge("size", |thing: &Thing| thing.1, "Sizes.")];
        scope.write(&mut out, &table, &things);
        out.text().lines().skip(2).map(str::to_owned).collect()
    }

    #[test]
    fn objects_are_aggregated_or_reported_per_object() {
        assert_eq!(written(Grouping::Aggregated), ["rabbitmq_size 3"]);
        let one_by_one = [
            "rabbitmq_size{thing=\"a\"} 1",
            "rabbitmq_size{thing=\"b\"} 2",
        ];
        assert_eq!(written(Grouping::PerObject), one_by_one);
        assert!(written(Grouping::Detailed)[0].starts_with("rabbitmq_detailed_size{"));
    }

    #[test]
    fn a_scope_is_filtered_by_vhost_and_queue_regex() {
        let regex = NameFilter::new("^q").expect("an expression");
        let scope = Scope::new(Grouping::Detailed, vec!["v".into()], Some(regex));
        assert!(scope.has_vhost(&VhostName::new("v")) && !scope.has_vhost(&VhostName::new("w")));
        assert!(scope.has_queue("q1") && !scope.has_queue("aq"));
    }
}
