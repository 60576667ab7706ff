//! Starts openraft and the background tasks of a replica group. The one in this file reacts to
//! changes of the leader.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::adapter::Adapter;
use super::checksums::STALL_TIME;
use super::heartbeats;
use super::membership;
use super::network::Network;
use super::non_member;
use super::options::RaftTimeouts;
use super::proposer;
use super::replica;
use super::shared::{AppliedSender, GroupState, Instance};
use super::types::Raft;
use crate::machine::{FatalError, SnapshotMachine};

/// How long the leader may take to report the outcome of a forwarded batch, after that of the batch
/// before it.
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
            // openraft's timer has another phase in each group. See `heartbeats::run_timer`.
            enable_heartbeat: false,
            // openraft's random timeout is unused, because `election` starts the elections. It
            // still uses it as the timeout of a pre-vote and of a transfer, and the maximum as the
            // leader lease.
            enable_elect: false,
            election_timeout_min: times.election_ms_max - 1,
            election_timeout_max: times.election_ms_max,
            install_snapshot_timeout: 60_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            // A member gets entries instead of a snapshot as long as the log has them.
            replication_lag_threshold: u64::MAX,
            // A member may have lost its disk or the end of its log. See `bootstrap`.
            allow_log_reversion: Some(true),
            // openraft would waive the lease without `transfer` knowing. `election` steps down.
            removed_leader_step_down: StepDownPolicy::Never,
            // openraft answers no heartbeat while this is full. It holds only ids of entries.
            state_machine_channel_size: Some(1 << 24),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| error.to_string())?;
        let network = Network {
            replica: Arc::clone(&self.replica),
            commit_notice_delay: Duration::from_millis(times.commit_notice_delay_ms),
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
        let group = Arc::downgrade(self);
        let is_near = move || group.upgrade().is_some_and(|group| group.pacing.is_near());
        tokio::spawn(proposer::run(raft.clone(), receiver, is_near));
        let watcher = tokio::spawn(watch_leader(Arc::downgrade(self), raft.clone()));
        let timer = tokio::spawn(Self::run_election_timer(
            Arc::downgrade(self),
            raft.clone(),
            times,
        ));
        let hand_over = tokio::spawn(Self::run_hand_over(Arc::downgrade(self)));
        let heartbeats = tokio::spawn(heartbeats::run_timer(
            Arc::downgrade(&self.replica),
            Duration::from_millis(times.heartbeat_ms),
        ));
        *self.instance.lock() = Instance {
            times,
            applied,
            tasks: vec![watcher, timer, hand_over, heartbeats],
        };
        Ok(raft)
    }
}

/// Reacts to leader changes and runs the group's periodic work, until the group stops.
async fn watch_leader<M: SnapshotMachine>(group: Weak<GroupState<M>>, raft: Raft) {
    let mut last_leader = None;
    let mut led_term = None;
    let (mut verified_at, mut applied) = (Instant::now(), 0);
    loop {
        let change = replica::next_change(&raft);
        let Some(shared) = group.upgrade() else {
            return;
        };
        let leading_term = shared.replica.leading_term();
        if std::mem::replace(&mut led_term, leading_term) != leading_term {
            // A new leader needs its lease now, and the replies to its first entry wait for a sync.
            heartbeats::trigger(&shared.replica).await;
        }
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
        let commit_due_at = if shared.replica.is_closed() {
            None
        } else {
            shared.replica.log.note_committed_if_due()
        };
        if let Some(members) = membership::unfinished_change(&raft)
            && shared.leading.load(Ordering::Acquire)
        {
            shared.member_changes.set_members(members);
        }
        shared.pacing.set_round_trip(shared.replica.round_trip());
        shared.retention.finish_purge(&shared.replica);
        if verified_at.elapsed() >= STALL_TIME {
            shared.verify_stalled_batches(applied);
            (verified_at, applied) = (Instant::now(), shared.replica.applied_index());
        }
        shared.abandon_at_former_leaders();
        // The outcome may have been lost in transit.
        shared.abandon_where(|batch| batch.since.elapsed() > OUTCOME_TIMEOUT);
        shared.repeat_requests_after(OUTCOME_TIMEOUT);
        shared.release_held();
        // The timer also catches links that come up later.
        let next = shared.replica.links.next_tick(POLL_EVERY);
        let next = commit_due_at.map_or(next, |at| at.min(next));
        drop(shared);
        let changed = tokio::time::timeout_at(next, change).await;
        if let Ok(false) = changed {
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
        shared.machine.fail(FatalError::Other(why));
    }
}
