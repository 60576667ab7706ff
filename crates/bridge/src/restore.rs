//! Pauses the links to other brokers after a restore. The original may still run, and its copy would
//! take a part of its messages.

use broker::Broker;
use broker_core::metadata::{Parameter, PauseCause};
use broker_core::{MetadataChange, Refusal};

use crate::files::{self, FileParameter};
use crate::{federation, shovel};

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
/// Call it before [`Links::start`](crate::Links::start).
///
/// # Errors
/// A change was refused. No link may start then, and the next start tries again.
pub async fn pause_after_restore(
    broker: &Broker,
    configured: &[FileParameter],
) -> Result<(), Refusal> {
    if !broker.must_pause_links() {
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
