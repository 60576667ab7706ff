//! One machine: its disk, its clock, and the broker process that may be running on it.

use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, BrokerOptions, ClusterMember, ClusterOptions, ClusterSecret};
use broker_core::Refusal;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot, watch};

use crate::accounting;
use crate::environment::disk::{DiskImage, SimulatedDisk};
use crate::environment::network::{HostState, SimulatedNetwork, address_of};
use crate::environment::scheduler::ProcessId;
use crate::environment::shared::Shared;
use crate::history::{self, Check, Event};
use crate::plan::Plan;

/// Only repair looks for this on the real file system, where it must find nothing.
pub(crate) const DATA_DIR: &str = "/nonexistent/sluicemq-simulator";
/// The memory that every node reports to use.
const RESIDENT_BYTES: u64 = 32 << 20;
/// The longest time between binding the cluster port and opening the data directory.
const START_TIME_MAX: Duration = Duration::from_millis(200);
/// How long a stopping node lets its connections close.
const CLOSE_TIME: Duration = Duration::from_millis(100);

#[derive(Default)]
enum Phase {
    #[default]
    Starting,
    Serving(Broker, Handle),
    Stopping,
    Exited,
}

/// What the director shares with a process.
#[derive(Default)]
struct Control {
    phase: Shared<Phase>,
    stop: Notify,
    is_drained: watch::Sender<bool>,
}

struct Process {
    id: ProcessId,
    control: Arc<Control>,
    is_paused: bool,
}

/// A task on a node. It never finishes if its process ends first.
pub(crate) struct Task<T> {
    process: ProcessId,
    result: oneshot::Receiver<T>,
}

impl<T> Task<T> {
    /// Returns the result once, after the task has finished.
    pub(crate) fn take_result(&mut self) -> Option<T> {
        self.result.try_recv().ok()
    }

    pub(crate) fn runs_on(&self, node: &Node) -> bool {
        node.process
            .as_ref()
            .is_some_and(|own| own.id == self.process)
    }
}

pub(crate) struct Node {
    pub(crate) number: u64,
    pub(crate) disk: SimulatedDisk,
    /// An older state of the disk.
    pub(crate) backup: DiskImage,
    /// The number of faults that keep the process from being started.
    pub(crate) outages: u32,
    plan: Arc<Plan>,
    network: SimulatedNetwork,
    clock_offset_ms: i64,
    process: Option<Process>,
}

impl Node {
    pub(crate) fn new(number: u64, plan: &Arc<Plan>, network: &SimulatedNetwork) -> Self {
        Self {
            number,
            disk: SimulatedDisk::new(DiskImage::new(), plan.sync_time),
            backup: DiskImage::new(),
            outages: 0,
            plan: Arc::clone(plan),
            network: network.clone(),
            clock_offset_ms: 0,
            process: None,
        }
    }

    /// Does what a service manager does: collects an exited process, and starts a missing one.
    /// `members` is the node list of its configuration.
    pub(crate) fn supervise(&mut self, members: &[u64]) {
        let has_exited = |own: &Process| own.control.phase.with(|own| matches!(own, Phase::Exited));
        if self.process.as_ref().is_some_and(has_exited) {
            self.kill();
        }
        if self.process.is_some() || self.outages > 0 {
            return;
        }
        history::note(format!("node {} starts", self.number));
        let control = Arc::<Control>::default();
        let (options, workers) = (self.options(members), self.plan.workers);
        let (own, disk, number) = (Arc::clone(&control), self.disk.clone(), self.number);
        let id = ProcessId::spawn(number, move || {
            let mut builder = match workers {
                0 => Builder::new_current_thread(),
                _ => Builder::new_multi_thread(),
            };
            let runtime = builder.worker_threads(workers.max(1)).enable_time().build();
            let runtime = runtime.expect("a runtime without I/O needs only threads");
            runtime.block_on(main(number, options, &own, &disk));
        });
        id.set_wall_offset(self.clock_offset_ms);
        self.network.set_host(number, HostState::Listening);
        self.process = Some(Process {
            id,
            control,
            is_paused: false,
        });
    }

