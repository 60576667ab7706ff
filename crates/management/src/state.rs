//! The state that all request handlers share.

mod delegations;
pub(crate) mod memory_budget;
mod operator_access;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use auth::{Authenticator, LoginThrottle};
use bridge::Bridges;
use broker::Broker;
use broker_core::metadata::{MetadataChange, MetadataOutcome, QueueId};
use broker_core::value_checks;
use parking_lot::Mutex;

use tls::TlsAcceptor;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::delegations::Delegations;
use self::memory_budget::MemoryBudget;
use self::operator_access::OperatorAccess;
use crate::base::time::now_ms;
use crate::error::{ApiError, Result};
use crate::findings::FindingStore;
use crate::options::reload::ReloadHandle;
use crate::options::{ListenerInfo, ManagementOptions};
use crate::statistics::Statistics;

const CONCURRENT_GETS_MAX: usize = 4;

/// A handle to the shared state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Api(Arc<Inner>);

struct Inner {
    broker: Broker,
    authenticator: Authenticator,
    delegations: Delegations,
    options: ManagementOptions,
    listeners: OnceLock<Vec<ListenerInfo>>,
    links: OnceLock<Bridges>,
    /// The certificates of the TLS listeners.
    certificates: OnceLock<Vec<TlsAcceptor>>,
    auth_attempts: LoginAttempts,
    login_throttle: Mutex<LoginThrottle>,
    started_at_ms: u64,
    statistics: Mutex<Statistics>,
    operator_access: OperatorAccess,
    stop_request: CancellationToken,
    findings: FindingStore,
    reported_members: Mutex<HashMap<u32, ReportedMembers>>,
    memory: MemoryBudget,
    event_streams: Arc<Semaphore>,
    get_permits: Semaphore,
}

/// The members of a replica group in another node's log, and the last index of that log.
#[derive(Clone)]
pub(crate) struct ReportedMembers {
    pub(crate) last_index: u64,
    pub(crate) members: Vec<u64>,
}

/// A weak handle to the shared state.
pub(crate) struct WeakApi(Weak<Inner>);

impl WeakApi {
    pub(crate) fn upgrade(&self) -> Option<Api> {
        self.0.upgrade().map(Api)
    }
}

impl Api {
    pub(crate) fn new(
        broker: Broker,
        authenticator: Authenticator,
        options: ManagementOptions,
    ) -> Self {
        Self(Arc::new(Inner {
            memory: MemoryBudget::new(broker.alarms().memory_limit),
            statistics: Mutex::new(Statistics::new(broker.alarms().memory_limit)),
            event_streams: Arc::new(Semaphore::new(options.connections_max.div_ceil(2))),
            get_permits: Semaphore::new(CONCURRENT_GETS_MAX),
            broker,
            authenticator,
            delegations: Delegations::default(),
            operator_access: OperatorAccess::new(&options.data_dir),
            stop_request: CancellationToken::new(),
            options,
            listeners: OnceLock::new(),
            links: OnceLock::new(),
            certificates: OnceLock::new(),
            auth_attempts: LoginAttempts::default(),
            findings: FindingStore::default(),
            reported_members: Mutex::default(),
            login_throttle: Mutex::default(),
            started_at_ms: now_ms(),
        }))
    }

    pub(crate) fn downgrade(&self) -> WeakApi {
        WeakApi(Arc::downgrade(&self.0))
    }

    pub(crate) fn broker(&self) -> &Broker {
        &self.0.broker
    }

    pub(crate) fn authenticator(&self) -> &Authenticator {
        &self.0.authenticator
    }

    pub(crate) fn delegations(&self) -> &Delegations {
        &self.0.delegations
    }

    pub(crate) fn operator_access(&self) -> &OperatorAccess {
        &self.0.operator_access
    }

    /// Returns the token that is cancelled once the operator has asked the node to stop.
    pub(crate) fn stop_request(&self) -> &CancellationToken {
        &self.0.stop_request
    }

    pub(crate) fn findings(&self) -> &FindingStore {
        &self.0.findings
    }

    /// Returns the groups that other nodes report without this node, by number.
    pub(crate) fn reported_members(&self) -> &Mutex<HashMap<u32, ReportedMembers>> {
        &self.0.reported_members
    }

    pub(crate) fn memory(&self) -> &MemoryBudget {
        &self.0.memory
    }

    /// Returns the permits for event streams. Streams never end by themselves, so they may use only
    /// half of the connections.
    pub(crate) fn event_streams(&self) -> &Arc<Semaphore> {
        &self.0.event_streams
    }

    /// Returns the permits for get requests. A get learns a message's size only by reading it, so
    /// only a few may run at a time.
    pub(crate) fn get_permits(&self) -> &Semaphore {
        &self.0.get_permits
    }

    pub(crate) fn options(&self) -> &ManagementOptions {
        &self.0.options
    }

    pub(crate) fn reload_handle(&self) -> Option<&ReloadHandle> {
        self.0.options.reload.as_ref()
    }

    pub(crate) fn node(&self) -> &str {
        &self.0.options.node
    }

