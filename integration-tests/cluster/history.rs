//! The events that the clients of a test observed, in order. `invariants` checks them.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A message: its queue, who published it, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id {
    pub(crate) queue: u32,
    pub(crate) publisher: u32,
    pub(crate) number: u64,
}

impl Id {
    pub(crate) fn body(self) -> Vec<u8> {
        format!("{} {} {}", self.queue, self.publisher, self.number).into_bytes()
    }

    pub(crate) fn read(body: &[u8]) -> Option<Id> {
        let text = std::str::from_utf8(body).ok()?;
        let mut words = text.split(' ');
        Some(Id {
            queue: words.next()?.parse().ok()?,
            publisher: words.next()?.parse().ok()?,
            number: words.next()?.parse().ok()?,
        })
    }
}

/// What happened to a message, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
    Published,
    Confirmed,
    /// Nacked: the message may or may not be stored.
    Nacked,
    Delivered {
        redelivered: bool,
    },
    Acked,
    /// Requeued, or unacknowledged when its connection closed.
    Requeued,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) at: Instant,
    pub(crate) id: Id,
    pub(crate) kind: EventKind,
    /// The node through which the client saw it.
    pub(crate) node: u64,
}

/// The event log, which all clients write concurrently.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<Log>>);

#[derive(Default)]
struct Log {
    events: Vec<Event>,
    /// The start and end of each injected fault.
    faults: Vec<(Instant, Option<Instant>)>,
}

impl History {
    pub(crate) fn record(&self, node: u64, id: Id, kind: EventKind) {
        self.record_at(Instant::now(), node, id, kind);
    }

    pub(crate) fn record_at(&self, at: Instant, node: u64, id: Id, kind: EventKind) {
        let event = Event { at, id, kind, node };
        self.with_log(|log| log.events.push(event));
    }

    pub(crate) fn fault_begins(&self) {
        self.with_log(|log| log.faults.push((Instant::now(), None)));
    }

    pub(crate) fn fault_ends(&self) {
        self.with_log(|log| {
            for fault in &mut log.faults {
                fault.1.get_or_insert_with(Instant::now);
            }
        });
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.with_log(|log| log.events.clone())
    }

    /// Returns whether no fault was active within `margin` of `at`.
    pub(crate) fn is_fault_free(&self, at: Instant, margin: Duration) -> bool {
        self.with_log(|log| {
            let mut faults = log.faults.iter();
            !faults
                .any(|(begin, end)| *begin < at + margin && end.is_none_or(|end| end + margin > at))
        })
    }

    fn with_log<T>(&self, work: impl FnOnce(&mut Log) -> T) -> T {
        work(&mut self.0.lock().expect("No client panics while it writes."))
    }
}
