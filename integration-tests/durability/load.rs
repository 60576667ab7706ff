//! Publishers and consumers that record what they see until the broker is killed. Each has its own
//! connection and thread, and stops when its socket closes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use integration_tests::connection::{Incoming, TIMEOUT, encode_publish};
use integration_tests::request::{basic_ack, basic_nack, basic_reject};
use integration_tests::{Connection, ConsumerSpec, Properties, Publication};
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::oracle::{Found, Id, Seen};

/// Publishes of one publisher that wait for their confirms at once.
const UNCONFIRMED_MAX: usize = 300;
/// How long a client waits for input before it continues its loop.
const POLL_TIMEOUT: Duration = Duration::from_millis(2);
/// Unacked messages of one consumer.
const PREFETCH: u16 = 100;
/// On average, one in this many messages is large.
const LARGE_ONE_IN: u32 = 60;

/// The id at the head of a body.
pub(super) fn id_of(body: &[u8]) -> Id {
    let head: &[u8; 12] = body
        .get(..12)
        .and_then(|head| head.try_into().ok())
        .expect("An id.");
    let (publisher, number) = head.split_at(4);
    Id {
        publisher: u32::from_be_bytes(publisher.try_into().expect("Four bytes.")),
        number: u64::from_be_bytes(number.try_into().expect("Eight bytes.")),
    }
}

fn body_of(id: Id, random: &mut SmallRng) -> Vec<u8> {
    let large = random.random_range(0..LARGE_ONE_IN) == 0;
    let length = if large {
        random.random_range(8_000..60_000)
    } else {
        random.random_range(12..600)
    };
    let mut body = Vec::with_capacity(length);
    body.extend(id.publisher.to_be_bytes());
    body.extend(id.number.to_be_bytes());
    // The padding is derived from the id, so that corruption can be detected.
    let filling = id.number.to_le_bytes()[0] ^ id.publisher.to_le_bytes()[0];
    body.resize(length, filling);
    body
}

/// Whether a body's padding matches its id.
fn is_intact(body: &[u8]) -> bool {
    let id = id_of(body);
    let filling = id.number.to_le_bytes()[0] ^ id.publisher.to_le_bytes()[0];
    body[12..].iter().all(|octet| *octet == filling)
}

/// One publisher of one queue.
pub(super) struct Publisher {
    connection: Connection,
    queue: String,
    publisher: u32,
    next: u64,
    /// On average, one in this many messages is transient; 0 for none.
    transient_one_in: u32,
}

impl Publisher {
    pub(super) fn connect(
        address: SocketAddr,
        queue: &str,
        publisher: u32,
        transient_one_in: u32,
    ) -> Publisher {
        let connection = Connection::open(address);
        connection.channel(1).confirm_select();
        let queue = queue.to_owned();
        Publisher {
            connection,
            queue,
            publisher,
            next: 0,
            transient_one_in,
        }
    }

    /// Publishes until the socket ends.
    pub(super) fn run(mut self, random: &mut SmallRng) -> Seen {
        let mut seen = Seen::default();
        let mut open: BTreeSet<u64> = BTreeSet::new();
        loop {
            let room = UNCONFIRMED_MAX - open.len();
            let count = if room == 0 {
                0
            } else {
                random.random_range(1..=room.min(40))
            };
            let mut bytes = Vec::new();
            for _ in 0..count {
                bytes.extend(self.next_message(random, &mut seen));
                // Confirm numbers count from 1, ours from 0.
                open.insert(self.next);
            }
            if self.connection.try_send_bytes(&bytes).is_err() {
                return self.finish(seen, &mut open);
            }
            if !self.take_confirms(POLL_TIMEOUT, &mut open, &mut seen) {
                return seen;
            }
        }
    }

    fn next_message(&mut self, random: &mut SmallRng, seen: &mut Seen) -> Vec<u8> {
        let id = Id {
            publisher: self.publisher,
            number: self.next,
        };
        let transient =
            self.transient_one_in > 0 && random.random_range(0..self.transient_one_in) == 0;
        let properties = if transient {
            Properties::default()
        } else {
            Properties::persistent()
        };
        let publication = Publication::to_queue(&self.queue, body_of(id, random)).with(properties);
        seen.published.push((id, transient));
        self.next += 1;
        encode_publish(1, &publication, self.connection.frame_max())
    }

    /// Takes the confirms that came before the socket ended.
    fn finish(&self, mut seen: Seen, open: &mut BTreeSet<u64>) -> Seen {
        while self.take_confirms(POLL_TIMEOUT, open, &mut seen) && !open.is_empty() {}
        seen
    }

