//! Checks that the default dead-letter queue lends nobody the messages of a queue that they may not read.
//!
//! Each check takes the nodes of one broker or cluster, and tries all of them.

use serde_json::{Value, json};

use crate::http::{Answer, shovel_parameter};
use crate::request::{basic_consume, basic_get, queue_declare, queue_purge};
use crate::withdrawn_access::{USER, connect, expect_withdrawn};
use crate::{
    BrokerProcess, Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon,
};

/// The name of the default dead-letter queue.
pub const DEAD_LETTERS: &str = "sluicemq.dead-letters";
/// The body of the dead letter that [`add_dead_letter`] leaves.
pub const SECRET: &str = "card-4711";
/// Part of the refusal of a user who may read the queue only by its name.
pub const RESTRICTED: &str = "it holds messages of all queues";
const PATH: &str = "/api/queues/%2F/sluicemq.dead-letters";
const NOT_PAYMENTS: &str = "^(?!payments)";

/// Makes a message of `payments` fail into the empty default dead-letter queue.
pub fn add_dead_letter(node: &BrokerProcess) -> Channel {
    let admin = node.channel();
    admin.declare(&QueueSpec::durable(DEAD_LETTERS).argument("x-queue-type", "quorum"));
    admin.declare(&QueueSpec::quorum("payments").argument("x-delivery-limit", 0));
    let properties = Properties::persistent().header("kind", "card");
    admin.publish(&Publication::to_queue("payments", SECRET).with(properties));
    admin.requeue(&admin.get_soon("payments"));
    admin.expect_ready(DEAD_LETTERS, 1);
    admin
}

fn set_user(node: &BrokerProcess, tags: &str, read: &str) {
    let (http, user) = (node.http(), json!({"password": USER, "tags": tags}));
    http.put("/api/users/app", &user);
    let patterns = json!({"configure": ".*", "write": ".*", "read": read});
    http.put("/api/permissions/%2F/app", &patterns);
}

fn send(node: &BrokerProcess, verb: &str, path: &str, body: &Value) -> Answer {
    let request = node.http().request(verb, path).as_user(USER, USER);
    match body {
        Value::Null => request.send(),
        _ => request.json(body).send(),
    }
}

/// A user whose pattern matches the queue's name, but not `payments`, gets nothing in any way.
pub fn expect_narrow_reader_refused(nodes: &[&BrokerProcess]) {
    let admin = add_dead_letter(nodes[0]);
    admin.declare(&QueueSpec::durable("out"));
    // The dead letter outlasts its source.
    admin.delete("payments");
    set_user(nodes[0], "policymaker", NOT_PAYMENTS);
    let search = "/api/search/%2F?header=kind%3Dcard";
    assert_eq!(
        nodes[0].http().get(search)["messages"][0]["name"],
        DEAD_LETTERS
    );
    let onward =
        json!({"dead-letter-exchange": "", "dead-letter-routing-key": "out", "message-ttl": 0});
    let get = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
    for node in nodes {
        for method in [
            basic_consume(&ConsumerSpec::of(DEAD_LETTERS)),
            basic_get(DEAD_LETTERS, true),
            queue_purge(DEAD_LETTERS),
        ] {
            let close = connect(node).refused(&method);
            assert!(
                close.code == 403 && close.text.contains(RESTRICTED),
                "{close:?}"
            );
        }
        let passive = queue_declare(&QueueSpec::passive(DEAD_LETTERS));
        connect(node).call(&passive);
        for (verb, route, body) in [
            ("POST", "get", get.clone()),
            ("GET", "peek", Value::Null),
            ("GET", "unacked", Value::Null),
            ("GET", "deaths", Value::Null),
            ("GET", "groups", Value::Null),
            ("POST", "move", json!({"to": {"queue": "out"}})),
            ("POST", "redrive", json!({})),
            ("POST", "discard", json!({"limit": 1})),
            ("DELETE", "contents", Value::Null),
        ] {
            let answer = send(node, verb, &format!("{PATH}/{route}"), &body);
            let is_refused = answer.status == 401 && answer.text.contains(RESTRICTED);
            assert!(is_refused, "{route}: {answer:?}");
        }
        let found = send(node, "GET", search, &Value::Null).expect_status(200);
        assert_eq!(found.body["messages"], json!([]));
        let arguments = json!({"arguments": {"x-dead-letter-exchange": "", "x-message-ttl": 0}});
        let changed = send(node, "PUT", &format!("{PATH}/arguments"), &arguments);
        assert!(changed.status >= 400, "{changed:?}");
    }

    let policy = json!({"pattern": "^sluicemq", "definition": onward});
    send(nodes[0], "PUT", "/api/policies/%2F/onward", &policy).expect_status(201);
    let shovel = shovel_parameter(&json!({"src-queue": DEAD_LETTERS, "src-predeclared": true}));
    let upstream = json!({"value": {"uri": "amqp://", "queue": DEAD_LETTERS}});
    let federate = json!({"pattern": "^out$", "definition": {"federation-upstream": "u"}});
    for (path, body) in [
        ("/api/parameters/shovel/%2F/s", shovel),
        ("/api/parameters/federation-upstream/%2F/u", upstream),
        ("/api/policies/%2F/federate", federate),
    ] {
        send(nodes[0], "PUT", path, &body).expect_status(201);
    }
    // A federated queue fetches only for a consumer.
    let waiting = connect(nodes[0]);
    waiting.consume(&ConsumerSpec::of("out"));
    for path in ["/api/shovels", "/api/federation-links"] {
        expect_soon(path, &Ok(()), || {
            let status = nodes[0].http().get(path).to_string();
            status.contains(RESTRICTED).then_some(()).ok_or(status)
        });
    }
    waiting.expect_no_delivery();
    assert_eq!(admin.take_all(DEAD_LETTERS), [SECRET]);
}

/// A tenant who may read everything, and an administrator, use the queue for as long as they are that.
pub fn expect_tenants_and_administrators_served(nodes: &[&BrokerProcess]) {
    let admin = add_dead_letter(nodes[0]);
    let users = [
        ("management", ".*"),
        ("management", "^.*$"),
        ("management", ".+"),
        ("management", "^(amq\\.gen.*|.*)$"),
        ("administrator", NOT_PAYMENTS),
    ];
    for (index, (tags, read)) in users.into_iter().enumerate() {
        let node = nodes[index % nodes.len()];
        set_user(nodes[0], tags, read);
        let redriven = send(node, "POST", &format!("{PATH}/redrive"), &json!({}));
        assert_eq!(redriven.body["moved"], 1, "{read}: {redriven:?}");
        admin.requeue(&admin.get_soon("payments"));
        let channel = connect(node);
        channel.consume(&ConsumerSpec::of(DEAD_LETTERS));
        assert_eq!(channel.expect_delivery().text(), SECRET, "{read}");

        set_user(nodes[0], "management", NOT_PAYMENTS);
        expect_withdrawn(&channel, DEAD_LETTERS);
        admin.expect_ready(DEAD_LETTERS, 1);
    }
}
