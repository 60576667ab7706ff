//! The engine without sockets: a message from the publishing channel through its queue to a
//! consumer of the same connection, in turns of 64.

mod app;

use std::sync::Arc;

use amqp::{Content, Properties, Table, Value};
use broker::{
    Broker, BrokerOptions, Channel, Consume, DeclareQueue, Outbox, Outgoing, Publish, Session,
    SessionOptions,
};
use broker_core::metadata::initial_changes;
use broker_core::{ConsumerTag, QueueName, UserName, VhostName};
use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::case::Case;
use crate::counting::counted;

const TURN: u64 = 64;
const ROUNDS: u64 = 100;

/// The capacity of the queue in `held_publishers`.
const CAPACITY: u64 = 10;
const MESSAGES_PER_PUBLISHER: u64 = 3;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::new("engine: publish to nowhere", ROUNDS, TURN, |rounds| {
            let mut node = Node::start();
            run_rounds(rounds, || node.publish("amq.direct", false));
        }),
        Case::new("engine: transient, automatic ack", ROUNDS, TURN, |rounds| {
            let mut node = Node::start();
            node.declare_and_consume(Kind::Transient, true);
            run_rounds(rounds, || node.publish("", false));
        }),
        Case::new("engine: transient, an ack each", ROUNDS, TURN, |rounds| {
            let mut node = Node::start();
            node.declare_and_consume(Kind::Transient, false);
            run_rounds(rounds, || {
                node.publish("", false);
                node.ack_each();
            });
        }),
        Case::across_threads(
            "engine: quorum, confirms, ack for 64",
            ROUNDS,
            TURN,
            |rounds| {
                quorum(rounds, false);
            },
        ),
        Case::across_threads("engine: quorum, the same in rows", ROUNDS, TURN, |rounds| {
            quorum(rounds, true);
        }),
        Case::across_threads(
            "engine: durable classic, an ack each",
            ROUNDS,
            TURN,
            |rounds| {
                let mut node = Node::start();
                node.declare_and_consume(Kind::Durable, false);
                node.channel.confirm_select().expect("a plain channel");
                run_rounds(rounds, || {
                    node.publish("", true);
                    node.ack_each();
                });
            },
        ),
        Case::across_threads("engine: app, varied messages", app::ROUNDS, TURN, app::run),
        Case::doubled("growth: held publishers", 400, held_publishers),
        Case::doubled("growth: connections open", 1_000, connections_open),
        Case::doubled("growth: consuming channels close", 400, channels_close),
        Case::doubled(
            "growth: one channel consumes many queues",
            2_000,
            many_queues,
        ),
    ]
}

fn quorum(rounds: u64, batched: bool) {
    let mut node = Node::start();
    node.batched = batched;
    node.declare_and_consume(Kind::Quorum, false);
    node.channel.confirm_select().expect("a plain channel");
    run_rounds(rounds, || {
        node.publish("", true);
        node.ack_all();
    });
}

/// All publishers are blocked on one queue, and each `basic.get` admits one parked message.
fn held_publishers(publishers: u64) {
    let mut node = Node::start();
    let capacity = ("x-capacity-messages", Value::I64(CAPACITY as i64));
    node.declare("q", Kind::Transient, vec![capacity]);
    let mut channels = node.open_channels(publishers);
    for channel in &mut channels {
        let _guard = node.runtime.enter();
        for _ in 0..MESSAGES_PER_PUBLISHER {
            channel.publish(message("")).expect("nothing to refuse");
        }
        channel.end_turn();
    }
    let mut got = 0;
    counted(&mut || {
        while node.get() {
            got += 1;
        }
    });
    assert_eq!(got, publishers * MESSAGES_PER_PUBLISHER);
}

fn connections_open(connections: u64) {
    let node = Node::start();
    let _guard = node.runtime.enter();
    let mut open = Vec::new();
    counted(&mut || {
        open.extend((0..connections).map(|_| connect(&node.broker, node.sink.clone())))
    });
}

/// Closes channels that each have a consumer of the same queue.
fn channels_close(consumers: u64) {
    let mut node = Node::start();
    node.declare("q", Kind::Transient, Vec::new());
    let mut channels = node.open_channels(consumers);
    for channel in &mut channels {
        node.runtime.block_on(consume(channel, "q", false));
    }
    counted(&mut || {
        for channel in channels.drain(..) {
            node.runtime.block_on(channel.close());
        }
    });
}

/// One channel consumes from many queues, and receives one message from each.
fn many_queues(queues: u64) {
    let mut node = Node::start();
    let names = Vec::from_iter((0..queues).map(|number| number.to_string()));
    for name in &names {
        node.declare(name, Kind::Transient, Vec::new());
    }
    counted(&mut || {
        for name in &names {
            node.runtime
                .block_on(consume(&mut node.channel, name, true));
            let _guard = node.runtime.enter();
            let publish = Publish {
                routing_key: name.as_bytes(),
                ..message("")
            };
            node.channel.publish(publish).expect("nothing to refuse");
            node.channel.end_turn();
        }
    });
    node.published = queues;
    node.wait(false);
}

async fn consume(channel: &mut Channel, queue: &str, no_ack: bool) {
    let consume = Consume {
        queue: QueueName::new(queue),
        consumer_tag: ConsumerTag::new(queue),
        no_ack,
        exclusive: false,
        arguments: Table::default(),
    };
    let tag = channel.consume(consume).await.expect("a new consumer");
    channel.start_consumer(&tag);
}

fn message(exchange: &str) -> Publish<'_> {
    Publish {
        exchange,
        routing_key: b"q",
        mandatory: false,
        immediate: false,
        properties: &[0x10, 0, 2],
        body: &[7; 16],
    }
}

