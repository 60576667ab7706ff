//! What the `sluicemq` program does, from its start to its exit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bridge::{Bridges, BridgesOptions};
use broker::{Broker, BrokerOptions, OpenError, Startup};
use broker_core::Refusal;
use cluster::Network;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::amqp_sockets::{self, SimulatedDialer};
use super::failure::{self, Circumstances, Failure};
use crate::environment::disk::SimulatedDisk;
use crate::environment::shared::Shared;

use crate::history::{self, Event, LEADER_POLL_INTERVAL, Record};
use crate::pipeline::REMOTE_NODE;
use crate::plan::{Alarm, Plan};
use crate::{accounting, places};

/// The longest time between binding the cluster port and opening the data directory.
const START_TIME_MAX: Duration = Duration::from_millis(200);
/// How long a stopping node lets its connections close.
const CLOSE_TIME: Duration = Duration::from_millis(100);
/// How long a service manager waits before it starts a node whose start has failed.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// How long an operator lets a node ask for `sluicemq accept-loss`.
const CONSENT_AFTER: Duration = Duration::from_secs(10);
/// A `storage.store_limit` that a few messages reach.
const SMALL_STORE_LIMIT: u64 = 4 << 10;

/// How far an orderly stop has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopStage {
    ClosingConnections,
    ShuttingDown,
}

/// The nodes whose process has begun an orderly stop.
static STOPPING: Shared<BTreeMap<u64, StopStage>> = Shared::new(BTreeMap::new());

/// Returns whether the node has closed its listeners.
pub(crate) fn is_stopping(node: u64) -> bool {
    STOPPING.with(|nodes| nodes.contains_key(&node))
}

/// Returns whether the node's stop has gone on without the connections that are still open.
pub(crate) fn has_stopped_waiting(node: u64) -> bool {
    STOPPING.with(|nodes| nodes.get(&node) == Some(&StopStage::ShuttingDown))
}

#[derive(Default)]
pub(super) enum Phase {
    #[default]
    Starting,
    /// The start waits for `sluicemq accept-loss`.
    AwaitsConsent,
    Serving(Broker, Handle),
    Stopping,
    Exited,
}

/// What the director shares with a process.
#[derive(Default)]
pub(super) struct Control {
    pub(super) phase: Shared<Phase>,
    /// The broker from its opening on, for its counts.
    pub(super) opened: Shared<Option<Broker>>,
    pub(super) stop: Notify,
    pub(super) is_drained: watch::Sender<bool>,
    pub(super) alarms: watch::Sender<Vec<Alarm>>,
}

pub(super) struct Process {
    pub(super) number: u64,
    pub(super) plan: Arc<Plan>,
    pub(super) control: Arc<Control>,
    pub(super) disk: SimulatedDisk,
    pub(super) network: Arc<dyn Network>,
    /// Whether its settings have too few groups, so that it must refuse to run.
    pub(super) lacks_groups: bool,
    /// Whether the operator runs `sluicemq accept-loss` first.
    pub(super) accepts_loss: bool,
}

impl Process {
    /// Never returns, so that the broker is never dropped.
    pub(super) async fn main(&self, options: BrokerOptions) {
        STOPPING.with(|nodes| nodes.remove(&self.number));
        tokio::time::sleep(rand::random_range(Duration::ZERO..START_TIME_MAX)).await;
        let mut was_full = self.disk.may_be_full();
        // Declared here, so that the broker outlives the wait below.
        let broker;
        let ended = match self.open(options).await {
            Err(error) => Err(Failure::Start(error)),
            Ok(opened) => {
                broker = opened;
                let own = Some(broker.clone());
                self.control.opened.with(|opened| *opened = own);
                match self.serve(&broker).await {
                    Ok(links) => {
                        was_full = self.disk.may_be_full();
                        self.stop(&broker, links).await.map_err(Failure::Stop)
                    }
                    Err(failure) => Err(failure),
                }
            }
        };
        if let Err(failure) = ended {
            self.record_failure(&failure, was_full);
            if matches!(failure, Failure::Start(_)) {
                tokio::time::sleep(RESTART_DELAY).await;
            }
        }
        self.set_phase(Phase::Exited);
        std::future::pending().await
    }

    fn record_failure(&self, failure: &Failure, was_full: bool) {
        history::record(Event::FatalError(self.number));
        let is_tail = |record: &Record| matches!(record.event, Event::UnreadableTail(_));
        let faults = Circumstances {
            lacks_space: was_full || self.disk.may_be_full(),
            has_failed_sync: self.disk.take_failed_sync(),
            lacks_groups: self.lacks_groups,
            has_unreadable_tail: history::read(|records| records.iter().any(is_tail)),
        };
        match failure::judge(self.number, failure, faults) {
            Ok(excuse) => {
                history::note(format!("node {} failed: {failure}", self.number));
                history::record(Event::Excused(excuse));
            }
            Err((check, text)) => history::violation(check, text),
        }
    }

