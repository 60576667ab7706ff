//! Selects the objects whose traffic a node is queried for.

use broker_core::{ExchangeName, VhostName};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TrafficSelection {
    /// One row with the sum over these vhosts, or with everything that the node has counted.
    Total(Option<Vec<VhostName>>),
    /// One row for each of these vhosts.
    Vhosts(Vec<VhostName>),
    /// One row for each exchange of these vhosts that was published to.
    Exchanges(Vec<VhostName>),
    /// One row for this exchange, if it was published to.
    Exchange(VhostName, ExchangeName),
}
