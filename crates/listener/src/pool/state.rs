//! The state of a pool behind its lock: who holds what, who waits, and what to create or close.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use metrics::Histogram;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::shrink::Shrinker;
use super::{Caller, CloseReason, Limits, Member, Settings};
use crate::config::Priority;
use crate::error::{Error, PoolExhausted};
use crate::export::Exporter;
use crate::snapshot::PoolSnapshot;
use crate::timing::jittered;

const LIFETIME_JITTER: f64 = 0.1;

pub(crate) struct Entry<T> {
    pub(super) member: T,
    pub(super) id: u64,
    expires: Option<Instant>,
}

impl<T: Member> Entry<T> {
    fn defect(&self, now: Instant) -> Option<CloseReason> {
        let expired = self.expires.is_some_and(|expires| expires <= now);
        self.member
            .defect()
            .or(expired.then_some(CloseReason::Lifetime))
    }
}

/// A member that has left the pool, with its key in `State::holders`.
pub(crate) struct Checkout<T> {
    pub(super) entry: Entry<T>,
    holder: u64,
}

/// Identifies a waiting caller.
pub(super) struct Ticket {
    number: u64,
    priority: Priority,
    since: Instant,
}

pub(super) enum Admission<T> {
    Served(Checkout<T>),
    Refused(Error),
    Queued {
        ticket: Ticket,
        receiver: oneshot::Receiver<Checkout<T>>,
        deadline: Option<Instant>,
    },
}

#[derive(Clone, Copy)]
pub(super) enum WaitEnd {
    Served,
    TimedOut,
    Closed,
    Cancelled,
}

/// See [`Created`](crate::Created).
#[derive(Clone, Copy)]
pub(super) enum CreateReason {
    Warm,
    Grow,
    Replace,
}

/// What the background task must do now.
pub(super) struct Plan<T> {
    pub(super) create: Vec<CreateReason>,
    pub(super) close: Vec<T>,
    /// When to plan again if nothing happens before.
    pub(super) next: Instant,
    pub(super) is_closed: bool,
    /// No member is in use or being created.
    pub(super) is_empty: bool,
}

struct Failure {
    error: String,
    at: Instant,
    backoff: Duration,
}

type Queue<T> = BTreeMap<u64, (Caller, oneshot::Sender<Checkout<T>>)>;

/// After every change, no member is idle while a waiter is allowed to take it.
pub(super) struct State<T> {
    settings: Settings,
    limits: Limits,
    work: Arc<Notify>,
    /// The source of member ids, tickets and holder keys, so that all of them sort by age.
    sequence: u64,
    /// The least recently used member is first.
    idle: VecDeque<Entry<T>>,
    holders: BTreeMap<u64, (Caller, Instant)>,
    normal_holders: usize,
    high_waiters: Queue<T>,
    normal_waiters: Queue<T>,
    /// Since when callers have been waiting without a break, or the last step of growth.
    waiting_since: Instant,
    creating: usize,
    /// The factory's last failure, until it succeeds again.
    failure: Option<Failure>,
    discarded: Vec<T>,
    shrinker: Shrinker,
    /// The time up to which use has been accounted.
    accounted: Instant,
    is_warm: bool,
    is_closed: bool,
    /// The background task has ended.
    pub(super) finished: bool,
    counts: PoolSnapshot,
    /// The time with all members in use. A sum of floats would depend on how it is divided.
    at_max: Duration,
    wait_seconds: Histogram,
    hold_seconds: Histogram,
    create_seconds: Histogram,
}

impl<T: Member> State<T> {
    pub(super) fn new(
        settings: Settings,
        limits: Limits,
        exporter: &Exporter,
        work: Arc<Notify>,
    ) -> Self {
        let now = Instant::now();
        Self {
            shrinker: Shrinker::new(settings.shrink.clone(), now),
            settings,
            limits,
            work,
            sequence: 0,
            idle: VecDeque::new(),
            holders: BTreeMap::new(),
            normal_holders: 0,
            high_waiters: Queue::new(),
            normal_waiters: Queue::new(),
            waiting_since: now,
            creating: 0,
            failure: None,
            discarded: Vec::new(),
            accounted: now,
            is_warm: limits.min == 0,
            is_closed: false,
            finished: false,
            counts: PoolSnapshot::default(),
            at_max: Duration::ZERO,
            wait_seconds: exporter.histogram("wait_seconds"),
            hold_seconds: exporter.histogram("hold_seconds"),
            create_seconds: exporter.histogram("create_seconds"),
        }
    }

