//! One machine: its disk, its clock, and the broker process that may be running on it.

mod amqp_sockets;
mod failure;
mod process;
mod restore;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, BrokerOptions, ClusterMember, ClusterOptions, ClusterSecret, ParallelApply};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use self::process::{Control, Phase};
pub(crate) use self::process::{has_stopped_waiting, is_stopping};
pub(crate) use self::restore::restored_image;
use crate::clients::messages_in;
use crate::environment::disk::{DiskImage, SimulatedDisk};
use crate::environment::network::{HostState, SimulatedNetwork, address_of};
use crate::environment::scheduler::ProcessId;
use crate::history::{self, Event};
use crate::observer::Observer;
use crate::pipeline::REMOTE_NODE;
use crate::plan::{Alarm, Plan};

/// Only repair looks for this on the real file system, where it must find nothing.
pub(crate) const DATA_DIR: &str = "/nonexistent/sluicemq-simulator";
/// The default of `cluster.node_timeout`.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory that every node reports to use.
const RESIDENT_BYTES: u64 = 32 << 20;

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
    pub(crate) snapshot: DiskImage,
    /// Its setting `quorum.groups`.
    pub(crate) groups: u32,
    /// Whether that setting is replaced by one that is too low.
    pub(crate) lacks_groups: bool,
    /// Whether its last process ended with a power failure, which can tear a write.
    pub(crate) has_lost_power: bool,
    /// Whether the operator follows a request for `sluicemq accept-loss`, until the node next serves.
    pub(crate) may_accept_loss: bool,
    /// The number of faults that keep the process from being started.
    pub(crate) outages: u32,
    plan: Arc<Plan>,
    network: SimulatedNetwork,
    clock_offset_ms: i64,
    alarms: Vec<Alarm>,
    process: Option<Process>,
}

