//! Sending a queue's messages somewhere needs the same permissions, however that is reached.

use integration_tests::http::{Answer, shovel_parameter};
use integration_tests::request::queue_declare;
use integration_tests::{
    BrokerProcess, Connection, ExchangeSpec, Login, Publication, QueueSpec, expect_soon, own_broker,
};
use serde_json::{Value, json};

const DLX: &str = "x-dead-letter-exchange";
const KEY: &str = "x-dead-letter-routing-key";
/// A policymaker that may use only the names that start with `t.`, also as keys of `t.topic`.
const TENANT: &str = "tenant";
/// Like [`TENANT`], but it may read nothing.
const NON_READER: &str = "non-reader";
/// An administrator without permissions.
const ADMIN: &str = "admin";

fn start() -> BrokerProcess {
    let broker = BrokerProcess::start();
    let (http, channel) = (broker.http(), broker.channel());
    for (user, tags) in [
        (TENANT, "policymaker"),
        (NON_READER, "policymaker"),
        (ADMIN, "administrator"),
    ] {
        let body = json!({"password": user, "tags": tags});
        http.put(&format!("/api/users/{user}"), &body);
    }
    for (user, read) in [(TENANT, "^t\\."), (NON_READER, "^$")] {
        let body = json!({"configure": "^t\\.", "write": "^t\\.", "read": read});
        http.put(&format!("/api/permissions/%2F/{user}"), &body);
    }
    channel.declare(&QueueSpec::durable("sink"));
    for (exchange, kind) in [
        ("t.x", "fanout"),
        ("foreign", "fanout"),
        ("t.topic", "topic"),
    ] {
        // A redrive publishes only to an exchange that can delay.
        let spec = ExchangeSpec::durable(exchange, "x-delayed-message");
        channel.declare_exchange(&if kind == "fanout" {
            spec.argument("x-delayed-type", kind)
        } else {
            ExchangeSpec::durable(exchange, kind)
        });
        channel.bind("sink", exchange, "#");
    }
    let keys = json!({"exchange": "t.topic", "write": "^t\\.", "read": ".*"});
    http.put("/api/topic-permissions/%2F/tenant", &keys);
    broker
}

/// One user's attempt to send the messages of a queue to an exchange.
struct Attempt<'a> {
    broker: &'a BrokerProcess,
    user: &'a str,
    queue: String,
    exchange: &'a str,
}

