//! A bounded pool that counts every wait. It holds both handlers and publisher channels.
//!
//! Callers wait in order of arrival. The member that was returned last is used first, so a surplus
//! stays idle and can be closed. A background task creates and closes members, so a caller that
//! drops its future interrupts neither, and a waiter takes whichever member is free first.

mod shrink;
mod state;
#[cfg(test)]
mod tests;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::{Priority, ShrinkOptions};
use crate::error::Error;
use crate::export::Exporter;
use crate::snapshot::PoolSnapshot;
use crate::timing::Backoff;
use state::{Admission, Checkout, State, WaitEnd};

/// Something that a pool holds.
pub(crate) trait Member: Send + 'static {
    /// Returns why the member cannot be used again. Must not block.
    fn defect(&self) -> Option<CloseReason>;

    fn close(self) -> BoxFuture<'static, ()>;
}

pub(crate) type Factory<T> = Box<dyn Fn() -> BoxFuture<'static, Result<T, String>> + Send + Sync>;

/// See [`Closed`](crate::Closed).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Shrink,
    Lifetime,
    Error,
    Broker,
    User,
}

/// The settings that can change while the pool runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) min: usize,
    pub(crate) max: usize,
    /// The part of `max` that callers of normal priority cannot take.
    pub(crate) reserved: usize,
    /// For each priority.
    pub(crate) max_waiters: usize,
}

/// The fixed settings of a pool.
pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) acquire_timeout: Option<Duration>,
    pub(crate) grow_after: Duration,
    pub(crate) grow_percent: usize,
    pub(crate) shrink: ShrinkOptions,
    pub(crate) max_lifetime: Option<Duration>,
    /// The delays after the factory has failed.
    pub(crate) backoff: Backoff,
}

/// Who asks for a member.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) name: Arc<str>,
    pub(crate) priority: Priority,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    /// Wakes the background task.
    work: Arc<Notify>,
    /// Signals that the background task has made progress.
    progress: Notify,
}

/// The pool. Dropping it closes its members in the background.
pub(crate) struct Pool<T: Member>(Arc<Shared<T>>);

impl<T: Member> Pool<T> {
    /// Starts to create the minimum.
    pub(crate) fn start(
        settings: Settings,
        limits: Limits,
        exporter: &Exporter,
        factory: Factory<T>,
    ) -> Self {
        let work = Arc::new(Notify::new());
        let shared = Arc::new(Shared {
            state: Mutex::new(State::new(settings, limits, exporter, work.clone())),
            work,
            progress: Notify::new(),
        });
        tokio::spawn(maintain(shared.clone(), factory));
        Self(shared)
    }

    /// Waits until the minimum has been created, or returns the factory's error.
    pub(crate) async fn warmed(&self) -> Result<(), String> {
        self.wait_for(State::warm_up_result).await
    }

    /// Asks for a member, preferably the one with this [`Lease::id`]. The caller takes its place in
    /// the queue now, not when the result is first polled.
    pub(crate) fn acquire(&self, caller: &Caller, preferred: Option<u64>) -> Acquire<T> {
        let admission = self.0.state.lock().admit(caller, preferred);
        match admission {
            Admission::Served(checkout) => Acquire::Done(Ok(Lease::new(&self.0, checkout))),
            Admission::Refused(error) => Acquire::Done(Err(error)),
            Admission::Queued {
                ticket,
                receiver,
                deadline,
            } => Acquire::Waiting(Waiter {
                shared: self.0.clone(),
                ticket: Some(ticket),
                receiver,
                deadline,
            }),
        }
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        self.0.state.lock().set_limits(limits);
    }

    pub(crate) fn snapshot(&self) -> PoolSnapshot {
        self.0.state.lock().snapshot()
    }

    /// Refuses all callers from now on, and waits until every member is returned and closed.
    pub(crate) async fn close(&self) {
        self.0.state.lock().close();
        self.wait_for(|state| state.finished.then_some(())).await;
    }

    async fn wait_for<R>(&self, check: impl Fn(&State<T>) -> Option<R>) -> R {
        loop {
            let progress = self.0.progress.notified();
            if let Some(result) = check(&self.0.state.lock()) {
                return result;
            }
            progress.await;
        }
    }
}

impl<T: Member> Drop for Pool<T> {
    fn drop(&mut self) {
        self.0.state.lock().close();
    }
}

