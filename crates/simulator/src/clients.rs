//! The clients. Each runs as a task on the node that it is connected to, and calls `Session` and
//! `Channel` as the AMQP server does. It ends with its connection, and is then started again.

mod administrator;
mod backup;
mod body;
mod caretaker;
mod connection;
mod consumer;
pub(crate) mod conversions;
mod failing;
mod pipeline_setup;
mod publisher;
mod replies;
mod requests;
pub(crate) mod scripted;
mod topology;
pub(crate) mod ttl_changes;
mod worker;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker_core::Refusal;

pub(crate) use self::backup::Archive;
pub(crate) use self::body::{message_of, messages_in};
use self::connection::Connection;
pub(crate) use self::topology::{open_routes, set_up};
use crate::environment::scheduler::now;
use crate::environment::shared::Shared;
use crate::history::{self, Event};
use crate::pipeline::{Hop, Pipeline, Publishing, Site};
use crate::plan::{Plan, Scenario};
use crate::queues::{Cause, Queue, Trouble, VHOST};
pub(crate) use crate::role::Role;

const RECONNECT_AFTER_ERROR: Duration = Duration::from_millis(300);
/// The longest average time between two bursts of a publisher once the faults are over.
const PUBLISH_INTERVAL_MAX: Duration = Duration::from_millis(900);

/// Returns the clients that run while there are faults.
pub(crate) fn roles(plan: &Plan) -> Vec<Role> {
    let mut roles = Vec::new();
    for &queue in &plan.queues {
        roles.extend((0..queue.publishers()).map(|_| Role::Publisher(queue)));
        roles.extend(consumer_roles(queue));
        roles.extend(queue.is_redeclared().then_some(Role::Purger(queue)));
        roles.extend((queue == Queue::Routed).then_some(Role::Topology));
        if queue == Queue::Converted {
            roles.extend([
                Role::PlainPublisher(queue),
                Role::Committer(queue),
                Role::Converter,
            ]);
        }
        roles.extend((queue == Queue::Scheduled).then_some(Role::Discarder));
    }
    roles.extend(plan.pipeline.iter().flat_map(pipeline_roles));
    roles.extend(plan.takes_backups().then_some(Role::Backup));
    roles.extend(plan.changes_ttl.then_some(Role::TtlChanger));
    roles
}

/// Returns the clients that take the messages of a queue outside the pipeline.
pub(crate) fn consumer_roles(queue: Queue) -> impl Iterator<Item = Role> {
    let healthy = (0..queue.consumers()).map(move |number| match (queue, number) {
        (Queue::Work | Queue::Converted, 1) | (Queue::Fetched, _) => Role::Poller(queue),
        _ => Role::Consumer(queue),
    });
    let broken = queue
        .failing()
        .filter(|failing| failing.trouble == Trouble::BrokenWorker);
    healthy.chain(broken.map(Role::BrokenConsumer))
}

fn pipeline_roles(pipeline: &Pipeline) -> Vec<Role> {
    let mut roles = vec![Role::Publisher(Queue::Stage(0)); 2];
    for (queue, stage) in pipeline.stages() {
        match stage.hop {
            None | Some(Hop::Rejection) => roles.extend([Role::Consumer(queue); 2]),
            Some(Hop::Transaction | Hop::ConfirmThenAck) => roles.extend([Role::Worker(queue); 2]),
            Some(Hop::Move) => roles.push(Role::Worker(queue)),
            Some(_) => {}
        }
    }
    let (_, last) = pipeline.last();
    roles.extend(
        last.entrance
            .has_sibling()
            .then_some(Role::Consumer(Queue::Sibling)),
    );
    roles.extend(
        pipeline
            .sites()
            .map(|site| Role::Consumer(Queue::SiteDeadLetters(site))),
    );
    let site = if last.site == Site::Remote {
        Site::East
    } else {
        last.site
    };
    roles.extend((!pipeline.actions.is_empty()).then_some(Role::Administrator(site)));
    roles
}

/// What all clients share.
#[derive(Debug)]
pub(crate) struct Workload {
    plan: Arc<Plan>,
    state: Shared<WorkloadState>,
}

#[derive(Debug, Default)]
struct WorkloadState {
    last_id: u64,
    /// The messages that were published to [`Queue::Deduplicated`].
    deduplicated: Vec<u64>,
    /// Those of them for which a consumer has tried to commit a next step.
    continued: BTreeSet<u64>,
    /// The key that was last bound or unbound.
    key: u64,
    /// The address of the latest requester of [`Queue::Replies`].
    reply_address: String,
    /// Whether the last fault has ended.
    is_healed: bool,
    is_finishing: bool,
    is_probing: bool,
    /// Whether the publishers send as much as their nodes read.
    is_flooding: bool,
    is_pipeline_drained: bool,
    /// Whether the administrator has undone its last action.
    is_administrator_done: bool,
    /// The number of faults that keep the consumers of the last stage away.
    consumer_absences: u32,
    jobs: failing::Jobs,
    backup: Option<Arc<Archive>>,
    /// When the latest backup was requested, and how much of it has arrived.
    backup_progress: (Duration, usize),
}

