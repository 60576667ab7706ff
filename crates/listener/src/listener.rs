//! The handle of a running listener.

mod supervisor;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::activity::Activity;
use crate::config::{Config, ListenerOptions};
use crate::connector::Connector;
use crate::context::Scope;
use crate::dispatch::Dispatcher;
use crate::error::Error;
use crate::export::Exporter;
use crate::handler::Instance;
use crate::pool::{Factory, Limits, Pool, Settings};
use crate::publisher::{ChannelPool, Publisher};
use crate::snapshot::{ListenerSnapshot, ListenerState};
use crate::timing::from_now;
use supervisor::Supervisor;

/// What the application has asked for.
#[derive(Clone, Copy)]
struct Wanted {
    /// Counts the requests.
    version: u64,
    paused: bool,
    handlers: usize,
    drain_until: Option<Instant>,
}

/// What the supervisor has done.
#[derive(Clone, Copy, Default)]
struct Status {
    /// The last request that it has acted on.
    version: u64,
    state: ListenerState,
    /// The deliveries that were unfinished when the time for draining ran out.
    unfinished: usize,
}

struct Shared {
    queue: String,
    dispatcher: Arc<Dispatcher>,
    wanted: watch::Sender<Wanted>,
    status: watch::Sender<Status>,
    exporter: Mutex<Exporter>,
}

/// Controls the consumers of one queue. It is cheap to clone, and dropping it stops nothing.
///
/// ```no_run
/// # async fn example(orders: sluicemq_listener::Listener) -> Result<(), sluicemq_listener::Error> {
/// if orders.snapshot().handlers.waiters > 0 {
///     orders.resize(50).await?;
/// }
/// orders.pause().await?;
/// orders.resume().await?;
/// let unfinished = orders.drain(std::time::Duration::from_secs(30)).await;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Listener(Arc<Shared>);

impl Listener {
    /// Starts a listener in the background. The receiver gets the result of the start.
    pub(crate) fn spawn(
        config: &Config,
        name: &str,
        options: ListenerOptions,
        pool: Arc<ChannelPool>,
        factory: Factory<Instance>,
    ) -> (Self, oneshot::Receiver<Result<(), String>>) {
        let connector = Connector::new(config, pool.uri.clone(), &options.pool, Some(name));
        let exporter = Exporter::for_listener(name);
        let settings = Settings {
            name: name.into(),
            acquire_timeout: None,
            grow_after: options.handlers.grow.after.unwrap_or_default(),
            grow_percent: options.handlers.grow.step_percent,
            shrink: options.handlers.shrink.clone(),
            max_lifetime: None,
            backoff: connector.backoff,
        };
        let wanted = Wanted {
            version: 0,
            paused: options.paused,
            handlers: options.handlers.max,
            drain_until: None,
        };
        let handlers = Pool::start(
            settings,
            limits(&options, wanted.handlers),
            &exporter,
            factory,
        );
        let activity = Activity::new();
        let queue = options.queue.clone().unwrap_or_else(|| name.into());
        let scope = Scope {
            name: name.into(),
            publisher: Publisher::new(pool, name, options.priority, Some(activity.clone())),
            options,
            ack_timeout_near: AtomicU64::new(0),
        };
        let listener = Self(Arc::new(Shared {
            queue,
            dispatcher: Arc::new(Dispatcher::new(scope, handlers, activity)),
            wanted: watch::Sender::new(wanted),
            status: watch::Sender::default(),
            exporter: Mutex::new(exporter),
        }));
        listener.apply_size(wanted.handlers);
        let (started, result) = oneshot::channel();
        let supervisor = Supervisor::new(listener.clone(), connector, config.broker_extensions);
        tokio::spawn(supervisor.run(started));
        (listener, result)
    }

    /// Returns the listener's name.
    pub fn name(&self) -> &str {
        &self.0.dispatcher.scope.name
    }

    /// Returns what the listener is doing.
    pub fn state(&self) -> ListenerState {
        self.0.status.borrow().state
    }

    /// Cancels the consumers. Messages that have been received are still handled.
    ///
    /// # Errors
    /// [`Error::Closed`] if the listener has been drained.
    pub async fn pause(&self) -> Result<(), Error> {
        self.request(|wanted| wanted.paused = true).await
    }

    /// Consumes again after [`Listener::pause`]. If that fails, the listener keeps trying.
    ///
    /// # Errors
    /// [`Error::Closed`] if the listener has been drained.
    pub async fn resume(&self) -> Result<(), Error> {
        self.request(|wanted| wanted.paused = false).await
    }

