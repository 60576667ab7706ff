//! [`Node`], the interface that sessions and operators use. Each method calls either the standalone
//! engine or the cluster, so that callers need not distinguish them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use broker_core::audit::Actor;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::metadata::QueueId;
use broker_core::metadata::{ConnectionId, MetadataChange, MetadataOutcome, QueueDeleteReason};
use broker_core::queue::QueueCounts;
use broker_core::{Refusal, UserName, VhostName};
use cluster::NodeId;
use storage::Storage;

use crate::engine::{Engine, EngineOptions};
use crate::queue::context::QueueContext;
use crate::replication::Replication;
use crate::replication::options::ClusterOptions;
use crate::stats::audit_scope::AuditScope;

/// A running node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) engine: Arc<Engine>,
    /// `None` on a standalone node.
    pub(crate) replication: Option<Arc<Replication>>,
}

/// A reference to a [`Node`] that does not keep it alive.
#[derive(Clone, Debug)]
pub(crate) struct WeakNode {
    engine: Weak<Engine>,
    replication: Option<Weak<Replication>>,
}

impl WeakNode {
    pub(crate) fn upgrade(&self) -> Option<Node> {
        let replication = match &self.replication {
            Some(replication) => Some(replication.upgrade()?),
            None => None,
        };
        let engine = self.engine.upgrade()?;
        Some(Node {
            engine,
            replication,
        })
    }
}

impl Node {
    pub(crate) fn new(
        options: EngineOptions,
        cluster: Option<ClusterOptions>,
        storage: Storage,
    ) -> Self {
        let Some(cluster) = cluster else {
            return Self {
                engine: Engine::new(options, storage, None),
                replication: None,
            };
        };
        let replication = Replication::new(cluster, options, storage);
        Self {
            engine: replication.local.engine.clone(),
            replication: Some(replication),
        }
    }

    #[inline(always)]
    pub(crate) fn context(&self) -> &QueueContext {
        &self.engine.context
    }

    pub(crate) fn downgrade(&self) -> WeakNode {
        WeakNode {
            engine: Arc::downgrade(&self.engine),
            replication: self.replication.as_ref().map(Arc::downgrade),
        }
    }

    /// Applies a metadata change. After this returns, no node that is part of a majority serves
    /// clients without the change.
    pub(crate) async fn apply(&self, change: &MetadataChange) -> Result<MetadataOutcome, Refusal> {
        self.apply_as(change, None).await
    }

    /// Returns the counts that the leaders of these queues report now.
    pub(crate) async fn current_queue_counts(
        &self,
        queues: &[QueueId],
    ) -> BTreeMap<QueueId, QueueCounts> {
        if let Some(replication) = &self.replication {
            return replication.queue_calls.current_counts(queues).await;
        }
        let counts = |id: &QueueId| Some((*id, self.context().queue(*id)?.local_stats().0));
        queues.iter().filter_map(counts).collect()
    }

    /// Like [`Node::apply`], for a change requested by `author`.
    pub(crate) async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        match self.engine.answer_redeclaration(change) {
            Some(outcome) => Ok(outcome),
            None => self.apply_through_log(change, author).await,
        }
    }

    /// Like [`Node::apply_as`], with a log entry even if nothing changes. So it follows all changes that
    /// this node has proposed.
    pub(super) async fn apply_through_log(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        self.check_object_limit(change)?;
        self.apply_without_object_limit(change, author).await
    }

    /// Like [`Node::apply_through_log`], also beyond the vhost's object memory limit.
    pub(crate) async fn apply_without_object_limit(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        if let Some(vhost) = change.event_exchange_vhost() {
            // Boxed, because every connection's task would otherwise have room for this rare case.
            Box::pin(self.ensure_event_exchange(vhost)).await?;
        }
        // A client that declares the default dead-letter queue first must not get an ordinary one.
        if let MetadataChange::DeclareQueue(wanted) = change
            && wanted.queue.as_str() == DEFAULT_DEAD_LETTER_QUEUE
        {
            Box::pin(self.ensure_default_queue(&wanted.vhost)).await?;
        }
        for part in change.parts() {
            if let MetadataChange::RemoveQueue { queue, why } = part
                && *why == QueueDeleteReason::Deleted
            {
                Box::pin(self.prepare_removal(*queue)).await?;
            }
        }
        self.apply_unprepared(change, author).await
    }

    /// Like [`Node::apply_as`], without creating the objects that exist only from their first use.
    pub(super) async fn apply_unprepared(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        match &self.replication {
            Some(replication) => replication.apply_as(change, author).await,
            None => self.engine.apply_standalone(change, author).await,
        }
    }

    /// Creates the event exchange, if it is missing and this is its vhost. It is created on first
    /// use, so a broker whose clients do not ask for it has the exchanges that it always had.
    pub(super) async fn ensure_event_exchange(&self, vhost: &VhostName) -> Result<(), Refusal> {
        if !self.engine.lacks_event_exchange(vhost) {
            return Ok(());
        }
        let vhost = vhost.clone();
        let change = MetadataChange::CreateEventExchange { vhost };
        let creation = self.apply_unprepared(&change, None);
        AuditScope::new(Actor::BROKER).run(creation).await?;
        Ok(())
    }

    /// Deletes the exclusive queues of a closing connection.
    pub(super) async fn end_connection(&self, connection: ConnectionId) {
        let owned = self.engine.metadata.read().exclusive_queues_of(connection);
        for id in owned {
            if let Some(queue) = self.context().queue(id) {
                queue.wait_for_dead_letters(self.context()).await;
                // The queue cannot outlast its connection, so its deletion saves any that are left.
                Box::pin(self.engine.move_dead_letters_before_deletion(id)).await;
            }
        }
        if let Err(refusal) = self
            .apply(&MetadataChange::EndConnection { connection })
            .await
        {
            tracing::warn!(
                connection = connection.0,
                %refusal,
                "failed to delete the exclusive queues of a closed connection"
            );
        }
    }

    /// Returns the other nodes of the cluster.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        self.replication
            .as_deref()
            .map_or_else(Vec::new, |replication| replication.local.other_nodes())
    }

    /// Returns whether `node` is another node of the cluster and is unreachable.
    pub(crate) fn is_unreachable(&self, node: NodeId) -> bool {
        self.replication
            .as_ref()
            .is_some_and(|replication| replication.local.is_unreachable(node))
    }

    /// Returns whether `node` is another node whose clients are gone, to all appearances.
    pub(super) fn has_given_up_on(&self, node: NodeId) -> bool {
        self.replication
            .as_ref()
            .is_some_and(|replication| replication.epochs.has_given_up_on(node))
    }

    /// Returns whether the node is serving clients although it may have missed metadata changes.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.replication
            .as_deref()
            .is_some_and(|replication| replication.lease.is_cut_off())
    }

    /// Refuses a client's request that needs a majority, if this node has lacked one for too long.
    pub(super) fn check_in_service(&self) -> Result<(), Refusal> {
        self.replication
            .as_deref()
            .map_or(Ok(()), |replication| replication.epochs.check_in_service())
    }

    /// Returns whether the client requests received so far must wait for [`Node::caught_up`].
    pub(crate) fn is_catching_up(&self) -> bool {
        self.replication
            .as_deref()
            .is_some_and(|replication| replication.lease.is_catching_up())
    }

    /// Waits until the node is up to date or cut off.
    pub(crate) async fn caught_up(&self) {
        if let Some(replication) = &self.replication {
            replication.lease.wait().await;
        }
    }
}
