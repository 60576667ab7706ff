//! A discrete-event model of worker processes that consume from a real [`QueueMachine`].

use std::collections::{BTreeMap, VecDeque};

use crate::dead_letter::DeathReason;
use crate::queue::*;
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};

pub(super) const START: Timestamp = Timestamp(1_000_000);

/// What a worker does with a job that it cannot finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Nack,
    Reject,
    /// The process dies.
    Kill,
    /// The process closes its channel properly, as amqplib and Celery do.
    Close,
    /// Like pika: it rejects its prefetch, cancels, rejects what arrives meanwhile, and closes.
    RejectRestAndClose,
    /// Like aio-pika: it rejects the job, cancels, and nacks the rest.
    RejectAndNackRest,
    Hang,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Worker {
    pub(super) prefetch: u16,
    /// Each has a channel of its own, and they all end with the process.
    pub(super) consumers: usize,
    /// How many jobs each consumer runs at once.
    pub(super) threads: usize,
    pub(super) job_ms: u64,
    pub(super) fault: Fault,
    /// How long a job runs before it fails.
    pub(super) fault_ms: u64,
    /// How many jobs it collects, for at most `BATCH_MS`, before it runs them as one.
    pub(super) batch: usize,
    pub(super) restart_ms: u64,
}

const BATCH_MS: u64 = 2_000;

pub(super) const SERIAL: Worker = Worker {
    prefetch: 50,
    consumers: 1,
    threads: 1,
    job_ms: 10,
    fault: Fault::Nack,
    fault_ms: 2,
    batch: 1,
    restart_ms: 300,
};

struct Task {
    jobs: Vec<EntryId>,
    ends_at: Timestamp,
    fails: bool,
}

struct Channel {
    id: u64,
    waiting: VecDeque<(EntryId, Timestamp)>,
    running: Vec<Task>,
}

struct Process {
    worker: Worker,
    channels: Vec<Channel>,
    starts_at: Option<Timestamp>,
}

pub(super) struct Run {
    pub(super) queue: QueueMachine<u64>,
    pub(super) now: Timestamp,
    /// Whether a job with this id fails.
    pub(super) is_bad: Box<dyn Fn(u64) -> bool>,
    pub(super) is_outage: bool,
    pub(super) acked: Vec<u64>,
    pub(super) dead: Vec<u64>,
    /// How often a job or a batch has failed, and how often each job has been delivered.
    pub(super) faults: u64,
    pub(super) deliveries: BTreeMap<u64, u32>,
    /// The time for which a consumer has had no job while some were ready.
    pub(super) idle_ms: u64,
    processes: Vec<Process>,
    out: Effects<u64>,
    last_id: u64,
    last_channel: u64,
    seed: u64,
}

