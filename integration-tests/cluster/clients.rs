//! Publishers and consumers that keep running through node failures and record what they observe.
//! Each has a thread and a connection to one node, and reconnects when that closes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

use integration_tests::connection::{Incoming, encode_publish};
use integration_tests::request::{basic_ack, basic_consume, basic_nack, basic_qos, confirm_select};
use integration_tests::{Connection, ConsumerSpec, Method, Properties, Publication};

use crate::history::{EventKind, History, Id};

/// Queues of a test: enough that each node leads some.
pub(crate) const LOAD_QUEUES: u32 = 6;

pub(crate) fn load_queue(number: u32) -> String {
    format!("line.{number}")
}

/// How long a node may take to answer a client before the client tries again.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The timeout of one read from the socket.
const READ_TIMEOUT: Duration = Duration::from_millis(5);
/// The maximum number of unconfirmed publishes per publisher.
const WINDOW: usize = 30;
const PREFETCH: u16 = 20;
/// Deliveries that a consumer acks with one ack, when they come fast.
const ACK_EVERY: usize = 8;
/// One message in this many may be requeued.
const REQUEUE_ONE_IN: u64 = 97;

pub(crate) struct Clients {
    publishing: Arc<AtomicBool>,
    consuming: Arc<AtomicBool>,
    publishers: Vec<JoinHandle<()>>,
    consumers: Vec<JoinHandle<()>>,
}

impl Clients {
    /// A publisher on each node, and a consumer for each queue.
    pub(crate) fn start(nodes: &[(u64, SocketAddr)], history: &History) -> Clients {
        let publishing = Arc::new(AtomicBool::new(true));
        let consuming = Arc::new(AtomicBool::new(true));
        let publishers = nodes.iter().map(|(node, address)| {
            let publisher = Publisher {
                node: *node,
                address: *address,
                history: history.clone(),
                running: publishing.clone(),
                next: 0,
            };
            spawn(move || publisher.run())
        });
        let consumers =
            (0..LOAD_QUEUES)
                .zip(nodes.iter().cycle())
                .map(|(queue, (node, address))| {
                    let consumer = Consumer {
                        node: *node,
                        address: *address,
                        queue,
                        history: history.clone(),
                        running: consuming.clone(),
                    };
                    spawn(move || consumer.run())
                });
        Clients {
            publishers: publishers.collect(),
            consumers: consumers.collect(),
            publishing,
            consuming,
        }
    }

    /// Stops publishing. Returns whether all publishers got their outcomes within `limit`.
    pub(crate) fn stop_publishing(&self, limit: Duration) -> bool {
        self.publishing.store(false, Ordering::Release);
        let end = Instant::now() + limit;
        while !self.publishers.iter().all(JoinHandle::is_finished) {
            if Instant::now() > end {
                return false;
            }
            sleep(RETRY_DELAY);
        }
        true
    }

    /// Stops all clients, and fails the test if one of them panicked.
    pub(crate) fn end(mut self) {
        self.stop();
        let publishers = self.publishers.drain(..);
        for client in publishers.chain(self.consumers.drain(..)) {
            client.join().expect("No client panics.");
        }
    }

    fn stop(&self) {
        self.publishing.store(false, Ordering::Release);
        self.consuming.store(false, Ordering::Release);
    }
}

impl Drop for Clients {
    /// Stops the clients of a failed test, which would otherwise keep reconnecting.
    fn drop(&mut self) {
        self.stop();
    }
}

struct Publisher {
    node: u64,
    address: SocketAddr,
    history: History,
    running: Arc<AtomicBool>,
    next: u64,
}

impl Publisher {
    fn run(mut self) {
        while self.running.load(Ordering::Acquire) {
            let opened = Connection::try_open(self.address, ANSWER_WITHIN)
                .filter(|own| own.try_call(1, &confirm_select(), ANSWER_WITHIN).is_some());
            match opened {
                Some(connection) => self.publish_on(&connection),
                None => sleep(RETRY_DELAY),
            }
        }
    }

