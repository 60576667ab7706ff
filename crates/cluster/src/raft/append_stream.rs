//! Sends a leader's entries to one member, with a limit on the bytes that are unanswered.
//!
//! A reply takes as long as the member's disk does, so requests have no timeout. If replies stop,
//! the leader sends a *query* behind the entries: an empty request whose previous entry is the last
//! one sent. Only a conflict in its reply, or a link that is down, makes it send entries again.
//!
//! After each commit, openraft makes an empty request with the new commit index. Such a *commit
//! notice* is merged into the next entries if they come soon.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use openraft::errors::NetworkError;
use openraft::raft::AppendError;
use tokio::time::{Instant, sleep, sleep_until};

use super::append_call::AppendCall;
use super::log_retention::LogRetention;
use super::pacing::DISTANT_FROM;
use super::replica::Replica;
use super::types::{Append, AppendResult, CallError, NotReachable, empty_append};
use crate::group::NodeId;
use crate::staging::BATCH_BYTES;

/// No further request is sent while this many bytes or requests are unanswered.
pub(super) const WINDOW_BYTES: usize = 4 << 20;
const WINDOW_REQUESTS: usize = 64;
/// A slow reply means a busy member, whose next entries come later. The delay of a notice grows with
/// the time of the last reply, to at most this multiple.
const NOTICE_DELAY_FACTOR_MAX: u32 = 5;
/// The least delay of a notice while a proposal is about to be appended.
const PROPOSAL_WAIT: Duration = Duration::from_millis(1);
/// The least time from a small request to the next one, for a member that is spare (`spare_members`).
const SPARE_INTERVAL: Duration = Duration::from_millis(5);
/// A request with this many entries is not small. Its member may be catching up.
const MANY_ENTRIES: u64 = 128;
/// The longest that a small request to a near member holds back the next one. A member counts as near
/// by the fastest round trip of its link, which may have become slow since.
const REPLY_WAIT_MAX: Duration = Duration::from_millis(25);
/// The interval between queries while no reply arrives.
const QUERY_EVERY: Duration = Duration::from_millis(200);
/// How long to wait before retrying when the link is full.
pub(super) const LINK_FULL_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct AppendStream<'a, S> {
    replica: &'a Replica,
    retention: &'a LogRetention,
    to: NodeId,
    notice_delay: Duration,
    reply_time: Duration,
    requests: Fuse<S>,
    unanswered: VecDeque<AppendCall>,
    query: Option<AppendCall>,
    query_at: Instant,
    /// The commit notice that is held back, and until when.
    notice: Option<(Append, Instant)>,
    /// Set while the member is spare and no request is unanswered.
    paused_until: Option<Instant>,
}

impl<'a, S: Stream<Item = Append> + Unpin> AppendStream<'a, S> {
    pub(super) fn new(
        replica: &'a Replica,
        retention: &'a LogRetention,
        to: NodeId,
        notice_delay: Duration,
        requests: S,
    ) -> Self {
        Self {
            replica,
            retention,
            to,
            notice_delay,
            reply_time: Duration::ZERO,
            requests: requests.fuse(),
            unanswered: VecDeque::new(),
            query: None,
            query_at: Instant::now(),
            notice: None,
            paused_until: None,
        }
    }

    /// Returns the replies in the order of their requests, up to the first that is no success.
    pub(super) fn replies(self) -> impl Stream<Item = Result<AppendResult, CallError>> {
        futures::stream::unfold(Some(Box::new(self)), |this| async move {
            let mut this = this?;
            let reply = this.next_reply().await.transpose()?;
            let rest = matches!(reply, Ok(Ok(_))).then_some(this);
            Some((reply, rest))
        })
    }

    async fn next_reply(&mut self) -> Result<Option<AppendResult>, CallError> {
        if let Some(end) = self.paused_until.take().filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
        loop {
            let held_until = self.next_request_held_until();
            let mut wake_at = Some(held_until.map_or(self.query_at, |at| at.min(self.query_at)));
            // A notice is urgent, so it waits until it can overtake no entry.
            if self.unanswered.is_empty() {
                if let Some((notice, _)) = self.notice.take_if(|(_, at)| *at <= Instant::now()) {
                    self.send(notice).await?;
                    continue;
                }
                wake_at = self.notice.as_ref().map(|(_, at)| *at);
                if wake_at.is_none() && self.requests.is_done() {
                    return Ok(None);
                }
            }
            let may_send = !self.requests.is_done() && held_until.is_none() && self.has_room();
            tokio::select! {
                biased;
                reply = reply_to(self.replica, self.unanswered.front_mut()) => {
                    let call = self.unanswered.pop_front();
                    return Ok(Some(self.on_reply(call, reply?)));
                }
                reply = reply_to(self.replica, self.query.as_mut()) => {
                    return self.on_query_reply(reply?).map(Some);
                }
                request = self.requests.next(), if may_send => match request {
                    Some(notice) if notice.entries.is_empty() => self.hold(notice),
                    Some(entries) => self.send(entries).await?,
                    None => {}
                },
                () = sleep_until(wake_at.unwrap_or(self.query_at)), if wake_at.is_some() => {
                    self.send_query_if_due()?;
                }
            }
        }
    }