fn run_rounds(rounds: u64, mut round: impl FnMut()) {
    round();
    counted(&mut || (0..rounds).for_each(|_| round()));
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Transient,
    Durable,
    Quorum,
}

/// The latest delivery tag and the highest confirm that the broker has sent.
#[derive(Default)]
struct Sent {
    delivered: u64,
    confirmed: u64,
}

#[derive(Default)]
struct Sink {
    sent: Mutex<Sent>,
    more: Condvar,
}

impl Outbox for Sink {
    fn push(&self, _channel: u16, out: &[Outgoing<'_>]) -> usize {
        let mut sent = self.sent.lock();
        for outgoing in out {
            match outgoing {
                Outgoing::Deliver { delivery_tag, .. } => sent.delivered = *delivery_tag,
                // Several queues may confirm out of order.
                Outgoing::Ack { delivery_tag, .. } => {
                    sent.confirmed = sent.confirmed.max(*delivery_tag);
                }
                other => panic!("unexpected output: {other:?}"),
            }
        }
        drop(sent);
        self.more.notify_all();
        0
    }
}

struct Node {
    sink: Arc<Sink>,
    channel: Channel,
    /// Whether the publishes of a turn are passed to a single `publish_run` call.
    batched: bool,
    published: u64,
    acked: u64,
    session: Session,
    broker: Broker,
    runtime: Runtime,
    _dir: TempDir,
}

impl Node {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a place for data");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let sink = Arc::new(Sink::default());
        let broker = runtime.block_on(open(dir.path()));
        let session = runtime.block_on(async { connect(&broker, sink.clone()) });
        let channel = session.open_channel(1).expect("the first channel");
        Self {
            sink,
            channel,
            batched: false,
            published: 0,
            acked: 0,
            session,
            broker,
            runtime,
            _dir: dir,
        }
    }

    fn open_channels(&self, count: u64) -> Vec<Channel> {
        let numbers = (2..).take(count as usize);
        let opened = numbers.map(|number| self.session.open_channel(number));
        opened.map(|channel| channel.expect("one more")).collect()
    }

    fn declare(&mut self, name: &str, kind: Kind, mut arguments: Vec<(&str, Value)>) {
        let queue_type = match kind {
            Kind::Quorum => "quorum",
            Kind::Transient | Kind::Durable => "classic",
        };
        arguments.push(("x-queue-type", queue_type.into()));
        let declare = DeclareQueue {
            queue: QueueName::new(name),
            passive: false,
            durable: kind != Kind::Transient,
            exclusive: false,
            auto_delete: false,
            arguments: arguments.into_iter().collect(),
        };
        let declared = self.channel.declare_queue(declare);
        self.runtime.block_on(declared).expect("a new queue");
    }

    fn declare_and_consume(&mut self, kind: Kind, no_ack: bool) {
        self.declare("q", kind, Vec::new());
        self.runtime
            .block_on(consume(&mut self.channel, "q", no_ack));
    }

    /// One turn of publishes, until all of them were delivered and confirmed.
    fn publish(&mut self, exchange: &str, confirmed: bool) {
        let _guard = self.runtime.enter();
        let publish = message(exchange);
        let content = Content {
            properties: Properties::trusted(publish.properties),
            body: publish.body,
        };
        let batch_size = if self.batched { TURN } else { 1 };
        for _ in 0..TURN / batch_size {
            let mut more = (1..batch_size).map(|_| content);
            let taken = self.channel.publish_run(publish, || more.next());
            taken.expect("nothing to refuse");
        }
        self.channel.end_turn();
        if exchange.is_empty() {
            self.published += TURN;
            self.wait(confirmed);
        }
    }

    /// Gets a message and returns whether there was one.
    fn get(&mut self) -> bool {
        let got = self.channel.get(QueueName::new("q"), true);
        self.runtime.block_on(got).expect("a queue").is_some()
    }

    fn wait(&self, confirmed: bool) {
        let mut sent = self.sink.sent.lock();
        while sent.delivered < self.published || (confirmed && sent.confirmed < self.published) {
            self.sink.more.wait(&mut sent);
        }
    }

    fn ack_each(&mut self) {
        let _guard = self.runtime.enter();
        for tag in self.acked + 1..=self.published {
            self.channel.ack(tag, false).expect("a known tag");
        }
        self.acked = self.published;
        self.channel.end_turn();
    }

    fn ack_all(&mut self) {
        let _guard = self.runtime.enter();
        self.channel.ack(self.published, true).expect("a known tag");
        self.acked = self.published;
        self.channel.end_turn();
    }
}

/// A broker with one vhost and one user that may do everything.
async fn open(dir: &std::path::Path) -> Broker {
    let broker = Broker::open(BrokerOptions::new(dir))
        .await
        .expect("an empty directory");
    let (vhost, user) = (VhostName::new("/"), UserName::new("guest"));
    let changes = initial_changes(&vhost, &user, "".into(), "".into());
    for change in changes {
        broker.apply(&change).await.expect("the rules allow it");
    }
    broker
}

fn connect(broker: &Broker, outbox: Arc<Sink>) -> Session {
    let address = "127.0.0.1:5672".parse().expect("an address");
    let options = SessionOptions {
        user: UserName::new("guest"),
        vhost: VhostName::new("/"),
        peer: address,
        local: address,
        client_properties: Table::default(),
        outbox,
        channel_max: 2047,
        frame_max: 131_072,
        heartbeat_s: 0,
        mechanism: "PLAIN".into(),
        tls: None,
    };
    broker.open_session(options).expect("the first session")
}
