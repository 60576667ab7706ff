//! The producers and consumers of a soak test. Each runs a series of *sessions*. A session is one
//! connection with a random duration and random settings, which ends with a clean close or by
//! dropping the socket.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use amqp_client::{ClientError, ClientOptions, Connection, Endpoint};
use tokio::sync::watch;

use super::oracle::{MESSAGES_PER_PRODUCER_MAX, Oracle};
use crate::body::{Filler, RunId, SizeGenerator};
use crate::clock::now_ns;
use crate::confirms::ConfirmWindow;
use crate::control::{Directive, Directives};
use crate::driver::{ConnectionOutcome, Driver};
use crate::random::Random;
use crate::roles::Role;
use crate::roles::consumer::{ConsumeMode, Consumer, ConsumerPlan};
use crate::roles::publisher::{ConfirmMode, Publisher, PublisherPlan};
use crate::stats::{ConnectionStats, Counts, LiveCounts};
use crate::verify::DeliveryObserver;
use crate::workers::{select_confirms, set_prefetch};

const CHANNEL: u16 = 1;
pub(super) const BODY_BYTES_MAX: usize = 20_000;
const SESSION_MS: (u64, u64) = (100, 3_000);
/// How long a clean close may take before the socket is dropped.
const CLOSE_SECONDS_MAX: u64 = 20;
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// The percentage of sessions that end by dropping the socket.
const DROPPED_PERCENT: u64 = 40;
/// The most distinct error messages that are kept.
const ERROR_MESSAGES_MAX: usize = 16;

/// The state that all actors share.
pub(super) struct SoakContext {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) client: ClientOptions,
    pub(super) queues: Vec<String>,
    pub(super) run_id: RunId,
    pub(super) filler: Filler,
    pub(super) properties: Vec<u8>,
    pub(super) rate: f64,
    pub(super) oracle: Arc<Oracle>,
    pub(super) totals: Mutex<SoakTotals>,
}

/// The totals of the soak test so far.
#[derive(Clone, Debug, Default)]
pub(super) struct SoakTotals {
    pub(super) counts: Counts,
    pub(super) reordered: u64,
    pub(super) unanswered: u64,
    pub(super) sessions: u64,
    pub(super) dropped_by_us: u64,
    /// Connections that the broker refused, closed or lost.
    pub(super) outages: u64,
    pub(super) error_messages: Vec<String>,
}

impl SoakContext {
    pub(super) fn totals(&self) -> SoakTotals {
        let totals = self.totals.lock().unwrap_or_else(PoisonError::into_inner);
        totals.clone()
    }

