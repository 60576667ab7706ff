//! Proposes metadata changes and waits for their outcome.

use broker_core::audit::Actor;
use broker_core::metadata::{MetadataChange, MetadataOutcome};
use broker_core::{Refusal, UserName};
use tokio::sync::oneshot;

use super::Engine;
use crate::metadata::ProposalResult;
use crate::stats::audit_scope::AuditScope;

impl Engine {
    /// Proposes a change that the broker makes itself. The result arrives when the change is
    /// durable and applied.
    pub(crate) fn propose(&self, change: &MetadataChange) -> oneshot::Receiver<ProposalResult> {
        self.propose_as(change, None, Actor::BROKER)
    }

    fn propose_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
        actor: Actor,
    ) -> oneshot::Receiver<ProposalResult> {
        let is_up_to_date = || {
            self.cluster()
                .is_some_and(|cluster| cluster.is_up_to_date())
        };
        let origin = self.origin_of(change, actor);
        self.metadata.propose(change, author, origin, is_up_to_date)
    }

    /// Proposes a change and waits until this node has applied it. Returns its log index and outcome.
    /// The audit trail attributes it to the caller's [`AuditScope`].
    pub(crate) async fn commit(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<(u64, MetadataOutcome), Refusal> {
        // A change of a group's members produces no event, and so no record of its own.
        if !matches!(change, MetadataChange::SetMember { .. }) {
            AuditScope::mark_current_recorded();
        }
        let actor = AuditScope::current_actor();
        let result = self.propose_as(change, author, actor).await;
        let (index, outcome) = result.map_err(|_| self.context.failure.refusal())?;
        Ok((index, outcome?))
    }

    /// Checks and commits a change on a standalone node.
    pub(crate) async fn apply_standalone(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        self.metadata.check_patterns(change).await?;
        // Groups exist to spread leadership over nodes. A standalone node uses one, because more
        // would only cost a copy of a message for each group that it is routed to.
        let placed = self.with_placement(change, |wanted, _| (1, wanted.group));
        let (_, outcome) = self
            .commit(placed.as_ref().unwrap_or(change), author)
            .await?;
        Ok(outcome)
    }
}
