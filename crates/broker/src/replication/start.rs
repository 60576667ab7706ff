//! Opens the links and the replica groups of a node.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::GroupId;
use cluster::{
    JournalDisk, NodeId, RaftGroup, RaftTimeouts, ReplayedLog, ReplicaGroup, StartMode, TcpOptions,
    TcpTransport,
};
use storage::LogStreamId;
use tokio::time::Instant;

use super::Replication;
use super::journal::JournalIndexer;
use super::membership::resize::run_resize_task;
use super::membership::{location, nodes, reconcile, starts};
use super::metadata_group::ReplicatedMetadata;
use super::queue_group::ReplicatedGroup;
use crate::base::data_dir::{DataDir, LOG_ENDS, LOSS_ACCEPTED, RESTORED};
use crate::base::error::OpenError;
use crate::format::ids::{METADATA_STREAM, stream_of};
use crate::log::leadership::Leadership;

/// How long a node that starts for the first time waits for its groups to be initialized.
const GROUP_INIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a node that has crashed waits to hear from the leaders of its groups.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_millis(300);

const CLOCK_PROBE_INTERVAL: Duration = Duration::from_millis(25);
const GROUP_INIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// See [`RaftTimeouts::commit_notice_delay_ms`]. No confirm waits for it.
const COMMIT_NOTICE_DELAY_MS: u64 = 1;

fn remove_if_present(dir: &DataDir, name: &str) -> Result<(), storage::StorageError> {
    if !dir.contains(name) {
        return Ok(());
    }
    dir.remove(name)
        .map_err(|source| storage::StorageError::Io {
            doing: storage::IoOperation::Other("remove"),
            path: dir.join(name),
            source,
        })
}

impl Replication {
    /// Opens the links and the replica groups. The journal must be running.
    pub(crate) fn open(
        &self,
        journal: &storage::Journal<cluster::Tag>,
        commits: &cluster::CommitShards,
    ) -> Result<(), OpenError> {
        let runtime = tokio::runtime::Handle::current();
        let options = &self.local.options;
        let dir = &self.local.context().data_dir;
        let is_restored = dir.contains(RESTORED);
        if is_restored {
            tracing::warn!(
                "this node's data was restored or repaired; it votes once it has caught up with a leader"
            );
            // The groups must log the restore before anything can flush a full journal.
            journal.suspend_cap();
        }
        for name in [LOG_ENDS, LOSS_ACCEPTED] {
            remove_if_present(dir, name)?;
        }
        if options.force_new_cluster {
            // The journal has most likely filled up while there was no majority.
            journal.suspend_cap();
            self.membership.identity().start_new_cluster()?;
        }
        let last_index = self
            .replayed_logs
            .lock()
            .get(&METADATA_STREAM)
            .map(ReplayedLog::last_index);
        self.membership.identity().set_blank(last_index == Some(0));
        self.inherited_links
            .set_started_blank(last_index == Some(0));
        starts::count_start(dir, self.membership.identity());
        self.lease.load_mark();
        self.membership.adopt_release();
        self.membership.adopt_group_count(&self.local.engine);
        runtime.block_on(async {
            let peers = self.local.cluster_members();
            let tcp = TcpOptions {
                peers: peers
                    .into_iter()
                    .map(|member| (NodeId(member.node), member.address))
                    .collect(),
                secret: options.secret.clone(),
                identity: self.membership.identity().clone(),
                network: options.network.clone(),
            };
            self.local.links.serve(self.weak_self.clone());
            let transport = TcpTransport::start(&self.local.links, tcp);
            self.membership.set_transport(transport);
            let machine = Arc::new(ReplicatedMetadata::new(self));
            let members = self.local.node_ids();
            let metadata = self
                .open_group(METADATA_STREAM, machine, &members, journal, commits)
                .await?;
            metadata.keep_learners();
            let set = self.local.metadata_group.set(metadata).is_ok();
            let mut groups = Vec::new();
            for group in GroupId::up_to(self.local.engine.group_count) {
                let stream = stream_of(group);
                let machine = Arc::new(ReplicatedGroup::new(self, stream));
                let members = self.initial_members(group);
                groups.push(
                    self.open_group(stream, machine, &members, journal, commits)
                        .await?,
                );
            }
            let leaders = groups
                .iter()
                .map(|group| group.clone() as Arc<dyn Leadership>);
            self.local.context().leaders.open(leaders.collect());
            let set = set && self.local.queue_groups.set(groups).is_ok();
            debug_assert!(set, "the groups are opened once");
            remove_if_present(dir, RESTORED)?;
            tokio::spawn(nodes::run_membership_task(Arc::downgrade(&self.membership)));
            tokio::spawn(starts::run_starts_task(
                Arc::downgrade(&self.membership),
                self.membership.identity().clone(),
                last_index == Some(0),
            ));
            tokio::spawn(run_resize_task(Arc::downgrade(&self.membership)));
            tokio::spawn(reconcile::run_reconcile_task(Arc::downgrade(
                &self.membership,
            )));
            tokio::spawn(location::run_location_task(Arc::downgrade(
                &self.membership,
            )));
            if options.force_new_cluster {
                tokio::spawn(nodes::forget_other_nodes(Arc::downgrade(&self.membership)));
            }
            Ok(())
        })
    }

