//! The audit trail of one node: the list, the file and `amq.rabbitmq.event`.

use std::process::Command;

use integration_tests::http::Http;
use integration_tests::request::{exchange_bind, queue_bind};
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, Login, QueueSpec, SettingsFile, Table, expect_soon,
    own_broker, programs,
};
use serde_json::{Value, json};

const EVENTS: &str = "amq.rabbitmq.event";
const SECRET: &str = "s3cret";

/// Returns the event, object, user and interface of a record.
fn summary(record: &Value) -> String {
    let field = |name: &str| record[name].as_str().unwrap_or("-").to_owned();
    ["event", "object", "user", "interface"]
        .map(field)
        .join(" ")
}

/// Returns the broker's records, oldest first.
fn records(http: &Http) -> Vec<Value> {
    let list = http.get("/api/audit?sort_reverse=true");
    list.as_array().expect("The records are a list.").clone()
}

#[test]
fn actions_are_recorded_with_their_actor_and_without_secrets() {
    own_broker(|| {
        let directory = tempfile::tempdir().expect("A directory can be made.");
        let path = directory.path().join("audit.jsonl");
        let mut broker = BrokerProcess::start_with(&[&format!("audit.file={}", path.display())]);
        let http = broker.http();
        let at_start = records(&http).len();

        http.add_user("ann", SECRET, ".*", ".*", ".*");
        let connection = Connection::open_as(broker.address(), &Login::of("ann", SECRET));
        let channel = connection.channel(1);
        let uri = format!("amqp://ann:{SECRET}@localhost");
        channel.declare(&QueueSpec::durable("orders").argument("origin", uri));
        channel.declare(&QueueSpec::durable("archive"));
        channel.declare(&QueueSpec::durable("archive"));
        channel.put_all("orders", ["a", "b"]);
        channel.expect_ready("orders", 2);
        let to = json!({"to": {"queue": "archive"}});
        http.post("/api/queues/%2F/orders/move", &to);
        channel.purge("archive");
        http.delete("/api/queues/%2F/orders");
        let hash = http.get("/api/users/ann")["password_hash"].clone();
        for user in [
            json!({"password_hash": hash, "tags": ""}),
            json!({"password": SECRET, "tags": "monitoring"}),
        ] {
            http.put("/api/users/ann", &user);
        }
        http.delete("/api/reset");
        let read_as = |password: &str| {
            http.request("GET", "/api/audit")
                .as_user("ann", password)
                .send()
        };
        assert_eq!(read_as(SECRET).refusal().2, "Not administrator user");
        assert_eq!(read_as("wrong s3cret").status, 401);
        let stranger = Connection::dial(broker.address());
        stranger.start();
        stranger.send(0, &Login::of("eve", SECRET).start_ok());
        assert_eq!(stranger.expect_close(0).code, 403);
        stranger.drop_socket();
        let listed_name = || http.get("/api/connections")[0]["name"].clone();
        expect_soon("the connection is listed", &true, || {
            listed_name().is_string()
        });
        let name = listed_name();
        http.delete("/api/connections/username/ann");
        connection.drop_socket();

        let all = records(&http);
        let is_internal = |record: &Value| record["object"] == "sluicemq_unfinished_first_user";
        assert!(!all.iter().any(is_internal), "{all:?}");
        let new = &all[at_start..];
        let closed = format!(
            "connection.force_closed {} guest http",
            name.as_str().expect("A name.")
        );
        assert_eq!(
            Vec::from_iter(new.iter().map(summary)),
            [
                "user.created ann guest http",
                "user.tags.set ann guest http",
                "permission.created ann guest http",
                "queue.created orders ann amqp",
                "queue.created archive ann amqp",
                "queue.messages.moved orders guest http",
                "queue.purged archive ann amqp",
                "queue.deleted orders guest http",
                "user.tags.set ann guest http",
                "user.password.changed ann guest http",
                "user.tags.set ann guest http",
                "api.request DELETE /api/reset guest http",
                "user.authentication.failure ann ann http",
                "user.authentication.failure eve eve amqp",
                closed.as_str(),
            ]
        );
        for record in new {
            let address = record["address"].as_str().unwrap_or_default();
            assert!(address.starts_with("127.0.0.1:"), "{record}");
        }
        assert_eq!(new[6]["details"]["messages"], 2);

        let listed = Command::new(programs::built("sluicectl"))
            .args([
                "--url",
                &format!("http://{}", broker.management().expect("It is on.")),
            ])
            .args(["--user", "guest", "--password", "guest"])
            .args(["audit", "--by", "ann", "--object", "archive", "-o", "name"])
            .output()
            .expect("sluicectl runs.");
        assert_eq!(
            String::from_utf8_lossy(&listed.stdout),
            "queue.purged\nqueue.created\n"
        );

        broker.terminate();
        let text = std::fs::read_to_string(&path).expect("The audit file exists.");
        let lines = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON."));
        assert_eq!(Vec::from_iter(lines), all);
        assert!(!text.contains(SECRET) && !text.contains(hash.as_str().expect("A hash.")));

        broker.restart();
        let replayed = records(&broker.http());
        assert!(
            replayed.iter().all(|record| record["user"].is_null()),
            "{replayed:?}"
        );
    });
}

