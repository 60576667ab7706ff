//! Leaves out the requests that only carry a new commit index, while entries keep coming.
//!
//! openraft sends such a *commit notice* to every follower after every commit, which doubles the
//! requests. The next entries carry the same index, so a notice waits briefly for them. If they
//! come, it is reported as successful without being sent. If they come after it was sent, they do
//! not wait for its reply either, which would cost them a round trip.
//!
//! That report repeats an acknowledgement that the follower has just given. It makes openraft's
//! lease a few milliseconds too young, but deliveries depend only on the one in `followers`.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use super::inflight_append::last_of;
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
        self.acknowledged = last_of(request).map(|last| (last, sent_at));
    }

    /// Returns whether the request need not be sent. May wait for the delay to find out.
    pub(in crate::raft) async fn is_superseded(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &RaftLog,
    ) -> bool {
        let Some(last) = self.repeatable(request) else {
            return false;
        };
        let next_entry = log.wait_for_entry(last.index + 1);
        timeout(self.delay, next_entry).await.is_ok()
    }

    /// Completes when the reply to a request that was sent need no longer be awaited, which may be
    /// never.
    pub(in crate::raft) async fn until_superseded(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        log: &RaftLog,
    ) {
        if let Some(last) = self.repeatable(request) {
            log.wait_for_entry(last.index + 1).await;
        }
        if self.repeatable(request).is_none() {
            std::future::pending().await
        }
    }

    /// Returns the acknowledged entry, if the reply to this request would only repeat that recent
    /// acknowledgement.
    fn repeatable(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let (last, sent_at) = self.acknowledged?;
        let is_repeatable = !self.delay.is_zero()
            && request.entries.is_empty()
            && request.prev_log_id == Some(last)
            && sent_at.elapsed() < ACKNOWLEDGEMENT_AGE_MAX;
        is_repeatable.then_some(last)
    }
}