    fn update_totals(&self, write: impl FnOnce(&mut SoakTotals)) {
        write(&mut self.totals.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn record_outage(&self, error: &ClientError) {
        let message = error.to_string();
        self.update_totals(|totals| {
            totals.outages += 1;
            if totals.error_messages.len() < ERROR_MESSAGES_MAX
                && !totals.error_messages.contains(&message)
            {
                totals.error_messages.push(message);
            }
        });
    }
}

/// The duration, ending and write batch size of one session.
#[derive(Clone, Copy, Debug)]
struct SessionPlan {
    length: Duration,
    dropped: bool,
    write_batch: u32,
}

impl SessionPlan {
    fn random(random: &mut Random) -> Self {
        Self {
            length: Duration::from_millis(random.between(SESSION_MS.0, SESSION_MS.1)),
            dropped: random.chance(DROPPED_PERCENT),
            write_batch: random.between(1, 32) as u32,
        }
    }
}

/// Runs publisher sessions until the test is over.
pub(super) async fn produce(
    context: Arc<SoakContext>,
    producer: u16,
    mut random: Random,
    mut over: watch::Receiver<bool>,
) {
    let queue = context.queues[usize::from(producer) % context.queues.len()].clone();
    let mut next_sequence = 0;
    while !*over.borrow() && next_sequence < MESSAGES_PER_PRODUCER_MAX {
        let session = SessionPlan::random(&mut random);
        let window = [1, 10, 100, 1_000][random.between(0, 3) as usize];
        let largest = [64, 1_024, BODY_BYTES_MAX][random.between(0, 2) as usize];
        let sizes = crate::body::BodySizes::Range {
            low: 16,
            high: largest,
        };
        let plan = |frame_bytes_max| PublisherPlan {
            channel: CHANNEL,
            producer,
            run_id: context.run_id,
            first_sequence: next_sequence,
            quota: Some(MESSAGES_PER_PRODUCER_MAX - next_sequence),
            confirm_mode: ConfirmMode::Confirms(ConfirmWindow::new(window)),
            rate: Some(context.rate),
            rate_offset_ns: 0,
            sizes: SizeGenerator::new(sizes, Random::seeded(random.next_u64())),
            filler: context.filler.clone(),
            targets: vec![(String::new(), queue.clone())],
            mandatory: false,
            properties: context.properties.clone(),
            variation: None,
            frame_bytes_max,
        };
        let prepared = async {
            let mut connection = connect(&context, usize::from(producer)).await?;
            select_confirms(&mut connection, CHANNEL).await?;
            Ok(connection)
        };
        match prepared.await {
            Err(error) => pause_after(&context, &error, &mut over).await,
            Ok(connection) => {
                context.oracle.channel_begins(producer, next_sequence);
                let publisher = Publisher::new(plan(connection.frame_bytes_max));
                let role = Role::Publisher(Box::new(publisher));
                let outcome = run_session(&context, connection, role, session, &mut over).await;
                next_sequence += outcome.stats.counts.published;
            }
        }
    }
}

/// Runs consumer sessions until the test is over.
pub(super) async fn consume(
    context: Arc<SoakContext>,
    number: usize,
    mut random: Random,
    mut over: watch::Receiver<bool>,
) {
    while !*over.borrow() {
        let session = SessionPlan::random(&mut random);
        let prefetch = random.between(1, 500);
        let requeue_every = [0, 3, 10][random.between(0, 2) as usize];
        let service_ns = [0, 0, 50_000][random.between(0, 2) as usize];
        // The queue is derived from the consumer's number, so that consumers spread over the
        // queues.
        let queue = (number as u64 + random.between(0, 1)) % context.queues.len() as u64;
        let settings = ConsumerSettings {
            queue: queue as u32,
            prefetch: prefetch as u16,
            ack_every: random.between(1, prefetch) as u32,
            requeue_every,
            service_ns,
        };
        match subscribe(&context, number, settings).await {
            Err(error) => pause_after(&context, &error, &mut over).await,
            Ok((connection, role)) => {
                run_session(&context, connection, role, session, &mut over).await;
            }
        }
    }
}

/// Consumes and acknowledges everything in one queue until the drain is over.
pub(super) async fn drain(context: Arc<SoakContext>, queue: u32, mut over: watch::Receiver<bool>) {
    let settings = ConsumerSettings {
        queue,
        prefetch: 200,
        ack_every: 1,
        requeue_every: 0,
        service_ns: 0,
    };
    let session = SessionPlan {
        length: Duration::from_secs(24 * 3_600),
        dropped: false,
        write_batch: 1,
    };
    while !*over.borrow() {
        match subscribe(&context, queue as usize, settings).await {
            Err(error) => pause_after(&context, &error, &mut over).await,
            Ok((connection, role)) => {
                run_session(&context, connection, role, session, &mut over).await;
            }
        }
    }
}

/// The settings of one consumer session.
#[derive(Clone, Copy, Debug)]
struct ConsumerSettings {
    queue: u32,
    prefetch: u16,
    ack_every: u32,
    requeue_every: u32,
    service_ns: u64,
}

async fn subscribe(
    context: &Arc<SoakContext>,
    number: usize,
    settings: ConsumerSettings,
) -> Result<(Connection, Role), ClientError> {
    let mut connection = connect(context, number).await?;
    set_prefetch(&mut connection, CHANNEL, settings.prefetch).await?;
    let name = context.queues[settings.queue as usize].clone();
    let consumer = Consumer::new(ConsumerPlan {
        channel: CHANNEL,
        run_id: context.run_id,
        queues: vec![(settings.queue, name)],
        mode: ConsumeMode::Push,
        arguments: amqp::Table::new(),
        ack_every: settings.ack_every,
        requeue_every: settings.requeue_every,
        requeue_again: false,
        stuck_every: 0,
        lag: 0,
        service_ns: settings.service_ns,
        filler: Some(context.filler.clone()),
        observer: Arc::clone(&context.oracle) as Arc<dyn DeliveryObserver>,
    });
    Ok((connection, Role::Consumer(Box::new(consumer))))
}

async fn connect(context: &SoakContext, number: usize) -> Result<Connection, ClientError> {
    let endpoint = &context.endpoints[number % context.endpoints.len()];
    let mut connection = Connection::open(endpoint, &context.client).await?;
    connection.open_channel(CHANNEL).await?;
    Ok(connection)
}

/// Records a connection error and pauses. The broker may come back, because restarts are part of a
/// soak test.
async fn pause_after(context: &SoakContext, error: &ClientError, over: &mut watch::Receiver<bool>) {
    context.record_outage(error);
    wait_until_over(over, RECONNECT_PAUSE).await;
}

async fn wait_until_over(over: &mut watch::Receiver<bool>, at_most: Duration) {
    // The caller continues in either case. A dropped sender means that the test is over.
    let _over_or_elapsed = tokio::time::timeout(at_most, over.wait_for(|over| *over)).await;
}

/// Runs one session until it ends, and records its outcome.
async fn run_session(
    context: &SoakContext,
    connection: Connection,
    role: Role,
    plan: SessionPlan,
    over: &mut watch::Receiver<bool>,
) -> ConnectionOutcome {
    let go = Directive::Go { since_ns: now_ns() };
    let (directives, listener) = watch::channel(Directives {
        publish: go,
        consume: go,
        abandon: false,
    });
    let driver = Driver::new(
        connection,
        vec![role],
        plan.write_batch,
        listener,
        ConnectionStats::for_connections(usize::MAX),
        Arc::new(LiveCounts::default()),
    );
    let driving = driver.run();
    tokio::pin!(driving);
    let ended = tokio::select! {
        outcome = &mut driving => Some(outcome),
        () = wait_until_over(over, plan.length) => None,
    };
    let outcome = match ended {
        Some(outcome) => outcome,
        None => {
            directives.send_modify(|directives| {
                directives.publish = Directive::Stop;
                directives.consume = Directive::Stop;
                directives.abandon = plan.dropped;
            });
            let close_timeout = Duration::from_secs(CLOSE_SECONDS_MAX);
            match tokio::time::timeout(close_timeout, &mut driving).await {
                Ok(outcome) => outcome,
                Err(_elapsed) => {
                    directives.send_modify(|directives| directives.abandon = true);
                    driving.await
                }
            }
        }
    };
    record_session(context, &outcome, plan);
    outcome
}

fn record_session(context: &SoakContext, outcome: &ConnectionOutcome, plan: SessionPlan) {
    for record in &outcome.published {
        context.oracle.published(record);
    }
    if let Some(error) = &outcome.error {
        context.record_outage(error);
    }
    let unanswered: u64 = outcome.published.iter().map(|its| its.unanswered).sum();
    context.update_totals(|totals| {
        totals.counts.add(&outcome.stats.counts);
        totals.reordered += outcome.reordered;
        totals.unanswered += unanswered;
        totals.sessions += 1;
        totals.dropped_by_us += u64::from(plan.dropped && outcome.error.is_none());
    });
}
