//! Carries the steps of a backup between its coordinator and the other nodes.

use broker_core::metadata::QueueId;
use cluster::{NodeId, Skill};

use super::Replication;
use super::protocol::{Answer, Call, Wire};
use crate::engine::backup_source::{Reply, Step};

impl Replication {
    /// Runs one step of a backup on another node.
    pub(crate) async fn backup_step_on(
        &self,
        node: NodeId,
        id: u64,
        step: Step,
    ) -> Result<Reply, String> {
        if self.links.is_up(node) && !self.links.has(node, Skill::Backups) {
            return Err("it runs a release without backups; upgrade it first".to_owned());
        }
        match self.ask(node, QueueId(0), Call::Backup { id, step }).await {
            Some(Answer::Backup(reply)) => reply,
            _ => Err("it did not answer; check that it runs, and try again".to_owned()),
        }
    }

    /// Runs a step that the coordinator has requested, and sends it the result.
    pub(super) fn backup_step_for(&self, coordinator: NodeId, number: u64, id: u64, step: Step) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        tokio::spawn(async move {
            let answer = Answer::Backup(this.backup.run(&this.engine, id, step).await);
            this.say(coordinator, &Wire::Answered { number, answer });
        });
    }
}