impl Attempt<'_> {
    fn send(&self, verb: &str, path: &str, body: &Value) -> Answer {
        let request = self.broker.http().request(verb, path);
        request.as_user(self.user, self.user).json(body).send()
    }

    fn is_allowed(&self, verb: &str, path: &str, body: &Value) -> bool {
        let answer = self.send(verb, path, body);
        assert!(
            answer.status < 300 || answer.status == 401,
            "{}",
            answer.text
        );
        answer.status < 300
    }

    fn path(&self, rest: &str) -> String {
        format!("/api/queues/%2F/{}{rest}", self.queue)
    }

    /// Creates the queue with one dead letter, which came through the exchange from a deleted queue.
    fn fill(&self) {
        let channel = self.broker.channel();
        channel.declare(&QueueSpec::durable(&self.queue));
        let origin = QueueSpec::durable("origin").argument("x-message-ttl", 0_i64);
        channel.declare(&origin.argument(DLX, "").argument(KEY, self.queue.as_str()));
        channel.bind("origin", self.exchange, "#");
        channel.publish(&Publication::new(self.exchange, "k", "m"));
        channel.expect_ready(&self.queue, 1);
        channel.delete("origin");
    }

    /// Creates the queue with one dead letter that the exchange has not released.
    fn fill_with_delayed(&self) {
        let channel = self.broker.channel();
        channel.declare(&QueueSpec::durable(&self.queue));
        let death =
            json!({"queue": self.exchange, "exchange": self.exchange, "routing-keys": ["k"]});
        let message = json!({
            "properties": {"headers": {"x-death": [death], "x-delay": 1}},
            "routing_key": self.queue, "payload": "m", "payload_encoding": "string",
        });
        self.broker
            .http()
            .post("/api/exchanges/%2F/amq.default/publish", &message);
        channel.expect_ready(&self.queue, 1);
    }

    fn declare_over_amqp(&self) -> bool {
        let login = Login::of(self.user, self.user);
        let connection = Connection::open_as(self.broker.address(), &login);
        let spec = QueueSpec::durable(&self.queue).argument(DLX, self.exchange);
        connection.channel(1).send(&queue_declare(&spec));
        let timeout = integration_tests::connection::TIMEOUT;
        connection
            .wait_within(1, &["queue.declare-ok"], timeout)
            .is_ok()
    }

    fn declare_over_http(&self) -> bool {
        let body = json!({"durable": true, "arguments": {DLX: self.exchange}});
        self.is_allowed("PUT", &self.path(""), &body)
    }

    fn declare_by_shovel(&self) -> bool {
        let (http, path) = (self.broker.http(), "/api/parameters/shovel/%2F/s");
        let shovel = shovel_parameter(&json!({
            "src-queue": self.queue, "src-queue-args": {DLX: self.exchange},
            "dest-queue": null, "dest-exchange": "t.x",
        }));
        self.send("PUT", path, &shovel).expect_status(201);
        let exists = || http.status(&self.path("")) == 200;
        expect_soon("the shovel's declaration", &true, || {
            let status = http.get("/api/shovels").to_string();
            exists() || status.contains("refused for user")
        });
        http.delete(path);
        expect_soon("no shovel", &json!([]), || http.get("/api/shovels"));
        exists()
    }

    fn set_arguments(&self, query: &str) -> bool {
        self.fill();
        let body = json!({"arguments": {DLX: self.exchange}});
        self.is_allowed("PUT", &self.path(&format!("/arguments{query}")), &body)
    }

    fn set_override(&self, query: &str) -> bool {
        self.fill();
        let path = self.path(&format!("/overrides/dead-letter-exchange{query}"));
        self.is_allowed("PUT", &path, &json!({"value": self.exchange}))
    }

    fn transfer(&self, route: &str, dry_run: bool) -> bool {
        let mut body = json!({"dry_run": dry_run});
        if route == "/move" {
            self.fill();
            body["to"] = json!({"exchange": self.exchange});
        } else {
            self.fill_with_delayed();
        }
        let answer = self.send("POST", &self.path(route), &body);
        if answer.status == 401 {
            return false;
        }
        assert_eq!(answer.body["matched"], 1, "{}", answer.text);
        answer.body["refused"] == 0
    }

    fn definitions(&self) -> Value {
        json!({"vhosts": [{"name": "/"}], "queues": [{
            "vhost": "/", "name": self.queue, "durable": true, "auto_delete": false,
            "arguments": {DLX: self.exchange},
        }]})
    }

    fn import(&self, path: &str) -> bool {
        self.is_allowed("POST", path, &self.definitions())
    }

    fn apply_files(&self) -> bool {
        let files = json!({"objects": {"definitions": self.definitions()}});
        self.is_allowed("POST", "/api/policy-files/apply", &files)
    }

    /// Checks that the queue is missing, or has its message and no dead-letter exchange.
    fn expect_no_effect(&self) {
        let found = self.broker.http().send("GET", &self.path(""), None);
        if found.status != 404 {
            let policy = &found.body["effective_policy_definition"];
            assert!(found.body["arguments"][DLX].is_null(), "{}", found.text);
            assert!(policy["dead-letter-exchange"].is_null(), "{}", found.text);
            self.broker.channel().expect_ready(&self.queue, 1);
        }
    }
}