    /// Records the confirms that arrive within `limit`. Returns false if the socket is closed.
    fn take_confirms(&self, limit: Duration, open: &mut BTreeSet<u64>, seen: &mut Seen) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let method = match self.connection.receive(left) {
                None => return true,
                Some(Incoming::Gone) => return false,
                Some(Incoming::Heartbeat) => continue,
                Some(Incoming::Method { method, .. }) => method,
            };
            assert_eq!(
                method.name, "basic.ack",
                "a publisher receives only acks; got {method:?}"
            );
            let (tag, multiple) = (method.number(0), method.bit(1));
            let from = if multiple { 1 } else { tag };
            let settled: Vec<u64> = open.range(from..=tag).copied().collect();
            for number in settled {
                open.remove(&number);
                seen.confirmed.push(Id {
                    publisher: self.publisher,
                    number: number - 1,
                });
            }
        }
    }
}

/// One consumer of one queue.
pub(super) struct Consumer {
    connection: Connection,
}

impl Consumer {
    pub(super) fn connect(address: SocketAddr, queue: &str) -> Consumer {
        let connection = Connection::open(address);
        let channel = connection.channel(1);
        channel.prefetch(PREFETCH);
        channel.consume(&ConsumerSpec::of(queue));
        Consumer { connection }
    }

    /// Consumes until the socket closes. Most messages are acked; the others are rejected, requeued
    /// or left unacked.
    pub(super) fn run(self, random: &mut SmallRng) -> Seen {
        let mut seen = Seen::default();
        let mut unacked: BTreeMap<u64, Id> = BTreeMap::new();
        loop {
            match self.connection.receive(POLL_TIMEOUT) {
                None | Some(Incoming::Heartbeat) => {}
                Some(Incoming::Gone) => return seen,
                Some(Incoming::Method {
                    method, content, ..
                }) => {
                    assert_eq!(method.name, "basic.deliver", "got {method:?}");
                    let body = content.expect("A delivery has content.").body;
                    assert!(
                        is_intact(&body),
                        "the body of {:?} is corrupt",
                        id_of(&body)
                    );
                    seen.delivered.push((id_of(&body), method.bit(2)));
                    unacked.insert(method.number(1), id_of(&body));
                }
            }
            if unacked.len() > usize::from(PREFETCH) / 2 || random.random_range(0..4) == 0 {
                self.settle_some(&mut unacked, random, &mut seen);
            }
        }
    }

    fn settle_some(&self, unacked: &mut BTreeMap<u64, Id>, random: &mut SmallRng, seen: &mut Seen) {
        let tags: Vec<u64> = unacked.keys().copied().collect();
        if tags.is_empty() {
            return;
        }
        let tag = tags[random.random_range(0..tags.len())];
        let (method, multiple) = match random.random_range(0..10) {
            0..4 => (basic_ack(tag, true), true),
            4..7 => (basic_ack(tag, false), false),
            7 => (basic_reject(tag, false), false),
            8 => (basic_nack(tag, false, true), false),
            _ => (basic_nack(tag, true, true), true),
        };
        let requeues = method.name == "basic.nack";
        let from = if multiple { 0 } else { tag };
        let settled: Vec<u64> = unacked.range(from..=tag).map(|(tag, _)| *tag).collect();
        // Record this before sending: the broker may act on it even if the write fails.
        for id in settled.iter().filter_map(|tag| unacked.remove(tag)) {
            if requeues {
                seen.requeued.push(id);
            } else {
                seen.acked.push(id);
            }
        }
        self.connection.try_send(1, &method);
    }
}

/// Receives every message of a queue in order after a restart. Most are acked, and the rest are
/// requeued when the connection closes. Returns all messages, and the ids of the acked ones.
pub(super) fn drain(
    address: SocketAddr,
    queue: &str,
    random: &mut SmallRng,
) -> (Vec<Found>, Vec<Id>) {
    let connection = Connection::open(address);
    let channel = connection.channel(1);
    let ready = channel.ready(queue);
    channel.consume(&ConsumerSpec::of(queue));
    let mut found = Vec::new();
    let mut acked = Vec::new();
    for n in 0..ready {
        let Some(delivery) = channel.delivery_within(TIMEOUT) else {
            let left = Connection::open(address).channel(1).ready(queue);
            panic!("{queue} had {ready} messages ready; only {n} came, and {left} are ready now");
        };
        assert!(
            is_intact(&delivery.body),
            "the body of {:?} is corrupt",
            id_of(&delivery.body)
        );
        let id = id_of(&delivery.body);
        found.push(Found {
            id,
            redelivered: delivery.redelivered,
        });
        if random.random_range(0..10) < 7 {
            channel.ack(&delivery);
            acked.push(id);
        }
    }
    // No more messages may arrive than were reported as ready.
    channel.expect_no_delivery();
    connection.close();
    (found, acked)
}