    /// Limits the size of the batches that this node proposes, whatever its journal can store.
    pub(crate) fn limit_own_batches(&self, bytes_max: u64) {
        for group in self.local.queue_groups() {
            group.limit_proposals(bytes_max);
        }
        if let Some(metadata) = self.local.metadata_group() {
            metadata.limit_proposals(bytes_max);
        }
    }

    async fn open_group<M: cluster::SnapshotMachine>(
        &self,
        stream: LogStreamId,
        machine: Arc<M>,
        members: &[NodeId],
        journal: &storage::Journal<cluster::Tag>,
        commits: &cluster::CommitShards,
    ) -> Result<Arc<RaftGroup<M>>, OpenError> {
        let mut log = match self.replayed_logs.lock().remove(&stream) {
            Some(log) => log,
            None => ReplayedLog::new(stream, None)?,
        };
        log.continue_control(journal.last_index(cluster::control_stream(stream)));
        let journal = match stream {
            // The node's lease needs these entries, however far its disk is behind with messages.
            METADATA_STREAM => journal.with_high_priority(),
            _ => journal.clone(),
        };
        let disk = JournalDisk::open(stream, journal, commits, M::checksum);
        let notes = Arc::new(JournalIndexer {
            engine: self.local.engine.weak_engine.clone(),
            stream,
        });
        let times = RaftTimeouts {
            // A metadata change is acknowledged only once the followers have applied it.
            commit_notice_delay_ms: match stream {
                METADATA_STREAM => 0,
                _ => COMMIT_NOTICE_DELAY_MS,
            },
            ..RaftTimeouts::default()
        };
        let beginning = match self.local.metadata_group() {
            _ if self.local.options.force_new_cluster => StartMode::ForceNewCluster,
            Some(metadata) => StartMode::IfInitialMember(metadata.initial_member(), members),
            None => StartMode::WithMembers(members),
        };
        RaftGroup::open(
            log,
            machine,
            &self.local.links,
            disk,
            notes,
            times,
            beginning,
        )
        .await
        .inspect(|group| {
            self.snapshots
                .truncate_replayed(stream, group.commit_index())
        })
        .map_err(|why| OpenError::Group {
            stream: stream.0,
            why,
        })
    }

    /// Returns the initial members of a group: consecutive configured nodes in id order, starting
    /// at an offset given by the group's number and wrapping around. A group that the cluster does
    /// not use yet has none, because the metadata will name its founder.
    fn initial_members(&self, group: GroupId) -> Vec<NodeId> {
        if group.0 > self.membership.used_group_count() {
            return Vec::new();
        }
        let mut nodes: Vec<u64> = self.local.options.members.iter().map(|m| m.node).collect();
        nodes.sort_unstable();
        let size = self.local.options.group_size.min(nodes.len());
        let first = group.0 as usize % nodes.len().max(1);
        let round = nodes.iter().cycle().skip(first).take(size);
        round.map(|node| NodeId(*node)).collect()
    }

    /// Runs the part of the start that waits for a majority. Meanwhile and afterwards it asks the other
    /// nodes for the time, until this node has that of its cluster.
    pub(crate) async fn with_cluster_time(&self, reach_majority: impl Future<Output = ()>) {
        let (gossip, host) = (&self.gossip, &*self.local);
        let ask = async {
            while !gossip.clocks.is_established() {
                gossip.ask_for_clocks(host);
                tokio::time::sleep(CLOCK_PROBE_INTERVAL).await;
            }
        };
        let choose = async {
            reach_majority.await;
            gossip.clocks.allow_choice(host);
        };
        tokio::join!(ask, choose);
    }

    /// Marks the start as complete. Call once a change that this node proposed since its start has
    /// been applied, because all earlier changes have then been applied too.
    pub(crate) fn mark_started(&self) {
        self.membership.identity().set_blank(false);
        self.inherited_links.record(&self.local.engine);

        self.local.context().finish_start();
        // The start may have dialed a removed node for its vote.
        self.membership.refresh_nodes();
    }

    /// Waits until all queue groups are initialized, because an operator who sees that all nodes
    /// are ready may stop one. After a crash, it also waits for their leaders, so that a node whose history
    /// has diverged stops before it has clients. Both waits are limited, because a node may be down.
    pub(crate) async fn wait_for_group_init(&self) {
        let start = Instant::now();
        let is_awaited = |group: &Arc<RaftGroup<ReplicatedGroup>>| {
            !group.is_initialized() && start.elapsed() < GROUP_INIT_TIMEOUT
                || group.may_lack_last_write()
                    && start.elapsed() < LEADER_CONTACT_TIMEOUT
                    && group.status().members.contains(&self.local.me())
        };
        while self.local.queue_groups().any(is_awaited) {
            tokio::time::sleep(GROUP_INIT_POLL_INTERVAL).await;
        }
    }
}
