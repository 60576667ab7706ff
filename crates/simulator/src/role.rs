//! What a client does.

use std::fmt;

use crate::plan::Plan;
use crate::queues::{Failing, Queue, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Publisher(Queue),
    /// A publisher without confirms, whatever the queue's other publishers use.
    PlainPublisher(Queue),
    /// The same with transactions.
    Committer(Queue),
    Consumer(Queue),
    /// A consumer of a failing queue that fails on every delivery.
    BrokenConsumer(Failing),
    /// A consumer that uses `basic.get`.
    Poller(Queue),
    /// Takes the messages of a stage to the next one.
    Worker(Queue),
    /// Purges, deletes and declares a queue.
    Purger(Queue),
    /// Discards messages of [`Queue::Scheduled`].
    Discarder,
    /// Publishes to the pipeline after the faults, until a message has passed through it.
    Prober,
    /// Declares, binds, unbinds and deletes.
    Topology,
    /// Changes the pipeline, through a connection to this virtual host.
    Administrator(Site),
    /// Restarts what waits for an operator in this virtual host, after the faults.
    Caretaker(Site),
    /// Changes the TTL of [`Queue::Backlog`].
    TtlChanger,
    /// Converts [`Queue::Converted`].
    Converter,
    Backup,
}

impl Role {
    /// Returns the queue that the client's events are recorded for.
    pub(crate) fn queue(self) -> Queue {
        match self {
            Self::Publisher(own)
            | Self::PlainPublisher(own)
            | Self::Committer(own)
            | Self::Consumer(own)
            | Self::Poller(own)
            | Self::Worker(own)
            | Self::Purger(own) => own,
            Self::BrokenConsumer(failing) => Queue::Failing(failing),
            Self::Prober | Self::Administrator(_) | Self::Caretaker(_) => Queue::Stage(0),
            Self::Topology | Self::Backup => Queue::Routed,
            Self::Discarder => Queue::Scheduled,
            Self::TtlChanger => Queue::Backlog,
            Self::Converter => Queue::Converted,
        }
    }

    /// Returns whether the client takes messages from this queue.
    pub(crate) fn takes_from(self, queue: Queue) -> bool {
        use Role::{BrokenConsumer, Consumer, Poller, Worker};
        matches!(
            self,
            Consumer(_) | BrokenConsumer(_) | Poller(_) | Worker(_)
        ) && self.queue() == queue
    }

    /// Returns the virtual host of a client of the pipeline.
    pub(crate) fn site(self, plan: &Plan) -> Option<Site> {
        match self {
            Self::Administrator(site) | Self::Caretaker(site) => Some(site),
            _ => plan.pipeline.as_ref()?.site_of(self.queue()),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publisher(queue) => write!(f, "publisher to {}", queue.name()),
            Self::PlainPublisher(queue) => {
                write!(f, "publisher without confirms to {}", queue.name())
            }
            Self::Committer(queue) => write!(f, "publisher with transactions to {}", queue.name()),
            Self::Consumer(queue) => write!(f, "consumer of {}", queue.name()),
            Self::BrokenConsumer(_) => write!(f, "broken consumer of {}", self.queue().name()),
            Self::Poller(queue) => write!(f, "poller of {}", queue.name()),
            Self::Worker(queue) => write!(f, "worker of {}", queue.name()),
            Self::Purger(queue) => write!(f, "administers {}", queue.name()),
            Self::Discarder => f.write_str("discards messages"),
            Self::Prober => f.write_str("probes the pipeline"),
            Self::Topology => f.write_str("changes the topology"),
            Self::Administrator(_) => f.write_str("changes the pipeline"),
            Self::Caretaker(_) => f.write_str("looks after the pipeline"),
            Self::TtlChanger => f.write_str("changes a TTL"),
            Self::Converter => f.write_str("converts a queue"),
            Self::Backup => f.write_str("takes backups"),
        }
    }
}
