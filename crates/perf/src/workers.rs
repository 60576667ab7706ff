//! Opens the connections of a run, prepares their channels and starts their tasks.

use std::sync::Arc;

use amqp::protocol::{AMQPClass, basic, confirm, tx};
use amqp_client::{ClientError, ClientOptions, Connection, Endpoint};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use crate::body::{Filler, RunId, SizeGenerator};
use crate::clock::{NS_PER_MS, NS_PER_SECOND, NS_PER_US};
use crate::confirms::ConfirmWindow;
use crate::control::Directives;
use crate::driver::{ConnectionOutcome, Driver};
use crate::options::LoadOptions;
use crate::plan::Plan;
use crate::random::Random;
use crate::roles::consumer::{ConsumeMode, Consumer, ConsumerPlan};
use crate::roles::publisher::{ConfirmMode, Publisher, PublisherPlan};
use crate::roles::{Role, Transaction};
use crate::stats::{ConnectionStats, Counts, LiveCounts};
use crate::variation::{Variation, VaryingParts};
use crate::verify::DeliveryObserver;

/// The most connections that are opened concurrently, because a broker's accept queue is finite.
const CONNECTS_AT_ONCE: usize = 32;

/// The configuration that all connections of a run share.
pub(crate) struct WorkerConfig {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) client: ClientOptions,
    pub(crate) load: LoadOptions,
    pub(crate) plan: Plan,
    pub(crate) run_id: RunId,
    pub(crate) filler: Filler,
    pub(crate) properties: Vec<u8>,
    pub(crate) varying: VaryingParts,
    pub(crate) observer: Arc<dyn DeliveryObserver>,
}

/// The tasks and counters of the running connections.
pub(crate) struct WorkerPool {
    pub(crate) tasks: JoinSet<ConnectionOutcome>,
    live: Vec<Arc<LiveCounts>>,
}

/// The numbers of the producers or consumers that use one connection.
#[derive(Clone, Debug)]
enum ConnectionRoles {
    Producers(Vec<usize>),
    Consumers(Vec<usize>),
}

impl WorkerPool {
    /// Opens all connections and prepares their channels.
    ///
    /// # Errors
    /// Returns the first error of any connection. The other connections are dropped.
    pub(crate) async fn connect(
        config: Arc<WorkerConfig>,
        directives: &watch::Receiver<Directives>,
    ) -> Result<Self, ClientError> {
        let connections = connections_of(&config.load, &config.plan);
        let count = connections.len();
        let (ready, mut ready_receiver) = mpsc::channel(count.max(1));
        let connect_limit = Arc::new(Semaphore::new(CONNECTS_AT_ONCE));
        let mut pool = Self {
            tasks: JoinSet::new(),
            live: Vec::with_capacity(count),
        };
        for (number, workers) in connections.into_iter().enumerate() {
            let live = Arc::new(LiveCounts::default());
            pool.live.push(Arc::clone(&live));
            let connection_plan = ConnectionPlan { number, workers };
            let config = Arc::clone(&config);
            let (directives, ready, connect_limit) = (
                directives.clone(),
                ready.clone(),
                Arc::clone(&connect_limit),
            );
            pool.tasks.spawn(async move {
                let set_up = {
                    let _turn = connect_limit.acquire().await;
                    set_up(&config, &connection_plan).await
                };
                let tally = ConnectionStats::for_connections(count);
                match set_up {
                    Err(error) => ConnectionOutcome::failed(tally, error),
                    Ok((connection, roles)) => {
                        // The receiver is gone only if another connection has failed.
                        let _heard = ready.send(()).await;
                        let batch = config.load.write_batch;
                        Driver::new(connection, roles, batch, directives, tally, live)
                            .run()
                            .await
                    }
                }
            });
        }
        for _ in 0..count {
            tokio::select! {
                _ = ready_receiver.recv() => {}
                Some(ended) = pool.tasks.join_next() => return Err(setup_error(ended)),
            }
        }
        Ok(pool)
    }

    /// Wraps tasks that were spawned elsewhere.
    pub(crate) fn of_tasks(tasks: JoinSet<ConnectionOutcome>, live: Vec<Arc<LiveCounts>>) -> Self {
        Self { tasks, live }
    }

    pub(crate) fn size(&self) -> usize {
        self.live.len()
    }

    /// Returns the sum of all connections' counters.
    pub(crate) fn counts(&self) -> Counts {
        let mut sum = Counts::default();
        for live in &self.live {
            sum.add(&live.read());
        }
        sum
    }
}

fn setup_error(ended: Result<ConnectionOutcome, tokio::task::JoinError>) -> ClientError {
    match ended {
        Ok(outcome) => outcome.error.unwrap_or(ClientError::Dropped),
        Err(_panicked) => ClientError::Dropped,
    }
}

/// A connection's number and the producers or consumers that use it.
struct ConnectionPlan {
    number: usize,
    workers: ConnectionRoles,
}

fn connections_of(load: &LoadOptions, plan: &Plan) -> Vec<ConnectionRoles> {
    let numbers = |count: usize| (0..count).collect::<Vec<_>>();
    let consumers = numbers(plan.consumers.len());
    let producers = numbers(plan.producers.len());
    // Consumers connect first, so that they are ready when the producers start.
    let consumers = consumers
        .chunks(load.consumers_per_connection as usize)
        .map(|some| ConnectionRoles::Consumers(some.to_vec()));
    let producers = producers
        .chunks(load.producers_per_connection as usize)
        .map(|some| ConnectionRoles::Producers(some.to_vec()));
    consumers.chain(producers).collect()
}

