//! Each way of blocking against each way of removing: the queue's balance adds up, and agrees with
//! what its clients have seen.
//!
//! Every pair has the same steps. A worker holds some confirmed messages, the block begins, a
//! publisher sends more, the removal happens, and the block ends.

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::sync::Mutex;

use integration_tests::connection::TIMEOUT;
use integration_tests::http::Http;
use integration_tests::request::{basic_nack, connection_close};
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Properties, Publication, QueueSpec, SettingsFile,
    expect_soon,
};
use serde_json::{Value, json};

use crate::accounting::{DEFAULT_QUEUE, balance};

const STORED: u64 = 4;
const BLOCKED: u64 = 2;
const BODY_BYTES: usize = 10_000;
/// Pairs mostly wait for timers.
const PAIRS_AT_ONCE: usize = 6;
const OPERATOR_POLICY: &str = "/api/operator-policies/%2F/block";
const MAX_DISK: &str = "/api/vhost-limits/%2F/max-disk";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Quorum,
    Classic,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Block {
    Capacity,
    /// A queue's `memory-limit`, while `storage.temp_limit` keeps its messages from being paged out.
    MemoryAndTempLimit,
    StoreLimit,
    MaxDisk,
    Pause,
    MemoryAlarm,
    DiskAlarm,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Removal {
    DeliveryLimit,
    ConsumerTimeout,
    UnroutableDeadLetter,
    MessageTtl,
    LengthLimit,
    Purge,
    HoldTimeout,
    QueueExpiry,
    CloseWithConfirms,
    CloseWithoutConfirms,
    Stop,
}

const BLOCKS: [Block; 7] = [
    Block::Capacity,
    Block::MemoryAndTempLimit,
    Block::StoreLimit,
    Block::MaxDisk,
    Block::Pause,
    Block::MemoryAlarm,
    Block::DiskAlarm,
];

const REMOVALS: [Removal; 11] = [
    Removal::DeliveryLimit,
    Removal::ConsumerTimeout,
    Removal::UnroutableDeadLetter,
    Removal::MessageTtl,
    Removal::LengthLimit,
    Removal::Purge,
    Removal::HoldTimeout,
    Removal::QueueExpiry,
    Removal::CloseWithConfirms,
    Removal::CloseWithoutConfirms,
    Removal::Stop,
];

#[derive(Clone, Copy, Debug)]
struct Pair(Kind, Block, Removal);

impl Pair {
    fn is_possible(self) -> bool {
        let Self(kind, block, removal) = self;
        // Only a classic queue has transient messages, and only a quorum queue a delivery limit.
        let needs_classic = block == Block::MemoryAndTempLimit;
        let needs_quorum = matches!(removal, Removal::DeliveryLimit | Removal::ConsumerTimeout);
        (kind == Kind::Classic || !needs_classic) && (kind == Kind::Quorum || !needs_quorum)
    }

    fn queue(self) -> QueueSpec {
        let Self(kind, _, removal) = self;
        let spec = match kind {
            Kind::Quorum => QueueSpec::quorum("q"),
            Kind::Classic => QueueSpec::durable("q"),
        };
        match removal {
            Removal::DeliveryLimit | Removal::ConsumerTimeout | Removal::Stop
                if kind == Kind::Quorum =>
            {
                spec.argument("x-delivery-limit", 0)
            }
            Removal::UnroutableDeadLetter => spec.argument("x-dead-letter-exchange", "amq.direct"),
            Removal::HoldTimeout => spec.argument("x-hold-timeout", 200),
            _ => spec,
        }
    }

    /// Whether the publisher's messages wait at the queue. A pause lets them in, and an alarm
    /// stops them earlier, where no timeout runs.
    fn parks_at_queue(self) -> bool {
        !matches!(self.1, Block::Pause | Block::MemoryAlarm | Block::DiskAlarm)
    }
}

struct Fixture {
    pair: Pair,
    settings: SettingsFile,
    broker: BrokerProcess,
    http: Http,
    worker: Channel,
    publisher: Channel,
}

impl Fixture {
    /// Returns a broker whose queue has `STORED` confirmed messages, all held by the worker.
    fn new(pair: Pair) -> Self {
        let settings = SettingsFile::new("{}");
        let broker = settings.start_broker(&[]);
        let (http, worker, publisher) = (broker.http(), broker.channel(), broker.channel());
        worker.declare(&pair.queue());
        let tag = worker.consume(&ConsumerSpec::of("q"));
        let fixture = Self {
            pair,
            settings,
            broker,
            http,
            worker,
            publisher,
        };
        let mut message = fixture.message();
        if pair.2 == Removal::MessageTtl {
            message.properties = message.properties.expires("3000");
        }
        let first = fixture.broker.channel();
        for _ in 0..STORED {
            assert!(first.publish_confirmed(&message));
            fixture.worker.expect_delivery();
        }
        fixture.worker.cancel(&tag);
        fixture
    }

    fn message(&self) -> Publication {
        let message = Publication::to_queue("q", vec![7; BODY_BYTES]);
        if self.pair.1 == Block::MemoryAndTempLimit {
            message
        } else {
            message.with(Properties::persistent())
        }
    }

    fn set_operator_policy(&self, definition: Value) {
        let policy = json!({"pattern": "^q$", "definition": definition, "apply-to": "queues"});
        self.http.put(OPERATOR_POLICY, &policy);
    }

    fn reload(&self, settings: &str, field: &str, wanted: Value) {
        self.settings.write(settings);
        expect_soon(field, &Some(wanted), || {
            let nodes = self.http.get("/api/nodes");
            nodes[0].pointer(field).cloned()
        });
    }

    fn begin_block(&self) {
        match self.pair.1 {
            Block::Capacity => self.set_operator_policy(json!({"capacity-messages": 1})),
            Block::MemoryAndTempLimit => {
                let limit = "storage: {temp_limit: 1}";
                self.reload(limit, "/usage/temp/limit_bytes", json!(1));
                self.set_operator_policy(json!({"memory-limit": BODY_BYTES}));
            }
            Block::StoreLimit => {
                let limit = "storage: {store_limit: 1kB}";
                self.reload(limit, "/usage/store/reached", json!(true));
            }
            Block::MaxDisk => {
                self.http.put(MAX_DISK, &json!({"value": 1000}));
                self.http.expect_problem("vhost-disk-limit");
            }
            Block::Pause => drop(self.http.ok("PUT", "/api/queues/%2F/q/pause", None)),
            Block::MemoryAlarm => {
                self.reload("memory: {high_watermark: 0}", "/mem_alarm", json!(true));
            }
            Block::DiskAlarm => {
                let limit = "disk: {free_limit: 1000TiB}";
                self.reload(limit, "/disk_free_alarm", json!(true));
            }
        }
    }

    fn end_block(&self) {
        self.settings.write("{}");
        // Only one of these exists.
        self.http.send("DELETE", OPERATOR_POLICY, None);
        self.http.send("DELETE", MAX_DISK, None);
        self.http.send("PUT", "/api/queues/%2F/q/resume", None);
    }

    /// Publishes `BLOCKED` messages, and waits until the block has met them.
    fn publish_into_block(&self) {
        if self.pair.2 != Removal::CloseWithoutConfirms {
            self.publisher.confirm_select();
        }
        for _ in 0..BLOCKED {
            self.publisher.publish(&self.message());
        }
        if self.pair.parks_at_queue() {
            self.publisher.sync();
            assert_eq!(balance(&self.http, "q").present, STORED);
        } else if self.pair.1 == Block::Pause {
            self.publisher.expect_ready("q", BLOCKED);
        } else {
            let connection = self.publisher.connection();
            connection.wait_for(0, &["connection.blocked"]);
        }
    }

    fn nack_all(&self, requeue: bool) {
        self.worker.send(&basic_nack(STORED, true, requeue));
        self.worker.sync();
    }

    #[track_caller]
    fn expect_removed(&self, reason: &str, at_least: u64) {
        expect_soon(reason, &at_least, || {
            let removed = balance(&self.http, "q").removed;
            removed.get(reason).map_or(0, |count| at_least.min(*count))
        });
    }

    /// Starts the removal, and returns the reason under which messages may leave, if there is one.
    fn remove(&self) -> Option<&'static str> {
        let Pair(_, _, removal) = self.pair;
        let policy = |definition| self.http.add_policy("q", &definition);
        let (reason, at_least) = match removal {
            Removal::DeliveryLimit => {
                self.nack_all(true);
                ("default_dead_letter_queue", STORED)
            }
            Removal::ConsumerTimeout => {
                policy(json!({"consumer-timeout": 100}));
                self.worker.expect_close();
                ("default_dead_letter_queue", 1)
            }
            Removal::UnroutableDeadLetter => {
                self.nack_all(false);
                match self.pair.1 {
                    // Such dead letters give way when the disk is short.
                    Block::DiskAlarm => ("dead_letter_unroutable", STORED),
                    _ => ("default_dead_letter_queue", STORED),
                }
            }
            Removal::MessageTtl => {
                self.nack_all(true);
                ("expired", STORED)
            }
            Removal::LengthLimit => {
                self.nack_all(true);
                policy(json!({"max-length": 1}));
                ("maxlen", STORED - 1)
            }
            Removal::Purge => {
                self.nack_all(true);
                expect_soon("nothing is unacknowledged", &true, || {
                    self.worker.ready("q") >= STORED
                });
                ("purged", self.worker.purge("q"))
            }
            Removal::HoldTimeout if self.pair.parks_at_queue() => ("hold_timeout", BLOCKED),
            Removal::CloseWithConfirms => {
                self.publisher.connection().send(0, &connection_close());
                let parked = u64::from(self.pair.parks_at_queue()) * BLOCKED;
                ("publisher_gone", parked)
            }
            Removal::CloseWithoutConfirms => {
                self.publisher.connection().send(0, &connection_close());
                return None;
            }
            Removal::HoldTimeout | Removal::QueueExpiry | Removal::Stop => return None,
        };
        self.expect_removed(reason, at_least);
        Some(reason)
    }

    /// Returns how many of the publisher's messages were nacked.
    fn finish_publisher(&self) -> u64 {
        if matches!(
            self.pair.2,
            Removal::CloseWithConfirms | Removal::CloseWithoutConfirms
        ) {
            let connection = self.publisher.connection();
            connection.wait_for(0, &["connection.close-ok"]);
            return 0;
        }
        let outcomes = self.publisher.outcomes();
        outcomes.iter().filter(|(_, is_ack)| !is_ack).count() as u64
    }

    fn check_removal_from_queue(&self) {
        let reason = self.remove();
        self.end_block();
        let nacked = self.finish_publisher();
        self.worker.connection().close();
        let reader = self.broker.channel();
        let taken = std::cell::Cell::new(0);
        expect_soon(
            "messages that entered and are present",
            &(STORED + BLOCKED, 0),
            || {
                taken.set(taken.get() + reader.take_all("q").len() as u64);
                let now = balance(&self.http, "q");
                (now.entered, now.present)
            },
        );

        let lost = STORED + BLOCKED - taken.get();
        let mut wanted = BTreeMap::from([("auto_acked".to_owned(), taken.get())]);
        wanted.insert(reason.unwrap_or("no reason").to_owned(), lost);
        wanted.retain(|_, count| *count > 0);
        assert_eq!(balance(&self.http, "q").removed, wanted);
        assert_eq!(nacked, wanted.get("hold_timeout").copied().unwrap_or(0));
        if reason == Some("default_dead_letter_queue") {
            // A timeout counts only against the oldest delivery.
            let is_timeout = self.pair.2 == Removal::ConsumerTimeout;
            assert_eq!(lost, if is_timeout { 1 } else { STORED });
            reader.expect_ready(DEFAULT_QUEUE, lost);
        }
    }

    /// The balance ends with the queue, so the node's counter has to account for its messages.
    fn check_queue_expiry(&self) {
        self.worker.connection().close();
        self.http.add_policy("q", &json!({"expires": 100}));
        expect_soon("the status of the queue", &404, || {
            self.http.status("/api/queues/%2F/q")
        });
        self.end_block();
        self.finish_publisher();
        expect_soon("deleted or unroutable", &(STORED + BLOCKED), || {
            let text = self.broker.scrape();
            let names = [
                r#"sluicemq_messages_removed_total{reason="queue_deleted"} "#,
                r#"rabbitmq_global_messages_unroutable_dropped_total{protocol="amqp091"} "#,
            ];
            let lines = text.lines();
            let values = lines.filter_map(|line| names.iter().find_map(|n| line.strip_prefix(n)));
            values
                .map(|value| value.parse::<u64>().expect("A count."))
                .sum()
        });
    }

    /// A stop confirms no blocked message, and uses up no delivery limit.
    fn check_stop(mut self) {
        let is_paused = self.pair.1 == Block::Pause;
        if is_paused {
            assert_eq!(self.finish_publisher(), 0);
        }
        self.broker.send_term();
        assert_eq!(self.worker.expect_close().code, 320);
        let connection = self.publisher.connection();
        let ack = connection.wait_within(1, &["basic.ack"], TIMEOUT);
        assert!(ack.is_err(), "a blocked message was confirmed: {ack:?}");
        assert!(self.broker.wait_for_exit().success());
        self.broker.restart();
        self.http = self.broker.http();
        self.end_block();
        let kept = match self.pair.1 {
            Block::MemoryAndTempLimit => 0,
            Block::Pause => STORED + BLOCKED,
            _ => STORED,
        };
        let reader = self.broker.channel();
        reader.expect_ready("q", kept);
        assert_eq!(reader.take_all("q").len() as u64, kept);
        assert_eq!(balance(&self.http, "q").entered, kept);
    }
}

fn check(pair: Pair) {
    let fixture = Fixture::new(pair);
    fixture.begin_block();
    fixture.publish_into_block();
    match pair.2 {
        Removal::QueueExpiry => fixture.check_queue_expiry(),
        Removal::Stop => fixture.check_stop(),
        _ => fixture.check_removal_from_queue(),
    }
}

#[test]
fn every_message_is_accounted_for_where_a_block_meets_a_removal() {
    let mut pairs = Vec::new();
    for kind in [Kind::Quorum, Kind::Classic] {
        for block in BLOCKS {
            pairs.extend(REMOVALS.map(|removal| Pair(kind, block, removal)));
        }
    }
    let waiting = Mutex::new(pairs.into_iter().filter(|pair| pair.is_possible()));
    let next = || waiting.lock().expect("No holder panics.").next();
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..PAIRS_AT_ONCE {
            scope.spawn(|| {
                while let Some(pair) = next() {
                    if let Err(panic) = catch_unwind(|| check(pair)) {
                        let text = panic.downcast_ref::<String>().map_or("", String::as_str);
                        let mut failures = failures.lock().expect("No holder panics.");
                        failures.push(format!("{pair:?}: {text}"));
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().expect("No holder panics.");
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
