//! A consumer chooses when its message is retried, and an operator retries the waiting ones now.

use std::time::{Duration, Instant};

use integration_tests::request::exchange_declare;
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, ExchangeSpec, Login, Properties, Publication,
    QueueSpec, own_broker,
};
use serde_json::{Value, json};

const EXCHANGE: &str = "sluicemq.retry-after";
const KINDS: [&str; 2] = ["classic", "quorum"];

fn of_kind(kind: &str) -> QueueSpec {
    QueueSpec::durable(kind).argument("x-queue-type", kind)
}

fn retry(broker: &BrokerProcess, queue: &str) -> Value {
    let path = format!("/api/queues/%2F/{queue}/retry");
    broker.http().post(&path, &json!({}))["retried"].clone()
}

fn command(body: &str) -> Publication {
    Publication::new(EXCHANGE, "", body).with(Properties::default().header("delivery-tag", 1))
}

#[test]
fn a_message_returns_at_the_time_that_its_consumer_chose() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        for kind in KINDS {
            let channel = broker.channel();
            let hourly = of_kind(kind)
                .argument("x-delayed-retry-type", "all")
                .argument("x-delayed-retry-min", 3_600_000);
            channel.declare(&hourly);
            channel.put_all(kind, ["job"]);
            channel.consume(&ConsumerSpec::of(kind));
            let first = channel.expect_delivery();
            let start = Instant::now();
            channel.retry_after(&first, "1");
            let second = channel.expect_delivery();
            assert!(start.elapsed() >= Duration::from_millis(990), "{kind}");
            channel.retry_after(&second, "Sun, 06 Nov 1994 08:49:37 GMT");
            assert_eq!(channel.expect_texts(1), ["job"]);
        }
    });
}

#[test]
fn a_retry_time_and_a_retry_now_survive_a_restart() {
    own_broker(|| {
        let mut broker = BrokerProcess::start();
        let channel = broker.channel();
        for kind in KINDS {
            channel.declare(&of_kind(kind));
            channel.put_all(kind, ["a", "b"]);
            for _ in 0..2 {
                channel.retry_after(&channel.get_soon(kind), "3600");
            }
        }
        channel.close();
        broker.terminate();
        broker.restart();
        for kind in KINDS {
            assert!(broker.channel().get(kind).is_none(), "{kind}");
            assert_eq!(retry(&broker, kind), 2, "{kind}");
            assert_eq!(retry(&broker, kind), 0, "{kind}");
        }
        broker.kill9();
        broker.restart();
        for kind in KINDS {
            assert_eq!(broker.channel().take_soon(kind, 2), ["a", "b"]);
        }
    });
}

#[test]
fn a_retry_covers_several_slices_and_is_audited() {
    const JOBS: usize = 5_000;
    own_broker(|| {
        let broker = BrokerProcess::start();
        let channel = broker.channel();
        channel.declare(&of_kind("classic"));
        channel.put_all("classic", (0..JOBS).map(|number| number.to_string()));
        channel.consume(&ConsumerSpec::of("classic"));
        for delivery in channel.expect_deliveries(JOBS) {
            channel.retry_after(&delivery, "3600");
        }
        channel.close();
        assert_eq!(retry(&broker, "classic"), JOBS);
        broker.channel().expect_ready("classic", JOBS as u64);
        let records = broker.http().get("/api/audit?filter=event%3Dqueue.retried");
        assert_eq!(records[0]["details"]["messages"], JOBS, "{records}");
    });
}

#[test]
fn a_bad_or_late_command_is_refused_or_returned() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        for (body, words) in [("soon", "whole seconds"), ("2678401", "31 days")] {
            let channel = broker.channel();
            channel.publish(&command(body));
            let close = channel.expect_close();
            assert!(close.code == 406 && close.text.contains(words), "{close:?}");
        }
        let channel = broker.channel();
        channel.declare_exchange(&ExchangeSpec::passive(EXCHANGE, "direct"));
        channel.publish(&command("1").mandatory());
        assert_eq!(channel.expect_return().exchange, EXCHANGE);
        let close = channel.refused(&exchange_declare(&ExchangeSpec::durable(
            EXCHANGE, "direct",
        )));
        assert!(close.text.contains("is built in"), "{close:?}");
    });
}

#[test]
fn a_command_needs_the_write_permission_and_a_retry_that_to_configure() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        broker.channel().declare(&QueueSpec::quorum("q"));
        let http = broker.http();
        for (user, configure, status) in [("reader", "^$", 401), ("owner", "^q$", 200)] {
            http.add_user(user, "secret", configure, "^$", ".*");
            let tagged = json!({"password": "secret", "tags": "management"});
            http.put(&format!("/api/users/{user}"), &tagged);
            let request = http.request("POST", "/api/queues/%2F/q/retry");
            assert_eq!(
                request.as_user(user, "secret").send().status,
                status,
                "{user}"
            );
        }
        let connection = Connection::open_as(broker.address(), &Login::of("reader", "secret"));
        let channel = connection.channel(1);
        channel.publish(&command("1"));
        assert_eq!(channel.expect_close().code, 403);
    });
}
