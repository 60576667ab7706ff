//! Creates the default dead-letter queues on first use, and keeps them within their sizes.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::audit::Actor;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::metadata::MetadataChange;
use broker_core::queue::QueueCounts;
use broker_core::{Refusal, Timestamp, VhostName};
use tokio::task::JoinHandle;

use super::dead_letter_files::FilePublisher;
use super::node::Node;
use crate::queue::Queue;
use crate::stats::audit_scope::AuditScope;

/// The delay before a creation that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The tasks that create default dead-letter queues. The node's tick owns them.
#[derive(Default)]
pub(crate) struct DefaultQueueCreator {
    /// At most one for each vhost.
    creations: BTreeMap<VhostName, JoinHandle<()>>,
    files: FilePublisher,
}

impl DefaultQueueCreator {
    /// Sends the dead letters that wait for a default queue, and creates those that are missing.
    pub(crate) fn tick(&mut self, node: &Node, now: Timestamp) {
        self.files.tick(node);
        self.creations.retain(|_, task| !task.is_finished());
        for vhost in node.engine.tick_dead_letters(now) {
            self.creations.entry(vhost.clone()).or_insert_with(|| {
                let node = node.clone();
                tokio::spawn(async move {
                    let created = node.ensure_default_queue(&vhost).await;
                    drop(node);
                    if let Err(refusal) = created {
                        tracing::warn!(%vhost, %refusal, "failed to create the queue \
                            {DEFAULT_DEAD_LETTER_QUEUE}; its messages stay in their queues until a \
                            retry succeeds");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                })
            });
        }
    }
}

impl Node {
    /// Creates the default dead-letter queue of a vhost, if it is missing.
    pub(super) async fn ensure_default_queue(&self, vhost: &VhostName) -> Result<(), Refusal> {
        if !self
            .engine
            .metadata
            .read()
            .lacks_default_dead_letter_queue(vhost)
        {
            return Ok(());
        }
        let change = MetadataChange::create_default_dead_letter_queue(vhost.clone());
        let creation = self.apply_unprepared(&change, None);
        AuditScope::new(Actor::BROKER).run(creation).await?;
        Ok(())
    }

    /// Measures the room for dead letters, and acts on it.
    pub(crate) fn tick_dead_letter_room(&self, now: Timestamp) {
        let counts_of = |queue: &Queue| self.current_counts(queue);
        let has_replica = |queue: &Queue| self.has_current_copy(queue);
        self.engine
            .tick_dead_letter_room(now, counts_of, has_replica);
    }

    /// A former member of a replica group keeps a copy that no longer changes.
    fn has_current_copy(&self, queue: &Queue) -> bool {
        !self.context().is_remote(queue) || self.has_local_replica(queue)
    }

    /// Returns the counts of a queue, wherever it is led.
    fn current_counts(&self, queue: &Queue) -> QueueCounts {
        let local = queue.with_state_unloaded(|state| state.machine.counts());
        let local = local
            .filter(|_| self.has_current_copy(queue))
            .unwrap_or_default();
        // A local replica is more recent than the leader's report, unless it is catching up.
        let replication = self.replication.as_ref();
        let replication = replication.filter(|_| self.context().is_remote(queue));
        match replication.and_then(|own| own.stats_from_leader(queue)) {
            Some((reported, ..)) if reported.messages() > local.messages() => reported,
            _ => local,
        }
    }
}
