//! The entry point: an application's listeners and publisher pools.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::broker_url::BrokerUrl;
use crate::config::{Config, DEFAULT_POOL, ListenerOptions, PoolOptions, Priority};
use crate::connector::CLOSE_TIMEOUT;
use crate::context::Context;
use crate::error::{BoxError, Error};
use crate::handler::{self, Function, Handler};
use crate::listener::Listener;
use crate::message::{HandlerResult, Message};
use crate::publisher::{ChannelPool, Publisher};
use crate::reload::{self, Change};
use crate::snapshot::{ListenerState, Snapshot};

const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The default of `grow.after` for handlers from a factory, which are costly to create.
const FACTORY_GROW_AFTER: Duration = Duration::from_millis(100);

/// Builds [`Listeners`] in code. [`Listeners::start`] takes a whole [`Config`] instead.
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder(Config);

impl Builder {
    /// Sets the name of the application, which is required.
    pub fn app(mut self, app: impl Into<String>) -> Self {
        self.0.app = app.into();
        self
    }

    /// Sets the name of this process.
    pub fn instance(mut self, instance: impl Into<String>) -> Self {
        self.0.instance = Some(instance.into());
        self
    }

    /// Adds a publisher pool, or changes the pool `default`.
    pub fn pool(mut self, name: impl Into<String>, options: PoolOptions) -> Self {
        self.0.pools.insert(name.into(), options);
        self
    }

    /// Calls [`Listeners::start`].
    ///
    /// # Errors
    /// As for [`Listeners::start`].
    pub async fn build(self) -> Result<Listeners, Error> {
        Listeners::start(self.0).await
    }
}

struct Registry {
    config: Config,
    listeners: BTreeMap<String, Listener>,
    pools: Vec<Arc<ChannelPool>>,
    config_error: Option<String>,
}

struct Shared {
    registry: Mutex<Registry>,
    /// Held while a pool opens, so that it is opened only once.
    opening: tokio::sync::Mutex<()>,
    stopping: CancellationToken,
    stopped: CancellationToken,
}

/// Stops a listener whose start was cancelled. It would otherwise consume although its caller has
/// given up and has no handle to it.
struct PendingStart(Option<Listener>);

impl Drop for PendingStart {
    fn drop(&mut self) {
        if let Some(listener) = &self.0 {
            listener.start_drain(Duration::ZERO);
        }
    }
}

/// An application's listeners and publisher pools. It must be used within a Tokio runtime.
///
/// Dropping it starts a shutdown in the background. [`Listeners::shutdown`] also waits for its end.
pub struct Listeners {
    shared: Arc<Shared>,
    _stop_on_drop: DropGuard,
}

impl Listeners {
    /// Returns a builder for the broker at this URL.
    pub fn builder(url: impl Into<BrokerUrl>) -> Builder {
        Builder(Config {
            url: url.into(),
            ..Config::default()
        })
    }

    /// Validates the configuration and opens the publisher pool `default`. Other pools open when
    /// they are first used. Install a `metrics` recorder before this call.
    ///
    /// # Errors
    /// [`Error::Config`], or [`Error::Start`] if the broker cannot be reached or refuses the login.
    pub async fn start(config: Config) -> Result<Self, Error> {
        config.validate().map_err(Error::Config)?;
        let shared = Arc::new(Shared {
            registry: Mutex::new(Registry {
                config,
                listeners: BTreeMap::new(),
                pools: Vec::new(),
                config_error: None,
            }),
            opening: tokio::sync::Mutex::default(),
            stopping: CancellationToken::new(),
            stopped: CancellationToken::new(),
        });
        shared.pool(None, DEFAULT_POOL).await?;
        tokio::spawn(shared.clone().run());
        Ok(Self {
            _stop_on_drop: shared.stopping.clone().drop_guard(),
            shared,
        })
    }

    /// Returns the options of a listener in the configuration.
    ///
    /// # Errors
    /// [`Error::Config`] if the configuration has no such listener.
    pub fn options(&self, name: &str) -> Result<ListenerOptions, Error> {
        let options = self
            .shared
            .registry
            .lock()
            .config
            .listeners
            .get(name)
            .cloned();
        options.ok_or_else(|| {
            Error::Config(format!(
                "there is no listener {name:?}; add it to `listeners`"
            ))
        })
    }

    /// Calls a function for each message of a queue. The queue is `options.queue`, or else `name`.
    ///
    /// Returns when the listener consumes. From then on it recovers from every failure by itself.
    /// Dropping the future before that stops the listener in the background.
    ///
    /// ```no_run
    /// # use sluicemq_listener::{ListenerOptions, Outcome};
    /// # async fn example(listeners: sluicemq_listener::Listeners) -> Result<(), sluicemq_listener::Error> {
    /// listeners
    ///     .listen("greetings", ListenerOptions::default(), |message, _context| async move {
    ///         println!("{}", message.text()?);
    ///         Ok(Outcome::Ack)
    ///     })
    ///     .await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Config`] if an option is invalid or the name is in use. [`Error::Start`] if the
    /// broker cannot be reached or refuses the consumer, for example because the queue is missing.
    pub async fn listen<F, R>(
        &self,
        name: &str,
        mut options: ListenerOptions,
        handler: F,
    ) -> Result<Listener, Error>
    where
        F: Fn(Message, Context) -> R + Send + Sync + 'static,
        R: Future<Output = HandlerResult> + Send,
    {
        options.handlers.grow.after.get_or_insert_default();
        let handler = Arc::new(handler);
        let factory = move || std::future::ready(Ok(Function(handler.clone())));
        self.listen_with(name, options, factory).await
    }

