//! The traffic of the cluster, its vhosts and its exchanges.
//!
//! Each node counts the messages and bytes of its own clients, so the values, rates and samples of
//! all nodes are added up. The traffic of a node that does not respond is missing from all of them.

use std::collections::HashMap;

use broker_core::metadata::Vhost;
use broker_core::queue::QueueCounts;
use broker_core::{ExchangeName, VhostName};
use serde::{Deserialize, Serialize};

use crate::base::blocking::run_blocking;
use crate::cluster::peers::{self, Query, TrafficSelection, queries};
use crate::error::Result;
use crate::http::history_ranges::HistoryRanges;
use crate::http::list::ListQuery;
use crate::state::Api;
use crate::statistics::{CLIENT_CHURN_COUNTERS, Readings, churn_values, traffic_values};

/// The traffic of one object. Field names are part of the format between nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Traffic {
    /// The message counters of a vhost or an exchange.
    pub(crate) messages: Readings,
    /// The bytes received and sent in a vhost.
    pub(crate) data: Readings,
    /// Only in the total.
    pub(crate) churn: Readings,
    /// The history of the message counts. Every node knows that of all queues, so it is not sent.
    #[serde(skip)]
    pub(crate) lengths: Readings,
}

impl Traffic {
    fn add(&mut self, other: &Self) {
        self.messages.add(&other.messages);
        self.data.add(&other.data);
        self.churn.add(&other.churn);
        self.lengths.add(&other.lengths);
    }
}

/// A vhost and an exchange; only a vhost; or neither, for the total.
type Key = (Option<VhostName>, Option<ExchangeName>);

impl Query for queries::Traffic {
    type Reply = Vec<(Key, Traffic)>;
}

/// The traffic of the selected objects, on all nodes together.
#[derive(Debug, Default)]
pub(crate) struct ClusterTraffic {
    rows: HashMap<Key, Traffic>,
    /// Stands for objects that have no row.
    none: Traffic,
}

impl ClusterTraffic {
    /// Reads the traffic of this node and queries the others. `query` selects the samples.
    pub(crate) async fn gather(
        api: &Api,
        selection: TrafficSelection,
        query: &ListQuery,
    ) -> Result<Self> {
        let question = queries::Traffic {
            selection: selection.clone(),
            query: query.clone(),
        };
        let remote = peers::ask_all(api, question).await.partial_rows();
        let (api, query) = (api.clone(), query.clone());
        run_blocking(move || {
            let mut traffic = Self::default();
            traffic.rows.extend(local_rows(&api, &selection, &query)?);
            for (key, mut other) in remote {
                other.churn.truncate(CLIENT_CHURN_COUNTERS);
                traffic.rows.entry(key).or_default().add(&other);
            }
            Ok(traffic)
        })
        .await
    }

    pub(crate) fn total(&self) -> &Traffic {
        self.row(&(None, None))
    }

    pub(crate) fn of_vhost(&self, vhost: &VhostName) -> &Traffic {
        self.row(&(Some(vhost.clone()), None))
    }

    pub(crate) fn of_exchange(&self, vhost: &VhostName, exchange: &ExchangeName) -> &Traffic {
        self.row(&(Some(vhost.clone()), Some(exchange.clone())))
    }

    fn row(&self, key: &Key) -> &Traffic {
        self.rows.get(key).unwrap_or(&self.none)
    }
}

/// Returns this node's reply to [`queries::Traffic`].
pub(crate) fn local_rows(
    api: &Api,
    selection: &TrafficSelection,
    query: &ListQuery,
) -> Result<Vec<(Key, Traffic)>> {
    let histories = HistoryRanges::of(api, query)?;
    let mut rows = Vec::new();
    match selection {
        TrafficSelection::Total(vhosts) => {
            let of_node = HistoryRanges::of_node(api, query)?;
            let mut total = Traffic::default();
            match vhosts {
                Some(vhosts) => {
                    for_each_vhost(api, vhosts, histories, |_, traffic| total.add(&traffic));
                }
                None => total = node_traffic(api, of_node),
            }
            let churn = churn_values(&api.broker().churn());
            let series = Readings::of(Some(api.statistics().lock().churn()), of_node.messages);
            total.churn = series.with_values(&churn);
            rows.push(((None, None), total));
        }
        TrafficSelection::Vhosts(vhosts) => {
            for_each_vhost(api, vhosts, histories, |vhost, traffic| {
                rows.push(((Some(vhost.clone()), None), traffic));
            });
        }
        TrafficSelection::Exchanges(vhosts) => {
            let metadata = api.broker().metadata();
            let vhosts = vhosts.iter().filter_map(|name| metadata.vhost(name).ok());
            for exchange in vhosts.flat_map(Vhost::exchanges) {
                let record = exchange.record();
                rows.extend(exchange_row(api, &record.vhost, &record.name, histories));
            }
        }
        TrafficSelection::Exchange(vhost, exchange) => {
            rows.extend(exchange_row(api, vhost, exchange, histories));
        }
    }
    Ok(rows)
}

fn node_traffic(api: &Api, histories: HistoryRanges) -> Traffic {
    let counters = traffic_values(&api.broker().total_traffic(), &QueueCounts::default());
    let statistics = api.statistics().lock();
    let series = Some(statistics.node());
    Traffic {
        messages: Readings::of(series, histories.messages).with_values(&counters),
        lengths: Readings::of(series, histories.lengths),
        ..Traffic::default()
    }
}

fn for_each_vhost(
    api: &Api,
    vhosts: &[VhostName],
    histories: HistoryRanges,
    mut visit: impl FnMut(&VhostName, Traffic),
) {
    for vhost in vhosts {
        let counted = api.broker().vhost_traffic(vhost);
        let (key, bytes) = ((vhost.clone(), counted.generation), counted.open_bytes);
        let counters = traffic_values(&counted.messages, &QueueCounts::default());
        let statistics = api.statistics().lock();
        let (series, data) = (statistics.vhost(&key), statistics.vhost_data(&key));
        let traffic = Traffic {
            messages: Readings::of(series, histories.messages).with_values(&counters),
            data: Readings::of(data, histories.data_rates).with_values(&bytes),
            churn: Readings::default(),
            lengths: Readings::of(series, histories.lengths),
        };
        drop(statistics);
        visit(vhost, traffic);
    }
}

/// Returns `None` if nothing was published to the exchange on this node.
fn exchange_row(
    api: &Api,
    vhost: &VhostName,
    exchange: &ExchangeName,
    histories: HistoryRanges,
) -> Option<(Key, Traffic)> {
    let broker = api.broker();
    let (id, (into, out)) = broker.exchange_traffic_with_id(vhost, exchange.as_str())?;
    let messages = Readings::of(api.statistics().lock().exchange(id), histories.messages);
    let traffic = Traffic {
        messages: messages.with_values(&[into, out]),
        ..Traffic::default()
    };
    Some(((Some(vhost.clone()), Some(exchange.clone())), traffic))
}
