//! Two background tasks of a replica group: one submits proposals to openraft in order, the other
//! reacts to changes of the leader.

use std::collections::VecDeque;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::forwarding::ProposerRequest;
use super::shared::GroupState;
use super::types::Raft;
use crate::machine::SnapshotMachine;

/// How long the leader may take to report the outcome of a forwarded batch.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a group checks for changes that cause no notification.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Submits commands to openraft in the order in which they were proposed.
pub(super) async fn propose_in_order(
    raft: Raft,
    mut requests: mpsc::UnboundedReceiver<ProposerRequest>,
) {
    // Keep the receivers, because openraft logs a complaint when one was dropped.
    let mut responses = VecDeque::new();
    while let Some(request) = requests.recv().await {
        let command = match request {
            ProposerRequest::Propose(command) => command,
            ProposerRequest::Barrier(taken) => {
                // This request is queued after the batches. An error means that the group has
                // stopped and will append nothing more.
                let _ = raft.with_raft_state(|_| ()).await;
                let _ = taken.send(());
                continue;
            }
        };
        // On failure the command is dropped, which notifies its proposer.
        match raft.client_write_ff(command).await {
            Ok(response) => responses.push_back(response),
            Err(error) => tracing::debug!(%error, "dropped a batch: the replica group has stopped"),
        }
        while let Some(front) = responses.front_mut()
            && !matches!(front.try_recv(), Err(TryRecvError::Empty))
        {
            responses.pop_front();
        }
    }
}

/// Reacts to leader changes and runs the group's periodic work, until the group stops.
pub(super) async fn watch_leader<M: SnapshotMachine>(group: Weak<GroupState<M>>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut last_leader = None;
    loop {
        metrics.mark_unchanged();
        let Some(shared) = group.upgrade() else {
            return;
        };
        let leader = shared.leader();
        shared.announce_to_non_members();
        shared.update_machine_role(&mut shared.machine_role.lock());
        if leader != last_leader {
            tracing::info!(stream = %shared.stream, leader = leader.map(|node| node.0), "leader");
            shared
                .former_leaders
                .lock()
                .on_leader_change(last_leader, leader, Instant::now());
            last_leader = leader;
        }
        if !shared.closed.load(Ordering::Acquire) {
            shared.log.note_committed();
        }
        shared.finish_change(&raft);
        shared.release_overflow();
        shared.abandon_at_former_leaders();
        // The outcome may have been lost in transit.
        shared.abandon_where(|batch| batch.since.elapsed() > OUTCOME_TIMEOUT);
        shared.release_held();
        // The timer also catches links that come up later.
        let next = shared.links.next_tick(POLL_EVERY);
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
