//! The parts of the names that links leave on other brokers. They must stay the same across restarts,
//! nodes and releases.

use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, MetadataChange, VhostName};

use crate::context::LinkContext;
use crate::error::LinkError;

/// The most bytes of a shovel's name in another name.
const NAME_BYTES_MAX: usize = 200;

/// Stores the default cluster name in the metadata. It is part of the names of buffers and
/// offsets, so it must not depend on the link's node or on a host name that may change.
pub(crate) async fn fix_cluster_name(context: &LinkContext) -> Result<(), LinkError> {
    let (broker, options) = (context.broker(), &context.node.options);
    let _storing = context.node.cluster_name_lock.lock().await;
    let is_stored = broker.metadata().cluster_name().is_some();
    if is_stored || options.is_cluster_name_configured {
        return Ok(());
    }
    // Nodes that do this at the same time choose the same name.
    let first = broker
        .cluster_nodes()
        .into_iter()
        .min_by_key(|node| node.node);
    let name = first.map_or_else(|| options.cluster_name.clone(), |first| first.name);
    let recorded = broker
        .metadata()
        .membership()
        .cluster_name()
        .map(str::to_owned);
    let name = recorded.unwrap_or(name);
    let change = MetadataChange::SetGlobalParameter {
        name: Metadata::CLUSTER_NAME.into(),
        value: PolicyValue::text(&name),
    };
    broker.apply(&change).await?;
    tracing::info!(
        cluster_name = name,
        "stored the cluster name, by which the sources of links know this broker"
    );
    Ok(())
}

/// Returns a name for something that belongs to a shovel and `scope`.
pub(crate) fn shovel_name(prefix: &str, vhost: &VhostName, shovel: &str, scope: &str) -> String {
    let hash = short_hash(&format!("{vhost}\0{shovel}\0{scope}"));
    let truncated = &shovel[..shovel.floor_char_boundary(NAME_BYTES_MAX)];
    format!("{prefix}{truncated}.{hash}")
}

/// Returns eight hexadecimal digits that all releases compute alike (FNV-1a).
pub(crate) fn short_hash(text: &str) -> String {
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    format!("{hash:08x}")
}
