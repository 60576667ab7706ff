//! Rewrites the settings and policy files repeatedly under load, sometimes with invalid content,
//! and checks the effective settings of existing queues after each reload.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, Publication, QueueSpec, SettingsFile, expect_soon,
    own_broker, print_note,
};
use serde_json::Value;

/// Clients that publish and consume all the while.
const CLIENTS: usize = 4;

/// The number of valid rewrites.
const ROUNDS: u64 = 12;

/// A queue without consumers, whose length shows its effective limit.
const IDLE: &str = "reload.idle";

const POLICY_FILE: &str = "policies.yaml";

/// The values written in one round. Consecutive rounds always differ.
#[derive(Clone, Copy)]
struct Values {
    max_length: u64,
    delivery_limit: u64,
}

impl Values {
    fn for_round(round: u64) -> Values {
        Values {
            max_length: 3 + round % 5,
            delivery_limit: 20 + round,
        }
    }

    fn policies(self) -> String {
        format!(
            "vhosts:\n  /:\n    policies:\n      - name: short\n        pattern: '^reload'\n        \
             apply_to: queues\n        definition: {{max-length: {}}}\n",
            self.max_length
        )
    }

    fn settings(self) -> String {
        format!("quorum: {{delivery_limit: {}}}\n", self.delivery_limit)
    }
}

/// A broker with its files and an HTTP API client.
struct Fixture {
    files: SettingsFile,
    broker: BrokerProcess,
    http: Http,
}

impl Fixture {
    #[track_caller]
    fn start() -> Fixture {
        let values = Values::for_round(0);
        let files = SettingsFile::new(&values.settings());
        files.write_beside(POLICY_FILE, &values.policies());
        let broker = files.start_broker(&[]);
        Fixture {
            files,
            http: broker.http(),
            broker,
        }
    }

    /// What a setting of a queue is now.
    #[track_caller]
    fn effective(&self, queue: &str, key: &str) -> Value {
        let path = format!("/api/queues/%2F/{queue}/settings");
        let shown = self.http.get(&path);
        let mut settings = shown["settings"].as_array().into_iter().flatten();
        let found = settings
            .find(|setting| setting["key"] == key)
            .map(|setting| setting["value"].clone());
        found.unwrap_or(Value::Null)
    }

    /// Waits until these values are in effect on all queues.
    #[track_caller]
    fn expect(&self, values: Values) {
        for queue in queues().chain([IDLE.to_owned()]) {
            for (key, wanted) in [
                ("max-length", values.max_length),
                ("delivery-limit", values.delivery_limit),
            ] {
                expect_soon(&format!("{key} of {queue}"), &Value::from(wanted), || {
                    self.effective(&queue, key)
                });
            }
        }
    }

    fn metric(&self, name: &str) -> String {
        let text = self.broker.scrape();
        let line = text.lines().find(|line| line.starts_with(name));
        let value = line.and_then(|line| line.rsplit(' ').next());
        value.unwrap_or_default().to_owned()
    }

    /// Writes an invalid file, and checks that the broker reports it and keeps its settings.
    #[track_caller]
    fn write_invalid_file(
        &self,
        round: u64,
        events: &mut impl Iterator<Item = String>,
        values: Values,
    ) {
        let (event, metric) = match round % 2 {
            0 => {
                let broken = values.policies().replace("max-length", "max-lenght");
                self.files.write_beside(POLICY_FILE, &broken);
                ("policies.refused", "sluicemq_policy_files")
            }
            _ => {
                self.files.write("quorum: {delivery_limit: [1\n");
                ("configuration.refused", "sluicemq_configuration")
            }
        };
        let wanted = format!("event: {event}");
        assert!(
            events.any(|line| line.trim() == wanted),
            "there was no {event}"
        );
        expect_soon(metric, &"0".to_owned(), || {
            self.metric(&format!("{metric}_in_force"))
        });
        let failures = self.metric(&format!("{metric}_load_failures_total"));
        assert!(failures.parse::<u64>().is_ok_and(|failures| failures > 0));
        self.expect(values);
    }
}

/// The queues of the clients.
fn queues() -> impl Iterator<Item = String> {
    (0..CLIENTS).map(|number| format!("reload.{number}"))
}

/// Lines of the event stream, from now on.
#[track_caller]
fn events(management: SocketAddr) -> impl Iterator<Item = String> {
    let mut stream = TcpStream::connect(management).expect("The HTTP API must listen.");
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("The timeout is not zero.");
    stream
        .write_all(
            b"GET /api/events HTTP/1.1\r\nHost: localhost\r\n\
              Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n",
        )
        .expect("The HTTP API must take a request.");
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head = lines.by_ref().find(String::is_empty);
    assert!(head.is_some(), "the event stream sent no response header");
    lines
}

/// Publishes and consumes one message at a time, with confirms and acks, until `is_over` is set.
/// The thread returns the message count, or panics if the broker closes a channel or the
/// connection.
fn work(address: SocketAddr, queue: String, is_over: Arc<AtomicBool>) -> JoinHandle<u64> {
    std::thread::spawn(move || {
        let connection = Connection::open(address);
        let (publisher, consumer) = (connection.channel(1), connection.channel(2));
        publisher.confirm_select();
        consumer.consume(&ConsumerSpec::of(&queue));
        let mut messages = 0;
        while !is_over.load(Ordering::Acquire) {
            let text = messages.to_string();
            let confirmed = publisher.publish_confirmed(&Publication::to_queue(&queue, &text));
            assert!(confirmed, "{queue}: {text} is refused");
            let delivery = consumer.expect_delivery();
            assert_eq!((delivery.text(), delivery.redelivered), (text, false));
            consumer.ack(&delivery);
            messages += 1;
        }
        consumer.sync();
        assert_eq!(publisher.ready(&queue), 0, "{queue}");
        connection.close();
        messages
    })
}

#[test]
fn reloads_under_load_apply_without_disturbing_clients() {
    own_broker(|| {
        let fixture = Fixture::start();
        let address = fixture.broker.address();
        let idle = Connection::open(address).channel(1);
        for queue in queues().chain([IDLE.to_owned()]) {
            idle.declare(&QueueSpec::quorum(&queue));
        }
        let is_over = Arc::new(AtomicBool::new(false));
        let workers: Vec<_> = queues()
            .map(|queue| work(address, queue, is_over.clone()))
            .collect();
        for queue in queues() {
            idle.expect_consumers(&queue, 1);
        }
        let management = fixture.broker.management().expect("Fixture::start saw it.");
        let mut events = events(management);
        let mut slowest = Duration::ZERO;
        for round in 1..=ROUNDS {
            let values = Values::for_round(round);
            // A lower limit would wait for consent.
            idle.purge(IDLE);
            let written = Instant::now();
            fixture.files.write_beside(POLICY_FILE, &values.policies());
            fixture.files.write(&values.settings());
            fixture.expect(values);
            slowest = slowest.max(written.elapsed());
            idle.put_all(IDLE, (0..10).map(|number| number.to_string()));
            idle.expect_ready(IDLE, values.max_length);
            fixture.write_invalid_file(round, &mut events, values);
        }
        is_over.store(true, Ordering::Release);
        for worker in workers {
            let messages = worker.join().expect("A client works until the end.");
            assert!(messages > ROUNDS, "{messages} messages");
        }
        // The time is printed but not asserted, because the machine may be busy.
        print_note(&format!("the slowest of {ROUNDS} reloads took {slowest:?}"));
    });
}