type Way = fn(&Attempt<'_>) -> bool;

/// Each way, with the user and the exchange for which it is allowed.
#[rustfmt::skip]
const WAYS: &[(&str, Way, &str, &str)] = &[
    ("amqp", |it| it.declare_over_amqp(), TENANT, "t.x"),
    ("http", |it| it.declare_over_http(), TENANT, "t.x"),
    ("shovel", |it| it.declare_by_shovel(), TENANT, "t.x"),
    ("arguments", |it| it.set_arguments(""), TENANT, "t.x"),
    ("arguments-dry", |it| it.set_arguments("?dry_run=true"), TENANT, "t.x"),
    ("override", |it| it.set_override(""), TENANT, "t.x"),
    ("override-dry", |it| it.set_override("?dry_run=true"), TENANT, "t.x"),
    ("override-admin", |it| it.set_override(""), ADMIN, "foreign"),
    ("move", |it| it.transfer("/move", false), TENANT, "t.x"),
    ("move-dry", |it| it.transfer("/move", true), TENANT, "t.x"),
    ("redrive", |it| it.transfer("/redrive", false), TENANT, "t.x"),
    ("redrive-dry", |it| it.transfer("/redrive", true), TENANT, "t.x"),
    ("import", |it| it.import("/api/definitions"), ADMIN, "foreign"),
    ("import-vhost", |it| it.import("/api/definitions/%2F"), ADMIN, "foreign"),
    ("files", |it| it.apply_files(), ADMIN, "foreign"),
];

#[test]
fn every_way_needs_read_on_the_queue_and_write_on_the_exchange() {
    own_broker(|| {
        let broker = start();
        for &(name, way, allowed_user, allowed_exchange) in WAYS {
            for (user, exchange, expected) in [
                (TENANT, "foreign", false),
                (NON_READER, "t.x", false),
                (allowed_user, allowed_exchange, true),
            ] {
                let attempt = Attempt {
                    broker: &broker,
                    user,
                    queue: format!("t.{name}.{user}.{exchange}"),
                    exchange,
                };
                assert_eq!(way(&attempt), expected, "{}", attempt.queue);
                if !expected {
                    attempt.expect_no_effect();
                }
            }
        }
    });
}

#[test]
fn every_declaration_needs_the_topic_permission_for_its_key() {
    own_broker(|| {
        let broker = start();
        let attempt = |queue: &str| Attempt {
            broker: &broker,
            user: TENANT,
            queue: queue.to_owned(),
            exchange: "t.topic",
        };
        for (key, expected) in [("payout.approve", false), ("t.dead", true)] {
            let arguments = json!({DLX: "t.topic", KEY: key});
            let by_http = attempt("t.http");
            let body = json!({"durable": true, "arguments": arguments});
            assert_eq!(
                by_http.is_allowed("PUT", &by_http.path(""), &body),
                expected
            );

            let by_files = attempt("t.files");
            let mut definitions = by_files.definitions();
            definitions["queues"][0]["arguments"] = arguments;
            let files = json!({"objects": {"name": "t", "definitions": definitions}});
            let is_applied = by_files.is_allowed("POST", "/api/policy-files/apply", &files);
            assert_eq!(is_applied, expected);
        }
        // A key that is no text is routed too.
        let login = Login::of(TENANT, TENANT);
        let channel = Connection::open_as(broker.address(), &login).channel(1);
        let key = integration_tests::Value::Text(b"payout.\xff".to_vec());
        let spec = QueueSpec::durable("t.amqp").argument(DLX, "t.topic");
        let close = channel.refused(&queue_declare(&spec.argument(KEY, key)));
        assert_eq!(close.code, 403, "{}", close.text);
    });
}

#[test]
fn a_change_of_an_existing_route_or_limit_needs_only_what_it_adds() {
    own_broker(|| {
        let broker = start();
        let channel = broker.channel();
        let rows = [
            (
                TENANT,
                "foreign",
                "dead-letter-routing-key",
                json!("other"),
                false,
            ),
            (TENANT, "", "dead-letter-routing-key", json!("sink"), false),
            (
                TENANT,
                "t.topic",
                "dead-letter-routing-key",
                json!("other"),
                false,
            ),
            (
                TENANT,
                "t.topic",
                "dead-letter-routing-key",
                json!("t.other"),
                true,
            ),
            (TENANT, "foreign", "max-length", json!(0), true),
            (NON_READER, "t.x", "max-length", json!(0), false),
            (NON_READER, "t.x", "message-ttl", json!(0), false),
            (NON_READER, "foreign", "max-consumers", json!(5), true),
        ];
        for (row, (user, exchange, key, value, expected)) in rows.into_iter().enumerate() {
            let attempt = Attempt {
                broker: &broker,
                user,
                queue: format!("t.{row}"),
                exchange,
            };
            channel.declare(&QueueSpec::durable(&attempt.queue).argument(DLX, exchange));
            // As in RabbitMQ, declaring a queue that exists needs only the configure permission.
            assert!(
                attempt.declare_over_amqp() && attempt.declare_over_http(),
                "row {row}"
            );

            let path = attempt.path(&format!("/overrides/{key}?dry_run=true"));
            let is_allowed = attempt.is_allowed("PUT", &path, &json!({"value": value}));
            assert_eq!(is_allowed, expected, "override of row {row}");
            let mut body = json!({"arguments": {DLX: exchange}});
            body["arguments"][format!("x-{key}")] = value;
            let is_allowed = attempt.is_allowed("PUT", &attempt.path("/arguments"), &body);
            assert_eq!(is_allowed, expected, "arguments of row {row}");
        }
    });
}
