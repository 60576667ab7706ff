//! Stores the shovels and federation upstreams of this node's configuration as runtime parameters, so
//! that they are treated like any other.
//!
//! The nodes of a cluster should have the same files. If they differ, the node that has loaded its
//! configuration last decides a parameter's value, and the parameter exists as long as any running
//! node has it. A node deletes only the parameters that it, or a node that has left, has stored.

use std::time::Duration;

use broker::Broker;
use broker_core::metadata::{NodeId, ParameterAuthor};
use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, MetadataChange, VhostName};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::parameter::InvalidParameter;
use crate::validation::check_parameter;

/// The shortest time between two comparisons with the metadata.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// An import on another node is taken to have ended when the metadata has not changed for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The longest wait for that, because clients may change the metadata all the time.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(60);

/// A shovel or a federation upstream from the configuration.
#[derive(Clone, PartialEq)]
pub struct FileParameter {
    /// `shovel` or `federation-upstream`.
    pub component: &'static str,
    /// Its vhost. The parameter exists while the vhost does.
    pub vhost: VhostName,
    /// Its name.
    pub name: String,
    /// Its keys.
    pub value: PolicyValue,
}

impl FileParameter {
    /// Returns the stored parameters of a component that this node deletes if its configuration
    /// lacks them.
    pub fn stored(broker: &Broker, component: &'static str) -> Vec<Self> {
        let (_, others) = nodes(broker);
        let metadata = broker.metadata();
        let all = metadata.vhosts().flat_map(|vhost| vhost.parameters());
        all.filter(|stored| &*stored.component == component && is_own(&stored.author, &others))
            .map(|stored| Self {
                component,
                vhost: stored.vhost.clone(),
                name: stored.name.to_string(),
                value: stored.value.clone(),
            })
            .collect()
    }

    /// Validates its keys.
    ///
    /// # Errors
    /// The errors, without passwords.
    pub fn check(&self) -> Result<(), InvalidParameter> {
        // No permissions apply to the configuration, so the check needs no metadata.
        check_parameter(&Metadata::default(), &self.to_change(NodeId(0)))
    }

    fn to_change(&self, node: NodeId) -> MetadataChange {
        MetadataChange::SetParameter {
            component: self.component.into(),
            vhost: self.vhost.clone(),
            name: self.name.as_str().into(),
            value: self.value.clone(),
            author: ParameterAuthor::File(node),
            hides_passwords: false,
            pauses: false,
        }
    }
}

/// Keeps the metadata in line with the configured parameters, until their sender is dropped. `is_new`
/// says whether they have yet to be stored for the first time.
pub(crate) async fn keep_stored(
    broker: Broker,
    mut configured: watch::Receiver<Vec<FileParameter>>,
    mut is_new: bool,
) {
    let mut metadata_changes = broker.watch_metadata();
    loop {
        metadata_changes.mark_unchanged();
        let parameters = configured.borrow().clone();
        let awaits_vhost = lacks_vhost(&broker, &parameters);
        let is_stored = store(&broker, &parameters, is_new).await;
        is_new &= !is_stored;
        let metadata_changed = async {
            sleep(PAUSE).await;
            // The broker outlives this task.
            let _ = metadata_changes.changed().await;
            wait_for_imports(&broker, &parameters, awaits_vhost).await;
        };
        tokio::select! {
            changed = configured.changed() => match changed {
                Ok(()) => is_new = true,
                Err(_) => return,
            },
            () = sleep(RETRY_DELAY), if !is_stored => {}
            () = metadata_changed, if is_stored && !parameters.is_empty() => {}
        }
    }
}

fn lacks_vhost(broker: &Broker, parameters: &[FileParameter]) -> bool {
    let metadata = broker.metadata();
    parameters
        .iter()
        .any(|own| metadata.vhost(&own.vhost).is_err())
}

/// Waits for the end of an import that may have created the vhost of a parameter. Its link would
/// otherwise declare queues before the import does, with other settings.
async fn wait_for_imports(broker: &Broker, parameters: &[FileParameter], awaits_vhost: bool) {
    broker.imports_ended().await;
    let (_, others) = nodes(broker);
    if !awaits_vhost || others.is_empty() || due_changes(broker, parameters, false).is_empty() {
        return;
    }
    let mut changes = broker.watch_metadata();
    let quiet = async { while let Ok(Ok(())) = timeout(QUIET_TIME, changes.changed()).await {} };
    // A link that starts too early is better than one that never does.
    let _ = timeout(QUIET_WAIT_MAX, quiet).await;
    broker.imports_ended().await;
}

/// Returns this node and the other nodes of the cluster.
fn nodes(broker: &Broker) -> (NodeId, Vec<u64>) {
    let this_node = NodeId(broker.cluster_node().unwrap_or(0));
    let mut others: Vec<u64> = broker
        .cluster_nodes()
        .iter()
        .map(|view| view.node)
        .collect();
    others.retain(|node| *node != this_node.0);
    (this_node, others)
}

/// Returns whether the author is the configuration of this node, or of a node that has left.
fn is_own(author: &ParameterAuthor, other_nodes: &[u64]) -> bool {
    matches!(author, ParameterAuthor::File(node) if !other_nodes.contains(&node.0))
}

/// Returns the changes that bring the metadata in line with the configured parameters.
pub(crate) fn due_changes(
    broker: &Broker,
    parameters: &[FileParameter],
    is_new: bool,
) -> Vec<MetadataChange> {
    let (this_node, others) = nodes(broker);
    changes(&broker.metadata(), parameters, this_node, &others, is_new)
}

/// Applies the changes that are due. Returns whether all were accepted.
pub(crate) async fn store(broker: &Broker, parameters: &[FileParameter], is_new: bool) -> bool {
    let due = due_changes(broker, parameters, is_new);
    let mut is_stored = true;
    for change in &due {
        if let Err(refusal) = broker.apply(change).await {
            tracing::warn!(%refusal, "failed to store a link of the configuration; retrying");
            is_stored = false;
        }
    }
    is_stored
}

/// Returns the changes that are due. Only a configuration that `is_new` overrides another node's.
fn changes(
    metadata: &Metadata,
    parameters: &[FileParameter],
    this_node: NodeId,
    other_nodes: &[u64],
    is_new: bool,
) -> Vec<MetadataChange> {
    let author = ParameterAuthor::File(this_node);
    let mut changes = Vec::new();
    for parameter in parameters {
        let FileParameter {
            component,
            vhost,
            name,
            value,
        } = parameter;
        let is_due = match metadata.parameter(component, vhost, name) {
            Some(stored) if is_new => stored.author != author || stored.value != *value,
            Some(stored) => !stored.author.is_file(),
            None => metadata.vhost(vhost).is_ok(),
        };
        if is_due {
            changes.push(parameter.to_change(this_node));
        } else if is_new && metadata.vhost(vhost).is_err() {
            tracing::warn!(%vhost, name, "a configured {component} waits for its vhost to be created");
        }
    }
    for stored in metadata.vhosts().flat_map(|vhost| vhost.parameters()) {
        let is_it = |own: &FileParameter| {
            *own.component == *stored.component
                && own.vhost == stored.vhost
                && *own.name == *stored.name
        };
        if is_new && is_own(&stored.author, other_nodes) && !parameters.iter().any(is_it) {
            changes.push(MetadataChange::ClearParameter {
                component: stored.component.clone(),
                vhost: stored.vhost.clone(),
                name: stored.name.clone(),
            });
        }
    }
    changes
}
