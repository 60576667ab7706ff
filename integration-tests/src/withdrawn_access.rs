//! Checks that a change of permissions applies to what is already running.
//!
//! Each check takes the nodes of one broker or cluster. The queues are declared and the permissions are
//! changed through the first, and clients connect to all.

use serde_json::{Value, json};

use crate::connection::TIMEOUT;
use crate::http::shovel_parameter;
use crate::request::basic_consume;
use crate::stream::{reader, stream};
use crate::{BrokerProcess, Channel, Connection, ConsumerSpec, Login, QueueSpec, expect_soon};

/// The name and the password of the user whose permissions change.
pub const USER: &str = "app";
const PERMISSIONS: &str = "/api/permissions/%2F/app";
const APPLY: &str = "/api/policy-files/apply";
const REPLIES: &str = "amq.rabbitmq.reply-to";
const READS_BOTH: &str = "^(orders|kept)";
const READS_KEPT: &str = "^kept";

/// Connects as [`USER`].
pub fn connect(node: &BrokerProcess) -> Channel {
    Connection::open_as(node.address(), &Login::of(USER, USER)).channel(1)
}

fn consume(node: &BrokerProcess, consumer: &ConsumerSpec) -> Channel {
    let channel = connect(node);
    channel.prefetch(10);
    channel.consume(consumer);
    channel
}

/// Waits until the connection is closed for a change of permissions, with this text.
#[track_caller]
pub fn expect_withdrawn(channel: &Channel, text: &str) {
    let close = channel.connection().expect_close(0);
    let start = "CONNECTION_FORCED - permissions have changed: ";
    let is_expected = close.text.starts_with(start) && close.text.contains(text);
    assert!(close.code == 320 && is_expected, "{close:?}");
}

fn permission(read: &str) -> Value {
    json!({"user": USER, "vhost": "/", "configure": "^orders", "write": "^$", "read": read})
}

fn files(permissions: &[Value]) -> Value {
    let definitions = json!({"vhosts": [{"name": "/"}], "permissions": permissions});
    json!({"objects": {"prune": true, "definitions": definitions}})
}

fn add_user(node: &BrokerProcess, tags: &str) {
    let user = json!({"password": USER, "tags": tags});
    node.http().put("/api/users/app", &user);
}

/// Every kind of consumer ends with its `read` permission, and nothing else does.
pub fn expect_consumers_end(nodes: &[&BrokerProcess]) {
    let (http, admin) = (nodes[0].http(), nodes[0].channel());
    add_user(nodes[0], "");
    http.put(PERMISSIONS, &permission(READS_BOTH));
    let queues = [
        QueueSpec::durable("orders.classic"),
        QueueSpec::quorum("orders.quorum"),
        stream("orders.stream"),
        QueueSpec::durable("kept"),
    ];
    for queue in &queues {
        admin.declare(queue);
    }
    let (mut closed, mut open) = (Vec::new(), Vec::new());
    for (index, node) in nodes.iter().enumerate() {
        for queue in ["orders.classic", "orders.quorum"] {
            closed.push(consume(node, &ConsumerSpec::of(queue).no_ack()));
        }
        closed.push(consume(node, &reader("orders.stream", "next")));
        let (owner, name) = (connect(node), format!("orders.{index}"));
        owner.declare(&QueueSpec::transient(&name).exclusive());
        owner.consume(&ConsumerSpec::of(&name));
        closed.push(owner);

        open.push(consume(node, &ConsumerSpec::of("kept")));
        open.push(consume(node, &ConsumerSpec::of(REPLIES).no_ack()));
        let former = connect(node);
        former.cancel(&former.consume(&ConsumerSpec::of("orders.quorum")));
        assert!(former.get("orders.classic").is_none());
        open.push(former);
    }

    http.put(PERMISSIONS, &permission(READS_KEPT));
    for queue in ["orders.classic", "orders.quorum"] {
        admin.put(queue, "secret");
    }
    for channel in &closed {
        expect_withdrawn(channel, "read access to queue 'orders.");
    }
    for queue in ["orders.classic", "orders.quorum"] {
        admin.expect_ready(queue, 1);
    }
    open.iter().for_each(Channel::sync);
    admin.expect_consumers("kept", nodes.len() as u64);

    http.delete(PERMISSIONS);
    for channel in &open {
        expect_withdrawn(channel, "access to vhost '/' refused for user 'app'");
    }
}