#[test]
fn the_event_exchange_appears_on_first_use_and_reports_clients_of_every_vhost() {
    own_broker(|| {
        let files = SettingsFile::new("policies: {path: policies.yaml}\n");
        files.write_beside("policies.yaml", "vhosts: {}\n");
        let broker = files.start_broker(&[]);
        let http = broker.http();
        http.put("/api/vhosts/shop", &json!({}));
        let path = format!("/api/exchanges/%2F/{EVENTS}");
        assert_eq!(http.status(&path), 404);

        let listener = broker.channel();
        listener.declare(&QueueSpec::durable("events"));
        for key in [
            "connection.*",
            "channel.*",
            "consumer.*",
            "queue.*",
            "policy.*",
        ] {
            listener.bind("events", EVENTS, key);
        }
        listener.consume(&ConsumerSpec::of("events").no_ack());
        assert_eq!(listener.expect_delivery().routing_key, "consumer.created");
        assert_eq!(http.get(&path)["internal"], true);

        let client = Connection::open_as(broker.address(), &Login::in_vhost("shop"));
        let channel = client.channel(1);
        channel.declare(&QueueSpec::durable("q"));
        channel.consume(&ConsumerSpec::of("q"));
        let elsewhere = queue_bind("q", EVENTS, "#", &Table::default());
        assert_eq!(channel.refused(&elsewhere).code, 404);
        client.close();
        for key in [
            "connection.created",
            "channel.created",
            "queue.created",
            "consumer.created",
            "consumer.deleted",
            "channel.closed",
            "connection.closed",
        ] {
            let event = listener.expect_delivery();
            let header = |name: &str| event.properties.get(name).and_then(|value| value.as_text());
            assert_eq!(event.routing_key, key);
            assert_eq!(header("vhost"), Some("shop"));
            assert_eq!(header("user_who_performed_action"), Some("guest"));
        }

        let policy = "{name: p, pattern: '^none$', definition: {max-length: 1}}";
        files.write_beside(
            "policies.yaml",
            &format!("vhosts:\n  shop:\n    policies: [{policy}]\n"),
        );
        let event = listener.expect_delivery();
        let interface = event
            .properties
            .get("interface")
            .and_then(|value| value.as_text());
        assert_eq!(
            (event.routing_key.as_str(), interface),
            ("policy.set", Some("policy-file"))
        );
    });
}

#[test]
fn the_event_exchange_needs_a_monitoring_tag_unless_it_is_open_to_all_users() {
    const SETTING: &str = "audit.event_exchange_for_all_users";
    own_broker(|| {
        let broker = BrokerProcess::start_with(&[]);
        let http = broker.http();
        let set_tags = |tags: &str| {
            let user = json!({"password": SECRET, "tags": tags});
            http.put("/api/users/ann", &user);
        };
        http.add_user("ann", SECRET, ".*", ".*", ".*");
        set_tags("policymaker");
        let ann = Connection::open_as(broker.address(), &Login::of("ann", SECRET));
        let channel = ann.channel(1);
        channel.declare(&QueueSpec::durable("q"));
        for (number, method) in [
            (2, queue_bind("q", EVENTS, "#", &Table::default())),
            (3, exchange_bind("amq.fanout", EVENTS, "#")),
            (4, exchange_bind(EVENTS, "amq.fanout", "")),
        ] {
            let close = ann.channel(number).refused(&method);
            assert_eq!(close.code, 403);
            assert!(close.text.contains(SETTING), "{}", close.text);
        }
        let path = format!("/api/bindings/%2F/e/{EVENTS}/q/q");
        let request = http.request("POST", &path).json(&json!({}));
        let answer = request.as_user("ann", SECRET).send();
        assert!(answer.refusal().2.to_string().contains(SETTING));

        // Events that match no binding do not go to the alternate exchange of a policy.
        let policy = json!({
            "pattern": "event$", "apply-to": "exchanges",
            "definition": {"alternate-exchange": "amq.fanout"},
        });
        http.put("/api/policies/%2F/unrouted", &policy);
        channel.bind("q", "amq.fanout", "");
        set_tags("monitoring");
        channel.bind("q", EVENTS, "queue.created");
        channel.consume(&ConsumerSpec::of("q").no_ack());
        ann.channel(5).declare(&QueueSpec::durable("other"));
        assert_eq!(channel.expect_delivery().routing_key, "queue.created");

        let broker = BrokerProcess::start_with(&[&format!("{SETTING}=true")]);
        broker.http().add_user("bob", SECRET, ".*", ".*", ".*");
        let bob = Connection::open_as(broker.address(), &Login::of("bob", SECRET)).channel(1);
        bob.declare(&QueueSpec::durable("q"));
        bob.bind("q", EVENTS, "#");
    });
}

#[test]
fn an_imported_binding_creates_the_event_exchange_unless_that_is_turned_off() {
    own_broker(|| {
        let definitions = json!({
            "queues": [{"vhost": "/", "name": "q", "durable": true, "auto_delete": false, "arguments": {}}],
            "bindings": [{
                "vhost": "/", "source": EVENTS, "destination": "q", "destination_type": "queue",
                "routing_key": "k", "arguments": {},
            }],
        });
        for (is_on, status) in [(true, 200), (false, 404)] {
            let broker = BrokerProcess::start_with(&[&format!("audit.event_exchange={is_on}")]);
            let http = broker.http();
            http.post("/api/definitions", &definitions);
            let binding = format!("/api/bindings/%2F/e/{EVENTS}/q/q/k");
            assert_eq!(http.status(&binding), status);
        }
    });
}