    /// Serves, queues or refuses a new caller.
    pub(super) fn admit(&mut self, caller: &Caller, preferred: Option<u64>) -> Admission<T> {
        let now = self.advance();
        if self.is_closed {
            self.counts.acquires.rejected += 1;
            return Admission::Refused(self.closed_error());
        }
        let is_allowed = self.allowance(caller.priority) > 0;
        if is_allowed && let Some(entry) = self.take_idle(preferred, now) {
            self.counts.acquires.direct += 1;
            return Admission::Served(self.check_out(entry, caller.clone(), now));
        }
        if self.shrinker.caller_waits(now, &self.settings.name) {
            self.counts.regret += 1;
        }
        // A caller that the pool can grow for is not one too many.
        let spare = self.allowance(caller.priority);
        if self.queue(caller.priority).len() >= self.limits.max_waiters.saturating_add(spare) {
            self.counts.acquires.rejected += 1;
            return Admission::Refused(self.exhausted(Duration::ZERO, now));
        }
        if self.waiters() == 0 {
            self.waiting_since = now;
        }
        let demand_before = self.demand();
        let (sender, receiver) = oneshot::channel();
        let ticket = Ticket {
            number: self.next_number(),
            priority: caller.priority,
            since: now,
        };
        self.queue(caller.priority)
            .insert(ticket.number, (caller.clone(), sender));
        self.counts.waiters_peak = self.counts.waiters_peak.max(self.waiters());
        // If there was unmet demand before, the background task knows of it already.
        if demand_before <= self.creating && self.demand() > self.creating {
            self.work.notify_one();
        }
        Admission::Queued {
            ticket,
            receiver,
            deadline: self.settings.acquire_timeout.map(|timeout| now + timeout),
        }
    }

    /// Counts a wait, and removes the caller from the queue if it is still there.
    pub(super) fn end_wait(&mut self, ticket: Ticket, end: WaitEnd) {
        self.queue(ticket.priority).remove(&ticket.number);
        self.counts
            .wait
            .record(ticket.since.elapsed(), &self.wait_seconds);
        let acquires = &mut self.counts.acquires;
        match end {
            WaitEnd::Served => acquires.waited += 1,
            WaitEnd::TimedOut => acquires.timed_out += 1,
            WaitEnd::Closed => acquires.rejected += 1,
            WaitEnd::Cancelled => acquires.cancelled += 1,
        }
    }

    /// Ends a wait that got no member, and returns why.
    pub(super) fn fail_wait(&mut self, ticket: Ticket) -> Error {
        if self.is_closed {
            self.end_wait(ticket, WaitEnd::Closed);
            return self.closed_error();
        }
        let (now, waited) = (Instant::now(), ticket.since.elapsed());
        self.end_wait(ticket, WaitEnd::TimedOut);
        self.exhausted(waited, now)
    }

    /// Takes back a member after its use.
    pub(super) fn release(&mut self, checkout: Checkout<T>) {
        if let Some(held) = self.check_in(checkout) {
            self.counts.hold.record(held, &self.hold_seconds);
        }
    }

    /// Takes back a member that was handed to a caller who had just given up.
    pub(super) fn take_back_unused(&mut self, checkout: Checkout<T>) {
        self.check_in(checkout);
    }

    pub(super) fn creation_ended(&mut self, result: Result<(T, CreateReason, Duration), String>) {
        let now = self.advance();
        self.creating -= 1;
        match result {
            Ok((member, reason, took)) => {
                match reason {
                    CreateReason::Warm => self.counts.created.warm += 1,
                    CreateReason::Grow => self.counts.created.grow += 1,
                    CreateReason::Replace => self.counts.created.replace += 1,
                }
                self.counts.create.record(took, &self.create_seconds);
                // During the warm-up, one failure decides its result.
                if self.is_warm {
                    self.failure = None;
                    self.settings.backoff.reset();
                }
                let lifetime = self.settings.max_lifetime;
                let expires = lifetime.map(|lifetime| now + jittered(lifetime, LIFETIME_JITTER));
                let id = self.next_number();
                self.add(
                    Entry {
                        member,
                        id,
                        expires,
                    },
                    now,
                );
                self.is_warm |= self.size() >= self.limits.min;
            }
            Err(_) if self.is_closed => {}
            Err(error) => {
                let pool = &self.settings.name;
                tracing::warn!(pool, ?error, "failed to create a member of the pool");
                self.counts.create_errors += 1;
                self.failure = Some(Failure {
                    error,
                    at: now,
                    backoff: self.settings.backoff.next_delay(),
                });
            }
        }
    }