impl Workload {
    pub(crate) fn new(plan: Arc<Plan>) -> Self {
        let state = Shared::default();
        Self { plan, state }
    }

    /// Makes the publishers end once they have their confirms, and the consumers ack everything.
    pub(crate) fn finish(&self) {
        self.state.with(|state| state.is_finishing = true);
    }

    pub(crate) fn is_finishing(&self) -> bool {
        self.state.with(|state| state.is_finishing)
    }

    /// Ends the long pauses of the publishers in a long run.
    pub(crate) fn set_healed(&self) {
        self.state.with(|state| state.is_healed = true);
    }

    fn publish_interval(&self) -> Duration {
        if self.state.with(|state| state.is_healed) {
            self.plan.publish_interval.min(PUBLISH_INTERVAL_MAX)
        } else {
            self.plan.publish_interval
        }
    }

    /// Like [`Plan::stretch`], but only until the faults are over.
    fn stretch(&self, time: Duration) -> Duration {
        if self.state.with(|state| state.is_healed) {
            time
        } else {
            self.plan.stretch(time)
        }
    }

    pub(crate) fn set_flooding(&self, is_flooding: bool) {
        self.state.with(|state| state.is_flooding = is_flooding);
    }

    /// Begins or ends the outage of the plan's failing queue, if that is its trouble.
    pub(crate) fn set_outage(&self, is_in_outage: bool) {
        if self
            .plan
            .failing()
            .is_some_and(|failing| failing.trouble == Trouble::Outage)
        {
            history::record(Event::Outage(is_in_outage));
            self.state
                .with(|state| state.jobs.is_in_outage = is_in_outage);
        }
    }

    pub(crate) fn set_probing(&self, is_probing: bool) {
        self.state.with(|state| state.is_probing = is_probing);
    }

    pub(crate) fn set_pipeline_drained(&self) {
        self.state.with(|state| state.is_pipeline_drained = true);
    }

    fn is_probing(&self) -> bool {
        self.state.with(|state| state.is_probing)
    }

    pub(crate) fn set_consumers_away(&self, are_away: bool) {
        let step = if are_away { 1 } else { -1 };
        self.state
            .with(|own| own.consumer_absences = own.consumer_absences.strict_add_signed(step));
    }

    /// Returns whether the client must not be connected now.
    pub(crate) fn is_away(&self, role: Role) -> bool {
        if let (Some(Scenario::DeadLetters), Role::Consumer(queue)) = (self.plan.scenario, role) {
            let fills_up = queue.is_dead_letter_target()
                || queue.has_cause(Cause::Ttl)
                || queue.has_cause(Cause::LengthLimit);
            return fills_up && !self.state.with(|state| state.is_healed);
        }
        let last = self.plan.pipeline.as_ref().map(|own| own.last().0);
        last.is_some_and(|last| role == Role::Consumer(last))
            && self.state.with(|state| state.consumer_absences > 0)
    }

    /// Returns whether the client is not started again.
    pub(crate) fn is_done(&self, role: Role) -> bool {
        match role {
            Role::Publisher(_)
            | Role::PlainPublisher(_)
            | Role::Committer(_)
            | Role::Topology
            | Role::Backup => self.is_finishing(),
            Role::Prober => !self.is_probing(),
            Role::Discarder | Role::Purger(_) | Role::TtlChanger | Role::Converter => {
                self.is_finishing()
            }
            Role::Caretaker(_) => self.state.with(|state| state.is_pipeline_drained),
            Role::Administrator(_) => self.state.with(|state| state.is_administrator_done),
            Role::Consumer(_) | Role::BrokenConsumer(_) | Role::Poller(_) | Role::Worker(_) => {
                false
            }
        }
    }

    pub(crate) fn backup_progress(&self) -> (Duration, usize) {
        self.state.with(|state| state.backup_progress)
    }

    pub(crate) fn latest_backup(&self) -> Option<Arc<Archive>> {
        self.state.with(|state| state.backup.clone())
    }

    /// Returns the next part of a wait until `end`, or `None` if that has passed. Once the faults are
    /// over, it shortens the long waits of a long run.
    fn wait_step(&self, end: &mut Duration) -> Option<Duration> {
        if self.state.with(|state| state.is_healed) {
            *end = (*end).min(now() + 2 * PUBLISH_INTERVAL_MAX);
        }
        let left = end.checked_sub(now())?;
        Some(left.clamp(Duration::from_millis(1), Duration::from_secs(5)))
    }

