//! Two background tasks of a replica group: one submits proposals to openraft in order, the other
//! reacts to changes of the leader.

use std::collections::VecDeque;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::forwarding::Step;
use super::shared::Shared;
use super::types::Raft;
use crate::machine::SnapshotMachine;

/// How long the leader may take to report the outcome of a forwarded batch.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(20);
/// How often a group checks for changes that cause no notification.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Submits commands to openraft in the order in which they were proposed.
pub(super) async fn propose_in_order(raft: Raft, mut steps: mpsc::UnboundedReceiver<Step>) {
    // Keep the receivers, because openraft logs a complaint when one was dropped.
    let mut answers = VecDeque::new();
    while let Some(step) = steps.recv().await {
        let command = match step {
            Step::Propose(command) => command,
            Step::Tell(taken) => {
                // This request is queued after the batches. An error means that the group has
                // stopped and will append nothing more.
                let _ = raft.with_raft_state(|_| ()).await;
                let _ = taken.send(());
                continue;
            }
        };
        // On failure the command is dropped, which notifies its proposer.
        match raft.client_write_ff(command).await {
            Ok(answer) => answers.push_back(answer),
            Err(error) => tracing::debug!(%error, "dropped a batch: the replica group has stopped"),
        }
        while let Some(front) = answers.front_mut()
            && !matches!(front.try_recv(), Err(TryRecvError::Empty))
        {
            answers.pop_front();
        }
    }
}

/// Reacts to leader changes and runs the group's periodic work, until the group stops.
pub(super) async fn follow_leader<M: SnapshotMachine>(group: Weak<Shared<M>>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut last_leader = None;
    loop {
        metrics.mark_unchanged();
        let Some(shared) = group.upgrade() else {
            return;
        };
        let leader = shared.leader();
        shared.show_outside();
        shared.settle_standing(&mut shared.standing.lock());
        if leader != last_leader {
            tracing::info!(stream = %shared.stream, leader = leader.map(|node| node.0), "leader");
            shared
                .former
                .lock()
                .replaced(last_leader, leader, Instant::now());
            last_leader = leader;
        }
        if !shared.closed.load(Ordering::Acquire) {
            shared.log.note_committed();
        }
        shared.finish_change(&raft);
        shared.give_up_replaced();
        // The outcome may have been lost in transit.
        shared.give_up(|batch| batch.since.elapsed() > ANSWER_TIME_MAX);
        shared.release_held();
        // The timer also catches links that come up later.
        let next = shared.links.next_look(LOOK_EVERY);
        drop(shared);
        let changed = tokio::time::timeout_at(next, metrics.changed()).await;
        if let Ok(Err(_)) = changed {
            break;
        }
    }
    if let Some(shared) = group.upgrade()
        && !shared.closed.load(Ordering::Acquire)
        && let Err(why) = raft.with_raft_state(|_| ()).await
    {
        let why = format!(
            "the replica group of stream {} has stopped: {why}",
            shared.stream
        );
        tracing::error!("{why}");
        shared.machine.fail(&why);
    }
}