    pub(super) fn warm_up_result(&self) -> Option<Result<(), String>> {
        match &self.failure {
            _ if self.is_warm => Some(Ok(())),
            Some(failure) => Some(Err(failure.error.clone())),
            None => None,
        }
    }

    pub(super) fn set_limits(&mut self, limits: Limits) {
        let now = self.advance();
        self.limits = limits;
        while self.size() > limits.max
            && let Some(entry) = self.idle.pop_front()
        {
            self.discard(entry, CloseReason::User);
        }
        self.serve_waiters(now);
        self.work.notify_one();
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.high_waiters.clear();
        self.normal_waiters.clear();
        for entry in mem::take(&mut self.idle) {
            self.discard(entry, CloseReason::User);
        }
        self.work.notify_one();
    }

    pub(super) fn plan(&mut self) -> Plan<T> {
        let now = self.advance();
        let mut create = Vec::new();
        let mut next = now;
        if !self.is_closed {
            self.shrink(now);
            let next_growth = self.grow(now, &mut create);
            next = self.shrinker.next_action();
            next = next_growth.map_or(next, |growth| growth.min(next));
        }
        Plan {
            create,
            close: mem::take(&mut self.discarded),
            next,
            is_closed: self.is_closed,
            is_empty: self.size() + self.creating == 0,
        }
    }

    pub(super) fn snapshot(&mut self) -> PoolSnapshot {
        self.advance();
        PoolSnapshot {
            size: self.size(),
            in_use: self.holders.len(),
            idle: self.idle.len(),
            min: self.limits.min,
            max: self.limits.max,
            waiters: self.waiters(),
            at_max_seconds: self.at_max.as_secs_f64(),
            ..self.counts.clone()
        }
    }

    fn shrink(&mut self, now: Instant) {
        if self.shrinker.is_step_due(now) {
            for entry in mem::take(&mut self.idle) {
                match entry.defect(now) {
                    Some(reason) => self.discard(entry, reason),
                    None => self.idle.push_back(entry),
                }
            }
            self.shrinker.plan_step(now, self.size(), self.limits.min);
        }
        if self.shrinker.take_due_close(now)
            && self.size() > self.limits.min
            && let Some(entry) = self.idle.pop_front()
        {
            self.shrinker.closed(now);
            self.discard(entry, CloseReason::Shrink);
        }
    }

    /// Adds the members to create now. Returns when more may be due.
    fn grow(&mut self, now: Instant, create: &mut Vec<CreateReason>) -> Option<Instant> {
        // While the factory fails, it is called for one member at a time.
        let at_most = match self.next_attempt() {
            Some(attempt) if now < attempt => return Some(attempt),
            Some(_) => 1,
            None => usize::MAX,
        };
        while self.creating < at_most {
            let total = self.size() + self.creating;
            let (reason, step) = if total < self.limits.min {
                if self.is_warm {
                    (CreateReason::Replace, 1)
                } else {
                    (CreateReason::Warm, 1)
                }
            } else if self.demand() > self.creating && total < self.limits.max {
                let due = self.waiting_since + self.settings.grow_after;
                if total > 0 && now < due {
                    return Some(due);
                }
                self.waiting_since = now;
                let step = (total * self.settings.grow_percent).div_ceil(100);
                (CreateReason::Grow, step.clamp(1, self.limits.max - total))
            } else {
                break;
            };
            let step = step.min(at_most);
            self.creating += step;
            create.extend(std::iter::repeat_n(reason, step));
        }
        None
    }

    /// Returns when a factory that has failed may be called again.
    fn next_attempt(&self) -> Option<Instant> {
        let failure = self.failure.as_ref()?;
        // A caller must not time out behind a long backoff when the broker is back already.
        let delay = match self.settings.acquire_timeout {
            Some(timeout) if self.demand() > 0 => failure.backoff.min(timeout / 4),
            _ => failure.backoff,
        };
        Some(failure.at + delay)
    }

    /// Accounts the use since the last call, and returns the time. Precedes every change of use.
    fn advance(&mut self) -> Instant {
        let now = Instant::now();
        let elapsed = now - mem::replace(&mut self.accounted, now);
        self.shrinker.observe(self.holders.len(), elapsed);
        if self.holders.len() >= self.limits.max {
            self.at_max += elapsed;
        }
        now
    }

