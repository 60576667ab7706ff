//! Applications that leak objects. Large arguments make them reach the limit in a few requests.

use broker::{BindQueue, Consume};
use broker_core::Refusal;
use serde_json::{Value, json};

use crate::support::{Http, TestServer};

/// Starts a node with the queue `q`, on which a vhost's objects may take 32 MiB.
async fn start() -> (TestServer, Http) {
    let server = TestServer::start().await;
    server.broker.set_memory_limit(Some(64 << 20));
    let admin = server.admin();
    admin.declare_plain("q").await;
    (server, admin)
}

fn padding() -> String {
    "x".repeat(50_000)
}

fn large_arguments() -> amqp::Table {
    [("padding", padding().as_str())].into_iter().collect()
}

fn consume(arguments: amqp::Table) -> Consume {
    Consume {
        queue: "q".into(),
        consumer_tag: "".into(),
        no_ack: false,
        exclusive: false,
        arguments,
    }
}

#[track_caller]
fn expect_limit(refusal: &Refusal, code: u16, ending: &str) {
    let text = refusal.to_string();
    assert!(
        text.contains("object memory limit") && text.contains(ending),
        "{text}"
    );
    assert_eq!(refusal.code().number(), code);
}

/// Waits for the critical problem, and returns its cause. The process may have a memory alarm too.
async fn cause(http: &Http) -> String {
    let is_wanted =
        |item: &&Value| item["kind"] == "object-memory" && item["severity"] == "critical";
    for _ in 0..600 {
        let list = http.get_json("/api/problems").await;
        if let Some(item) = list["items"]
            .as_array()
            .expect("items")
            .iter()
            .find(is_wanted)
        {
            return item["cause"].as_str().expect("a cause").to_owned();
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the problem object-memory is not listed");
}

#[tokio::test]
async fn leaked_bindings_stop_only_new_topology_of_their_vhost() {
    let (server, admin) = start().await;
    let session = server.connect(40_001);
    let mut channel = session.open_channel(1).expect("a channel");
    let binding = |number: u32| BindQueue {
        queue: "q".into(),
        exchange: "amq.topic".into(),
        binding_key: format!("session.{number}"),
        arguments: large_arguments(),
    };
    let mut bound = 0;
    while channel.bind_queue(binding(bound)).await.is_ok() {
        bound += 1;
        assert!(bound < 500, "no binding is refused");
    }
    let refusal = channel
        .bind_queue(binding(bound))
        .await
        .expect_err("the limit");
    expect_limit(&refusal, 406, &format!("{bound} bindings"));
    assert!(
        cause(&admin)
            .await
            .ends_with("bindings; exchange 'amq.topic' has the most")
    );

    admin.create("/api/vhosts/other", json!({})).await;
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    admin.put("/api/permissions/other/guest", all).await;
    let large = json!({"durable": true, "arguments": {"a": padding(), "b": padding()}});
    for kind in ["queues", "exchanges"] {
        let refused = admin
            .put(&format!("/api/{kind}/%2F/new"), large.clone())
            .await;
        assert_eq!(refused.status, 400);
        assert!(
            refused.text.contains("object memory limit"),
            "{}",
            refused.text
        );
        admin
            .create(&format!("/api/{kind}/other/new"), large.clone())
            .await;
    }

    // The other vhost's objects have lowered the limit, so this one is beyond it.
    admin
        .update("/api/queues/%2F/q", json!({"durable": true}))
        .await;
    channel.bind_queue(binding(0)).await.expect("it exists");
    for _ in 0..200 {
        channel
            .consume(consume(amqp::Table::new()))
            .await
            .expect("the reserve");
    }
    let queue = json!({"vhost": "/", "name": "imported", "durable": true, "auto_delete": false, "arguments": {}});
    admin
        .expect_post(204, "/api/definitions", json!({"queues": [queue]}))
        .await;
    for number in 0..10 {
        channel
            .unbind_queue(binding(number))
            .await
            .expect("a deletion");
    }
    channel.bind_queue(binding(bound)).await.expect("capacity");
}

#[tokio::test]
async fn leaked_channels_are_refused_while_a_new_worker_consumes() {
    let (server, admin) = start().await;
    let leaking = server.connect(40_001);
    let mut leaked =
        Vec::from_iter((1..30_000).map_while(|number| leaking.open_channel(number).ok()));
    let refusal = leaking
        .open_channel(30_000)
        .map(drop)
        .expect_err("the limit");
    expect_limit(&refusal, 530, &format!("{} channels", leaked.len()));
    let consumed = leaked[0].consume(consume(large_arguments())).await;
    expect_limit(&consumed.expect_err("the limit"), 406, "another consumer");
    assert!(
        cause(&admin)
            .await
            .ends_with("connection 'test-app' of user 'guest' has the most")
    );
    let user = server.add_user("ann", "management").await;
    assert!(cause(&user).await.ends_with(" channels"));

    admin.declare_plain("replies").await;
    let worker = server.connect(40_002);
    let mut channel = worker.open_channel(1).expect("the allowance");
    channel
        .consume(consume(amqp::Table::new()))
        .await
        .expect("the allowance");
    for closed in leaked.drain(..10) {
        closed.close().await;
    }
    assert!(leaking.open_channel(1).is_ok());
}

#[tokio::test]
async fn consumers_count_until_the_client_or_the_broker_cancels_them() {
    let (server, admin) = start().await;
    let session = server.connect(40_001);
    let mut channel = session.open_channel(1).expect("a channel");
    let mut tags = Vec::new();
    while let Ok(tag) = channel.consume(consume(large_arguments())).await {
        tags.push(tag);
        assert!(tags.len() < 500, "no consumer is refused");
    }
    channel.cancel(tags[0].as_str()).await;
    channel
        .consume(consume(large_arguments()))
        .await
        .expect("one was cancelled");
    admin.remove("/api/queues/%2F/q").await;
    admin.declare_plain("q").await;
    for _ in &tags {
        channel
            .consume(consume(large_arguments()))
            .await
            .expect("all were cancelled");
    }
}