    /// Publishes until the connection closes, or until stopped with no confirm outstanding.
    fn publish_on(&mut self, connection: &Connection) {
        let mut unconfirmed: BTreeMap<u64, Id> = BTreeMap::new();
        let mut tag = 0;
        loop {
            let running = self.running.load(Ordering::Acquire);
            if !running && unconfirmed.is_empty() {
                return;
            }
            if running && unconfirmed.len() < WINDOW {
                tag += 1;
                let id = self.next_id();
                unconfirmed.insert(tag, id);
                if !self.publish(connection, id) {
                    return;
                }
            }
            match connection.receive(READ_TIMEOUT) {
                None | Some(Incoming::Heartbeat) => {}
                Some(Incoming::Gone) => return,
                Some(Incoming::Method { method, .. }) => {
                    let kind = match method.name {
                        "basic.ack" => EventKind::Confirmed,
                        "basic.nack" => EventKind::Nacked,
                        // Keep publishing: messages sent while blocked must stay in order.
                        "connection.blocked" | "connection.unblocked" => continue,
                        // After a close, the unconfirmed publishes get no outcome.
                        _ => return,
                    };
                    for id in settled(&method, &mut unconfirmed) {
                        self.history.record(self.node, id, kind);
                    }
                }
            }
        }
    }

    fn next_id(&mut self) -> Id {
        self.next += 1;
        Id {
            queue: (self.next % u64::from(LOAD_QUEUES)) as u32,
            publisher: self.node as u32,
            number: self.next,
        }
    }

    fn publish(&self, connection: &Connection, id: Id) -> bool {
        self.history.record(self.node, id, EventKind::Published);
        let publication = Publication::to_queue(&load_queue(id.queue), id.body());
        let publication = publication.with(Properties::persistent());
        let bytes = encode_publish(1, &publication, connection.frame_max());
        connection.try_send_bytes(&bytes).is_ok()
    }
}

/// Removes and returns the publishes that an ack or nack covers.
fn settled(method: &Method, unconfirmed: &mut BTreeMap<u64, Id>) -> Vec<Id> {
    let (tag, multiple) = (method.number(0), method.bit(1));
    let from = if multiple { 0 } else { tag };
    let tags: Vec<u64> = unconfirmed.range(from..=tag).map(|(tag, _)| *tag).collect();
    tags.iter()
        .filter_map(|tag| unconfirmed.remove(tag))
        .collect()
}

struct Consumer {
    node: u64,
    address: SocketAddr,
    queue: u32,
    history: History,
    running: Arc<AtomicBool>,
}

impl Consumer {
    fn run(self) {
        let consume = basic_consume(&ConsumerSpec::of(&load_queue(self.queue)));
        while self.running.load(Ordering::Acquire) {
            let opened = Connection::try_open(self.address, ANSWER_WITHIN).filter(|own| {
                own.try_call(1, &basic_qos(PREFETCH), ANSWER_WITHIN)
                    .is_some()
                    && own.try_call(1, &consume, ANSWER_WITHIN).is_some()
            });
            match opened {
                Some(connection) => self.consume_on(&connection),
                None => sleep(RETRY_DELAY),
            }
        }
    }

    fn consume_on(&self, connection: &Connection) {
        let mut held: Vec<(u64, Id)> = Vec::new();
        while self.running.load(Ordering::Acquire) {
            let idle = match connection.receive(READ_TIMEOUT) {
                None | Some(Incoming::Heartbeat) => true,
                Some(Incoming::Method {
                    method, content, ..
                }) if method.name == "basic.deliver" => {
                    let body = content.expect("A delivery has content.").body;
                    let id = Id::read(&body).expect("Only this test publishes here.");
                    let redelivered = method.bit(2);
                    self.history
                        .record(self.node, id, EventKind::Delivered { redelivered });
                    held.push((method.number(1), id));
                    false
                }
                // The connection was lost or closed.
                Some(_) => break,
            };
            let done = idle || held.len() >= ACK_EVERY;
            if done && !held.is_empty() && !self.settle(connection, &mut held) {
                break;
            }
        }
        for (_, id) in held {
            self.history.record(self.node, id, EventKind::Requeued);
        }
    }

    /// Acks the held deliveries, except for a few that it requeues.
    fn settle(&self, connection: &Connection, held: &mut Vec<(u64, Id)>) -> bool {
        let mut last = None;
        for (tag, id) in held.drain(..) {
            if id.number.is_multiple_of(REQUEUE_ONE_IN) && rand::random_bool(0.5) {
                self.history.record(self.node, id, EventKind::Requeued);
                if !connection.try_send(1, &basic_nack(tag, false, true)) {
                    return false;
                }
            } else {
                self.history.record(self.node, id, EventKind::Acked);
                last = Some(tag);
            }
        }
        last.is_none_or(|tag| connection.try_send(1, &basic_ack(tag, true)))
    }
}