    fn take_idle(&mut self, preferred: Option<u64>, now: Instant) -> Option<Entry<T>> {
        loop {
            let position = preferred.and_then(|id| self.idle.iter().rposition(|e| e.id == id));
            let entry = match position {
                Some(position) => self.idle.remove(position)?,
                None => self.idle.pop_back()?,
            };
            match entry.defect(now) {
                Some(reason) => self.discard(entry, reason),
                None => return Some(entry),
            }
        }
    }

    fn check_out(&mut self, entry: Entry<T>, caller: Caller, now: Instant) -> Checkout<T> {
        let holder = self.next_number();
        self.normal_holders += usize::from(caller.priority == Priority::Normal);
        self.holders.insert(holder, (caller, now));
        Checkout { entry, holder }
    }

    /// Returns how long the member was held.
    fn check_in(&mut self, checkout: Checkout<T>) -> Option<Duration> {
        let now = self.advance();
        let (caller, since) = self.holders.remove(&checkout.holder)?;
        self.normal_holders -= usize::from(caller.priority == Priority::Normal);
        self.add(checkout.entry, now);
        Some(now - since)
    }

    /// Makes a new or returned member available, or discards it.
    fn add(&mut self, entry: Entry<T>, now: Instant) {
        let is_surplus = self.is_closed || self.size() >= self.limits.max;
        match entry
            .defect(now)
            .or(is_surplus.then_some(CloseReason::User))
        {
            Some(reason) => self.discard(entry, reason),
            None => self.idle.push_back(entry),
        }
        self.serve_waiters(now);
    }

    fn serve_waiters(&mut self, now: Instant) {
        for priority in [Priority::High, Priority::Normal] {
            while !self.queue(priority).is_empty()
                && self.allowance(priority) > 0
                && let Some(entry) = self.take_idle(None, now)
                && let Some((_, (caller, sender))) = self.queue(priority).pop_first()
            {
                // A waiter leaves the queue before it drops its receiver, so this cannot fail.
                let _ = sender.send(self.check_out(entry, caller, now));
            }
        }
    }

    fn discard(&mut self, entry: Entry<T>, reason: CloseReason) {
        let closed = &mut self.counts.closed;
        match reason {
            CloseReason::Shrink => closed.shrink += 1,
            CloseReason::Lifetime => closed.lifetime += 1,
            CloseReason::Error => closed.error += 1,
            CloseReason::Broker => closed.broker += 1,
            CloseReason::User => closed.user += 1,
        }
        self.discarded.push(entry.member);
        self.work.notify_one();
    }

    /// Returns how many more members the callers of this priority may hold.
    fn allowance(&self, priority: Priority) -> usize {
        let Limits { max, reserved, .. } = self.limits;
        let free = max.saturating_sub(self.holders.len());
        match priority {
            Priority::High => free,
            Priority::Normal => free.min((max - reserved).saturating_sub(self.normal_holders)),
        }
    }

    /// Returns the number of waiters that new members would serve.
    fn demand(&self) -> usize {
        let normal = self
            .normal_waiters
            .len()
            .min(self.allowance(Priority::Normal));
        (self.high_waiters.len() + normal).min(self.allowance(Priority::High))
    }

    fn queue(&mut self, priority: Priority) -> &mut Queue<T> {
        match priority {
            Priority::High => &mut self.high_waiters,
            Priority::Normal => &mut self.normal_waiters,
        }
    }

    fn waiters(&self) -> usize {
        self.high_waiters.len() + self.normal_waiters.len()
    }

    fn size(&self) -> usize {
        self.idle.len() + self.holders.len()
    }

    fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    fn closed_error(&self) -> Error {
        Error::Closed(format!("pool '{}'", self.settings.name))
    }

    fn exhausted(&self, waited: Duration, now: Instant) -> Error {
        let oldest = self.holders.values().next();
        Error::PoolExhausted(Box::new(PoolExhausted {
            pool: self.settings.name.clone(),
            in_use: self.holders.len(),
            max: self.limits.max,
            reserved: self.limits.reserved,
            waiters: self.waiters(),
            oldest_holder: oldest.map(|(caller, since)| (caller.name.to_string(), now - *since)),
            waited,
            open_error: self.failure.as_ref().map(|failure| failure.error.clone()),
        }))
    }
}