    /// Changes `handlers.max`, and with it the derived prefetch and size of the publisher pool.
    /// Running handlers are not interrupted, and no message is requeued.
    ///
    /// # Errors
    /// [`Error::Config`] if `max` is not from 1 to 50,000. [`Error::Closed`] if the listener has
    /// been drained.
    pub async fn resize(&self, max: usize) -> Result<(), Error> {
        ListenerOptions::validate_handlers(max).map_err(Error::Config)?;
        self.request(|wanted| {
            wanted.handlers = max;
            self.apply_size(max);
        })
        .await
    }

    /// Stops the listener: cancels the consumers, finishes the received messages, and closes the
    /// connection. After `timeout`, handlers are cancelled and their messages requeued.
    ///
    /// Returns the number of messages that did not finish in time.
    pub async fn drain(&self, timeout: Duration) -> usize {
        self.start_drain(timeout);
        self.status_when(|_| false).await.unfinished
    }

    /// Returns the listener's counters.
    pub fn snapshot(&self) -> ListenerSnapshot {
        let dispatcher = &self.0.dispatcher;
        let scope = &dispatcher.scope;
        let counts = dispatcher.counts.lock().clone();
        let handlers = dispatcher.handlers.snapshot();
        ListenerSnapshot {
            name: scope.name.clone(),
            queue: self.0.queue.clone(),
            state: self.state(),
            lanes: scope.options.lanes,
            prefetch: scope.options.prefetch_for(handlers.max),
            handlers,
            ack_timeout_near: scope.ack_timeout_near.load(Ordering::Relaxed),
            blocked_seconds: dispatcher.activity.snapshot(),
            ..counts
        }
    }

    /// Starts to drain, or brings the end of a running drain forward.
    pub(crate) fn start_drain(&self, timeout: Duration) {
        let deadline = from_now(timeout);
        self.0.wanted.send_modify(|wanted| {
            wanted.drain_until = Some(wanted.drain_until.map_or(deadline, |at| at.min(deadline)));
        });
    }

    pub(crate) fn export(&self) {
        self.0.exporter.lock().listener(&self.snapshot());
    }

    /// Changes what is wanted, and waits until the supervisor has tried to achieve it.
    async fn request(&self, change: impl FnOnce(&mut Wanted)) -> Result<(), Error> {
        let mut version = None;
        self.0.wanted.send_if_modified(|wanted| {
            if wanted.drain_until.is_none() {
                change(wanted);
                wanted.version += 1;
                version = Some(wanted.version);
            }
            version.is_some()
        });
        let version =
            version.ok_or_else(|| Error::Closed(format!("listener '{}'", self.name())))?;
        let is_done =
            |status: &Status| status.version >= version || status.state == ListenerState::Draining;
        self.status_when(is_done).await;
        Ok(())
    }

    /// Waits until the condition holds or the listener has stopped.
    async fn status_when(&self, holds: impl Fn(&Status) -> bool) -> Status {
        let mut status = self.0.status.subscribe();
        let ends = |status: &Status| status.state == ListenerState::Stopped || holds(status);
        *status
            .wait_for(ends)
            .await
            .expect("the listener owns the sender")
    }

    fn apply_size(&self, max: usize) {
        let scope = &self.0.dispatcher.scope;
        let (listener, options) = (&scope.name, &scope.options);
        let limits = limits(options, max);
        self.0.dispatcher.handlers.set_limits(limits);
        scope
            .publisher
            .pool()
            .set_listener(listener, max, options.priority);
        let (lanes, prefetch) = (options.lanes, options.prefetch_for(max));
        tracing::info!(
            listener,
            queue = self.0.queue,
            handlers.max = max,
            handlers.warm = limits.min,
            lanes,
            prefetch,
            "sized the listener"
        );
        if lanes * usize::from(prefetch) < max {
            tracing::warn!(
                listener,
                lanes,
                prefetch,
                handlers.max = max,
                "the prefetch is too small to keep all handlers busy; raise or remove it"
            );
        }
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.name()).finish()
    }
}

fn limits(options: &ListenerOptions, max: usize) -> Limits {
    Limits {
        min: options.handlers.warm_for(max),
        max,
        reserved: 0,
        // The prefetch bounds the waiting messages.
        max_waiters: usize::MAX,
    }
}
