//! Large messages, transactions and HTTP requests against a broker with a watermark of 128 MiB.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration_tests::connection::{encode_publish, header_payload};
use integration_tests::http::Http;
use integration_tests::request::basic_publish;
use integration_tests::wire::frame;
use integration_tests::{
    BrokerProcess, Channel, Connection, Login, Method, Properties, Publication, QueueSpec,
};
use serde_json::json;

pub(crate) const MIB: usize = 1 << 20;
pub(crate) const WATERMARK: usize = 128 * MIB;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn start() -> BrokerProcess {
    // An allocation beyond this cap aborts the broker. The cap counts writable address space,
    // including stacks and buffers that were never touched, so it is above the resident limit.
    let capped = format!("ulimit -d {} && exec \"$0\" \"$@\"", (WATERMARK * 3) >> 10);
    let threads = [("TOKIO_WORKER_THREADS", "4")];
    BrokerProcess::start_with_launcher(
        &["sh", "-c", &capped],
        &["memory.high_watermark=128MiB"],
        &threads,
    )
}

fn open(address: SocketAddr) -> Channel {
    Connection::open(address).channel(1)
}

/// Sends `basic.publish` and a content header, and no body.
fn announce(channel: &Channel, bytes: u64) {
    channel.send(&basic_publish(&Publication::to_queue("sink", "")));
    let header = header_payload(bytes, &Properties::default());
    channel
        .connection()
        .send_bytes(&frame::frame(frame::HEADER, 1, &header));
}

#[track_caller]
fn await_method(channel: &Channel, name: &str) {
    let received = channel.connection().wait_within(1, &[name], TIMEOUT);
    received.unwrap_or_else(|error| panic!("expected {name}; got {error:?}"));
}

fn publish_large(address: SocketAddr, count: usize) {
    let channel = open(address);
    channel.confirm_select();
    let message = Publication::to_queue("sink", vec![7; 16_000_000]);
    let octets = encode_publish(1, &message, channel.connection().frame_max());
    for _ in 0..count {
        channel.connection().send_bytes(&octets);
        await_method(&channel, "basic.ack");
    }
}

fn fill_transaction(address: SocketAddr, queue: &str, messages: usize) -> Channel {
    let channel = open(address);
    channel.call(&Method::new("tx.select", vec![]));
    let message = Publication::to_queue(queue, vec![7; MIB]);
    (0..messages).for_each(|_| channel.publish(&message));
    channel
}

fn commit(channel: &Channel) {
    channel.send(&Method::new("tx.commit", vec![]));
    await_method(channel, "tx.commit-ok");
}

fn abuse_http(http: &Http) {
    for query in [
        "count=100&truncate=10",
        "count=1&reason=expired",
        "count=100&truncate=9999999",
    ] {
        http.get(&format!("/api/queues/%2F/deep/peek?{query}"));
    }
    let bomb = format!(r#"{{"a":[{}0]}}"#, r#"{"":0},"#.repeat(2_000_000));
    for path in ["/api/queues/%2F/deep/get", "/api/definitions", "/api/login"] {
        let answer = http.request("POST", path).octets(bomb.clone()).send();
        assert!(
            answer.status == 400 && answer.text.contains("limit"),
            "{path}: {answer:?}"
        );
    }
    let moved = http.post(
        "/api/queues/%2F/deep/move?accept_loss=true",
        &json!({"to": {"queue": "sink"}}),
    );
    assert!(
        moved["moved"].as_u64() > Some(0) && moved["refused"] == 0,
        "{moved}"
    );
}

#[test]
fn hostile_clients_stay_within_the_documented_peak_while_a_bystander_is_served() {
    let broker = start();
    let (address, http) = (broker.address(), broker.http().with_timeout(TIMEOUT));
    let bystander = open(address);
    bystander.declare(&QueueSpec::durable("sink").argument("x-max-length", 0));
    for queue in ["bystander", "deep", "committed"] {
        bystander.declare(&QueueSpec::quorum(queue));
    }
    bystander.confirm_select();
    for _ in 0..40 {
        assert!(bystander.publish_confirmed(&Publication::to_queue("deep", vec![7; 4 * MIB])));
    }
    let silent = Vec::from_iter((0..12).map(|_| open(address)));
    silent
        .iter()
        .for_each(|channel| announce(channel, 16 << 20));

    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let channel = open(address);
            channel.confirm_select();
            while !is_over.load(Ordering::Relaxed) {
                assert!(channel.publish_confirmed(&Publication::to_queue("bystander", "x")));
            }
        });
        let mut hostile = Vec::from_iter((0..8).map(|_| scope.spawn(|| publish_large(address, 2))));
        hostile
            .extend((0..3).map(|_| scope.spawn(|| fill_transaction(address, "sink", 100).sync())));
        hostile.push(scope.spawn(|| commit(&fill_transaction(address, "committed", 150))));
        hostile.push(scope.spawn(|| abuse_http(&http)));
        let failed = hostile
            .into_iter()
            .filter_map(|client| client.join().err())
            .count();
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(failed, 0, "{}", broker.stderr_tail());
    });
    bystander.expect_ready("committed", 150);
    assert!(bystander.ready("bystander") > 10);
    let peak = broker.peak_bytes().unwrap_or(0);
    println!("peak: {} MiB\n{}", peak / MIB, broker.stderr_tail());
    // One HTTP request may take 80 MiB while the rest of the process is at its watermark.
    assert!(peak < WATERMARK * 7 / 4, "{} MiB", peak / MIB);
}

