//! The `soak` command: a long, randomized test of delivery guarantees.
//!
//! Producers and consumers (*actors*) connect and disconnect at random, sometimes by dropping the
//! socket, and consumers requeue messages. The *oracle* tracks the state of every message. The
//! broker may be restarted or killed during the test: the actors reconnect, and every confirmed
//! message must still arrive.

mod actor;
mod oracle;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use amqp_client::{ClientError, ServerIdentity};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::arguments::property_block;
use crate::body::{Filler, RunId};
use crate::clock::{NS_PER_SECOND, now_ns, seconds_between, seconds_to_ns};
use crate::host::Machine;
use crate::interrupt::Interrupt;
use crate::options::SoakOptions;
use crate::phases::SecondSample;
use crate::process;
use crate::progress::Progress;
use crate::random::Random;
use crate::stats::{Counts, rate};
use crate::topology::{ControlConnection, QueueDeclaration};
use actor::{BODY_BYTES_MAX, SoakContext, SoakTotals};
use oracle::{Oracle, SoakFindings};

const TICK: Duration = Duration::from_millis(100);
/// How often the cleanup retries, in case the broker is temporarily down.
const CLEAN_UP_TRIES: u32 = 50;

/// The results of a soak test.
#[derive(Debug, Serialize)]
pub(crate) struct SoakReport {
    pub(crate) seed: u64,
    pub(crate) seconds: f64,
    #[serde(flatten)]
    pub(crate) judgement: SoakFindings,
    /// Messages that one consumer received out of order, not counting redeliveries.
    pub(crate) reordered: u64,
    pub(crate) corrupted: u64,
    pub(crate) published: u64,
    pub(crate) confirmed: u64,
    pub(crate) refused: u64,
    /// Publishes that were neither confirmed nor nacked when their connection ended.
    pub(crate) unanswered: u64,
    pub(crate) consumed: u64,
    pub(crate) distinct: u64,
    pub(crate) redelivered: u64,
    pub(crate) requeued: u64,
    /// The number of producer and consumer sessions that have ended.
    pub(crate) lives: u64,
    pub(crate) dropped_by_us: u64,
    /// Connections that the broker refused, closed or lost.
    pub(crate) outages: u64,
    pub(crate) complaints: Vec<String>,
    pub(crate) broker: ServerIdentity,
    pub(crate) rss_bytes: Option<u64>,
    pub(crate) disk_bytes: Option<u64>,
    pub(crate) machine: Machine,
}

impl SoakReport {
    pub(crate) fn is_clean(&self) -> bool {
        self.judgement.is_clean() && self.reordered + self.corrupted == 0
    }

    /// Formats the report as text.
    pub(crate) fn text(&self) -> String {
        let judgement = &self.judgement;
        let mut text = format!(
            "soak of {:.0} s on {} {}, seed {}\n\
             published {}   confirmed {}   nacked {}   unanswered {}\n\
             consumed {}   distinct {}   redelivered {}   requeued {}\n\
             client sessions {}   deliberate disconnects {}   outages {}\n\
             lost {}   redelivered after ack {}   missing redelivered flag {}   \
             never published {}   reordered {}   corrupted {}\n",
            self.seconds,
            self.broker.product,
            self.broker.version,
            self.seed,
            self.published,
            self.confirmed,
            self.refused,
            self.unanswered,
            self.consumed,
            self.distinct,
            self.redelivered,
            self.requeued,
            self.lives,
            self.dropped_by_us,
            self.outages,
            judgement.lost,
            judgement.settled_again,
            judgement.unmarked_again,
            judgement.invented,
            self.reordered,
            self.corrupted,
        );
        for line in judgement.examples.iter().chain(&self.complaints) {
            text += &format!("  {line}\n");
        }
        text
    }
}

