//! Executes one run: declares the topology, connects, runs the workload, cleans up and builds the
//! report.

use std::sync::Arc;

use amqp_client::{ClientError, ClientOptions, Endpoint, ServerIdentity};
use tokio::sync::watch;

use crate::arguments::property_block;
use crate::body::{Filler, IDENTITY_BYTES, RunId};
use crate::churn::ChurnPlan;
use crate::control::Directives;
use crate::fsync_count::SyncCounter;
use crate::host::Machine;
use crate::interrupt::Interrupt;
use crate::options::{LoadOptions, OptionError};
use crate::phases::{self, MonitoredBroker, RunRecord, Schedule};
use crate::plan::Plan;
use crate::process;
use crate::progress::Progress;
use crate::random::Random;
use crate::report::{BrokerMetrics, ReportInputs, RunReport};
use crate::stats::ConnectionStats;
use crate::topology::{ControlConnection, Topology};
use crate::variation::VaryingParts;
use crate::verify::{Findings, PublishedMessages, QueueTrackers};
use crate::workers::{WorkerConfig, WorkerPool};

/// The workload of a run and the broker to run it against.
#[derive(Clone, Debug)]
pub(crate) struct RunSpec {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) client: ClientOptions,
    pub(crate) monitored: MonitoredBroker,
    pub(crate) load: LoadOptions,
    /// The flags, for the report.
    pub(crate) flags: String,
    pub(crate) threads: u32,
}

/// An error that prevents a run from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Options(#[from] OptionError),
    #[error("cannot add the trace header to --headers: {0}")]
    Headers(amqp::TableError),
    #[error("--pid {0}: no such process")]
    NoProcess(u32),
    #[error("--data-dir {path}: {source}")]
    NoDirectory {
        path: String,
        source: std::io::Error,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("interrupted before the run started")]
    Interrupted,
}