    fn options(&self, members: &[u64]) -> BrokerOptions {
        let mut options = BrokerOptions::new(DATA_DIR);
        options.disk = Arc::new(self.disk.clone());
        options.groups = self.plan.groups;
        let file_bytes = self.plan.journal_file_bytes;
        options.storage.journal_file_bytes = file_bytes;
        options.storage.journal_bytes_max = 8 * file_bytes;
        options.storage.journal_bytes_kept = file_bytes;
        options.storage.segment_bytes = file_bytes;
        options.flow.resident_bytes = || Some(RESIDENT_BYTES);
        // Small enough for parked messages to spill.
        options.flow.bounds.memory_bytes = 4 << 10;
        let members = members.iter().map(|&node| ClusterMember {
            node,
            address: address_of(node).to_string(),
        });
        options.cluster = Some(ClusterOptions {
            node: self.number,
            members: members.collect(),
            secret: ClusterSecret::new("simulated"),
            network: self.network.interface(self.number),
            force_new_cluster: false,
            group_size: 3,
        });
        options
    }

    pub(crate) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.id.kill();
            self.network.set_host(self.number, HostState::Idle);
            history::record(Event::Ended(self.number));
        }
    }

    pub(crate) fn lose_power(&mut self) {
        self.kill();
        self.network.set_host(self.number, HostState::Off);
        self.disk.lose_power();
    }

    /// Kills the process and replaces the contents of the disk.
    pub(crate) fn replace_disk(&mut self, image: DiskImage) {
        self.kill();
        self.backup = image.clone();
        self.disk = SimulatedDisk::new(image, self.plan.sync_time);
    }

    /// Asks the process to shut down, as soon as it has started.
    pub(crate) fn stop(&self) {
        if let Some(process) = &self.process {
            process.control.stop.notify_one();
        }
    }

    /// Puts the process into maintenance mode or takes it out, as soon as it has started.
    pub(crate) fn set_drained(&self, is_drained: bool) {
        if let Some(process) = &self.process {
            process.control.is_drained.send_replace(is_drained);
        }
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if let Some(process) = &mut self.process {
            process.is_paused = is_paused;
            process.id.set_paused(is_paused);
            let state = match is_paused {
                true => HostState::Paused,
                false => HostState::Listening,
            };
            self.network.set_host(self.number, state);
        }
    }

    pub(crate) fn shift_clock(&mut self, ms: i64) {
        self.clock_offset_ms += ms;
        if let Some(process) = &self.process {
            process.id.set_wall_offset(self.clock_offset_ms);
        }
    }

    /// Runs a task on the node. Returns `None` unless the node is serving. The director never calls
    /// a broker itself, because it could wait forever for a lock.
    pub(crate) fn spawn<T, F>(&self, task: impl FnOnce(Broker) -> F) -> Option<Task<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let process = self.process.as_ref().filter(|own| !own.is_paused)?;
        let (broker, runtime) = process.control.phase.with(|phase| match phase {
            Phase::Serving(broker, runtime) => Some((broker.clone(), runtime.clone())),
            _ => None,
        })?;
        let (task, (sender, result)) = (task(broker), oneshot::channel());
        runtime.spawn(async move { drop(sender.send(task.await)) });
        let process = process.id;
        Some(Task { process, result })
    }
}

/// Does what the `sluicemq` program does. It never returns, so that the broker is never dropped.
async fn main(number: u64, options: BrokerOptions, control: &Control, disk: &SimulatedDisk) {
    let set_phase = |phase| control.phase.with(|own| *own = phase);
    tokio::time::sleep(rand::random_range(Duration::ZERO..START_TIME_MAX)).await;
    let was_full = disk.is_full();
    let opened = Broker::open(options).await;
    let mut is_stopping = false;
    let ended = match &opened {
        Err(error) => Err(error.to_string()),
        Ok(broker) => {
            history::note(format!("node {number} serves"));
            set_phase(Phase::Serving(broker.clone(), Handle::current()));
            tokio::select! {
                why = broker.failed() => Err(why),
                why = follow_maintenance(broker, control) => Err(why),
                () = accounting::check_periodically(broker) => unreachable!("it never returns"),
                () = control.stop.notified() => {
                    is_stopping = true;
                    set_phase(Phase::Stopping);
                    broker.stop_deliveries();
                    let reason = "shutdown".into();
                    broker.close_connections(Refusal::ClosedByOperator { reason });
                    tokio::time::sleep(CLOSE_TIME).await;
                    broker.shutdown().await.map_err(|error| error.to_string())
                }
            }
        }
    };
    if let Err(why) = ended {
        let text = format!("node {number} failed: {why}");
        // A start needs free space, and a stop does not wait for it.
        let lacks_space = why.contains(&std::io::ErrorKind::StorageFull.to_string());
        match opened.is_err() && (was_full || disk.is_full()) || is_stopping && lacks_space {
            true => history::note(text),
            false => history::violation(Check::FatalStop, text),
        }
    }
    set_phase(Phase::Exited);
    std::future::pending().await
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
