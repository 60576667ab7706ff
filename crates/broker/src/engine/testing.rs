//! Fixtures for the unit tests of `engine` and of the layers above it.

pub(crate) mod deleted_target;

use std::path::Path;
use std::sync::Arc;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::{ClusterDefaults, NodeId, QueueId, QueueRecord};
use broker_core::settings::QueueKind;
use broker_core::{QueueName, VhostName};
use storage::Storage;

use super::internal_publish::InternalMessage;
use super::transient::TransientBatch;
use super::{Engine, EngineOptions};
use crate::base::data_dir::DataDir;
use crate::client::flow::FlowOptions;
use crate::queue::observer::QueueObserver;

/// Returns a standalone engine on an empty directory. Its journal is not started.
pub(crate) fn engine(dir: &Path) -> Arc<Engine> {
    observed_engine(dir, None)
}

/// Like [`engine`], with an observer of its queues.
pub(crate) fn observed_engine(dir: &Path, observer: Option<Arc<dyn QueueObserver>>) -> Arc<Engine> {
    let (storage, _) =
        Storage::open(dir, storage::Options::default()).expect("an empty directory opens");
    let options = EngineOptions {
        name: String::new(),
        data_dir: DataDir::local(dir),
        group_count: 1,
        defaults: ClusterDefaults::default(),
        flow: FlowOptions::default(),
        flow_policy: FlowPolicy::default(),
        observer,
    };
    Engine::new(options, storage, None)
}

/// Publishes a message to a queue in `/`, without waiting for it.
pub(crate) fn publish(engine: &Engine, queue: &str, body: &[u8]) {
    let message = InternalMessage {
        exchange: "",
        key: queue,
        headers: &Default::default(),
        properties: &[0, 0],
        body,
        persistent: true,
    };
    let mut turn = TransientBatch::default();
    message.publish(engine, &VhostName::new("/"), &mut turn);
    turn.flush(engine);
}

pub(crate) fn transient_queue() -> QueueRecord {
    QueueRecord {
        id: QueueId(7),
        vhost: VhostName::new("/"),
        name: QueueName::new("q"),
        kind: QueueKind::Classic,
        durable: false,
        exclusive_owner: None,
        declared_by: None,
        auto_delete: false,
        arguments: Default::default(),
        group: 0,
        home: NodeId(0),
        policy: None,
        operator_policy: None,
        additive_policies: Box::default(),
        earlier_arguments: Box::default(),
        paused: false,
        paused_until_ms: None,
        initial_offset: 0,
        is_default_dead_letter_queue: false,
        settings: Arc::default(),
    }
}