    /// Like [`Listeners::listen`], with a pool of [`Handler`]s that `factory` creates.
    /// `handlers.warm` of them exist before the first message is consumed.
    ///
    /// # Errors
    /// As for [`Listeners::listen`], and [`Error::Start`] if the factory fails for one of those.
    pub async fn listen_with<F, R, H>(
        &self,
        name: &str,
        mut options: ListenerOptions,
        factory: F,
    ) -> Result<Listener, Error>
    where
        F: Fn() -> R + Send + Sync + 'static,
        R: Future<Output = Result<H, BoxError>> + Send,
        H: Handler,
    {
        options
            .handlers
            .grow
            .after
            .get_or_insert(FACTORY_GROW_AFTER);
        let checked = self
            .shared
            .registry
            .lock()
            .config
            .validate_listener(name, &options);
        checked.map_err(Error::Config)?;
        let pool = self
            .shared
            .pool(options.url.as_ref(), &options.pool)
            .await?;
        let factory = handler::pool_factory(factory, options.handlers.create_timeout);
        let (listener, started) = {
            let mut registry = self.shared.registry.lock();
            self.shared.ensure_running()?;
            let same_name = registry.listeners.get(name);
            if same_name.is_some_and(|listener| listener.state() != ListenerState::Stopped) {
                return Err(Error::Config(format!(
                    "a listener named {name:?} is running; choose another name and set `queue`"
                )));
            }
            let spawned = Listener::spawn(&registry.config, name, options, pool, factory);
            registry.listeners.insert(name.into(), spawned.0.clone());
            spawned
        };
        let mut pending = PendingStart(Some(listener.clone()));
        let started = started
            .await
            .unwrap_or_else(|_| Err("the runtime has stopped".into()));
        pending.0.take();
        started.map(|()| listener).map_err(|cause| Error::Start {
            what: format!("listener '{name}'"),
            cause,
        })
    }

    /// Returns a publisher pool, for publishing outside of handlers.
    ///
    /// # Errors
    /// [`Error::Config`] if there is no such pool, or [`Error::Start`] if it cannot be opened.
    pub async fn publisher(&self, pool: &str) -> Result<Publisher, Error> {
        self.shared.publisher(None, pool).await
    }

    /// Like [`Listeners::publisher`], for another user, virtual host or broker. Different logins
    /// never share a connection.
    ///
    /// # Errors
    /// As for [`Listeners::publisher`].
    pub async fn publisher_as(
        &self,
        url: impl Into<BrokerUrl>,
        pool: &str,
    ) -> Result<Publisher, Error> {
        self.shared.publisher(Some(&url.into()), pool).await
    }

    /// Applies later changes of `handlers.max`, `paused` and `channels.max` in a configuration
    /// file, within a second. A version of the file that is invalid, or that changes anything else,
    /// is logged and has no effect.
    ///
    /// # Errors
    /// [`Error::Config`] if the file is invalid now.
    pub fn watch(&self, path: impl Into<PathBuf>) -> Result<(), Error> {
        let path = path.into();
        let current = Config::from_file(&path)?;
        let watch = self.shared.clone().watch(path, current);
        tokio::spawn(
            self.shared
                .stopping
                .clone()
                .run_until_cancelled_owned(watch),
        );
        Ok(())
    }

    /// Returns the counters of all listeners and pools.
    pub fn snapshot(&self) -> Snapshot {
        let registry = self.shared.registry.lock();
        Snapshot {
            listeners: registry
                .listeners
                .values()
                .map(Listener::snapshot)
                .collect(),
            pools: registry.pools.iter().map(|pool| pool.snapshot()).collect(),
            config_error: registry.config_error.clone(),
        }
    }

    /// Waits for a signal such as `tokio::signal::ctrl_c()`, and then shuts down.
    pub async fn run_until(&self, signal: impl Future) {
        {
            let registry = self.shared.registry.lock();
            let configured = registry.config.listeners.keys();
            for listener in configured.filter(|name| !registry.listeners.contains_key(*name)) {
                tracing::warn!(
                    listener,
                    "the listener is configured, but was given no handler"
                );
            }
        }
        self.shared.stopping.run_until_cancelled(signal).await;
        self.shutdown().await;
    }

    /// Drains all listeners within `shutdown_timeout`, and then closes the publisher pools.
    pub async fn shutdown(&self) {
        self.shared.stopping.cancel();
        self.shared.stopped.cancelled().await;
    }
}

impl fmt::Debug for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let registry = self.shared.registry.lock();
        f.debug_list().entries(registry.listeners.values()).finish()
    }
}

