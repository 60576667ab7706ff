//! Drives a run through its phases. It feeds the time and the counters to the state machine, sends
//! the resulting directives to the connections, and takes a sample every second.

mod state_machine;

use std::path::PathBuf;
use std::time::Duration;

use amqp_client::ClientError;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::clock::{NS_PER_SECOND, now_ns, seconds_between};
use crate::control::{Directive, Directives};
use crate::driver::ConnectionOutcome;
use crate::interrupt::Interrupt;
use crate::process::{self, ProcessSample};
use crate::progress::Progress;
use crate::stats::{Counts, rate};
use crate::workers::WorkerPool;

use state_machine::PhaseMachine;
pub(crate) use state_machine::{DrainOutcome, Schedule};

/// How often the state machine is stepped, with few and with many connections.
const STEP_PERIOD: Duration = Duration::from_millis(5);
const STEP_PERIOD_MANY_CONNECTIONS: Duration = Duration::from_millis(25);
const MANY_CONNECTIONS: usize = 200;
/// The most per-second samples that the report keeps.
const SECONDS_MAX: usize = 100_000;

/// The broker's processes and data directory, if they are to be measured.
#[derive(Clone, Debug, Default)]
pub(crate) struct MonitoredBroker {
    pub(crate) pids: Vec<u32>,
    pub(crate) data_dir: Option<PathBuf>,
}

/// The measurements of one second of a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct SecondSample {
    /// Seconds since publishing began.
    pub(crate) at_seconds: f64,
    pub(crate) publish_rate: f64,
    pub(crate) confirm_rate: f64,
    pub(crate) consume_rate: f64,
    /// Churn rounds per second.
    pub(crate) churn_rate: f64,
    /// As a percentage of one core; only with `--pid`.
    pub(crate) broker_cpu_percent: Option<f64>,
    pub(crate) broker_rss_bytes: Option<u64>,
    /// Messages published so far.
    pub(crate) published: u64,
    /// Messages in the queues, including unacknowledged ones.
    pub(crate) live_messages: u64,
    /// The size of the data directory; only with `--data-dir`.
    pub(crate) disk_bytes: Option<u64>,
}

/// The raw results of a run.
pub(crate) struct RunRecord {
    pub(crate) publish_began_ns: u64,
    pub(crate) consume_began_ns: u64,
    pub(crate) ended_ns: u64,
    pub(crate) seconds: Vec<SecondSample>,
    pub(crate) drain: DrainOutcome,
    pub(crate) stalled: bool,
    pub(crate) outcomes: Vec<ConnectionOutcome>,
    /// The first error of any connection.
    pub(crate) error: Option<ClientError>,
    pub(crate) broker: Option<(ProcessSample, ProcessSample)>,
    /// The largest RSS among the per-second samples.
    pub(crate) broker_rss_peak_bytes: u64,
    pub(crate) tool: Option<(ProcessSample, ProcessSample)>,
}

struct RunController<'a> {
    workers: WorkerPool,
    directives: watch::Sender<Directives>,
    state_machine: PhaseMachine,
    monitored: &'a MonitoredBroker,
    progress: &'a mut Progress,
    record: RunRecord,
    last_second: (u64, Counts, Option<ProcessSample>),
    /// How many queues receive each message.
    copies: u64,
}

