//! Pauses the links to other brokers after a restore. The original may still run, and its copy would
//! take a part of its messages.

use std::time::Duration;

use broker::Broker;
use broker_core::metadata::{Parameter, PauseCause};
use broker_core::{MetadataChange, Refusal};
use tokio::time::{sleep, timeout};

use crate::files::{self, FileParameter};
use crate::supervisor::PLACEMENT_INTERVAL;
use crate::{federation, shovel};

/// How long a node that has started empty waits for another one to run links.
const OTHER_NODE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Returns whether a restore pauses this parameter: it is not paused yet, and defines a shovel or an
/// upstream with a URI that has a host or is a secret.
pub fn is_paused_by_restore(parameter: &Parameter) -> bool {
    !parameter.paused
        && match &*parameter.component {
            shovel::COMPONENT => shovel::has_remote_end(parameter),
            federation::COMPONENT => federation::is_remote(parameter),
            _ => false,
        }
}

/// Pauses those links, including the `configured` ones, if this is the first start after a restore.
/// A node that the backup left out waits until a restored one has done so. Call it before
/// [`Bridges::start`](crate::Bridges::start).
///
/// # Errors
/// A change was refused. No link may start then, and the next start tries again.
pub async fn pause_after_restore(
    broker: &Broker,
    configured: &[FileParameter],
) -> Result<(), Refusal> {
    if !broker.must_pause_links() {
        if broker.has_inherited_links() && !pauses(broker).is_empty() {
            wait_for_other_node(broker).await;
        }
        return Ok(());
    }
    for change in files::due_changes(broker, configured, true) {
        broker.apply(&change).await?;
    }
    for change in pauses(broker) {
        broker.apply(&change).await?;
    }
    broker.on_links_paused();
    Ok(())
}

/// Waits until another node runs links. A node with an empty directory cannot tell whether its cluster
/// has just been restored, but a restored node runs links only after it has paused them.
async fn wait_for_other_node(broker: &Broker) {
    let own = broker.cluster_node();
    let found = async {
        while broker.link_nodes().iter().all(|node| Some(*node) == own) {
            sleep(PLACEMENT_INTERVAL).await;
        }
    };
    if timeout(OTHER_NODE_WAIT_MAX, found).await.is_err() {
        tracing::warn!("no other node of the cluster runs links; starting them on this node");
    }
    broker.caught_up().await;
}

fn pauses(broker: &Broker) -> Vec<MetadataChange> {
    let metadata = broker.metadata();
    let all = metadata.vhosts().flat_map(|vhost| vhost.parameters());
    all.filter(|parameter| is_paused_by_restore(parameter))
        .map(|parameter| MetadataChange::SetParameterPaused {
            component: parameter.component.clone(),
            vhost: parameter.vhost.clone(),
            name: parameter.name.clone(),
            paused: true,
            cause: Some(PauseCause::Restore),
        })
        .collect()
}
