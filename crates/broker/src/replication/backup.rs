//! Carries the steps of a backup between its coordinator and the other nodes.

use broker_core::metadata::QueueId;
use cluster::NodeId;

use super::Replication;
use super::protocol::{Call, CallResponse, Wire};
use crate::engine::backup_source::{BackupReply, BackupStep, BackupStepError};

impl Replication {
    /// Runs one step of a backup on another node.
    pub(crate) async fn call_backup_step(
        &self,
        node: NodeId,
        id: u64,
        step: BackupStep,
    ) -> Result<BackupReply, BackupStepError> {
        match self.call(node, QueueId(0), Call::Backup { id, step }).await {
            Some(CallResponse::Backup(reply)) => reply.map_err(BackupStepError::from_peer),
            _ => Err(BackupStepError::NoAnswer),
        }
    }

    /// Runs a step that the coordinator has requested, and sends it the result.
    pub(super) fn on_backup_step(
        &self,
        coordinator: NodeId,
        number: u64,
        id: u64,
        step: BackupStep,
    ) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        tokio::spawn(async move {
            let reply = this
                .engine
                .backup
                .run(&this.engine, coordinator, id, step)
                .await;
            let response = CallResponse::Backup(reply.map_err(|error| error.to_string()));
            this.send_to(coordinator, &Wire::Response { number, response });
        });
    }
}