    async fn open(&self, options: BrokerOptions) -> Result<Broker, OpenError> {
        if self.accepts_loss {
            let (disk, dir) = (&options.disk, &options.data_dir);
            broker::accept_member_loss(
                disk.clone(),
                dir,
                &storage::check_on(&**disk, dir, |_| {})?,
            )?;
        }
        let (startup, marker) = (Startup::default(), options.data_dir.join("unreadable-tail"));
        let record_tail = || {
            if self.disk.has_file(&marker) {
                history::record(Event::UnreadableTail(self.number));
            }
        };
        let watch = async {
            let mut asks_since = None;
            loop {
                tokio::time::sleep(RESTART_DELAY).await;
                record_tail();
                let asks = startup.awaits_consent();
                asks_since = asks.then(|| asks_since.unwrap_or_else(Instant::now));
                let is_stuck = asks_since.is_some_and(|since| since.elapsed() >= CONSENT_AFTER);
                self.set_phase(if is_stuck {
                    Phase::AwaitsConsent
                } else {
                    Phase::Starting
                });
            }
        };
        tokio::select! {
            opened = Broker::open_observed(options, &startup) => {
                record_tail();
                opened
            }
            () = watch => unreachable!("it never returns"),
        }
    }

    fn set_phase(&self, phase: Phase) {
        self.control.phase.with(|own| *own = phase);
    }

    /// Serves until the node is asked to stop, or fails.
    async fn serve(&self, broker: &Broker) -> Result<Option<Bridges>, Failure> {
        let links =
            self.start_links(broker)
                .await
                .map_err(|refusal| match broker.fatal_error() {
                    Some(error) => Failure::Running(error.clone()),
                    None => Failure::Other(refusal.to_string()),
                })?;
        history::note(format!("node {} serves", self.number));
        self.set_phase(Phase::Serving(broker.clone(), Handle::current()));
        let accepting = amqp_sockets::accept(broker, &*self.network, &self.plan);
        tokio::select! {
            why = broker.failed() => Err(Failure::Running(why)),
            why = follow_maintenance(broker, &self.control) => Err(Failure::Other(why)),
            why = follow_alarms(broker, &self.control) => Err(Failure::Other(why)),
            why = accepting, if self.number == REMOTE_NODE => Err(Failure::Other(why)),
            () = record_standing(broker, self.number), if broker.cluster_node().is_some() => {
                unreachable!("it never returns")
            }
            () = places::record_periodically(broker, &self.plan) => {
                unreachable!("it never returns")
            }
            () = accounting::check_periodically(broker, &self.plan) => {
                unreachable!("it never returns")
            }
            () = self.control.stop.notified() => Ok(links),
        }
    }

    async fn start_links(&self, broker: &Broker) -> Result<Option<Bridges>, Refusal> {
        if self.plan.pipeline.is_none() && !self.plan.has_scripted_clients()
            || self.number == REMOTE_NODE
        {
            return Ok(None);
        }
        bridge::pause_after_restore(broker, &[]).await?;
        let options = BridgesOptions {
            cluster_name: "simulated".to_owned(),
            is_cluster_name_configured: true,
            remote_access: Default::default(),
            max_message_size: 16 << 20,
            dialer: Some(Arc::new(SimulatedDialer(Arc::clone(&self.network)))),
        };
        Ok(Some(
            Bridges::start(broker.clone(), options, Vec::new()).await,
        ))
    }

    async fn stop(&self, broker: &Broker, links: Option<Bridges>) -> Result<(), OpenError> {
        self.set_phase(Phase::Stopping);
        STOPPING.with(|nodes| nodes.insert(self.number, StopStage::ClosingConnections));
        history::record(Event::Stopping(self.number));
        broker.stop_deliveries();
        if let Some(links) = links {
            links.stop().await;
        }
        let reason = "shutdown".into();
        broker.close_connections(Refusal::ClosedByOperator { reason });
        tokio::time::sleep(CLOSE_TIME).await;
        STOPPING.with(|nodes| nodes.insert(self.number, StopStage::ShuttingDown));
        broker.shutdown().await?;
        history::record(Event::Stopped(self.number));
        Ok(())
    }
}

/// Drains and revives the node as the director asks.
async fn follow_maintenance(broker: &Broker, control: &Control) -> String {
    let mut is_drained = control.is_drained.subscribe();
    while is_drained.wait_for(|is_drained| *is_drained).await.is_ok() {
        broker.drain().await;
        drop(is_drained.wait_for(|is_drained| !is_drained).await);
        broker.revive();
    }
    "the director has gone".to_owned()
}

/// Raises and clears alarms as the director asks.
async fn follow_alarms(broker: &Broker, control: &Control) -> String {
    let mut alarms = control.alarms.subscribe();
    loop {
        let raised = alarms.borrow_and_update().clone();
        let has = |alarm| raised.contains(&alarm);
        broker.simulate_alarms(Some(has(Alarm::Memory)), Some(has(Alarm::Disk)));
        broker.set_disk_limits(has(Alarm::StoreLimit).then_some(SMALL_STORE_LIMIT), None);
        if alarms.changed().await.is_err() {
            return "the director has gone".to_owned();
        }
    }
}

/// Records the leader of each term and the times without a lease or with a full journal, so that the
/// checks know what a fault has touched.
async fn record_standing(broker: &Broker, number: u64) {
    let mut terms = BTreeMap::new();
    loop {
        if broker.is_journal_nearly_full() {
            history::record(Event::JournalFull);
        }
        if !broker.is_up_to_date() {
            history::record(Event::LacksLease(number));
        }
        for view in broker.queue_groups() {
            let (group, term) = (view.group, view.term);
            if let Some(leader) = view
                .leader
                .filter(|own| Some(*own) == broker.cluster_node())
                && terms.insert(group, term) != Some(term)
            {
                history::record(Event::Elected {
                    group,
                    term,
                    leader,
                });
            }
        }
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
    }
}
