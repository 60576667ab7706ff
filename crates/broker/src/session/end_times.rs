//! Ends the policies and the pauses of queues whose end time has passed.
//!
//! An override often raises a limit during an incident. If its end would destroy stored messages, nobody
//! has consented to that, so it stays until the queue has shrunk or an operator ends it.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_core::audit::Actor;
use broker_core::consequences::{self, Contents, Loss};
use broker_core::metadata::{Metadata, MetadataChange};
use tokio::task::JoinHandle;

use super::node::Node;
use crate::base::clock;
use crate::stats::audit_scope::AuditScope;

/// Each attempt to end a policy copies the metadata.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The tasks that end policies and pauses. The node's tick owns them. They are separate, so that a
/// policy which has to stay delays no queue.
#[derive(Default)]
pub(crate) struct EndTimes {
    policies: Option<JoinHandle<()>>,
    pauses: Option<JoinHandle<()>>,
}

impl EndTimes {
    pub(crate) fn tick(&mut self, node: &Node) {
        start_if_due(
            &mut self.policies,
            node,
            Metadata::due_policy_ends,
            end_policies,
        );
        start_if_due(&mut self.pauses, node, Metadata::due_pause_ends, end_pauses);
    }
}

/// Starts a task for the changes that are due, unless the previous one is still running.
fn start_if_due<F: Future<Output = ()> + Send + 'static>(
    task: &mut Option<JoinHandle<()>>,
    node: &Node,
    due_at: fn(&Metadata, u64) -> Vec<MetadataChange>,
    run: fn(Node, Vec<MetadataChange>) -> F,
) {
    if task.as_ref().is_none_or(JoinHandle::is_finished) {
        let due = due_at(&node.engine.metadata.read(), clock::wall().0);
        *task = (!due.is_empty()).then(|| tokio::spawn(run(node.clone(), due)));
    }
}

async fn end_policies(node: Node, due: Vec<MetadataChange>) {
    let mut must_retry = false;
    for change in due {
        must_retry |= !end_unless_loss(&node, change).await;
    }
    drop(node);
    if must_retry {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Stops at a failure, which leaves the rest to the next tick.
async fn end_pauses(node: Node, due: Vec<MetadataChange>) {
    for change in due {
        if !apply_as_broker(&node, &change).await {
            return;
        }
    }
}

/// Returns whether the change was applied.
async fn apply_as_broker(node: &Node, change: &MetadataChange) -> bool {
    let end = node.apply_unprepared(change, None);
    AuditScope::new(Actor::BROKER).run(end).await.is_ok()
}

/// Returns whether the policy has ended.
async fn end_unless_loss(node: &Node, change: MetadataChange) -> bool {
    match first_loss(node, &change).await {
        Some(None) => apply_as_broker(node, &change).await,
        Some(Some(loss)) => {
            if let MetadataChange::EndPolicy { name, .. } = &change {
                tracing::debug!(policy = &**name, %loss, "a policy stays beyond its end time");
            }
            false
        }
        None => false,
    }
}

/// Returns the first loss that a change would cause, or `None` if the analysis has failed. A queue whose
/// leader does not answer is taken to hold messages.
async fn first_loss(node: &Node, change: &MetadataChange) -> Option<Option<Loss>> {
    let (engine, change) = (node.engine.clone(), change.clone());
    let preview = tokio::task::spawn_blocking(move || {
        let before = engine.metadata.read().clone();
        let (after, _) = before.preview(&change).ok()?;
        let mut queues = BTreeSet::new();
        consequences::between(&before, &after, |queue| {
            queues.insert(queue);
            None
        });
        Some((before, after, Vec::from_iter(queues)))
    });
    let (before, after, queues) = preview.await.ok()??;
    let counts = node.current_queue_counts(&queues).await;
    let analysis = tokio::task::spawn_blocking(move || {
        let found = consequences::between(&before, &after, |queue| {
            Some(Contents {
                counts: *counts.get(&queue)?,
                expires: None,
            })
        });
        found.iter().find_map(|own| own.loss())
    });
    analysis.await.ok()
}