#[test]
fn a_commit_during_a_memory_alarm_is_applied_whole() {
    let broker = BrokerProcess::start_with(&["flow.park_memory=1MiB", "flow.park_disk=2MiB"]);
    let http = broker.http();
    let node = http.get("/api/overview")["node"].clone();
    let path = format!(
        "/api/nodes/{}/alarm-limits",
        node.as_str().expect("A name.")
    );
    let observer = open(broker.address());
    observer.declare(&QueueSpec::quorum("q"));
    let channel = fill_transaction(broker.address(), "q", 10);
    channel.sync();
    http.put(&path, &json!({"memory_alarm": true}));
    channel.send(&Method::new("tx.commit", vec![]));
    channel.connection().wait_for(0, &["connection.blocked"]);
    http.put(&path, &json!({"memory_alarm": false}));
    channel.wait_for(&["tx.commit-ok"]);
    observer.expect_ready("q", 10);
}

#[test]
fn a_publisher_without_permission_is_refused_before_its_body() {
    let broker = start();
    broker.http().add_user("reader", "secret", "", "", ".*");
    let login = Login::of("reader", "secret");
    let channel = Connection::open_as(broker.address(), &login).channel(1);
    announce(&channel, 16 << 20);
    assert_eq!(channel.expect_close().code, 403);
}

#[test]
fn silent_connections_do_not_take_the_http_port() {
    // So few descriptors leave room for far fewer than 200 HTTP connections.
    let launcher = ["sh", "-c", "ulimit -n 512 && exec \"$0\" \"$@\""];
    let broker = BrokerProcess::start_with_launcher(&launcher, &[], &[]);
    let address = broker.management().expect("It is served.");
    let connect = |_| TcpStream::connect(address).expect("The port accepts.");
    let _silent = Vec::from_iter((0..200).map(connect));
    Http::new(address).get("/api/overview");
    assert!(
        broker
            .stderr_tail()
            .contains("HTTP connection limit reached")
    );
}

#[test]
fn data_files_are_not_world_readable() {
    let launcher = ["sh", "-c", "umask 0 && exec \"$0\" \"$@\""];
    let mut broker = BrokerProcess::start_with_launcher(&launcher, &[], &[]);
    let modes = [
        ("journal", 0o750),
        ("segments", 0o750),
        ("checkpoints", 0o640),
    ];
    for _ in ["new", "copied with a wider mode"] {
        broker.terminate();
        for (name, mode) in modes {
            let path = broker.data_dir().join(name);
            let found = std::fs::metadata(&path).expect("It exists.");
            assert_eq!(found.permissions().mode() & 0o777, mode, "{name}");
            let wider = std::fs::Permissions::from_mode(mode | 0o005);
            std::fs::set_permissions(&path, wider).expect("The test owns it.");
        }
        broker.restart();
    }
}
