//! Measures the memory that queue definitions take in the metadata. It counts requested bytes, so
//! the allocator's overhead is attributed to the queues.

use amqp::{Table, Value};
use broker_core::metadata::{
    ClusterDefaults, Metadata, MetadataChange, NodeId, QueueDeclaration, VhostRecord,
};
use broker_core::{QueueName, VhostName};

/// Returns the metadata bytes of durable queues with this type and these names.
pub(crate) fn bytes(kind: &str, names: impl Iterator<Item = String>) -> u64 {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let mut apply = |change| {
        metadata.apply(&change).expect("The rules allow it.");
    };
    let vhost = VhostName::new("/");
    apply(MetadataChange::PutVhost {
        vhost: vhost.clone(),
        record: VhostRecord::default(),
    });
    let declare = |name: String| QueueDeclaration {
        vhost: vhost.clone(),
        queue: QueueName::new(name),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Table::from_iter([("x-queue-type", Value::from(kind))]),
        connection: None,
        user: None,
        node: NodeId(0),
        groups: 1,
        group: None,
    };
    let changes = names.map(declare).map(MetadataChange::DeclareQueue);
    let counted = allocation_counter::measure(|| changes.for_each(apply));
    counted.bytes_current.unsigned_abs()
}