/// Creates and closes members as the state demands, until the pool is closed and empty.
async fn maintain<T: Member>(shared: Arc<Shared<T>>, factory: Factory<T>) {
    let mut creating = JoinSet::new();
    let mut closing = JoinSet::new();
    loop {
        let plan = shared.state.lock().plan();
        shared.progress.notify_waiters();
        for reason in plan.create {
            let (started, creation) = (Instant::now(), factory());
            creating.spawn(async move {
                let member = creation.await?;
                Ok((member, reason, started.elapsed()))
            });
        }
        for member in plan.close {
            closing.spawn(async move { member.close().await });
        }
        if plan.is_closed {
            creating.abort_all();
        }
        if plan.is_closed && plan.is_empty && closing.is_empty() {
            break;
        }
        tokio::select! {
            () = shared.work.notified() => {}
            () = tokio::time::sleep_until(plan.next), if !plan.is_closed => {}
            Some(_) = closing.join_next() => {}
            Some(joined) = creating.join_next() => {
                let result = joined.unwrap_or_else(|error| Err(error.to_string()));
                shared.state.lock().creation_ended(result);
            }
        }
    }
    shared.state.lock().finished = true;
    shared.progress.notify_waiters();
}

/// A request for a member. Dropping it withdraws the request.
pub(crate) enum Acquire<T: Member> {
    Done(Result<Lease<T>, Error>),
    Waiting(Waiter<T>),
}

impl<T: Member> Acquire<T> {
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    pub(crate) async fn lease(self) -> Result<Lease<T>, Error> {
        match self {
            Self::Done(result) => result,
            Self::Waiting(waiter) => waiter.wait().await,
        }
    }
}

/// A place in the queue of a pool.
pub(crate) struct Waiter<T: Member> {
    shared: Arc<Shared<T>>,
    /// Taken when the wait has been counted.
    ticket: Option<state::Ticket>,
    receiver: oneshot::Receiver<Checkout<T>>,
    deadline: Option<Instant>,
}

impl<T: Member> Waiter<T> {
    async fn wait(mut self) -> Result<Lease<T>, Error> {
        let received = match self.deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, &mut self.receiver)
                .await
                .ok(),
            None => Some((&mut self.receiver).await),
        };
        let ticket = self
            .ticket
            .take()
            .expect("a waiter is consumed by its wait");
        let mut state = self.shared.state.lock();
        // A member may have been handed over between the timeout and the lock.
        let received = received.map_or_else(|| self.receiver.try_recv().ok(), Result::ok);
        match received {
            Some(checkout) => {
                state.end_wait(ticket, WaitEnd::Served);
                Ok(Lease::new(&self.shared, checkout))
            }
            None => Err(state.fail_wait(ticket)),
        }
    }
}

impl<T: Member> Drop for Waiter<T> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            let mut state = self.shared.state.lock();
            state.end_wait(ticket, WaitEnd::Cancelled);
            if let Ok(checkout) = self.receiver.try_recv() {
                state.take_back_unused(checkout);
            }
        }
    }
}

/// A member in use. Dropping it returns the member to its pool.
pub(crate) struct Lease<T: Member> {
    shared: Arc<Shared<T>>,
    checkout: Option<Checkout<T>>,
}

const HELD_UNTIL_DROP: &str = "a lease holds its member until it is dropped";

impl<T: Member> Lease<T> {
    fn new(shared: &Arc<Shared<T>>, checkout: Checkout<T>) -> Self {
        Self {
            shared: shared.clone(),
            checkout: Some(checkout),
        }
    }

    /// Returns the number that identifies the member in its pool.
    pub(crate) fn id(&self) -> u64 {
        self.checkout.as_ref().expect(HELD_UNTIL_DROP).entry.id
    }
}

impl<T: Member> Deref for Lease<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.checkout.as_ref().expect(HELD_UNTIL_DROP).entry.member
    }
}

impl<T: Member> DerefMut for Lease<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.checkout.as_mut().expect(HELD_UNTIL_DROP).entry.member
    }
}

impl<T: Member> Drop for Lease<T> {
    fn drop(&mut self) {
        if let Some(checkout) = self.checkout.take() {
            self.shared.state.lock().release(checkout);
        }
    }
}
