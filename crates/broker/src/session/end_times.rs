//! Ends the policies and the pauses of queues whose end time has passed.
//!
//! An override often raises a limit during an incident. If its end would destroy stored messages, nobody
//! has consented to that, so it stays until the queue has shrunk or an operator ends it.

use std::time::Duration;

use broker_core::audit::Actor;
use broker_core::consequences::{Consent, Consequence, Transition};
use broker_core::metadata::{Metadata, MetadataChange};
use tokio::task::JoinHandle;

use super::node::Node;
use crate::base::{clock, offload};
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
    let (before, changed) = offload::blocking(|| {
        let before = node.engine.metadata.read().clone();
        let changed = before.preview(&change);
        (before, changed)
    });
    let Ok((after, _)) = changed else {
        return false;
    };
    let transition = Transition {
        before: &before,
        after: &after,
    };
    let end = apply_as_broker(node, &change);
    let decision = node
        .change(&transition, Some(&Consent::Withheld), end)
        .await;
    if decision.committed.is_none()
        && let MetadataChange::EndPolicy { name, .. } = &change
        && let Some(loss) = decision
            .preview
            .consequences
            .first()
            .and_then(Consequence::loss)
    {
        tracing::debug!(policy = &**name, %loss, "a policy stays beyond its end time");
    }
    decision.committed == Some(true)
}
