//! Reading one object costs the same however many others exist, and aggregated metrics cost a
//! fraction of those per object.
//!
//! A program of its own because it links `management`, which the dev profile optimises for size. The
//! linker would use that crate's copies of generic functions and raise the figures of `counts`.
#![allow(clippy::print_stdout, clippy::print_stderr)]

#[allow(dead_code, reason = "only ratios are used here")]
mod case;
#[allow(dead_code, reason = "no case counts all threads here")]
mod counting;
#[allow(dead_code, reason = "no figures are recorded here")]
mod figures;
mod runner;
#[path = "../../../crates/management/tests/test_broker/mod.rs"]
mod test_broker;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;

use amqp::Table;
use broker::{Broker, Channel, Consume, DeclareQueue, Session};
use broker_core::{ConsumerTag, QueueName, VhostName};
use management::ManagementOptions;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::case::Case;
use crate::counting::counted;

/// The functions of `management` that are counted. They run on its blocking threads.
const CONSUMER_REPORTS: &str = "*::consumers::local_reports";
const METRICS: &str = "*::prometheus::write_all_metrics";

const PER_OBJECT: &str = "growth: metrics per object";

fn main() -> ExitCode {
    runner::run(&cases())
}

fn cases() -> Vec<Case> {
    vec![
        Case::doubled("growth: each queue over HTTP", 200, each_queue).within(CONSUMER_REPORTS),
        Case::doubled("growth: each channel over HTTP", 200, each_channel).within(CONSUMER_REPORTS),
        Case::doubled("growth: each connection by name", 500, each_connection),
        Case::doubled("growth: an empty vhost beside clients", 500, empty_vhost),
        Case::doubled(PER_OBJECT, 1_000, metrics_per_object).within(METRICS),
        Case::share("aggregated metrics", 1_000, PER_OBJECT, 0.3, aggregated).within(METRICS),
    ]
}

fn each_queue(queues: u64) {
    with_clients(queues, true, |node| {
        for port in 1..=queues {
            let answer = get(node.api, &format!("/api/queues/%2F/{port}"));
            assert_eq!(answer.matches("\"consumer_tag\"").count(), 1, "{answer}");
        }
    });
}

fn each_channel(channels: u64) {
    with_clients(channels, true, |node| {
        for port in 1..=channels {
            let name = format!("127.0.0.1:{port}%20-%3E%20127.0.0.1:5672%20(1)");
            let answer = get(node.api, &format!("/api/channels/{name}"));
            assert_eq!(answer.matches("\"consumer_tag\"").count(), 1, "{answer}");
        }
    });
}

fn each_connection(connections: u64) {
    with_clients(connections, false, |node| {
        counted(&mut || {
            for port in 1..=connections {
                let name = format!("127.0.0.1:{port} -> 127.0.0.1:5672");
                assert_eq!(node.broker.connections_named(&name).len(), 1);
            }
        });
    });
}

/// Reads the traffic of a vhost as often as another one has connections.
fn empty_vhost(connections: u64) {
    let vhost = VhostName::new("other");
    with_clients(connections, false, |node| {
        counted(&mut || {
            for _ in 0..connections {
                assert_eq!(node.broker.vhost_traffic(&vhost).open_bytes, [0, 0]);
            }
        });
    });
}

fn metrics_per_object(connections: u64) {
    with_clients(connections, false, |node| {
        let answer = get(node.metrics, "/metrics/per-object");
        let samples = answer.matches("\nrabbitmq_connection_channels{").count();
        assert_eq!(samples as u64, connections);
    });
}

fn aggregated(connections: u64) {
    with_clients(connections, false, |node| {
        let sample = format!("\nrabbitmq_connection_channels {connections}\n");
        assert!(get(node.metrics, "/metrics").contains(&sample));
    });
}

struct Node {
    broker: Broker,
    api: SocketAddr,
    metrics: SocketAddr,
}

/// Starts a broker whose clients have the ports from 1 and one channel each, and calls `read`.
fn with_clients(clients: u64, are_consumers: bool, read: impl FnOnce(&Node)) {
    let dir = tempfile::tempdir().expect("a place for data");
    let runtime = Runtime::new().expect("a runtime");
    let broker = runtime.block_on(test_broker::open(dir.path()));
    let ports = 1..=u16::try_from(clients).expect("a port for each");
    let connected = ports.map(|port| runtime.block_on(connect(&broker, port, are_consumers)));
    let _guard = runtime.enter();
    let _clients = Vec::from_iter(connected);
    let mut options = ManagementOptions::new("rabbit@test");
    options.data_dir = dir.path().to_owned();
    let management = test_broker::management(&broker, options);
    let shutdown = CancellationToken::new();
    let (api, metrics) = test_broker::serve(&management, &shutdown);
    read(&Node {
        broker,
        api,
        metrics,
    });
    shutdown.cancel();
}

/// A consumer declares its queue, whose name is its port.
async fn connect(broker: &Broker, port: u16, is_consumer: bool) -> (Channel, Session) {
    let session = broker.open_session(test_broker::session_options(port));
    let session = session.expect("a session");
    let mut channel = session.open_channel(1).expect("the first channel");
    if is_consumer {
        let queue = QueueName::new(port.to_string());
        let declare = DeclareQueue {
            queue: queue.clone(),
            passive: false,
            durable: false,
            exclusive: false,
            auto_delete: false,
            arguments: Table::from_iter([("x-queue-type", "classic")]),
        };
        channel.declare_queue(declare).await.expect("a new queue");
        let consume = Consume {
            queue,
            consumer_tag: ConsumerTag::new("worker"),
            no_ack: false,
            exclusive: false,
            arguments: Table::default(),
        };
        let tag = channel.consume(consume).await.expect("a new consumer");
        channel.start_consumer(&tag);
    }
    (channel, session)
}

/// Returns the whole response to a request of `guest`. HTTP 1.0 has no chunks.
fn get(address: SocketAddr, path: &str) -> String {
    let mut socket = TcpStream::connect(address).expect("a listener");
    let headers = format!("host: {address}\r\nauthorization: Basic Z3Vlc3Q6Z3Vlc3Q=");
    let request = format!("GET {path} HTTP/1.0\r\n{headers}\r\n\r\n");
    socket.write_all(request.as_bytes()).expect("a request");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("a response");
    answer
}
