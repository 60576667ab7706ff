//! Deletes the buffers in this broker whose shovels no longer exist.
//!
//! A shovel cannot always do so itself: its node may crash, or its author may have lost the permission.

use std::collections::BTreeSet;
use std::time::Duration;

use amqp::Value;
use broker::Broker;
use broker_core::federation::INTERNAL_PURPOSE;
use broker_core::metadata::{QueueDeleteReason, QueueId};
use broker_core::{Metadata, MetadataChange, Refusal};
use tokio::time::{Instant, sleep};

use super::COMPONENT;
use super::buffer::{LOCAL_PURPOSE, PREFIX, local_name};
use crate::buffer::buffer_of;
use crate::supervisor::pause_after;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Looks for such buffers at the start, and whenever a shovel has been deleted.
pub(crate) async fn delete_orphans(broker: Broker) {
    let mut changes = broker.watch_metadata();
    let mut known: Option<BTreeSet<String>> = None;
    loop {
        changes.mark_unchanged();
        let began = Instant::now();
        let names = wanted_names(&broker.metadata());
        let pause = pause_after(began.elapsed());
        let is_due = known.as_ref().is_none_or(|known| !known.is_subset(&names));
        if is_due && let Err(refusal) = delete_all(&broker).await {
            tracing::warn!(%refusal, "failed to delete the buffer of a deleted shovel; retrying");
            known = None;
            sleep(RETRY_DELAY).await;
            continue;
        }
        known = Some(names);
        sleep(pause).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn delete_all(broker: &Broker) -> Result<(), Refusal> {
    if orphans(&broker.metadata()).is_empty() {
        return Ok(());
    }
    // The shovel may have been defined again.
    broker.caught_up().await;
    let queues = orphans(&broker.metadata());
    for queue in queues {
        let why = QueueDeleteReason::Deleted;
        let change = MetadataChange::RemoveQueue { queue, why };
        broker.apply(&change).await?;
    }
    Ok(())
}

fn wanted_names(metadata: &Metadata) -> BTreeSet<String> {
    let parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
    parameters
        .filter(|parameter| &*parameter.component == COMPONENT)
        .map(|parameter| local_name(&parameter.vhost, &parameter.name))
        .collect()
}

fn orphans(metadata: &Metadata) -> Vec<QueueId> {
    let wanted = wanted_names(metadata);
    let queues = metadata.queues().filter(|queue| {
        let name = queue.name.as_str();
        queue.durable
            && name.starts_with(PREFIX)
            && queue
                .arguments
                .get(INTERNAL_PURPOSE)
                .and_then(Value::as_str)
                == Some(LOCAL_PURPOSE)
            && !wanted.contains(buffer_of(name))
    });
    queues.map(|queue| queue.id).collect()
}
