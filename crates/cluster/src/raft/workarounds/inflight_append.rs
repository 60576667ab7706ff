//! Keeps an `AppendEntries` call alive beyond openraft's timeout.
//!
//! openraft waits one heartbeat interval for a reply, then drops the call and repeats it. With a
//! distant member or a large entry, no reply would ever be in time. So the call is kept here, and
//! its reply is used for the next matching request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::group::NodeId;
use crate::links::{CallGuard, Links, Unreachable};
use crate::raft::types::{LogId, TypeConfig};

/// A request that takes longer than it would at this rate counts as lost and is sent again.
const BYTES_A_SECOND_MIN: f64 = (4 << 20) as f64;
/// A call that has not been awaited for this long is discarded. The leader may have been paused, so
/// its reply would be stale.
const UNAWAITED_TIME_MAX: Duration = Duration::from_millis(700);

type Request = AppendEntriesRequest<TypeConfig>;

pub(in crate::raft) struct InflightAppend {
    pub(in crate::raft) call: CallGuard,
    pub(in crate::raft) reply: oneshot::Receiver<Bytes>,
    pub(in crate::raft) since: Instant,
    /// The range of the first request. Later requests with the same call id may have more entries.
    previous: Option<LogId>,
    last: Option<LogId>,
    awaited_at: Instant,
    resend_at: Instant,
    breaks: u64,
}

/// The last entry that a request shows the leader to have.
pub(in crate::raft) fn last_of(request: &Request) -> Option<LogId> {
    request
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(request.prev_log_id)
}

impl InflightAppend {
    /// Resumes the call in flight if its reply is also valid for this request. Otherwise starts a
    /// new call.
    pub(in crate::raft) fn resume_or_start(
        request: &Request,
        in_flight: Option<Self>,
        links: &Arc<Links>,
        to: NodeId,
    ) -> Result<Self, Unreachable> {
        let (now, previous, last) = (Instant::now(), request.prev_log_id, last_of(request));
        let is_reusable = |own: &Self| {
            own.previous == previous
                && own.last <= last
                && now < own.awaited_at + UNAWAITED_TIME_MAX
                && own.breaks == links.breaks()
        };
        if let Some(own) = in_flight.filter(is_reusable) {
            return Ok(Self {
                awaited_at: now,
                ..own
            });
        }
        let (call, reply) = links.register_call(to)?;
        Ok(Self {
            call,
            reply,
            since: now,
            previous,
            last,
            awaited_at: now,
            resend_at: now,
            breaks: links.breaks(),
        })
    }

    /// Returns whether to send the request now. A heartbeat is always sent, because the member
    /// expects it.
    pub(in crate::raft) fn should_send(&self) -> bool {
        self.last == self.previous || self.awaited_at >= self.resend_at && self.reply.is_empty()
    }

    pub(in crate::raft) fn sent(&mut self, bytes: usize) {
        self.resend_at =
            self.awaited_at + Duration::from_secs_f64(bytes as f64 / BYTES_A_SECOND_MIN);
    }

    /// Translates the reply for this request, which may have more entries than the one that was
    /// answered.
    pub(in crate::raft) fn interpret(
        &self,
        reply: AppendEntriesResponse<u64>,
        request: &Request,
    ) -> AppendEntriesResponse<u64> {
        match reply {
            AppendEntriesResponse::Success if self.last < last_of(request) => {
                AppendEntriesResponse::PartialSuccess(self.last)
            }
            reply => reply,
        }
    }
}
