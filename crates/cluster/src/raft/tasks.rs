//! Starts openraft and the background tasks of a replica group. Two of them are in this file: one
//! submits proposals to openraft in order, the other reacts to changes of the leader.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use tokio::sync::mpsc;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::adapter::Adapter;
use super::election::Election;
use super::membership;
use super::network::Network;
use super::non_member;
use super::options::RaftTimeouts;
use super::pending::ProposerRequest;
use super::shared::{AppliedSender, GroupState, Instance};
use super::types::Raft;
use crate::machine::SnapshotMachine;

/// How long the leader may take to report the outcome of a forwarded batch.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a group checks for changes that cause no notification.
const POLL_EVERY: Duration = Duration::from_millis(200);

impl<M: SnapshotMachine> GroupState<M> {
    /// Starts openraft. `resumed` comes from the previous instance, if this is a `restart`.
    pub(super) async fn start(
        self: &Arc<Self>,
        times: RaftTimeouts,
        resumed: Option<Arc<AppliedSender>>,
    ) -> Result<Raft, String> {
        let config = Config {
            cluster_name: format!("group-{}", self.replica.stream.0),
            heartbeat_interval: times.heartbeat_ms,
            // openraft's random timeout is unused, because `election` starts the elections. It
            // still uses the minimum as the timeout of a vote request and the maximum as the leader
            // lease.
            enable_elect: false,
            election_timeout_min: times.election_ms_max - 1,
            election_timeout_max: times.election_ms_max,
            install_snapshot_timeout: 60_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            // A member gets entries instead of a snapshot as long as the log has them.
            replication_lag_threshold: u64::MAX,
            ..Config::default()
        };
        let config = config.validate().map_err(|error| error.to_string())?;
        let network = Network {
            links: Arc::clone(&self.replica.links),
            stream: self.replica.stream,
            log: self.replica.log.clone(),
            commit_notice_delay: Duration::from_millis(times.commit_notice_delay_ms),
            transfer_permit: self.transfer.permit().clone(),
            followers: self.replica.followers.clone(),
            retention: self.retention.clone(),
        };
        let adapter = match resumed {
            Some(applied) => Adapter::resume(self.clone(), applied),
            None => Adapter::new(self.clone()),
        };
        let applied = Arc::downgrade(&adapter.applied);
        let raft = adapter
            .start_raft(self.replica.node(), config, network)
            .await
            .map_err(|error| error.to_string())?;
        let (sender, receiver) = mpsc::unbounded_channel();
        self.replica.raft.set(raft.clone());
        self.proposals.set(sender);
        tokio::spawn(propose_in_order(raft.clone(), receiver));
        let watcher = tokio::spawn(watch_leader(Arc::downgrade(self), raft.clone()));
        let timer = tokio::spawn(Election::run_timer(
            Arc::downgrade(&self.election),
            raft.clone(),
            times,
        ));
        *self.instance.lock() = Instance {
            times,
            applied,
            tasks: vec![watcher, timer],
        };
        Ok(raft)
    }
}

/// Submits commands to openraft in the order in which they were proposed.
async fn propose_in_order(raft: Raft, mut requests: mpsc::UnboundedReceiver<ProposerRequest>) {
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
async fn watch_leader<M: SnapshotMachine>(group: Weak<GroupState<M>>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut last_leader = None;
    loop {
        metrics.mark_unchanged();
        let Some(shared) = group.upgrade() else {
            return;
        };
        let leader = shared.replica.leader();
        non_member::announce(&shared.replica);
        shared.update_machine_role(&mut shared.lock_role());
        if leader != last_leader {
            tracing::info!(stream = %shared.replica.stream, leader = leader.map(|node| node.0), "leader");
            shared
                .former_leaders
                .lock()
                .on_leader_change(last_leader, leader, Instant::now());
            last_leader = leader;
        }
        if !shared.replica.is_closed() {
            shared.replica.log.note_committed();
        }
        if let Some(members) = membership::unfinished_change(&raft)
            && shared.leading.load(Ordering::Acquire)
        {
            shared.member_changes.set_members(members);
        }
        shared.retention.release_overflow(&shared.replica);
        shared.abandon_at_former_leaders();
        // The outcome may have been lost in transit.
        shared.abandon_where(|batch| batch.since.elapsed() > OUTCOME_TIMEOUT);
        shared.release_held();
        // The timer also catches links that come up later.
        let next = shared.replica.links.next_tick(POLL_EVERY);
        drop(shared);
        let changed = tokio::time::timeout_at(next, metrics.changed()).await;
        if let Ok(Err(_)) = changed {
            break;
        }
    }
    if let Some(shared) = group.upgrade()
        && !shared.replica.is_closed()
        && let Err(why) = raft.with_raft_state(|_| ()).await
    {
        let why = format!(
            "the replica group of stream {} has stopped: {why}",
            shared.replica.stream
        );
        tracing::error!("{why}");
        shared.machine.fail(&why);
    }
}
