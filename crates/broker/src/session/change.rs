//! The path of every change that may lose messages: preview it, find its losses, check the consent, and
//! commit it.
//!
//! A caller brings only the [`Proposal`] and the commit. Whether a change loses messages depends on what
//! the queues hold, so their leaders are asked each time.

use broker_core::consequences::{Consent, Consequence, Contents, Losses, Proposal, QueueContents};
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

use super::node::Node;
use crate::base::offload;

/// The most queues of which it is found out whether their messages expire.
const EXPIRY_QUEUES_MAX: usize = 10_000;

/// What a change would do now.
#[derive(Clone, Debug)]
pub struct Preview {
    /// Its consequences, with the losses first.
    pub consequences: Vec<Consequence>,
    /// What the queues that decide them hold.
    pub contents: QueueContents,
}

/// What has become of a proposed change.
#[derive(Clone, Debug)]
pub struct Decision<T> {
    /// What it does, or would do.
    pub preview: Preview,
    /// The result of the commit. `None` after a dry run, or if the consent does not cover the losses.
    pub committed: Option<T>,
}

impl Node {
    /// See [`Broker::change`](crate::Broker::change).
    pub(crate) async fn change<T>(
        &self,
        proposal: &dyn Proposal,
        consent: Option<&Consent>,
        commit: impl Future<Output = T>,
    ) -> Decision<T> {
        let preview = self.preview(proposal).await;
        let losses = Losses::of(&preview.consequences);
        let committed = if consent.is_some_and(|consent| consent.covers(&losses)) {
            Some(commit.await)
        } else {
            None
        };
        Decision { preview, committed }
    }

    /// See [`Broker::preview`](crate::Broker::preview).
    pub(crate) async fn preview(&self, proposal: &dyn Proposal) -> Preview {
        let queues = offload::blocking(|| proposal.queues());
        let mut contents = QueueContents::new();
        if !queues.is_empty() {
            let (node, with_expiry) = (self.clone(), proposal.depends_on_expiry());
            // A task of its own, so that the caller uses no timer, and may block while the runtime shuts
            // down. If the task is lost, no queue can be counted, and every possible loss needs consent.
            let counting = tokio::spawn(async move { node.contents(&queues, with_expiry).await });
            contents = counting.await.unwrap_or_default();
        }
        Preview {
            consequences: offload::blocking(|| proposal.consequences(&contents)),
            contents,
        }
    }

    async fn contents(&self, queues: &[QueueId], with_expiry: bool) -> QueueContents {
        let counted = self.current_queue_counts(queues).await;
        let mut contents = QueueContents::from_iter(counted.into_iter().map(|(queue, counts)| {
            let expires = None;
            (queue, Contents { counts, expires })
        }));
        let filled = contents
            .iter()
            .filter(|(_, held)| held.counts.messages() > 0);
        let filled = Vec::from_iter(filled.map(|(queue, _)| *queue).take(EXPIRY_QUEUES_MAX));
        if !with_expiry || filled.is_empty() {
            return contents;
        }
        let mut rows = self.expiring_queues(&filled);
        if let Some(replication) = &self.replication {
            rows.extend(replication.peer_queries.expiring_queues(filled).await);
        }
        for (queue, expires) in rows {
            if let Some(held) = contents.get_mut(&queue) {
                *held.expires.get_or_insert(false) |= expires;
            }
        }
        contents
    }

    /// See [`Broker::expiring_queues`](crate::Broker::expiring_queues).
    pub(crate) fn expiring_queues(&self, queues: &[QueueId]) -> Vec<(QueueId, bool)> {
        let of_queue = |id: &QueueId| {
            let expires = self.context().queue(*id)?.with_state(|state| {
                let oldest = state.machine.live_from(EntryId(0)).next()?;
                Some(oldest.expires_at.is_some() && !state.machine.ignores_expiry())
            });
            Some((*id, expires.flatten()?))
        };
        let asked = queues.iter().take(EXPIRY_QUEUES_MAX);
        asked.filter_map(of_queue).collect()
    }
}
