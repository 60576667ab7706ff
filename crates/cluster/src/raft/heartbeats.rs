//! Times a leader's heartbeats, and sends them to each member.
//!
//! openraft sends no heartbeat while one is unanswered, and accepts no proposal without its lease.
//! A round trip of half a lease would then stop the group. So a heartbeat is awaited for one
//! interval only, and a late reply is reported for the current one. That makes openraft's lease
//! longer by the round trip. Deliveries depend on the exact one in `lease`.
//!
//! Every reply is one that the member sent; only the time that openraft assumes for it is too late.
//! openraft takes no time from the network, and its lease cannot be configured separately: it is
//! `election_timeout_max`, for which followers also refuse to vote after a leader has died.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Weak;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::append_call::AppendCall;
use super::replica::Replica;
use super::types::{Append, AppendResult, NotReachable};
use crate::group::NodeId;

const UNANSWERED_MAX: usize = 16;
/// After such a gap between heartbeats the leader may have been paused, so replies are stale.
const GAP_MAX: Duration = Duration::from_millis(700);

/// Triggers heartbeats until the group is dropped. All groups of a node do so at the same instants, so
/// that their frames share socket writes and wake each peer once.
pub(super) async fn run_timer(replica: Weak<Replica>, interval: Duration) {
    while let Some(replica) = replica.upgrade() {
        let next = replica.links.next_tick(interval);
        trigger(&replica).await;
        drop(replica);
        sleep_until(next).await;
    }
}

/// Makes openraft send heartbeats if this member leads.
pub(super) async fn trigger(replica: &Replica) {
    if replica.leading_term().is_some()
        && let Some(raft) = replica.raft()
    {
        // It fails only if openraft has stopped, which `tasks` reports.
        let _ = raft.trigger().heartbeat().await;
    }
}

/// The unanswered heartbeats, oldest first.
#[derive(Default)]
pub(super) struct Heartbeats(VecDeque<AppendCall>);

impl Heartbeats {
    /// Sends a heartbeat, and returns the newest reply that arrives within `interval`.
    pub(super) async fn send(
        &mut self,
        replica: &Replica,
        to: NodeId,
        request: &Append,
        interval: Duration,
    ) -> Result<AppendResult, NotReachable> {
        if self
            .0
            .back()
            .is_some_and(|last| last.since.elapsed() > GAP_MAX)
        {
            self.0.clear();
        } else if self.0.len() == UNANSWERED_MAX {
            self.0.pop_front();
        }
        let mut call = AppendCall::new(replica, to, request)?;
        call.send(replica, request, true)?;
        self.0.push_back(call);
        let (end, mut newest) = (Instant::now() + interval, None);
        while !self.0.is_empty()
            && let Ok((place, result)) =
                timeout_at(end, poll_fn(|context| self.poll_any(replica, context))).await
        {
            // openraft would take a conflict to be about this request's previous entry.
            if matches!(result, Ok(Ok(_))) || self.0[place].previous == request.prev_log_id {
                newest = Some(result);
            }
            self.0.drain(..=place);
        }
        newest.unwrap_or_else(|| Err(NotReachable::from_string("no heartbeat was answered")))
    }

    fn poll_any(
        &mut self,
        replica: &Replica,
        context: &mut Context<'_>,
    ) -> Poll<(usize, Result<AppendResult, NotReachable>)> {
        let calls = self.0.iter_mut().enumerate();
        calls
            .map(|(place, call)| {
                call.poll_reply(replica, context)
                    .map(|reply| (place, reply))
            })
            .find(Poll::is_ready)
            .unwrap_or(Poll::Pending)
    }
}