/// Runs a soak test.
///
/// # Errors
/// The broker is unreachable at the start, or refuses to declare the queues.
pub(crate) async fn soak(
    options: &SoakOptions,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) -> Result<SoakReport, ClientError> {
    let machine = Machine::detect();
    let mut random = Random::from_time();
    let seed = options.seed.unwrap_or_else(|| random.next_u64() >> 16);
    // The run id must be unique even if the seed repeats an earlier test.
    let run_id = RunId::random(&mut random);
    let client = options.broker.client();
    let mut control = ControlConnection::open(&options.uris[0], &client).await?;
    let identity = control.server().clone();
    let name = |number: u32| {
        format!(
            "sluicemq-perf-soak-{:08x}-{number}",
            queue_name_suffix(seed, run_id)
        )
    };
    let queues: Vec<String> = (1..=options.queues).map(name).collect();
    for queue in &queues {
        control.ensure_queue(queue, &declaration(options)).await?;
    }
    control.close().await;
    let context = Arc::new(SoakContext {
        endpoints: options.uris.clone(),
        client,
        queues,
        run_id,
        filler: Filler::new(BODY_BYTES_MAX, None),
        properties: property_block(true, &[], None).unwrap_or_default(),
        rate: options.rate.max(0.001),
        oracle: Arc::new(Oracle::new(options.producers as usize)),
        totals: Mutex::default(),
    });
    let began_ns = now_ns();
    run_actors(options, &context, seed, interrupt, progress).await;
    final_drain(options, &context, interrupt, progress).await;
    let report = report(options, &context, seed, began_ns, identity, machine);
    if !options.keep {
        clean_up(&context, progress).await;
    }
    Ok(report)
}

fn queue_name_suffix(seed: u64, run_id: RunId) -> u32 {
    let identity = crate::body::MessageId {
        run_id,
        producer: 0,
        sequence: 0,
    };
    Random::seeded(seed ^ identity.to_word() ^ now_ns()).next_u64() as u32
}

// The delivery limit is off, because the test deliberately requeues messages many times.
fn declaration(options: &SoakOptions) -> QueueDeclaration {
    let mut arguments = amqp::Table::new();
    arguments.insert("x-queue-type", options.queue_type.as_str());
    if options.queue_type == "quorum" {
        arguments.insert("x-delivery-limit", -1_i64);
    }
    QueueDeclaration {
        durable: true,
        arguments,
    }
}

async fn run_actors(
    options: &SoakOptions,
    context: &Arc<SoakContext>,
    seed: u64,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) {
    let mut choices = Random::seeded(seed);
    let (over, listener) = watch::channel(false);
    let mut actors = JoinSet::new();
    for producer in 0..options.producers as u16 {
        let random = Random::seeded(choices.next_u64());
        actors.spawn(actor::produce(
            Arc::clone(context),
            producer,
            random,
            listener.clone(),
        ));
    }
    for number in 0..options.consumers as usize {
        let random = Random::seeded(choices.next_u64());
        actors.spawn(actor::consume(
            Arc::clone(context),
            number,
            random,
            listener.clone(),
        ));
    }
    let end_ns = now_ns().saturating_add(seconds_to_ns(options.time));
    let mut watcher = ProgressReporter::new(options, progress);
    while now_ns() < end_ns && !interrupt.was_received() {
        tokio::select! {
            () = interrupt.wait() => {}
            () = tokio::time::sleep(TICK) => watcher.tick(context),
        }
    }
    over.send_replace(true);
    while actors.join_next().await.is_some() {}
}

/// Consumes until every confirmed message has arrived or the idle timeout expires.
async fn final_drain(
    options: &SoakOptions,
    context: &Arc<SoakContext>,
    interrupt: &mut Interrupt,
    progress: &mut Progress,
) {
    let (over, listener) = watch::channel(false);
    let mut drains = JoinSet::new();
    for queue in 0..options.queues {
        drains.spawn(actor::drain(Arc::clone(context), queue, listener.clone()));
    }
    let idle_ns_max = seconds_to_ns(options.idle);
    let mut missing = context.oracle.missing();
    progress.print_message(&format!(
        "draining; confirmed messages remaining: {missing}"
    ));
    let mut moved_ns = now_ns();
    while missing > 0 && now_ns().saturating_sub(moved_ns) < idle_ns_max {
        tokio::select! {
            () = interrupt.wait() => break,
            () = tokio::time::sleep(TICK) => {}
        }
        let now_missing = context.oracle.missing();
        if now_missing != missing {
            (missing, moved_ns) = (now_missing, now_ns());
        }
    }
    // Wait a little longer to catch late duplicates.
    tokio::time::sleep(TICK * 3).await;
    over.send_replace(true);
    while drains.join_next().await.is_some() {}
}

