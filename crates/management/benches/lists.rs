//! How long lists take with many queues, while messages flow: `cargo bench -p sluicemq-management`.
//!
//! Two sizes, five questions each; prints the median and the slowest of some rounds.

#[path = "../tests/test_broker/mod.rs"]
mod test_broker;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use broker::{Broker, Publish};
use broker_core::metadata::{MetadataChange, QueueDeclaration};
use broker_core::{QueueName, VhostName};
use management::ManagementOptions;
use tokio_util::sync::CancellationToken;

const ROUNDS: usize = 15;
const SIZES: [usize; 2] = [10_000, 100_000];
const QUESTIONS: [(&str, &str); 5] = [
    ("first page", "/api/queues?page=1&page_size=100"),
    (
        "first page by messages",
        "/api/queues?page=1&page_size=100&sort=messages&sort_reverse=true",
    ),
    (
        "page of a name",
        "/api/queues?page=1&page_size=100&name=99&use_regex=true",
    ),
    ("one queue", "/api/queues/%2F/queue-0000042"),
    (
        "all, three columns",
        "/api/queues?columns=name,messages,consumers",
    ),
];

fn main() {
    // Cargo's test runner asks benches to list themselves.
    if std::env::args().any(|word| word == "--list") {
        return;
    }
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for size in SIZES {
        let dir = tempfile::tempdir().expect("a folder");
        let (broker, api) = runtime.block_on(set_up(dir.path(), size));
        let stop = Arc::new(AtomicBool::new(false));
        let load = runtime.spawn(publish(broker.clone(), size, stop.clone()));
        println!("{size} queues, messages flowing");
        for (what, path) in QUESTIONS {
            let mut times: Vec<Duration> = (0..ROUNDS).map(|_| ask(api, path)).collect();
            times.sort_unstable();
            let (median, slowest) = (times[ROUNDS / 2], times[ROUNDS - 1]);
            println!("  {what:<24} {median:>10.2?} median {slowest:>10.2?} slowest");
        }
        stop.store(true, Ordering::Relaxed);
        let published = runtime.block_on(load).expect("the load");
        println!("  published meanwhile      {published}");
    }
}

async fn set_up(dir: &std::path::Path, size: usize) -> (Broker, SocketAddr) {
    let broker = test_broker::open(dir).await;
    let declared = (0..size).map(|number| declare(&broker, number));
    for part in declared.collect::<Vec<_>>().chunks_mut(1_000) {
        futures::future::join_all(part.iter_mut()).await;
    }
    let management = test_broker::management(&broker, ManagementOptions::new("bench@here"));
    let (api, _metrics) = test_broker::serve(&management, &CancellationToken::new());
    (broker, api)
}

fn name(number: usize) -> String {
    format!("queue-{number:07}")
}

fn declare(broker: &Broker, number: usize) -> std::pin::Pin<Box<dyn Future<Output = ()> + '_>> {
    let declaration = QueueDeclaration {
        vhost: VhostName::new("/"),
        queue: QueueName::new(name(number)),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: amqp::Table::default(),
        connection: None,
        user: None,
        node: Default::default(),
        groups: 1,
        group: None,
    };
    Box::pin(async move {
        let change = MetadataChange::DeclareQueue(declaration);
        broker.apply(&change).await.expect("a queue");
    })
}

/// Publishes to one queue after the other; answers how many messages.
async fn publish(broker: Broker, size: usize, stop: Arc<AtomicBool>) -> u64 {
    let session = broker
        .open_session(test_broker::session_options(1))
        .expect("a session");
    let mut channel = session.open_channel(1).expect("a channel");
    let properties = amqp::PropertiesBuilder::new().build();
    let mut published = 0;
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..100 {
            let key = name(published as usize * 7 % size);
            let message = Publish {
                exchange: "",
                routing_key: key.as_bytes(),
                mandatory: false,
                immediate: false,
                properties: &properties,
                body: b"sixteen octets..",
            };
            channel.publish(message).expect("a publish");
            published += 1;
        }
        channel.end_turn();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    channel.close().await;
    session.close().await;
    published
}

fn ask(api: SocketAddr, path: &str) -> Duration {
    let begun = Instant::now();
    let mut stream = TcpStream::connect(api).expect("a connection");
    // guest:guest
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: bench\r\nconnection: close\r\n\
         authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .expect("a sent request");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("an answer");
    assert!(answer.starts_with(b"HTTP/1.1 200"), "{path}");
    begun.elapsed()
}
