//! Stores the shovels of this node's configuration as runtime parameters, so that they are placed,
//! listed and paused like any other.
//!
//! The nodes of a cluster should have the same shovels. If they differ, the node that has loaded its
//! configuration last decides a shovel's definition, and the shovel exists as long as any running
//! node has it. A node deletes only the shovels that it, or a node that has left, has stored.

use std::time::Duration;

use broker::Broker;
use broker_core::metadata::{NodeId, ParameterAuthor};
use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, MetadataChange, VhostName};
use tokio::sync::watch;
use tokio::time::sleep;

use super::COMPONENT;
use super::definition::Definition;
use crate::parameter::InvalidParameter;

/// The shortest time between two comparisons with the metadata.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A shovel from the configuration.
#[derive(Clone, PartialEq)]
pub struct FileShovel {
    /// Its vhost. The shovel exists while the vhost does.
    pub vhost: VhostName,
    /// Its name.
    pub name: String,
    /// The keys of its parameter.
    pub value: PolicyValue,
}

impl FileShovel {
    /// Validates the keys of the configured shovel `name`.
    ///
    /// # Errors
    /// The faults, without passwords.
    pub fn check(name: &str, value: &PolicyValue) -> Result<(), InvalidParameter> {
        Definition::read(name, value, true).map(drop)
    }
}

/// Keeps the metadata in line with the configured shovels, until their sender is dropped. `is_new`
/// says whether they have yet to be stored for the first time.
pub(crate) async fn keep_stored(
    broker: Broker,
    mut configured: watch::Receiver<Vec<FileShovel>>,
    mut is_new: bool,
) {
    let mut metadata_changes = broker.watch_metadata();
    loop {
        metadata_changes.mark_unchanged();
        let shovels = configured.borrow().clone();
        let is_stored = store(&broker, &shovels, is_new).await;
        is_new &= !is_stored;
        let metadata_changed = async {
            sleep(PAUSE).await;
            // The broker outlives this task.
            let _ = metadata_changes.changed().await;
        };
        tokio::select! {
            changed = configured.changed() => match changed {
                Ok(()) => is_new = true,
                Err(_) => return,
            },
            () = sleep(RETRY_DELAY), if !is_stored => {}
            () = metadata_changed, if is_stored && !shovels.is_empty() => {}
        }
    }
}

/// Applies the changes that are due. Returns whether all were accepted.
pub(crate) async fn store(broker: &Broker, shovels: &[FileShovel], is_new: bool) -> bool {
    let this_node = NodeId(broker.cluster_node().unwrap_or(0));
    let mut others: Vec<u64> = broker
        .cluster_nodes()
        .iter()
        .map(|view| view.node)
        .collect();
    others.retain(|node| *node != this_node.0);
    let due = changes(&broker.metadata(), shovels, this_node, &others, is_new);
    let mut is_stored = true;
    for change in &due {
        if let Err(refusal) = broker.apply(change).await {
            tracing::warn!(%refusal, "failed to store a shovel of the configuration; retrying");
            is_stored = false;
        }
    }
    is_stored
}

/// Returns the changes that are due. Only a configuration that `is_new` overrides another node's.
fn changes(
    metadata: &Metadata,
    shovels: &[FileShovel],
    this_node: NodeId,
    other_nodes: &[u64],
    is_new: bool,
) -> Vec<MetadataChange> {
    let author = ParameterAuthor::File(this_node);
    let mut changes = Vec::new();
    for FileShovel { vhost, name, value } in shovels {
        let is_due = match metadata.parameter(COMPONENT, vhost, name) {
            Some(stored) if is_new => stored.author != author || stored.value != *value,
            Some(stored) => !stored.author.is_file(),
            None => metadata.vhost(vhost).is_ok(),
        };
        if is_due {
            changes.push(MetadataChange::SetParameter {
                component: COMPONENT.into(),
                vhost: vhost.clone(),
                name: name.as_str().into(),
                value: value.clone(),
                author: author.clone(),
            });
        } else if is_new && metadata.vhost(vhost).is_err() {
            tracing::warn!(%vhost, shovel = name, "a configured shovel waits for its vhost to be created");
        }
    }
    for stored in metadata.vhosts().flat_map(|vhost| vhost.parameters()) {
        let is_own =
            matches!(stored.author, ParameterAuthor::File(node) if !other_nodes.contains(&node.0));
        let is_it =
            |shovel: &FileShovel| shovel.vhost == stored.vhost && *shovel.name == *stored.name;
        if is_new && is_own && !shovels.iter().any(is_it) {
            changes.push(MetadataChange::ClearParameter {
                component: stored.component.clone(),
                vhost: stored.vhost.clone(),
                name: stored.name.clone(),
            });
        }
    }
    changes
}
