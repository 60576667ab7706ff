//! Leaves out the requests that only carry a new commit index, while entries keep coming.
//!
//! openraft sends such a *commit notice* to every follower after every commit, which doubles the
//! requests. The next entries carry the same index, so a notice waits briefly for them. If they
//! come, it is reported as successful without being sent.
//!
//! That report repeats an acknowledgement that the follower has just given. It makes openraft's
//! lease a few milliseconds too young, but deliveries depend only on the one in `followers`.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use crate::raft::log::RaftLog;
use crate::raft::types::{LogId, TypeConfig};

/// The greatest age of an acknowledgement that is repeated.
const ACKNOWLEDGEMENT_AGE_MAX: Duration = Duration::from_millis(20);

/// Decides about the commit notices for one follower.
pub(in crate::raft) struct CommitNotices {
    delay: Duration,
    /// The last entry that the follower has acknowledged, and when it was sent.
    acknowledged: Option<(LogId, Instant)>,
}

impl CommitNotices {
    /// With a `delay` of zero, every notice is sent at once.
    pub(in crate::raft) fn new(delay: Duration) -> Self {
        Self {
            delay,
            acknowledged: None,
        }
    }

    /// Records that the follower has accepted all of a request that was sent at `sent_at`.
    pub(in crate::raft) fn record_success(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
        sent_at: Instant,
    ) {
        self.acknowledged = request.entries.last().map(|last| (last.log_id, sent_at));
    }

    /// Returns whether the request need not be sent. May wait for the delay to find out.
    pub(in crate::raft) async fn is_superseded(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &RaftLog,
    ) -> bool {
        let Some((last, sent_at)) = self.acknowledged else {
            return false;
        };
        let may_wait = !self.delay.is_zero()
            && request.entries.is_empty()
            && request.prev_log_id == Some(last)
            && sent_at.elapsed() < ACKNOWLEDGEMENT_AGE_MAX;
        let next_entry = log.wait_for_entry(last.index + 1);
        may_wait && timeout(self.delay, next_entry).await.is_ok()
    }
}
