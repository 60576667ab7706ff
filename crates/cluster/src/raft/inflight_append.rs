//! An append that is under way to a member, for as long as the wire takes.
//!
//! openraft waits for one heartbeat's time, then drops the call and makes it again. A member that is far away, or a large
//! entry, would never be in time; so the call stays here, and its answer is that of the next one like it. Must not know
//! what the entries say.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::types::{LogId, TypeConfig};
use crate::group::NodeId;
use crate::links::{Call, Links, Unreachable};

/// What takes longer than at this rate counts as lost, and is sent again.
const BYTES_A_SECOND_MIN: f64 = (4 << 20) as f64;
/// An answer that nobody has waited for so long says nothing of the present: the leader may have stood still.
const UNHEEDED_MAX: Duration = Duration::from_millis(700);

type Request = AppendEntriesRequest<TypeConfig>;

pub(super) struct Appending {
    pub(super) call: Call,
    pub(super) answer: oneshot::Receiver<Bytes>,
    pub(super) since: Instant,
    /// Of the first request. Later ones with the same number may go further.
    previous: Option<LogId>,
    last: Option<LogId>,
    heeded_at: Instant,
    lost_at: Instant,
    breaks: u64,
}

/// The last entry that a request shows the leader to have.
pub(super) fn last_of(request: &Request) -> Option<LogId> {
    request
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(request.prev_log_id)
}

impl Appending {
    /// Goes on with what is under way, if its answer says something of this request; else begins anew.
    pub(super) fn of(
        request: &Request,
        under_way: Option<Self>,
        links: &Arc<Links>,
        to: NodeId,
    ) -> Result<Self, Unreachable> {
        let (now, previous, last) = (Instant::now(), request.prev_log_id, last_of(request));
        let serves = |own: &Self| {
            own.previous == previous
                && own.last <= last
                && now < own.heeded_at + UNHEEDED_MAX
                && own.breaks == links.breaks()
        };
        if let Some(own) = under_way.filter(serves) {
            return Ok(Self {
                heeded_at: now,
                ..own
            });
        }
        let (call, answer) = links.expect(to)?;
        Ok(Self {
            call,
            answer,
            since: now,
            previous,
            last,
            heeded_at: now,
            lost_at: now,
            breaks: links.breaks(),
        })
    }

    /// A heartbeat always is: the member waits for it.
    pub(super) fn is_to_be_sent(&self) -> bool {
        self.last == self.previous || self.heeded_at >= self.lost_at && self.answer.is_empty()
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        self.lost_at = self.heeded_at + Duration::from_secs_f64(bytes as f64 / BYTES_A_SECOND_MIN);
    }

    /// What the answer means for this request.
    pub(super) fn meaning(
        &self,
        answer: AppendEntriesResponse<u64>,
        request: &Request,
    ) -> AppendEntriesResponse<u64> {
        match answer {
            AppendEntriesResponse::Success if self.last < last_of(request) => {
                AppendEntriesResponse::PartialSuccess(self.last)
            }
            answer => answer,
        }
    }
}
