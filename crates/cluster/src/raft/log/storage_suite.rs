//! Runs openraft's storage test suite on [`RaftLog`] and [`Adapter`].
//!
//! The cases are listed here because `Suite::test_all` sleeps on a real clock. `snapshot_meta` and
//! `transfer_snapshot` are left out: they expect a snapshot to be a copy of the applied state,
//! whereas ours stands for the checkpoints and is read only when it is sent.

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{LogState, StorageError};

use super::*;
use crate::raft::ReplayedLog;
use crate::raft::adapter::{Adapter, Applier};
use crate::raft::spool::Spool;
use crate::raft::types::{Command, SnapshotSource, TypeConfig, leader_id};

/// A disk on which every record becomes durable at once.
struct Synced;

impl LogDisk for Synced {
    fn append(&self, _: LogStreamId, _: u64, _: Bytes, done: LogDone) {
        // The caller holds a lock that `done` takes.
        tokio::spawn(async move { done(Ok(None)) });
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn record_bytes_max(&self) -> u64 {
        u64::MAX
    }
}

impl LogObserver for Synced {
    fn durable(&self, _: Position, _: Option<u64>) {}
}

fn empty_log() -> RaftLog {
    let state = ReplayedLog::new(LogStreamId(1), None).unwrap().into_state();
    RaftLog::new(LogStreamId(1), state, Arc::new(Synced), Arc::new(Synced))
}

/// Many cases leave out the entries that they do not look at. `RaftLog` refuses such a gap, so this
/// fills it with blank entries. It also drops entries that a case appends after purging them.
struct GapFilling(RaftLog);

impl RaftLogStorage<TypeConfig> for GapFilling {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.0.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut entries = Vec::from_iter(entries);
        let first = self.0.0.state.lock().first_index();
        entries.retain(|entry| entry.log_id.index >= first);
        let gap_end = entries.first().map_or(0, |entry| entry.log_id.index);
        let last = self.0.last_log_id();
        let leader = last.map_or(leader_id(0, 0), |last| last.leader_id);
        let gap = (self.0.last_index()..gap_end).map(move |index| Entry {
            log_id: LogId::new(leader, index),
            payload: EntryPayload::Blank,
        });
        self.0.append(gap.chain(entries), callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.0.purge(log_id).await
    }
}

/// A group whose state machine has no state. It has a log of its own, because the cases purge
/// entries that were never applied, and a log waits for its state machine.
struct Stateless(RaftLog);

impl SnapshotSource for Stateless {
    fn read(&self, _: crate::NodeId, _: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, String> {
        Ok(0)
    }
}

impl Applier for Stateless {
    fn log(&self) -> &RaftLog {
        &self.0
    }

    fn checkpointed(&self) -> (Option<LogId>, StoredMembership) {
        self.0.covered(0)
    }

    fn awaits_dependencies(&self) -> bool {
        false
    }

    fn apply(&self, id: LogId, _: Option<Command>, applied: &watch::Sender<Option<LogId>>) {
        applied.send_replace(Some(id));
    }

    fn install(&self, _: u64, _: Spool) -> Result<(), String> {
        Ok(())
    }

    fn set_applied_index(&self, _: u64) {}
}

struct Builder;

impl StoreBuilder<TypeConfig, GapFilling, Adapter> for Builder {
    async fn build(&self) -> Result<((), GapFilling, Adapter), StorageError<TypeConfig>> {
        let adapter = Adapter::new(Arc::new(Stateless(empty_log())));
        Ok(((), GapFilling(empty_log()), adapter))
    }
}

macro_rules! cases {
    ($($case:ident)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $case() {
            let ((), log, adapter) = Builder.build().await.unwrap();
            Suite::<TypeConfig, _, _, Builder, ()>::$case(log, adapter).await.unwrap();
        }
    )*};
}

cases! {
    last_membership_in_log_initial
    last_membership_in_log
    last_membership_in_log_multi_step
    get_membership_initial
    get_membership_from_log_and_empty_sm
    get_membership_from_empty_log_and_sm
    get_membership_from_log_le_sm_last_applied
    get_membership_from_log_gt_sm_last_applied_1
    get_membership_from_log_gt_sm_last_applied_2
    get_initial_state_without_init
    get_initial_state_membership_from_empty_log_and_sm
    get_initial_state_membership_from_sm_inlog_is_smaller
    get_initial_state_membership_from_log_insm_is_smaller
    get_initial_state_with_state
    get_initial_state_last_log_gt_sm
    get_initial_state_last_log_lt_sm
    get_initial_state_log_ids
    get_initial_state_re_apply_committed
    save_vote
    get_log_entries
    limited_get_log_entries
    try_get_log_entry
    initial_logs
    get_log_state
    get_log_id
    last_id_in_log
    last_applied_state
    purge_logs_upto_0
    purge_logs_upto_5
    purge_logs_upto_20
    delete_logs_after_11
    delete_logs_after_5
    delete_logs_after_0
    delete_logs_after_none
    entries_stream
    log_reader_reads_new_entries
    append_to_log
    apply_single
    apply_multiple
}
