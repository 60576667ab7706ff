//! Restarts openraft within a running group, with this node as the only member.
//!
//! openraft reads its members from the log only when it starts. So it is stopped, the entry of
//! `force_new_cluster` is appended, and a new instance continues at the last applied entry. The log,
//! the state machine and the batches in flight stay as they are.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::force_new_cluster;
use super::shared::GroupState;
use crate::machine::{FatalError, SnapshotMachine};

const STOP_POLL: Duration = Duration::from_millis(5);

impl<M: SnapshotMachine> GroupState<M> {
    /// Makes this node the only member, in a term far above `known_term`. A failure stops the node,
    /// because the group no longer runs.
    pub(super) async fn restart_alone(self: &Arc<Self>, known_term: u64) {
        let _changing = self.replica.changing_log.lock().await;
        if let Err(error) = self.replace_instance(known_term).await
            && !self.replica.is_closed()
        {
            let stream = self.replica.stream;
            let why = format!("failed to recover the replica group of stream {stream}: {error}");
            tracing::error!("{why}");
            self.machine.fail(FatalError::Other(why));
        }
    }

    async fn replace_instance(self: &Arc<Self>, known_term: u64) -> Result<(), String> {
        let instance = mem::take(&mut *self.instance.lock());
        let (Some(raft), Some(applied)) = (self.replica.raft(), instance.applied.upgrade()) else {
            return Err("the group has stopped".to_owned());
        };
        for task in instance.tasks {
            task.abort();
            // The error only reports the abort.
            let _ = task.await;
        }
        raft.shutdown().await.map_err(|error| error.to_string())?;
        // openraft's worker goes on until it has applied the entries that it was given.
        while Arc::strong_count(&applied) > 1 {
            tokio::time::sleep(STOP_POLL).await;
        }
        let node = self.replica.node();
        let logged =
            force_new_cluster::become_only_member(&self.replica.log, node, known_term).await;
        logged.map_err(|error| error.to_string())?;
        self.bootstrap.allow_voting();
        let raft = self.start(instance.times, Some(applied)).await?;
        if self.replica.is_closed() {
            // The node has begun to stop, and may have stopped only the previous instance.
            raft.shutdown().await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