/// Steps the run until all workers have finished.
pub(crate) async fn run(
    workers: WorkerPool,
    directives: watch::Sender<Directives>,
    schedule: Schedule,
    watched: &MonitoredBroker,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> RunRecord {
    let start_ns = now_ns();
    let broker = sample(watched);
    let tool = process::sample_self().ok();
    let copies = schedule.copies;
    let mut controller = RunController {
        copies,
        workers,
        directives,
        state_machine: PhaseMachine::new(schedule, start_ns),
        monitored: watched,
        progress,
        record: RunRecord {
            publish_began_ns: start_ns,
            consume_began_ns: start_ns,
            ended_ns: start_ns,
            seconds: Vec::new(),
            drain: DrainOutcome::Interrupted,
            stalled: false,
            outcomes: Vec::new(),
            error: None,
            broker: broker.zip(broker),
            broker_rss_peak_bytes: broker.map_or(0, |broker| broker.rss_bytes),
            tool: tool.zip(tool),
        },
        last_second: (start_ns, Counts::default(), broker),
    };
    controller.run_to_end(interrupt).await;
    controller.record
}

impl RunController<'_> {
    async fn run_to_end(&mut self, interrupt: &mut Interrupt) {
        let period = if self.workers.size() > MANY_CONNECTIONS {
            STEP_PERIOD_MANY_CONNECTIONS
        } else {
            STEP_PERIOD
        };
        let mut tick = tokio::time::interval(period);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sampled_end = false;
        loop {
            tokio::select! {
                biased;
                ended = self.workers.tasks.join_next() => match ended {
                    None => break,
                    Some(Ok(outcome)) => self.record_outcome(outcome),
                    Some(Err(_aborted)) => {}
                },
                () = interrupt.wait() => self.state_machine.interrupt(now_ns()),
                _ = tick.tick() => {}
            }
            self.step();
            if self.state_machine.is_finishing() && !sampled_end {
                sampled_end = true;
                self.sample_end();
            }
        }
        if !sampled_end {
            self.sample_end();
        }
        self.record.drain = self
            .state_machine
            .drain()
            .unwrap_or(DrainOutcome::Interrupted);
        self.record.stalled = self.state_machine.stalled();
        self.progress.end();
    }

    fn record_outcome(&mut self, mut outcome: ConnectionOutcome) {
        if let Some(error) = outcome.error.take() {
            // Abort the run: the other connections would wait forever for this one.
            self.record.error.get_or_insert(error);
            self.directives
                .send_modify(|directives| directives.abandon = true);
        }
        self.record.outcomes.push(outcome);
    }

    fn step(&mut self) {
        let now_ns = now_ns();
        let counts = self.workers.counts();
        let before = *self.directives.borrow();
        let mut directives = self.state_machine.step(now_ns, &counts);
        directives.abandon |= self.record.error.is_some();
        if directives != before {
            if before.publish == Directive::Wait {
                self.record.publish_began_ns = now_ns;
                self.last_second = (now_ns, counts, sample(self.monitored));
            }
            if before.consume == Directive::Wait {
                self.record.consume_began_ns = now_ns;
            }
            self.directives.send_replace(directives);
        }
        if now_ns.saturating_sub(self.last_second.0) >= NS_PER_SECOND {
            self.sample_second(now_ns, counts);
        }
    }

    fn sample_second(&mut self, now_ns: u64, counts: Counts) {
        let (before_ns, before, broker_before) = self.last_second;
        let broker = self.sample_broker();
        let per_second =
            |now: u64, before: u64| rate(now.saturating_sub(before), before_ns, now_ns);
        let cpu_percent = broker.zip(broker_before).map(|(now, before)| {
            let seconds = seconds_between(before_ns, now_ns);
            ((now.cpu_seconds - before.cpu_seconds) / seconds * 100.0).round()
        });
        let second = SecondSample {
            at_seconds: (seconds_between(self.record.publish_began_ns, now_ns) * 10.0).round()
                / 10.0,
            publish_rate: per_second(counts.published, before.published),
            confirm_rate: per_second(counts.confirmed, before.confirmed),
            consume_rate: per_second(counts.consumed, before.consumed),
            churn_rate: per_second(counts.churned, before.churned),
            broker_cpu_percent: cpu_percent,
            broker_rss_bytes: broker.map(|broker| broker.rss_bytes),
            published: counts.published,
            live_messages: self.live_messages(&counts),
            disk_bytes: (self.monitored.data_dir.as_ref())
                .and_then(|dir| process::directory_bytes(dir).ok()),
        };
        self.progress.print_sample(&second, &counts);
        if self.record.seconds.len() < SECONDS_MAX {
            self.record.seconds.push(second);
        }
        self.last_second = (now_ns, counts, broker);
    }

    fn live_messages(&self, counts: &Counts) -> u64 {
        let refused = counts.nacked + counts.returned;
        let routed = counts.published.saturating_sub(refused) * self.copies;
        routed.saturating_sub(counts.acknowledged)
    }

    fn sample_broker(&mut self) -> Option<ProcessSample> {
        let broker = sample(self.monitored);
        let rss_bytes = broker.map_or(0, |broker| broker.rss_bytes);
        let peak_bytes = &mut self.record.broker_rss_peak_bytes;
        *peak_bytes = rss_bytes.max(*peak_bytes);
        broker
    }

    fn sample_end(&mut self) {
        self.record.ended_ns = now_ns();
        let broker = self.sample_broker();
        if let (Some((_, end)), Some(now)) = (&mut self.record.broker, broker) {
            *end = now;
        }
        if let (Some((_, end)), Ok(now)) = (&mut self.record.tool, process::sample_self()) {
            *end = now;
        }
    }
}

/// Samples the broker's processes, if `--pid` was given and they all exist.
fn sample(watched: &MonitoredBroker) -> Option<ProcessSample> {
    process::sample_all(&watched.pids)
}
