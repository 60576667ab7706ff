//! Logins and permissions that a web service decides, also while that service hangs or is down.

use std::process::Command;

use integration_tests::auth_service::{AuthService, PASSWORD, ServiceMode};
use integration_tests::connection::TIMEOUT;
use integration_tests::http::{Answer, Http};
use integration_tests::namesakes::expect_namesakes_separated;
use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, Login, Properties, Publication, QueueSpec,
    Table, Value, expect_soon, own_broker, programs, request,
};
use serde_json::{Value as Json, json};

struct Fixture {
    service: AuthService,
    broker: BrokerProcess,
    http: Http,
}

impl Fixture {
    /// Starts the service, and a broker that asks it after its own users and caches nothing.
    fn start(more: &[&str]) -> Fixture {
        let service = AuthService::start();
        let urls = service.settings();
        let mut settings = vec![
            "auth.backends=internal,http",
            "auth_cache.ttl=off",
            "auth_http.timeout=1m",
            "limits.handshake_timeout=1m",
        ];
        settings.extend(urls.iter().map(String::as_str));
        settings.extend(more);
        let broker = BrokerProcess::start_with(&settings);
        let http = broker.http();
        Fixture {
            service,
            broker,
            http,
        }
    }

    fn connect(&self) -> Connection {
        Connection::open_as(self.broker.address(), &Login::of("ann", PASSWORD))
    }

    fn accepts(&self, login: &Login) -> bool {
        Connection::try_open_as(self.broker.address(), login, TIMEOUT).is_some()
    }

    fn as_ann(&self, verb: &str, path: &str, body: &Json) -> Answer {
        let request = self.http.request(verb, path).as_user("ann", PASSWORD);
        if body.is_null() {
            request.send()
        } else {
            request.json(body).send()
        }
    }

    fn has_problem(&self) -> bool {
        !self.http.problems("auth-backend-failing").is_empty()
    }

    /// Returns the exit code and the output of `sluicectl`, run as guest.
    fn sluicectl(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let address = self.broker.management().expect("It is on.");
        let output = Command::new(programs::built("sluicectl"))
            .args(["--url", &format!("http://{address}")])
            .args(["--user", "guest", "--password", "guest"])
            .args(arguments)
            .output()
            .expect("sluicectl runs.");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), text)
    }
}

#[track_caller]
fn expect_refused(channel: &Channel, words: &str) {
    let close = channel.expect_close();
    assert_eq!(close.code, 403, "{}", close.text);
    assert!(close.text.contains(words), "{}", close.text);
}

fn topic(key: &str, body: impl AsRef<[u8]>) -> Publication {
    Publication::new("amq.topic", key, body)
}

#[test]
fn a_stored_user_and_an_external_one_with_its_name_are_strangers() {
    own_broker(|| {
        let fixture = Fixture::start(&[]);
        let (http, address) = (&fixture.http, fixture.broker.address());
        expect_namesakes_separated(http, address);
    });
}

#[test]
fn the_service_decides_logins_and_amqp_permissions() {
    own_broker(|| {
        let fixture = Fixture::start(&[]);
        // A stored user of the same name must not lend its permissions.
        fixture.http.add_user("ann", "stored", ".*", ".*", ".*");
        fixture.http.put("/api/vhosts/other", &json!({}));
        assert!(!fixture.accepts(&Login::of("ann", "wrong")));
        assert!(!fixture.accepts(&Login::of("x&username=ann", PASSWORD)));
        assert!(!fixture.accepts(&Login {
            vhost: "other".to_owned(),
            ..Login::of("ann", PASSWORD)
        }));

        let connection = fixture.connect();
        let channel = connection.channel(1);
        channel.declare(&QueueSpec::durable("ann.jobs"));
        channel.bind("ann.jobs", "amq.topic", "ann.#");
        let asked = fixture.service.requests("/topic");
        // The third message needs another answer in the middle of a run of similar publishes.
        let copied = Properties {
            headers: Some(Table::default().with("CC", vec![Value::from("ann.copy")])),
            ..Properties::default()
        };
        let large = "x".repeat(300_000);
        channel.publish_at_once(&[
            topic("ann.a", "1"),
            topic("ann.a", "2"),
            topic("ann.a", "3").with(copied),
            topic("ann.a", "4"),
            Publication::to_queue("ann.jobs", "5"),
            topic("ann.large", &large),
            topic("ann.a", "6"),
        ]);
        channel.expect_ready("ann.jobs", 7);
        let taken = channel.take_all("ann.jobs");
        assert!(taken == ["1", "2", "3", "4", "5", large.as_str(), "6"]);
        assert_eq!(fixture.service.requests("/topic") - asked, 3, "one per key");

        channel.publish(&topic("bob.a", "refused"));
        expect_refused(&channel, "write access to topic 'bob.a'");
        let channel = connection.channel(2);
        channel.publish(&Publication::new("amq.fanout", "", "refused"));
        expect_refused(&channel, "write access to exchange 'amq.fanout'");
        let channel = connection.channel(3);
        channel.send(&request::queue_declare(&QueueSpec::durable("bob.jobs")));
        expect_refused(&channel, "configure access to queue 'bob.jobs'");
    });
}

