//! What all links of a node share.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp_client::Dialer;
use broker::Broker;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access::RemoteAccess;
use crate::status::{LinkId, StatusCell};

/// The settings of a node that links need.
#[derive(Clone, Debug)]
pub struct BridgesOptions {
    /// The cluster name, unless the metadata has one.
    pub cluster_name: String,
    /// Whether `cluster_name` is configured, and not derived from the name of the node.
    pub is_cluster_name_configured: bool,
    /// The restrictions on the links of authors other than administrators.
    pub remote_access: RemoteAccess,
    /// The size limit of a message body, in bytes.
    pub max_message_size: u64,
    /// Replaces the sockets to other brokers.
    pub dialer: Option<Arc<dyn Dialer>>,
}

pub(crate) struct LinkNode {
    pub(crate) broker: Broker,
    pub(crate) options: BridgesOptions,
    /// All links of the cluster, including those that other nodes run.
    pub(crate) cells: Mutex<BTreeMap<LinkId, Arc<StatusCell>>>,
    /// Held while a link stores the cluster name, so that links that start together store it once.
    pub(crate) cluster_name_lock: tokio::sync::Mutex<()>,
    pub(crate) shutdown: CancellationToken,
    /// The supervisors and the tasks of their links.
    pub(crate) tasks: TaskTracker,
}