    async fn sleep(&self, time: Duration) {
        let mut end = now() + time;
        while let Some(step) = self.wait_step(&mut end) {
            tokio::time::sleep(step).await;
        }
    }

    /// Returns a new number for a message, a connection or a key.
    fn next_id(&self) -> u64 {
        self.state.with(|state| {
            state.last_id += 1;
            state.last_id
        })
    }
}

/// Runs one connection of a client.
pub(crate) async fn run(role: Role, broker: Broker, workload: Arc<Workload>) {
    broker.caught_up().await;
    if broker.is_drained() {
        return;
    }
    let (workload, plan) = (&*workload, &*workload.plan);
    let retry_after = workload.stretch(RECONNECT_AFTER_ERROR);
    if role == Role::Backup {
        return backup::take(&broker, workload).await;
    }
    if role == Role::Converter {
        return conversions::take_turn(&broker, workload).await;
    }
    if role == Role::TtlChanger {
        return ttl_changes::make_one(&broker, workload).await;
    }
    if let (Role::Caretaker(site), Some(pipeline)) = (role, &plan.pipeline) {
        let ended = caretaker::run(&broker, workload, pipeline, site).await;
        return ended.unwrap_or_else(|refusal| history::note(format!("caretaker: {refusal}")));
    }
    if role.queue().is_default_dead_letter_queue() && !has_queue(&broker, role, plan) {
        return workload.sleep(retry_after).await;
    }
    let mut connection = match Connection::open(&broker, workload, role) {
        Ok(connection) => connection,
        Err(refusal) => return history::note(format!("a connection is refused: {refusal}")),
    };
    let ended = play(role, &mut connection, &broker, workload).await;
    connection.end(&ended).await;
    if ended.is_err() {
        workload.sleep(retry_after).await;
    }
}

async fn play(
    role: Role,
    connection: &mut Connection,
    broker: &Broker,
    workload: &Workload,
) -> Result<(), Refusal> {
    let pipeline = || {
        workload
            .plan
            .pipeline
            .as_ref()
            .expect("the role is part of a pipeline")
    };
    match role {
        Role::Publisher(queue) => match queue {
            Queue::Transactions => publisher::commit(connection, workload).await,
            Queue::Stage(_) if pipeline().publishing == Publishing::Transactions => {
                publisher::commit(connection, workload).await
            }
            Queue::Stage(_) if pipeline().publishing == Publishing::Close => {
                publisher::publish_plainly(connection, workload).await
            }
            _ if queue.has_plain_publishers() => {
                publisher::publish_plainly_and_stay(connection, workload).await
            }
            _ => publisher::publish(connection, workload, queue).await,
        },
        Role::PlainPublisher(_) => publisher::publish_plainly_and_stay(connection, workload).await,
        Role::Committer(_) => publisher::commit(connection, workload).await,
        Role::Consumer(Queue::Failing(queue)) => {
            failing::work(connection, workload, queue, false).await
        }
        Role::BrokenConsumer(queue) => failing::work(connection, workload, queue, true).await,
        Role::Consumer(queue) => consumer::consume(connection, workload, queue, false).await,
        Role::Poller(queue) => consumer::consume(connection, workload, queue, true).await,
        Role::Worker(queue) => match pipeline().stage(queue).and_then(|stage| stage.hop) {
            Some(Hop::Transaction) => worker::commit_each(connection, workload, queue).await,
            Some(Hop::Move) => {
                worker::move_ready(connection, broker, (workload, pipeline()), queue).await
            }
            _ => worker::confirm_then_ack(connection, workload, pipeline(), queue).await,
        },
        Role::Purger(queue) => requests::repeat(connection, workload, queue).await,
        Role::Prober => publisher::probe(connection, workload).await,
        Role::Discarder => worker::discard_one(connection, broker, workload).await,
        Role::Topology => topology::change(connection, workload).await,
        Role::Administrator(_) => {
            administrator::run(connection, broker, workload, pipeline()).await
        }
        Role::Backup | Role::Caretaker(_) | Role::TtlChanger | Role::Converter => {
            unreachable!("it has no connection")
        }
    }
}

fn has_queue(broker: &Broker, role: Role, plan: &Plan) -> bool {
    let vhost = role.site(plan).map_or(VHOST, Site::vhost);
    let metadata = broker.metadata();
    let mut records = metadata.queues();
    records.any(|own| (own.vhost.as_str(), own.name.as_str()) == (vhost, role.queue().name()))
}

/// Returns a random time with this average.
fn around(average: Duration) -> Duration {
    average.mul_f64(rand::random_range(0.2..1.8))
}