#[test]
fn the_service_decides_http_requests_and_auth_test_explains_it() {
    own_broker(|| {
        let fixture = Fixture::start(&["auth_http.method=get"]);
        let (none, durable) = (Json::Null, json!({"durable": true}));
        fixture.http.put("/api/vhosts/other", &json!({}));
        fixture.http.put("/api/queues/other/q", &durable);
        assert_eq!(
            fixture.as_ann("GET", "/api/whoami", &none).body,
            json!({"name": "ann", "tags": ["management"], "is_internal_user": false})
        );
        let status = |verb: &str, path: &str, body: &Json| fixture.as_ann(verb, path, body).status;
        assert_eq!(status("PUT", "/api/queues/%2F/ann.jobs", &durable), 201);
        assert!(status("PUT", "/api/queues/%2F/bob.jobs", &durable) >= 400);
        assert!(status("GET", "/api/queues/other/q", &none) >= 400);
        let binding = "/api/bindings/%2F/e/amq.topic/q/ann.jobs";
        assert_eq!(
            status("POST", binding, &json!({"routing_key": "ann.#"})),
            201
        );
        assert!(status("POST", binding, &json!({"routing_key": "#"})) >= 400);
        let message = json!({
            "routing_key": "ann.a", "properties": {}, "payload": "1", "payload_encoding": "string",
        });
        let published = fixture.as_ann("POST", "/api/exchanges/%2F/amq.topic/publish", &message);
        assert_eq!(published.body, json!({"routed": true}));
        let queues = fixture.as_ann("GET", "/api/queues", &none).body;
        assert_eq!(queues.as_array().map(Vec::len), Some(1), "{queues}");
        assert_eq!(queues[0]["name"], "ann.jobs");
        let stream = json!({"durable": true, "arguments": {"x-queue-type": "stream"}});
        for (name, expected) in [("ann.log", 404), ("bob.log", 401)] {
            let path = format!("/api/queues/%2F/{name}");
            fixture.http.put(&path, &stream);
            let offset = format!("{path}/offsets/missing");
            assert_eq!(status("DELETE", &offset, &none), expected, "{name}");
        }
        assert_eq!(
            status("POST", "/api/auth/test", &json!({"username": "ann"})),
            401
        );

        let test = ["auth", "test", "ann", "--queue", "bob.jobs", "--secret"];
        let (code, text) = fixture.sluicectl(&[test.as_slice(), &[PASSWORD]].concat());
        assert_eq!(code, Some(0), "{text}");
        for line in [
            "internal (authentication): refused",
            "http (authentication): accepted",
            "tags: management",
            "virtual hosts: /",
            "read queue 'bob.jobs': refused",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}: {text}");
        }
        let (code, text) = fixture.sluicectl(&[test.as_slice(), &["not-the-password"]].concat());
        assert_eq!(code, Some(65), "{text}");
        assert!(!text.contains("not-the-password"), "{text}");
    });
}

#[test]
fn an_administrator_can_clear_the_cached_logins() {
    own_broker(|| {
        let fixture = Fixture::start(&["auth_cache.ttl=1h"]);
        let status = |verb: &str, path: &str| fixture.as_ann(verb, path, &Json::Null).status;
        assert_eq!(status("DELETE", "/api/auth/cache"), 401);
        assert_eq!(status("GET", "/api/whoami"), 200);
        assert_eq!(fixture.service.requests("/user"), 1);
        assert_eq!(fixture.sluicectl(&["clear_auth_backend_cache"]).0, Some(0));
        assert_eq!(status("GET", "/api/whoami"), 200);
        assert_eq!(fixture.service.requests("/user"), 2);
    });
}

#[test]
fn connected_clients_keep_working_while_the_service_hangs_or_is_down() {
    own_broker(|| {
        let fixture = Fixture::start(&[]);
        let connection = fixture.connect();
        let channel = connection.channel(1);
        channel.declare(&QueueSpec::durable("ann.jobs"));
        channel.consume(&ConsumerSpec::of("ann.jobs").no_ack());
        let round_trip = |text: &str| {
            channel.put("ann.jobs", text);
            assert_eq!(channel.expect_delivery().text(), text);
        };
        round_trip("up");

        fixture.service.set_mode(ServiceMode::Hanging);
        let waiting = Connection::dial(fixture.broker.address());
        waiting.start();
        waiting.send(0, &Login::of("ann", PASSWORD).start_ok());
        expect_soon("logins", &2, || fixture.service.requests("/user"));
        assert!(fixture.accepts(&Login::default()));
        round_trip("hanging");

        fixture.service.set_mode(ServiceMode::Down);
        assert_eq!(waiting.expect_close(0).code, 403);
        round_trip("down");
        let other = connection.channel(2);
        other.send(&request::queue_declare(&QueueSpec::durable("ann.new")));
        expect_refused(&other, "configure access to queue 'ann.new'");
        expect_soon("the problem", &true, || fixture.has_problem());
        let (_, text) = fixture.sluicectl(&["doctor"]);
        assert!(text.contains("authentication back end"), "{text}");

        fixture.service.set_mode(ServiceMode::Up);
        assert!(fixture.accepts(&Login::of("ann", PASSWORD)));
        expect_soon("the problem", &false, || fixture.has_problem());
    });
}

#[test]
fn a_service_that_hangs_times_out_and_the_next_back_end_is_asked() {
    own_broker(|| {
        let fixture = Fixture::start(&["auth.backends=http,internal", "auth_http.timeout=200ms"]);
        fixture.service.set_mode(ServiceMode::Hanging);
        assert!(!fixture.accepts(&Login::of("ann", PASSWORD)));
        assert!(fixture.accepts(&Login::default()));
        expect_soon("the problem", &true, || fixture.has_problem());
    });
}