impl Shared {
    /// Call it with the registry locked, so that a shutdown sees everything that is added.
    fn ensure_running(&self) -> Result<(), Error> {
        if self.stopping.is_cancelled() {
            Err(Error::Closed("this instance of `Listeners`".into()))
        } else {
            Ok(())
        }
    }

    async fn publisher(&self, url: Option<&BrokerUrl>, pool: &str) -> Result<Publisher, Error> {
        let pool = self.pool(url, pool).await?;
        Ok(Publisher::new(
            pool,
            "the application",
            Priority::Normal,
            None,
        ))
    }

    /// Returns the pool of this login and name, and opens it if it is new.
    async fn pool(&self, url: Option<&BrokerUrl>, name: &str) -> Result<Arc<ChannelPool>, Error> {
        let uri = url.unwrap_or(&self.registry.lock().config.url).parse();
        let uri = uri.map_err(|error| Error::Config(format!("url: {error}")))?;
        let find = || {
            let registry = self.registry.lock();
            registry
                .pools
                .iter()
                .find(|pool| pool.name == name && pool.uri == uri)
                .cloned()
        };
        if let Some(pool) = find() {
            return Ok(pool);
        }
        let _opening = self.opening.lock().await;
        if let Some(pool) = find() {
            return Ok(pool);
        }
        let config = self.registry.lock().config.clone();
        let pool = Arc::new(ChannelPool::open(&config, uri, name).await?);
        let mut registry = self.registry.lock();
        self.ensure_running()?;
        registry.pools.push(pool.clone());
        Ok(pool)
    }

    fn members(&self) -> (Vec<Listener>, Vec<Arc<ChannelPool>>) {
        let registry = self.registry.lock();
        (
            registry.listeners.values().cloned().collect(),
            registry.pools.clone(),
        )
    }

    /// Exports the metrics until the shutdown, and then carries it out.
    async fn run(self: Arc<Self>) {
        let _stopped = self.stopped.clone().drop_guard();
        let exporting = async {
            loop {
                self.export();
                sleep(EXPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = exporting => {}
            () = self.stop_when_asked() => self.export(),
        }
    }

    async fn stop_when_asked(&self) {
        self.stopping.cancelled().await;
        let limit = self.registry.lock().config.shutdown_timeout;
        let (listeners, pools) = self.members();
        join_all(listeners.iter().map(|listener| listener.drain(limit))).await;
        let _ = timeout(
            CLOSE_TIMEOUT,
            join_all(pools.iter().map(|pool| pool.close())),
        )
        .await;
    }

    fn export(&self) {
        let (listeners, pools) = self.members();
        listeners.iter().for_each(Listener::export);
        pools.iter().for_each(|pool| pool.export());
    }

    async fn watch(self: Arc<Self>, path: PathBuf, mut current: Config) {
        loop {
            sleep(WATCH_INTERVAL).await;
            let file = path.clone();
            let Ok(read) = tokio::task::spawn_blocking(|| Config::from_file(file)).await else {
                return;
            };
            let compared = read
                .map_err(|error| error.to_string())
                .and_then(|new| Ok((reload::changes(&current, &new)?, new)));
            let error = compared.as_ref().err().cloned();
            let previous = std::mem::replace(&mut self.registry.lock().config_error, error.clone());
            if error.is_some() && error != previous {
                tracing::error!(?path, error, "ignored the changed configuration file");
            }
            if let Ok((changes, new)) = compared {
                current = new;
                for change in changes {
                    tracing::info!(?change, "applying a change of the configuration file");
                    if let Err(error) = self.apply(change).await {
                        tracing::warn!(%error, "failed to apply the change");
                    }
                }
            }
        }
    }

    async fn apply(&self, change: Change) -> Result<(), Error> {
        match change {
            Change::Handlers { listener, max } => {
                match self.update_listener(&listener, |options| options.handlers.max = max) {
                    Some(running) => running.resize(max).await,
                    None => Ok(()),
                }
            }
            Change::Paused { listener, paused } => {
                match self.update_listener(&listener, |options| options.paused = paused) {
                    Some(running) if paused => running.pause().await,
                    Some(running) => running.resume().await,
                    None => Ok(()),
                }
            }
            Change::Channels { pool, max } => {
                let mut registry = self.registry.lock();
                let mut config = registry.config.clone();
                config.pools.entry(pool.clone()).or_default().channels.max = max;
                // The application may have started with other options than the file's.
                config.validate().map_err(Error::Config)?;
                registry.config = config;
                let named = registry.pools.iter().filter(|open| open.name == pool);
                named.for_each(|open| open.set_max(max));
                Ok(())
            }
        }
    }

    /// Changes a listener's options for later starts. Returns the listener if it has been started.
    fn update_listener(
        &self,
        name: &str,
        change: impl FnOnce(&mut ListenerOptions),
    ) -> Option<Listener> {
        let mut registry = self.registry.lock();
        if let Some(options) = registry.config.listeners.get_mut(name) {
            change(options);
        }
        registry.listeners.get(name).cloned()
    }
}