async fn set_up(
    config: &WorkerConfig,
    connection_plan: &ConnectionPlan,
) -> Result<(Connection, Vec<Role>), ClientError> {
    let endpoint = &config.endpoints[connection_plan.number % config.endpoints.len()];
    let mut connection = Connection::open(endpoint, &config.client).await?;
    let (ConnectionRoles::Producers(numbers) | ConnectionRoles::Consumers(numbers)) =
        &connection_plan.workers;
    if numbers.len() > usize::from(connection.channels_max()) {
        let got = format!("a limit of {} channels", connection.channels_max());
        let expected = format!("{} channels on a connection", numbers.len());
        return Err(ClientError::unexpected(got, expected));
    }
    let mut roles = Vec::with_capacity(numbers.len());
    for (channel, number) in (1..).zip(numbers) {
        connection.open_channel(channel).await?;
        let role = match &connection_plan.workers {
            ConnectionRoles::Producers(_) => {
                prepare_publishing(&mut connection, channel, &config.load).await?;
                publisher(config, channel, *number, connection.frame_bytes_max)
            }
            ConnectionRoles::Consumers(_) => {
                prepare_consuming(&mut connection, channel, &config.load).await?;
                consumer(config, channel, *number)
            }
        };
        roles.push(role);
    }
    Ok((connection, roles))
}

async fn prepare_publishing(
    connection: &mut Connection,
    channel: u16,
    load: &LoadOptions,
) -> Result<(), ClientError> {
    if load.window() > 0 {
        select_confirms(connection, channel).await?;
    }
    if load.tx > 0 {
        let select = AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {}));
        connection.call(channel, &select).await?;
    }
    Ok(())
}

pub(crate) async fn select_confirms(
    connection: &mut Connection,
    channel: u16,
) -> Result<(), ClientError> {
    let select = confirm::AMQPMethod::Select(confirm::Select { nowait: false });
    connection
        .call(channel, &AMQPClass::Confirm(select))
        .await?;
    Ok(())
}

async fn prepare_consuming(
    connection: &mut Connection,
    channel: u16,
    load: &LoadOptions,
) -> Result<(), ClientError> {
    if load.poll || load.ack_every == 0 || load.prefetch == 0 {
        return Ok(());
    }
    // The range of `--prefetch` fits in 16 bits.
    set_prefetch(connection, channel, load.prefetch as u16).await
}

pub(crate) async fn set_prefetch(
    connection: &mut Connection,
    channel: u16,
    prefetch_count: u16,
) -> Result<(), ClientError> {
    let qos = basic::Qos {
        prefetch_count,
        global: false,
    };
    let qos = AMQPClass::Basic(basic::AMQPMethod::Qos(qos));
    connection.call(channel, &qos).await?;
    Ok(())
}

fn publisher(config: &WorkerConfig, channel: u16, number: usize, frame_bytes_max: usize) -> Role {
    let load = &config.load;
    let confirm_mode = match (load.window(), load.tx) {
        (0, 0) => ConfirmMode::None,
        (0, size) => ConfirmMode::Transactions(Transaction::new(size)),
        (window, _) => ConfirmMode::Confirms(ConfirmWindow::new(window)),
    };
    let producers = config.plan.producers.len() as u64;
    let rate_offset_ns = load.rate.map_or(0, |rate| {
        let interval_ns = NS_PER_SECOND as f64 / rate;
        (interval_ns * number as f64 / producers as f64) as u64
    });
    let quota = load.messages.map(|total| config.plan.quota(total, number));
    let variation = (!load.vary.is_empty()).then(|| {
        // Keys and ids must also differ from those of earlier runs.
        let seed = Random::from_time().next_u64() ^ number as u64;
        Variation::new(config.varying.clone(), Random::seeded(seed))
    });
    Role::Publisher(Box::new(Publisher::new(PublisherPlan {
        channel,
        // The options allow no more producers than a stamp can distinguish.
        producer: number as u16,
        run_id: config.run_id,
        first_sequence: 0,
        quota,
        confirm_mode,
        rate: load.rate,
        rate_offset_ns,
        sizes: SizeGenerator::new(load.size.clone(), Random::seeded(number as u64)),
        filler: config.filler.clone(),
        targets: config.plan.producers[number].clone(),
        mandatory: load.mandatory,
        properties: config.properties.clone(),
        variation,
        frame_bytes_max,
    })))
}

fn consumer(config: &WorkerConfig, channel: u16, number: usize) -> Role {
    let (load, plan) = (&config.load, &config.plan);
    let queues = plan.consumers[number]
        .iter()
        .map(|queue| (*queue, plan.queues[*queue as usize].clone()));
    let mode = if load.poll {
        ConsumeMode::Poll {
            pause_ns: (load.poll_pause.max(0.0) * NS_PER_MS as f64) as u64,
        }
    } else {
        ConsumeMode::Push
    };
    let rate_ns = load
        .consume_rate
        .map_or(0, |rate| (NS_PER_SECOND as f64 / rate) as u64);
    let service_ns = rate_ns.max(load.think.saturating_mul(NS_PER_US));
    let from_the_end = plan.consumers.len() - number;
    let is_slow = (load.slow_consumers).is_none_or(|slow| from_the_end <= slow as usize);
    Role::Consumer(Box::new(Consumer::new(ConsumerPlan {
        channel,
        run_id: config.run_id,
        queues: queues.collect(),
        mode,
        arguments: load.consumer_arguments(),
        ack_every: load.ack_every,
        requeue_every: load.requeue_every,
        requeue_again: load.requeue_again,
        stuck_every: load.stuck_every,
        lag: load.lag as usize,
        service_ns: if is_slow { service_ns } else { 0 },
        filler: load.verify.then(|| config.filler.clone()),
        observer: Arc::clone(&config.observer),
    })))
}