/// Runs a workload and returns its report. If the run is aborted after it has started, the report
/// contains the error.
///
/// # Errors
/// The run could not start.
pub(crate) async fn run(
    spec: &RunSpec,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> Result<RunReport, RunError> {
    spec.load.check()?;
    let machine = Machine::detect();
    let disk_bytes_before = check_monitored(&spec.monitored)?;
    let plan = Plan::of(&spec.load);
    let (identity, topology) = tokio::select! {
        declared = declare(spec) => declared?,
        () = interrupt.wait() => return Err(RunError::Interrupted),
    };
    let pids = &spec.monitored.pids;
    let syncs = (!pids.is_empty()).then(|| SyncCounter::start(pids));
    let ran = match spec.load.churn {
        Some(kind) => {
            let churn = ChurnPlan::of(kind, &spec.load, &spec.endpoints, &spec.client);
            Ok(run_churn(spec, churn, interrupt, progress).await)
        }
        None => run_messages(spec, &plan, interrupt, progress).await,
    };
    // Measure disk usage and syncs before the cleanup changes them.
    let (fsyncs, fsyncs_unknown) = sync_count(syncs);
    let disk_bytes = data_dir_bytes(&spec.monitored);
    let cleaned = clean_up(spec, &topology).await;
    let ran = ran?;
    if let Err(error) = cleaned {
        progress.print_message(&format!("failed to clean up: {error}"));
    }
    let broker = BrokerMetrics {
        uris: spec.endpoints.iter().map(Endpoint::to_string).collect(),
        identity,
        disk_bytes_before,
        disk_bytes,
        fsyncs,
        fsyncs_unknown,
        ..BrokerMetrics::default()
    };
    Ok(ran.report(spec, &plan, broker, machine))
}

/// The results of a run that has finished or was aborted.
struct FinishedRun {
    record: RunRecord,
    findings: Findings,
    connections: usize,
}

async fn declare(spec: &RunSpec) -> Result<(ServerIdentity, Topology), ClientError> {
    let mut control = ControlConnection::open(&spec.endpoints[0], &spec.client).await?;
    let topology = if spec.load.churn.is_some() {
        Topology::default()
    } else {
        Topology::declare(&mut control, &spec.load, &spec.load.queue_names()).await?
    };
    let identity = control.server().clone();
    control.close().await;
    Ok((identity, topology))
}

async fn clean_up(spec: &RunSpec, topology: &Topology) -> Result<(), ClientError> {
    if spec.load.keep || topology.is_empty() {
        return Ok(());
    }
    let mut control = ControlConnection::open(&spec.endpoints[0], &spec.client).await?;
    let deleted = topology.delete(&mut control).await;
    control.close().await;
    deleted
}

async fn run_churn(
    spec: &RunSpec,
    churn: ChurnPlan,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> FinishedRun {
    let (directives, listeners) = watch::channel(Directives::wait());
    let workers = churn.start(&listeners);
    let connections = workers.size();
    let schedule = Schedule::of(&spec.load, connections, 0, 1);
    let record = phases::run(
        workers,
        directives,
        schedule,
        &spec.monitored,
        interrupt,
        progress,
    )
    .await;
    FinishedRun {
        record,
        findings: Findings::default(),
        connections,
    }
}

async fn run_messages(
    spec: &RunSpec,
    plan: &Plan,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> Result<FinishedRun, RunError> {
    let trackers = Arc::new(QueueTrackers::new(&plan.shares));
    let (directives, listeners) = watch::channel(Directives::wait());
    let config = worker_config(spec, plan, &trackers)?;
    let workers = tokio::select! {
        assembled = WorkerPool::connect(Arc::new(config), &listeners) => assembled?,
        () = interrupt.wait() => return Err(RunError::Interrupted),
    };
    let connections = workers.size();
    let (producers, consumers) = (plan.producers.len(), plan.consumers.len());
    let schedule = Schedule::of(&spec.load, producers, consumers, plan.copies);
    let mut record = phases::run(
        workers,
        directives,
        schedule,
        &spec.monitored,
        interrupt,
        progress,
    )
    .await;
    let findings = if unverifiable(&spec.load).is_none() {
        trackers.findings(&published(&mut record, producers))
    } else {
        Findings::default()
    };
    Ok(FinishedRun {
        record,
        findings,
        connections,
    })
}

fn worker_config(
    spec: &RunSpec,
    plan: &Plan,
    trackers: &Arc<QueueTrackers>,
) -> Result<WorkerConfig, RunError> {
    let load = &spec.load;
    let mut random = Random::from_time();
    let filler_random = load.random_bytes.then_some(&mut random);
    let filler = Filler::new(load.size.largest(), filler_random);
    let properties = property_block(load.persistent, &load.properties, load.headers.as_ref())
        .map_err(OptionError::from)?;
    let (properties, varying) =
        VaryingParts::add_to(&properties, &load.vary).map_err(RunError::Headers)?;
    Ok(WorkerConfig {
        endpoints: spec.endpoints.clone(),
        client: spec.client.clone(),
        load: load.clone(),
        plan: plan.clone(),
        run_id: RunId::random(&mut random),
        filler,
        properties,
        varying,
        observer: Arc::clone(trackers) as Arc<dyn crate::verify::DeliveryObserver>,
    })
}

/// Takes what each producer published, indexed by producer number.
fn published(record: &mut RunRecord, producers: usize) -> Vec<PublishedMessages> {
    let mut published: Vec<PublishedMessages> = (0..producers)
        .map(|_| PublishedMessages::default())
        .collect();
    for outcome in &mut record.outcomes {
        for its in &mut outcome.published {
            if let Some(slot) = published.get_mut(usize::from(its.producer)) {
                *slot = std::mem::take(&mut its.published);
            }
        }
    }
    published
}

/// Returns the reason why sequence numbers cannot verify this workload, if there is one.
fn unverifiable(load: &LoadOptions) -> Option<&'static str> {
    if load.churn.is_some() {
        return Some("no messages");
    }
    if load.producers == 0 || load.consumers == 0 {
        return Some("the run does not have both producers and consumers");
    }
    (load.size.smallest() < IDENTITY_BYTES).then_some("bodies are too small for a sequence number")
}

impl FinishedRun {
    fn report(
        self,
        spec: &RunSpec,
        plan: &Plan,
        broker: BrokerMetrics,
        machine: Machine,
    ) -> RunReport {
        let mut tally = ConnectionStats::for_connections(self.connections);
        let mut reordered = 0;
        let mut unanswered = 0;
        for outcome in &self.record.outcomes {
            tally.merge(&outcome.stats);
            reordered += outcome.reordered;
            unanswered += outcome
                .published
                .iter()
                .map(|its| its.unanswered)
                .sum::<u64>();
        }
        RunReport::of(ReportInputs {
            record: &self.record,
            stats: &tally,
            reordered,
            unanswered,
            findings: self.findings,
            queues: &plan.queues,
            unverifiable: unverifiable(&spec.load),
            copies: plan.copies,
            broker,
            machine,
            threads: spec.threads,
            options: spec.flags.clone(),
            connections: self.connections,
        })
    }
}

/// Checks that the processes and the directory to be measured exist. Returns the directory's size.
fn check_monitored(watched: &MonitoredBroker) -> Result<Option<u64>, RunError> {
    for &pid in &watched.pids {
        process::sample(pid).map_err(|_| RunError::NoProcess(pid))?;
    }
    let Some(dir) = &watched.data_dir else {
        return Ok(None);
    };
    let bytes = process::directory_bytes(dir).map_err(|source| RunError::NoDirectory {
        path: dir.display().to_string(),
        source,
    })?;
    Ok(Some(bytes))
}

/// Returns the broker's sync count, or the reason why it is unknown.
fn sync_count(syncs: Option<Result<SyncCounter, String>>) -> (Option<u64>, Option<String>) {
    match syncs {
        None => (None, Some("--pid was not given".to_owned())),
        Some(Err(why)) => (None, Some(why)),
        Some(Ok(counter)) => match counter.count() {
            Some(count) => (Some(count), None),
            None => (
                None,
                Some("kernel tracing is no longer available".to_owned()),
            ),
        },
    }
}

fn data_dir_bytes(watched: &MonitoredBroker) -> Option<u64> {
    let dir = watched.data_dir.as_ref()?;
    process::directory_bytes(dir).ok()
}