/// Runs `check` for each case with a seed of its own, and reports all that fail.
/// `SLUICEMQ_TEST_SEED` selects other seeds.
#[expect(
    clippy::disallowed_methods,
    reason = "only the test reads the environment"
)]
pub(super) fn for_each<T: std::fmt::Debug>(
    cases: impl IntoIterator<Item = T>,
    check: impl Fn(&T, u64),
) {
    let first = std::env::var("SLUICEMQ_TEST_SEED").map_or(0, |it| it.parse().expect("a number"));
    let mut failed = Vec::new();
    for (case, seed) in cases.into_iter().zip(first..) {
        let run = std::panic::AssertUnwindSafe(|| check(&case, seed));
        if let Err(panic) = std::panic::catch_unwind(run) {
            let cause = panic.downcast_ref::<String>();
            failed.push(format!("seed {seed}: {cause:?} in {case:?}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Returns the settings of a quorum queue without arguments, or with a limit.
pub(super) fn settings(limit: Option<u32>) -> QueueSettings {
    let defaults = QueueSettings::of_kind(QueueKind::Quorum, &Default::default());
    QueueSettings {
        delivery_limit: limit.or(defaults.delivery_limit),
        ignores_nacks: limit.is_none(),
        consumer_timeout_ms: Some(600_000),
        dead_letter_exchange: Some(crate::ExchangeName::new("failed")),
        default_dead_letter_queue: false,
        ..defaults
    }
}

impl Run {
    /// The seed varies the jobs' times, and how a closing worker's frames arrive.
    pub(super) fn new(settings: &QueueSettings, workers: &[Worker], seed: u64) -> Self {
        let process = |worker: &Worker| Process {
            worker: *worker,
            channels: Vec::new(),
            starts_at: Some(START),
        };
        Self {
            queue: QueueMachine::new(QueueKind::Quorum, settings, START),
            now: START,
            is_bad: Box::new(|_| false),
            is_outage: false,
            acked: Vec::new(),
            dead: Vec::new(),
            faults: 0,
            deliveries: BTreeMap::new(),
            idle_ms: 0,
            processes: workers.iter().map(process).collect(),
            out: Vec::new(),
            last_id: 0,
            last_channel: 0,
            seed,
        }
    }

    fn job_of(&self, id: EntryId) -> u64 {
        id.0 - (self.seed << 20)
    }

    /// Adds jobs, which are numbered from 1.
    pub(super) fn publish(&mut self, jobs: u64) {
        for _ in 0..jobs {
            self.last_id += 1;
            let entry = Entry::new(EntryId((self.seed << 20) + self.last_id), self.last_id, 1);
            self.queue.enqueue(self.now, entry, &mut self.out);
        }
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        self.now.since(START).0
    }

    pub(super) fn run_for(&mut self, ms: u64) {
        self.run_until(ms, |_| false);
    }

    /// Runs until the queue is empty, which must take at most this long.
    #[track_caller]
    pub(super) fn finish(&mut self, ms: u64, case: &str) {
        let is_done = self.run_until(ms, |run| run.queue.counts().messages() == 0);
        let (counts, report) = (self.queue.counts(), self.queue.failure_report(self.now));
        assert!(is_done, "{case} stalls: {counts:?}, {report:?}");
    }

    /// Returns whether the condition has come true within this time.
    pub(super) fn run_until(&mut self, ms: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + Millis(ms);
        let mut steps_at_once = 0;
        loop {
            self.step();
            if is_done(self) || self.now >= end {
                return is_done(self);
            }
            let next = self.next_event().clamp(self.now, end);
            steps_at_once = if next == self.now {
                steps_at_once + 1
            } else {
                0
            };
            assert!(
                steps_at_once < 100,
                "the queue's deadline stays in the past"
            );
            let mut channels = self.processes.iter().flat_map(|it| &it.channels);
            if channels.any(|it| it.waiting.is_empty() && it.running.is_empty())
                && self.queue.counts().ready > 0
            {
                self.idle_ms += next.since(self.now).0;
            }
            self.now = next;
        }
    }

    fn next_event(&self) -> Timestamp {
        let of_process = |process: &Process| {
            let of_channel = |channel: &Channel| {
                let has_room = channel.running.len() < process.worker.threads;
                let oldest = channel.waiting.front().filter(|_| has_room);
                let ends = channel.running.iter().map(|task| task.ends_at);
                ends.chain(oldest.map(|(_, since)| *since + Millis(BATCH_MS)))
                    .min()
            };
            let events = process.channels.iter().filter_map(of_channel);
            events.chain(process.starts_at).min()
        };
        let events = self.processes.iter().filter_map(of_process);
        let next = events.chain(self.queue.next_deadline()).min();
        next.unwrap_or(Timestamp(u64::MAX))
    }

    fn step(&mut self) {
        if self.queue.next_deadline().is_some_and(|at| at <= self.now) {
            self.queue.on_deadline(self.now, &mut self.out);
        }
        self.dispatch();
        for at in 0..self.processes.len() {
            self.start_if_due(at);
            self.end_tasks(at);
        }
        for at in 0..self.processes.len() {
            self.start_tasks(at);
        }
    }

    fn start_if_due(&mut self, at: usize) {
        let process = &mut self.processes[at];
        if process.starts_at.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        let connection = self.last_channel + 1;
        for _ in 0..process.worker.consumers {
            self.last_channel += 1;
            let id = self.last_channel;
            let mut consumer = Consumer::new(ConsumerId(id), ChannelId(id), "tag".into());
            consumer.prefetch = process.worker.prefetch;
            let added = self.queue.add_consumer(self.now, consumer, &mut self.out);
            added.expect("room for a consumer");
            self.queue.set_connection(ConsumerId(id), connection);
            process.channels.push(Channel {
                id,
                waiting: VecDeque::new(),
                running: Vec::new(),
            });
        }
        self.dispatch();
    }

    fn start_tasks(&mut self, at: usize) {
        let (now, first_id) = (self.now, self.seed << 20);
        let Process {
            worker, channels, ..
        } = &mut self.processes[at];
        for channel in channels {
            while channel.running.len() < worker.threads
                && let Some((first, since)) = channel.waiting.front().copied()
                && (channel.waiting.len() >= worker.batch || since + Millis(BATCH_MS) <= now)
            {
                let taken = channel.waiting.len().min(worker.batch);
                let jobs = Vec::from_iter(channel.waiting.drain(..taken).map(|(id, _)| id));
                let fails = self.is_outage || jobs.iter().any(|id| (self.is_bad)(id.0 - first_id));
                let jitter = crate::queue::rules::splitmix64(first.0) % (worker.job_ms / 4 + 1);
                let ends_at = match (fails, worker.fault) {
                    (false, _) => now + Millis(worker.job_ms + jitter),
                    (true, Fault::Hang) => Timestamp(u64::MAX),
                    (true, _) => now + Millis(worker.fault_ms),
                };
                self.faults += u64::from(fails);
                channel.running.push(Task {
                    jobs,
                    ends_at,
                    fails,
                });
            }
        }
    }

    fn end_tasks(&mut self, at: usize) {
        let (now, fault) = (self.now, self.processes[at].worker.fault);
        while let Some((channel, task)) = self.processes[at].channels.iter_mut().find_map(|it| {
            let due = it.running.iter().position(|task| task.ends_at <= now)?;
            Some((it.id, it.running.remove(due)))
        }) {
            match fault {
                _ if !task.fails => {
                    self.settle(channel, &task.jobs, Settlement::Ack);
                    let jobs = Vec::from_iter(task.jobs.iter().map(|id| self.job_of(*id)));
                    self.acked.extend(jobs);
                }
                Fault::Nack => self.requeue(channel, &task.jobs, ReturnCause::Nack),
                Fault::Reject => self.requeue(channel, &task.jobs, ReturnCause::Reject),
                Fault::RejectAndNackRest => {
                    self.requeue(channel, &task.jobs, ReturnCause::Reject);
                    self.stop(at, fault);
                }
                _ => self.stop(at, fault),
            }
        }
    }

    /// Ends every process in this way. Each starts again.
    pub(super) fn stop_all(&mut self, how: Fault) {
        (0..self.processes.len()).for_each(|at| self.stop(at, how));
    }

    fn stop(&mut self, at: usize, how: Fault) {
        for nth in 0..self.processes[at].channels.len() {
            let id = self.processes[at].channels[nth].id;
            let rest = match how {
                Fault::RejectRestAndClose => ReturnCause::Reject,
                Fault::RejectAndNackRest => ReturnCause::Nack,
                _ => continue,
            };
            if how == Fault::RejectRestAndClose {
                self.return_prefetched((at, nth), rest);
            }
            (self.queue).remove_consumer(self.now, ConsumerId(id), &mut self.out);
            self.return_prefetched((at, nth), rest);
        }
        let cause = match how {
            Fault::Kill => ReturnCause::ConnectionLost,
            Fault::Hang => ReturnCause::Broker,
            _ => ReturnCause::ChannelClosed,
        };
        let process = &mut self.processes[at];
        process.starts_at = Some(self.now + Millis(process.worker.restart_ms));
        let channels = std::mem::take(&mut process.channels);
        for channel in &channels {
            self.queue.stop_deliveries(ChannelId(channel.id));
        }
        for channel in &channels {
            (self.queue).detach(self.now, ChannelId(channel.id), cause.into(), &mut self.out);
        }
        self.dispatch();
    }

    /// The broker may read these frames one by one or all at once.
    fn return_prefetched(&mut self, (at, nth): (usize, usize), cause: ReturnCause) {
        let channel = &mut self.processes[at].channels[nth];
        let (id, jobs) = (
            channel.id,
            Vec::from_iter(channel.waiting.drain(..).map(|it| it.0)),
        );
        for part in jobs.chunks([1, 7, usize::MAX][self.seed as usize % 3]) {
            self.requeue(id, part, cause);
        }
    }

    fn requeue(&mut self, channel: u64, jobs: &[EntryId], cause: ReturnCause) {
        self.settle(channel, jobs, Settlement::requeue(cause));
    }

    fn settle(&mut self, channel: u64, jobs: &[EntryId], how: Settlement) {
        (self.queue).settle(self.now, ChannelId(channel), jobs, how, &mut self.out);
        self.dispatch();
    }

    /// Replaces the queue by what a new leader knows of it. The workers connect again.
    pub(super) fn fail_over(&mut self, settings: &QueueSettings) {
        self.stop_all(Fault::Hang);
        let mut next = QueueMachine::new(QueueKind::Quorum, settings, self.now);
        for message in self.queue.live_from(EntryId(0)) {
            assert!(next.restore(Entry::new(message.id, *message.content, 1)));
            let (counted, acquired) = (message.delivery_count, message.acquired_count);
            if acquired > 0 {
                next.restore_returned(message.id, counted, acquired, None);
            }
        }
        self.queue = next;
    }

    fn dispatch(&mut self) {
        let mut budget = DispatchBudget {
            messages: u32::MAX,
            bytes: u64::MAX,
        };
        self.queue.dispatch(self.now, &mut budget, &mut self.out);
        let mut timed_out = Vec::new();
        for effect in std::mem::take(&mut self.out) {
            match effect {
                Effect::Deliver(delivery) => {
                    *self.deliveries.entry(delivery.content).or_default() += 1;
                    let mut channels = self.processes.iter_mut().flat_map(|it| &mut it.channels);
                    let channel = channels.find(|it| it.id == delivery.channel.0);
                    let channel = channel.expect("only an open channel gets deliveries");
                    channel.waiting.push_back((delivery.entry, self.now));
                }
                Effect::DeadLetter {
                    content, reason, ..
                } => {
                    assert_eq!(reason, DeathReason::DeliveryLimit);
                    self.dead.push(content);
                }
                Effect::TimedOut(timeout) => timed_out.push(timeout.channel.0),
                _ => {}
            }
        }
        for id in timed_out {
            let has_channel = |process: &Process| process.channels.iter().any(|it| it.id == id);
            if let Some(at) = self.processes.iter().position(has_channel) {
                self.stop(at, Fault::Hang);
            }
        }
    }
}