impl Node {
    pub(crate) fn new(number: u64, plan: &Arc<Plan>, network: &SimulatedNetwork) -> Self {
        Self {
            number,
            disk: SimulatedDisk::new(DiskImage::new(), plan.sync_time),
            snapshot: DiskImage::new(),
            groups: plan.groups,
            lacks_groups: false,
            has_lost_power: false,
            may_accept_loss: false,
            alarms: Vec::new(),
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
        self.record_damaged_messages();
        let is = |is_phase: fn(&mut Phase) -> bool| {
            let process = self.process.as_ref();
            process.is_some_and(|own| own.control.phase.with(is_phase))
        };
        let accepts_loss =
            self.may_accept_loss && is(|phase| matches!(phase, Phase::AwaitsConsent));
        let is_serving = is(|phase| matches!(phase, Phase::Serving(..)));
        if accepts_loss || is(|phase| matches!(phase, Phase::Exited)) {
            self.kill();
        }
        self.may_accept_loss &= !is_serving;
        if self.process.is_some() || self.outages > 0 {
            return;
        }
        let how = if accepts_loss {
            " after accept-loss"
        } else {
            ""
        };
        history::note(format!("node {} starts{how}", self.number));
        self.has_lost_power = false;
        let control = Arc::<Control>::default();
        control.alarms.send_replace(self.alarms.clone());
        let (options, number) = (self.options(members), self.number);
        let workers = self.plan.settings_of(number).workers;
        let process = process::Process {
            number,
            plan: Arc::clone(&self.plan),
            control: Arc::clone(&control),
            disk: self.disk.clone(),
            network: self.network.interface(number),
            lacks_groups: self.lacks_groups,
            accepts_loss,
        };
        let id = ProcessId::spawn(number, move || {
            let mut builder = match workers {
                0 => Builder::new_current_thread(),
                _ => Builder::new_multi_thread(),
            };
            let runtime = builder.worker_threads(workers.max(1)).enable_time().build();
            let runtime = runtime.expect("a runtime without I/O needs only threads");
            runtime.block_on(process.main(options));
        });
        id.set_wall_offset(self.clock_offset_ms);
        self.network.set_host(number, HostState::Listening);
        self.process = Some(Process {
            id,
            control,
            is_paused: false,
        });
    }

    fn record_damaged_messages(&self) {
        let parts = self.disk.take_endangered();
        let messages = BTreeSet::from_iter(parts.iter().flat_map(|bytes| messages_in(bytes)));
        if !messages.is_empty() {
            history::record(Event::InDamagedFile(self.number, Vec::from_iter(messages)));
        }
    }

    fn options(&self, members: &[u64]) -> BrokerOptions {
        let mut options = BrokerOptions::new(DATA_DIR);
        options.disk = Arc::new(self.disk.clone());
        options.observer = Some(Arc::new(Observer {
            node: self.number,
            plan: Arc::clone(&self.plan),
        }));
        options.groups = if self.lacks_groups { 1 } else { self.groups };
        let settings = self.plan.settings_of(self.number);
        options.commit_threads = settings.commit_threads;
        // Simulated batches are small.
        options.parallel_apply = (settings.commit_threads > 1).then_some(ParallelApply {
            threads: NonZeroUsize::MIN.saturating_add(1),
            messages_min: 2,
        });
        let file_bytes = settings.journal_file_bytes;
        options.storage.journal_file_bytes = file_bytes;
        options.storage.journal_bytes_max = settings.journal_cap_bytes();
        options.storage.journal_bytes_kept = file_bytes;
        options.storage.segment_bytes = file_bytes;
        options.storage.reserve_bytes = 8 * file_bytes;
        options.flow.disk_free_limit_bytes = file_bytes;
        if self.plan.is_scrubbed() {
            options.scrub_interval = Some(std::time::Duration::from_secs(2));
        }
        if let Some(bytes) = self.plan.default_queue_bytes {
            options.defaults.default_dead_letter_queues.max_bytes = bytes;
        }
        options.flow.resident_bytes = || Some(RESIDENT_BYTES);
        // Small enough for parked messages to spill.
        options.flow.bounds.memory_bytes = 4 << 10;
        // Short enough for a client that ignores the signals to outlast it.
        options.flow.bounds.grace_ms = 1_000;
        if self.plan.machines == 1 || self.number == REMOTE_NODE {
            return options;
        }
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
            group_size: self.plan.group_size,
            location: broker_core::metadata::NodeLocation {
                zone: self.plan.zone_of(self.number).map(|zone| zone.to_string()),
                ..Default::default()
            },
            node_timeout: NODE_TIMEOUT,
        });
        options
    }

    /// Records what has left the queues of the process. Reading these counts takes no lock.
    pub(crate) fn record_removals(&self) {
        let process = self.process.as_ref();
        let read = |opened: &mut Option<Broker>| opened.take().map(|own| own.removed_messages());
        if let Some(counts) = process.and_then(|own| own.control.opened.with(read)) {
            history::record(Event::Removed(counts.iter().collect()));
        }
    }

    pub(crate) fn kill(&mut self) {
        self.record_removals();
        if let Some(process) = self.process.take() {
            process.id.kill();
            self.disk.close_files();
            self.network.set_host(self.number, HostState::Idle);
            history::record(Event::Ended(self.number));
        }
    }

    pub(crate) fn lose_power(&mut self) {
        self.kill();
        self.network.set_host(self.number, HostState::Off);
        self.disk.lose_power();
        self.has_lost_power = true;
    }

    /// Kills the process and replaces the contents of the disk.
    pub(crate) fn replace_disk(&mut self, image: DiskImage) {
        self.kill();
        history::record(Event::FilesLost(self.number));
        self.snapshot = image.clone();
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

    /// Raises or clears an alarm, also for the node's later processes.
    pub(crate) fn set_alarm(&mut self, alarm: Alarm, is_raised: bool) {
        // The store limit is like a queue's own limit: hold timeouts run while it blocks.
        history::record(match (alarm, is_raised) {
            (Alarm::StoreLimit, _) => Event::StoreLimit(self.number, is_raised),
            (_, true) => Event::AlarmRaised(self.number),
            (_, false) => Event::AlarmCleared(self.number),
        });
        self.alarms.retain(|own| *own != alarm);
        self.alarms.extend(is_raised.then_some(alarm));
        if let Some(process) = &self.process {
            process.control.alarms.send_replace(self.alarms.clone());
        }
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if let Some(process) = &mut self.process {
            process.is_paused = is_paused;
            process.id.set_paused(is_paused);
            let state = if is_paused {
                HostState::Paused
            } else {
                HostState::Listening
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