    /// Returns until when the next request waits for a reply, if it does. Overlapping small requests
    /// to a near member would just make them smaller.
    fn next_request_held_until(&self) -> Option<Instant> {
        let newest = self.unanswered.back().filter(|call| call.has_entries())?;
        let is_distant = || self.replica.links.fastest_round_trip(self.to) >= Some(DISTANT_FROM);
        let until = newest.since + REPLY_WAIT_MAX;
        (newest.bytes < BATCH_BYTES && !is_distant() && Instant::now() < until).then_some(until)
    }

    /// Returns whether the window allows another request.
    fn has_room(&self) -> bool {
        if !self.unanswered.back().is_some_and(AppendCall::has_entries) {
            return true;
        }
        self.unanswered.len() < WINDOW_REQUESTS
            && self.unanswered.iter().map(|call| call.bytes).sum::<usize>() < WINDOW_BYTES
    }

    fn hold(&mut self, notice: Append) {
        let earlier = self.notice.take().map(|(_, at)| at);
        let mut delay = (2 * self.reply_time).clamp(
            self.notice_delay,
            self.notice_delay * NOTICE_DELAY_FACTOR_MAX,
        );
        if self.replica.log.expects_entries() {
            delay = delay.max(PROPOSAL_WAIT);
        }
        let at = earlier.unwrap_or_else(|| Instant::now() + delay);
        self.notice = Some((notice, at));
    }

    async fn send(&mut self, request: Append) -> Result<(), NotReachable> {
        let mut call = AppendCall::new(self.replica, self.to, &request)?;
        let is_empty = request.entries.is_empty();
        if is_empty {
            // openraft also makes empty requests if the log no longer has the next entry.
            self.check_may_continue(&call)?;
        }
        while !call.send(self.replica, &request, is_empty)? {
            sleep(LINK_FULL_PAUSE).await;
            self.check_may_continue(&call)?;
        }
        if self.unanswered.is_empty() {
            self.query_at = call.since + QUERY_EVERY;
        }
        self.notice = None;
        self.unanswered.push_back(call);
        Ok(())
    }

    /// Sends a query. An unanswered one is repeated with its id, so that any reply to it counts.
    fn send_query_if_due(&mut self) -> Result<(), NotReachable> {
        let is_due = self.query_at <= Instant::now();
        let Some(newest) = self.unanswered.back().filter(|_| is_due) else {
            return Ok(());
        };
        self.check_may_continue(newest)?;
        let about = self.query.as_ref().unwrap_or(newest);
        let request = empty_append(about.vote, about.last, about.commit);
        let query = match self.query.take() {
            Some(query) => query,
            None => AppendCall::new(self.replica, self.to, &request)?,
        };
        self.query
            .insert(query)
            .send(self.replica, &request, false)?;
        self.query_at = Instant::now() + QUERY_EVERY;
        Ok(())
    }

    /// openraft never cancels a stream, and purges no entry that a stream has yet to send.
    fn check_may_continue(&self, newest: &AppendCall) -> Result<(), NotReachable> {
        let leader = self.replica.log.vote().map(|vote| vote.leader_id);
        if self.replica.is_closed() || leader != Some(newest.vote.leader_id) {
            return Err(NotReachable::from_string("this node no longer leads"));
        }
        let stalled_for = self
            .query
            .as_ref()
            .map_or(Duration::ZERO, |query| query.since.elapsed());
        if self
            .retention
            .gives_up_on(self.replica, newest.last, stalled_for)
        {
            return Err(NotReachable::from_string("the member needs a snapshot"));
        }
        Ok(())
    }

    fn on_query_reply(&mut self, reply: AppendResult) -> Result<AppendResult, CallError> {
        match reply {
            Ok(last) => self.unanswered.retain(|call| call.last > last),
            // After this kind of error, openraft continues at once from the last acknowledged entry.
            Err(AppendError::Conflict { .. }) => {
                return Err(NetworkError::from_string("a request was lost").into());
            }
            Err(AppendError::HigherVote(_)) => {}
        }
        let query = self.query.take();
        Ok(self.on_reply(query, reply))
    }

    fn pause_if_spare(&mut self, answered: &AppendCall) {
        let Some(last) = answered.last.filter(|_| !self.notice_delay.is_zero()) else {
            return;
        };
        let is_spare = self.replica.record_reply(self.to, last);
        let entries = last.index - answered.previous.map_or(0, |previous| previous.index);
        let is_small = answered.bytes < BATCH_BYTES && entries < MANY_ENTRIES;
        if is_spare && is_small && self.unanswered.is_empty() {
            self.paused_until = Some(answered.since + SPARE_INTERVAL);
        }
    }

    fn on_reply(&mut self, call: Option<AppendCall>, reply: AppendResult) -> AppendResult {
        (self.query, self.query_at) = (None, Instant::now() + QUERY_EVERY);
        if let (Some(call), Ok(matched)) = (call, &reply) {
            if call.has_entries() {
                self.reply_time = call.since.elapsed();
                self.pause_if_spare(&call);
            }
            self.retention
                .on_acknowledged(self.to, *matched, call.commit);
        }
        reply
    }
}

/// Waits for the reply to a call, or forever if there is none.
async fn reply_to(
    replica: &Replica,
    mut call: Option<&mut AppendCall>,
) -> Result<AppendResult, NotReachable> {
    poll_fn(|context| match &mut call {
        Some(call) => call.poll_reply(replica, context),
        None => Poll::Pending,
    })
    .await
}