    /// Returns the name of the cluster node with this number.
    pub(crate) fn node_name(&self, number: u64) -> String {
        let mut nodes = self.broker().cluster_nodes().into_iter();
        let node = nodes.find(|node| node.node == number);
        node.map_or_else(|| format!("node {number}"), |node| node.name)
    }

    /// Returns the number of the cluster node with this name.
    pub(crate) fn node_number(&self, name: &str) -> Option<u64> {
        let mut nodes = self.broker().cluster_nodes().into_iter();
        let node = nodes.find(|node| node.name == name);
        node.map(|node| node.node)
    }

    pub(crate) fn statistics(&self) -> &Mutex<Statistics> {
        &self.0.statistics
    }

    /// Returns when the first of the node's TLS certificates expires, in seconds since the epoch.
    pub(crate) fn certificate_expires_at_s(&self) -> Option<u64> {
        let acceptors = self.0.certificates.get()?.iter();
        acceptors.filter_map(TlsAcceptor::expires_at_s).min()
    }

    pub(crate) fn watch_certificates(&self, acceptors: Vec<TlsAcceptor>) {
        if self.0.certificates.set(acceptors).is_err() {
            tracing::warn!("certificates were registered twice; keeping the first registration");
        }
    }

    /// Records a failed login from this address, and returns how long to delay the response.
    pub(crate) fn record_login_failure(&self, address: IpAddr) -> Duration {
        let delay = self.0.options.login_failure_delay;
        self.0
            .login_throttle
            .lock()
            .record_failure(address, now_ms(), delay)
    }

    /// Returns the counters of HTTP logins.
    pub(crate) fn auth_attempts(&self) -> &LoginAttempts {
        &self.0.auth_attempts
    }

    pub(crate) fn register_listeners(&self, listeners: Vec<ListenerInfo>) {
        if self.0.listeners.set(listeners).is_err() {
            tracing::warn!("listeners were registered twice; keeping the first registration");
        }
    }

    pub(crate) fn listeners(&self) -> &[ListenerInfo] {
        self.0.listeners.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn has_amqp_listener(&self) -> bool {
        self.listeners()
            .iter()
            .any(|open| matches!(open.protocol, "amqp" | "amqp/ssl"))
    }

    pub(crate) fn register_links(&self, links: Bridges) {
        if self.0.links.set(links).is_err() {
            tracing::warn!("links were registered twice; keeping the first registration");
        }
    }

    /// Returns the node's shovels and federation links, once they have been started.
    pub(crate) fn links(&self) -> Option<&Bridges> {
        self.0.links.get()
    }

    pub(crate) fn started_at_ms(&self) -> u64 {
        self.0.started_at_ms
    }

    pub(crate) fn uptime_ms(&self) -> u64 {
        now_ms().saturating_sub(self.0.started_at_ms)
    }

    /// Applies a metadata change through the broker, and converts a refusal to an API error.
    pub(crate) async fn apply(&self, change: MetadataChange) -> Result<MetadataOutcome> {
        value_checks::check_request(&self.broker().metadata(), &change)?;
        self.broker().check_new_parameter(&change)?;
        Ok(self.broker().apply(&change).await?)
    }

    /// Applies a change that names a queue by its id. It has no effect on a queue that was deleted
    /// before it, and then fails.
    pub(crate) async fn apply_to_queue(
        &self,
        queue: QueueId,
        change: MetadataChange,
    ) -> Result<()> {
        self.apply(change).await?;
        let exists = self.broker().metadata().queue_by_id(queue).is_some();
        exists.then_some(()).ok_or(ApiError::ObjectNotFound)
    }

    /// Fails on a node that is cut off. A plan leaves out what its node takes to be in place already,
    /// so it must not come from outdated metadata.
    pub(crate) async fn require_current_metadata(&self) -> Result<()> {
        self.broker().caught_up().await;
        if self.broker().is_cut_off() {
            let why = "nothing was applied: this node is cut off from the majority of its cluster; try \
                       another node";
            return Err(ApiError::Unavailable(why.to_owned()));
        }
        Ok(())
    }

    /// Returns the cluster name: the one in the metadata, or else the configured one, or else the
    /// node name.
    pub(crate) fn cluster_name(&self) -> String {
        let metadata = self.broker().metadata();
        let stored = metadata.effective_cluster_name();
        let named = stored.or(self.options().cluster_name.as_deref());
        named.unwrap_or(self.node()).to_owned()
    }
}

impl AsRef<MemoryBudget> for Api {
    fn as_ref(&self) -> &MemoryBudget {
        self.memory()
    }
}

/// Counts logins.
#[derive(Debug, Default)]
pub(crate) struct LoginAttempts {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl LoginAttempts {
    pub(crate) fn succeeded(&self) {
        self.succeeded.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the numbers of successful and failed logins.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (
            self.succeeded.load(Ordering::Relaxed),
            self.failed.load(Ordering::Relaxed),
        )
    }

    pub(crate) fn reset(&self) {
        self.succeeded.store(0, Ordering::Relaxed);
        self.failed.store(0, Ordering::Relaxed);
    }
}
