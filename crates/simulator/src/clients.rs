//! The clients. Each runs as a task on the node that it is connected to, and calls `Session` and
//! `Channel` as the AMQP server does. It ends with its connection, and is then started again.

mod connection;
mod consumer;
mod publisher;
mod topology;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use broker_core::Refusal;

use self::connection::Connection;
pub(crate) use self::connection::message_of;
pub(crate) use self::topology::set_up;
use crate::environment::shared::Shared;
use crate::history::{self, Event};
use crate::plan::Plan;
use crate::queues::Queue;

const RECONNECT_AFTER_ERROR: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Publisher(Queue),
    Consumer(Queue),
    /// A consumer that uses `basic.get`.
    Poller(Queue),
    /// Declares, binds, unbinds and deletes.
    Topology,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publisher(queue) => write!(f, "publisher to {}", queue.name()),
            Self::Consumer(queue) => write!(f, "consumer of {}", queue.name()),
            Self::Poller(queue) => write!(f, "poller of {}", queue.name()),
            Self::Topology => f.write_str("changes the topology"),
        }
    }
}

/// Returns the clients that run while there are faults.
pub(crate) fn roles(plan: &Plan) -> Vec<Role> {
    let mut roles = Vec::new();
    for &queue in &plan.queues {
        roles.extend((0..queue.publishers()).map(|_| Role::Publisher(queue)));
        roles.extend((0..queue.consumers()).map(|number| match (queue, number) {
            (Queue::Work, 1) => Role::Poller(queue),
            _ => Role::Consumer(queue),
        }));
        roles.extend((queue == Queue::Routed).then_some(Role::Topology));
    }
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
    /// The key that was last bound or unbound.
    key: u64,
    is_finishing: bool,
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
    let default_queue = Queue::DefaultDeadLetters;
    if role == Role::Consumer(default_queue) && !has_queue(&broker, default_queue) {
        return tokio::time::sleep(RECONNECT_AFTER_ERROR).await;
    }
    let mut connection = match Connection::open(&broker, workload.next_id(), role) {
        Ok(connection) => connection,
        Err(refusal) => return history::note(format!("a connection is refused: {refusal}")),
    };
    let (own, workload) = (&mut connection, &*workload);
    let ended: Result<(), Refusal> = match role {
        Role::Publisher(Queue::Transactions) => publisher::commit(own, workload).await,
        Role::Publisher(queue) => publisher::publish(own, workload, queue).await,
        Role::Consumer(queue) => consumer::consume(own, workload, queue, false).await,
        Role::Poller(queue) => consumer::consume(own, workload, queue, true).await,
        Role::Topology => topology::change(own, workload).await,
    };
    if let Err(refusal) = &ended {
        history::note(format!(
            "c{} is closed by its node: {refusal}",
            connection.id
        ));
    }
    if matches!(ended, Err(Refusal::ClosedByOperator { .. })) {
        history::record(Event::ClosedByOperator(connection.id));
    }
    connection.close().await;
    if ended.is_err() {
        tokio::time::sleep(RECONNECT_AFTER_ERROR).await;
    }
}

fn has_queue(broker: &Broker, queue: Queue) -> bool {
    let metadata = broker.metadata();
    let mut records = metadata.queues();
    records.any(|record| record.name.as_str() == queue.name())
}

/// Returns a random time with this average.
fn around(average: Duration) -> Duration {
    average.mul_f64(rand::random_range(0.2..1.8))
}
