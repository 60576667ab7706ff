//! The configuration that a node is opened with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::{ClusterDefaults, Metadata};
use storage::{Disk, RealDisk};

use crate::base::data_dir::DataDir;
use crate::client::flow::FlowOptions;
use crate::engine::EngineOptions;
use crate::engine::apply_pool::ParallelApply;
use crate::queue::observer::QueueObserver;
use crate::replication::ClusterOptions;

/// The configuration of a node. Sizes are in bytes.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The node's name, as shown in firehose messages.
    pub name: String,
    /// The directory for all durable data.
    pub data_dir: PathBuf,
    /// The file system of the data directory. Restore and repair always use the local one.
    pub disk: Arc<dyn Disk>,
    /// The sizes of the journal and the segments.
    pub storage: storage::Options,
    /// The time between the starts of two scrubs. With `None`, only an operator starts one.
    pub scrub_interval: Option<Duration>,
    /// The most that a scrub reads in a second.
    pub scrub_bytes_per_second: u64,
    /// The number of replica groups that this node runs, 1 to 256. It may be increased between
    /// starts. A cluster spreads its quorum queues over the groups that all its nodes run.
    pub groups: u32,
    /// The number of threads that apply committed entries; at least 1.
    pub commit_threads: usize,
    /// The threads that help them on a standalone node, if any. A cluster's groups run in parallel.
    pub parallel_apply: Option<ParallelApply>,
    /// The queue settings that apply when neither an argument nor a policy sets them.
    pub defaults: ClusterDefaults,
    /// The limits and timeouts for blocking publishers.
    pub flow: FlowOptions,
    /// The initial policy for which flow signals each client gets. It can be replaced at run time.
    pub flow_policy: FlowPolicy,
    /// The cluster that the node belongs to, if any.
    pub cluster: Option<ClusterOptions>,
    /// Is told what happens to each message, in a simulation.
    pub observer: Option<Arc<dyn QueueObserver>>,
}

impl BrokerOptions {
    /// Returns the default options for a node with this data directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: "sluicemq@localhost".to_owned(),
            data_dir: data_dir.into(),
            disk: Arc::new(RealDisk),
            storage: storage::Options::default(),
            scrub_interval: Some(Duration::from_secs(24 * 60 * 60)),
            scrub_bytes_per_second: 2_000_000,
            groups: 8,
            commit_threads: 1,
            parallel_apply: None,
            defaults: ClusterDefaults::default(),
            flow: FlowOptions::default(),
            flow_policy: FlowPolicy::default(),
            cluster: None,
            observer: None,
        }
    }

    pub(crate) fn fresh_metadata(&self) -> Metadata {
        Metadata::new(self.defaults)
    }

    pub(crate) fn open_data_dir(&self) -> DataDir {
        DataDir::new(self.disk.clone(), &self.data_dir)
    }

    pub(crate) fn engine_options(&self) -> EngineOptions {
        EngineOptions {
            name: self.name.clone(),
            data_dir: self.open_data_dir(),
            group_count: self.groups,
            defaults: self.defaults,
            flow: self.flow,
            flow_policy: self.flow_policy.clone(),
            observer: self.observer.clone(),
        }
    }
}