fn report(
    options: &SoakOptions,
    context: &SoakContext,
    seed: u64,
    began_ns: u64,
    broker: ServerIdentity,
    machine: Machine,
) -> SoakReport {
    let SoakTotals {
        counts,
        reordered,
        unanswered,
        sessions: lives,
        dropped_by_us,
        outages,
        error_messages: complaints,
    } = context.totals();
    let sample = process::sample_all(&options.broker.pids);
    let dir = options.broker.data_dir.as_ref();
    SoakReport {
        seed,
        seconds: crate::report::round(seconds_between(began_ns, now_ns()), 1),
        judgement: context.oracle.findings(),
        reordered,
        corrupted: counts.corrupted,
        published: counts.published,
        confirmed: counts.confirmed,
        refused: counts.nacked,
        unanswered,
        consumed: counts.consumed,
        distinct: counts.distinct,
        redelivered: counts.redelivered,
        requeued: counts.requeued,
        lives,
        dropped_by_us,
        outages,
        complaints,
        broker,
        rss_bytes: sample.map(|sample| sample.rss_bytes),
        disk_bytes: dir.and_then(|dir| process::directory_bytes(dir).ok()),
        machine,
    }
}

async fn clean_up(context: &SoakContext, progress: &mut Progress) {
    let mut last = None;
    for _ in 0..CLEAN_UP_TRIES {
        match delete_queues(context).await {
            Ok(()) => return,
            Err(error) => last = Some(error),
        }
        tokio::time::sleep(TICK * 2).await;
    }
    if let Some(error) = last {
        progress.print_message(&format!("failed to clean up: {error}"));
    }
}

async fn delete_queues(context: &SoakContext) -> Result<(), ClientError> {
    let mut control = ControlConnection::open(&context.endpoints[0], &context.client).await?;
    for queue in &context.queues {
        control.delete_queue(queue).await?;
    }
    control.close().await;
    Ok(())
}

/// Prints the totals of the sessions that have ended, once per second.
struct ProgressReporter<'a> {
    progress: &'a mut Progress,
    pids: Vec<u32>,
    began_ns: u64,
    last_ns: u64,
    last: Counts,
}

impl<'a> ProgressReporter<'a> {
    fn new(options: &SoakOptions, progress: &'a mut Progress) -> Self {
        let now_ns = now_ns();
        Self {
            progress,
            pids: options.broker.pids.clone(),
            began_ns: now_ns,
            last_ns: now_ns,
            last: Counts::default(),
        }
    }

    fn tick(&mut self, context: &SoakContext) {
        let now_ns = now_ns();
        if now_ns.saturating_sub(self.last_ns) < NS_PER_SECOND {
            return;
        }
        let counts = context.totals().counts;
        let per_second = |now: u64, before: u64| rate(now - before, self.last_ns, now_ns);
        let sample = process::sample_all(&self.pids);
        let second = SecondSample {
            at_seconds: seconds_between(self.began_ns, now_ns),
            publish_rate: per_second(counts.published, self.last.published),
            confirm_rate: per_second(counts.confirmed, self.last.confirmed),
            consume_rate: per_second(counts.consumed, self.last.consumed),
            churn_rate: 0.0,
            broker_cpu_percent: None,
            broker_rss_bytes: sample.map(|sample| sample.rss_bytes),
            published: counts.published,
            live_messages: counts.published.saturating_sub(counts.acknowledged),
            disk_bytes: None,
        };
        self.progress.print_sample(&second, &counts);
        (self.last_ns, self.last) = (now_ns, counts);
    }
}