/// Imports and policy files apply too, and disturb nothing if the rights are intact at their end.
pub fn expect_imports_and_files_apply(nodes: &[&BrokerProcess]) {
    let (http, admin) = (nodes[0].http(), nodes[0].channel());
    add_user(nodes[0], "");
    admin.declare(&QueueSpec::quorum("orders"));
    let start = || {
        let channels = nodes.iter();
        Vec::from_iter(channels.map(|node| consume(node, &ConsumerSpec::of("orders"))))
    };
    let import = |reads: &[&str]| {
        let permissions = Vec::from_iter(reads.iter().copied().map(permission));
        http.post("/api/definitions", &json!({"permissions": permissions}));
    };
    let (wide, narrow) = ([permission(READS_BOTH)], [permission(READS_KEPT)]);

    http.post(APPLY, &files(&wide));
    let channels = start();
    http.post(APPLY, &files(&wide));
    http.put(PERMISSIONS, &permission("^orders$"));
    import(&[READS_KEPT, READS_BOTH]);
    add_user(nodes[0], "management");
    channels.iter().for_each(Channel::sync);
    admin.expect_consumers("orders", nodes.len() as u64);

    import(&[READS_KEPT]);
    for channel in channels {
        expect_withdrawn(&channel, "queue 'orders'");
    }
    for (permissions, text) in [(&narrow[..], "queue 'orders'"), (&[], "vhost '/' refused")] {
        http.post(APPLY, &files(&wide));
        let channels = start();
        http.post(APPLY, &files(permissions));
        for channel in channels {
            expect_withdrawn(&channel, text);
        }
    }
}

/// A message that may fail no delivery outlasts every way in which its consumer loses access.
pub fn expect_requeues_uncounted(nodes: &[&BrokerProcess]) {
    let (http, admin) = (nodes[0].http(), nodes[0].channel());
    admin.declare(&QueueSpec::quorum("orders").argument("x-delivery-limit", 0));
    admin.put("orders", "job");
    for node in nodes {
        for (verb, path, body) in [
            ("PUT", PERMISSIONS, Some(permission(READS_KEPT))),
            ("DELETE", PERMISSIONS, None),
            ("DELETE", "/api/users/app", None),
        ] {
            add_user(nodes[0], "");
            http.put(PERMISSIONS, &permission(READS_BOTH));
            let channel = consume(node, &ConsumerSpec::of("orders"));
            assert_eq!(channel.expect_delivery().text(), "job");
            http.ok(verb, path, body.as_ref());
            assert_eq!(channel.connection().expect_close(0).code, 320);
            admin.expect_ready("orders", 1);
        }
    }
}

/// A consumer that starts during the change is either refused or closed.
pub fn expect_no_consumer_slips_through(nodes: &[&BrokerProcess]) {
    let (http, admin) = (nodes[0].http(), nodes[0].channel());
    add_user(nodes[0], "");
    for (round, node) in nodes.iter().cycle().take(30).enumerate() {
        // The first consumer of a durable queue waits for its log, after the permission was checked.
        let queue = format!("orders.{round}");
        admin.declare(&QueueSpec::durable(&queue));
        http.put(PERMISSIONS, &permission(READS_BOTH));
        let channel = connect(node);
        std::thread::scope(|scope| {
            scope.spawn(|| http.put(PERMISSIONS, &permission(READS_KEPT)));
            channel.send(&basic_consume(&ConsumerSpec::of(&queue)));
        });
        let ended = channel.connection().wait_within(1, &[], TIMEOUT);
        let text = ended
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        assert!(text.contains("read access to queue"), "{text}");
        admin.expect_consumers(&queue, 0);
    }
}

/// A shovel stops with its author's permission, loses nothing, and continues when that is back.
pub fn expect_shovel_follows_its_author(nodes: &[&BrokerProcess]) {
    let (http, admin) = (nodes[0].http(), nodes[0].channel());
    let set_read = |read: &str| {
        let patterns = json!({"configure": ".*", "write": ".*", "read": read});
        http.put(PERMISSIONS, &patterns);
    };
    add_user(nodes[0], "policymaker");
    set_read("^in$");
    admin.declare(&QueueSpec::quorum("in"));
    admin.declare(&QueueSpec::quorum("out"));
    let request = http.request("PUT", "/api/parameters/shovel/%2F/s");
    let shovel = shovel_parameter(&json!({"reconnect-delay": 1}));
    let request = request.as_user(USER, USER).json(&shovel);
    request.send().expect_status(201);
    admin.expect_consumers("in", 1);

    set_read("^$");
    admin.put("in", "secret");
    expect_soon("whether the shovel is refused", &true, || {
        let status = http.shovel_status().to_string();
        status.contains("read access to queue 'in'")
    });
    admin.expect_ready("in", 1);
    assert_eq!(admin.ready("out"), 0);
    set_read("^in$");
    assert_eq!(admin.get_soon("out").text(), "secret");
}
