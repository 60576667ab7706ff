//! Carries the steps of a backup between its coordinator and the other nodes.

use broker_core::metadata::QueueId;
use cluster::{NodeId, Skill};

use super::protocol::{Answer, Call, Wire};
use crate::engine::Node;
use crate::engine::backup_source::{Reply, Step};

impl Node {
    /// Runs one step of a backup on another node.
    pub(crate) async fn backup_step_on(
        &self,
        node: NodeId,
        id: u64,
        step: Step,
    ) -> Result<Reply, String> {
        let links = self.replication.as_ref().map(|own| &own.links);
        if links.is_some_and(|links| links.is_up(node) && !links.has(node, Skill::Backups)) {
            return Err("it runs a release without backups; upgrade it first".to_owned());
        }
        match self.ask(node, QueueId(0), Call::Backup { id, step }).await {
            Some(Answer::Backup(reply)) => reply,
            _ => Err("it did not answer; check that it runs, and try again".to_owned()),
        }
    }

    /// Runs a step that the coordinator asks for.
    pub(super) fn backup_step_for(&self, coordinator: NodeId, number: u64, id: u64, step: Step) {
        let Some(node) = self.me.upgrade() else {
            return;
        };
        tokio::spawn(async move {
            let answer = Answer::Backup(node.backup.run(&node, id, step).await);
            node.say(coordinator, &Wire::Answered { number, answer });
        });
    }
}
