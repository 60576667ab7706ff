//! A broker for one test with a lapin connection to it. The test can kill and restart the broker.

use std::future::Future;
use std::time::{Duration, UNIX_EPOCH};

use integration_tests::connection::TIMEOUT;
use integration_tests::http::Http;
use integration_tests::{BrokerProcess, own_broker};
use lapin::message::Delivery;
use lapin::options::{BasicGetOptions, BasicNackOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection, ExchangeKind};
use serde_json::Value as Json;

use crate::lapin_calls::{bind, declare_exchange, declare_queue, open, publish, table, text};

/// Acks and nacks are logged asynchronously. This is many times longer than that takes.
const SETTLE_FLUSH_DELAY: Duration = Duration::from_millis(200);

/// A broker of the test's own and a connection to it.
pub(crate) struct Fixture {
    pub(crate) broker: BrokerProcess,
    pub(crate) connection: Connection,
    pub(crate) channel: Channel,
}

/// Runs a test on its own runtime, with a timeout.
#[track_caller]
pub(crate) fn with_broker<F: Future<Output = lapin::Result<()>>>(test: impl FnOnce(Fixture) -> F) {
    own_broker(|| {
        let runtime = tokio::runtime::Runtime::new().expect("A runtime needs threads only.");
        runtime.block_on(async {
            let broker = BrokerProcess::start();
            let whole = async {
                let (connection, channel) = open(broker.address()).await?;
                test(Fixture {
                    broker,
                    connection,
                    channel,
                })
                .await
            };
            let outcome = tokio::time::timeout(3 * TIMEOUT, whole).await;
            outcome
                .expect("The test must end in time.")
                .expect("Every AMQP call must succeed.");
        });
    });
}

/// A header as text, whatever its type.
pub(crate) fn header(delivery: &Delivery, name: &str) -> Option<String> {
    let headers = delivery.properties.headers().as_ref()?;
    Some(match headers.inner().get(&ShortString::from(name))? {
        AMQPValue::LongString(text) => text.to_string(),
        AMQPValue::LongLongInt(number) => number.to_string(),
        AMQPValue::LongInt(number) => number.to_string(),
        other => format!("{other:?}"),
    })
}

impl Fixture {
    /// Kills the broker, restarts it and reconnects.
    pub(crate) async fn crash(&mut self) -> lapin::Result<()> {
        tokio::time::sleep(SETTLE_FLUSH_DELAY).await;
        self.broker.kill9();
        self.broker.restart();
        (self.connection, self.channel) = open(self.broker.address()).await?;
        Ok(())
    }

    /// A durable queue, a quorum queue unless the arguments say otherwise.
    pub(crate) async fn declare(
        &self,
        queue: &str,
        arguments: &[(&str, AMQPValue)],
    ) -> lapin::Result<()> {
        let mut arguments = table(arguments);
        if !arguments.contains_key("x-queue-type") {
            arguments.insert("x-queue-type".into(), text("quorum"));
        }
        declare_queue(&self.channel, queue, arguments).await
    }

    pub(crate) async fn exchange(
        &self,
        name: &str,
        kind: &str,
        arguments: FieldTable,
    ) -> lapin::Result<()> {
        let kind = match kind {
            "fanout" => ExchangeKind::Fanout,
            other => ExchangeKind::Custom(other.into()),
        };
        declare_exchange(&self.channel, name, kind, arguments).await
    }

    pub(crate) async fn bind(&self, queue: &str, exchange: &str) -> lapin::Result<()> {
        bind(&self.channel, queue, exchange, "k").await
    }

    /// Publishes, waits for the confirm, and returns whether it was an ack.
    pub(crate) async fn publish(
        &self,
        exchange: &str,
        key: &str,
        body: &str,
        properties: BasicProperties,
    ) -> lapin::Result<bool> {
        let confirm = publish(&self.channel, exchange, key, body, properties).await?;
        Ok(confirm.await?.is_ack())
    }

    pub(crate) async fn fill(&self, queue: &str, bodies: &[&str]) -> lapin::Result<()> {
        for body in bodies {
            let confirmed = self.publish("", queue, body, BasicProperties::default());
            assert!(confirmed.await?, "{body}");
        }
        Ok(())
    }

    pub(crate) async fn get(&self, queue: &str) -> lapin::Result<Option<Delivery>> {
        let options = BasicGetOptions::default();
        let got = self.channel.basic_get(queue.into(), options).await?;
        Ok(got.map(|got| got.delivery))
    }

    pub(crate) fn http(&self) -> Http {
        let address = self.broker.management();
        Http::new(address.expect("The management listener is on."))
    }

    /// A queue of vhost `/` as the API shows it.
    pub(crate) fn queue(&self, queue: &str) -> Json {
        self.http().get(&format!("/api/queues/%2F/{queue}"))
    }

    pub(crate) async fn get_soon(&self, queue: &str) -> lapin::Result<Delivery> {
        loop {
            if let Some(delivery) = self.get(queue).await? {
                return Ok(delivery);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Gets the messages `a` and `mark`, and returns `a`. It must not arrive before `due_ms`, and
    /// must not hold `mark` back. Once its delay has passed, it is the first of the two.
    pub(crate) async fn get_delayed(&self, queue: &str, due_ms: u64) -> lapin::Result<Delivery> {
        let first = self.get(queue).await?.expect("The mark does not wait.");
        let first_ms = now_ms();
        let second = self.get_soon(queue).await?;
        let (delayed, received_ms, mark) = if first.data == b"a" {
            (first, first_ms, second)
        } else {
            (second, now_ms(), first)
        };
        assert_eq!([body(&delayed), body(&mark)], ["a", "mark"]);
        assert!(received_ms >= due_ms, "at {received_ms}, due at {due_ms}");
        Ok(delayed)
    }

    pub(crate) async fn take_all(&self, queue: &str) -> lapin::Result<Vec<String>> {
        let mut bodies = Vec::new();
        while let Some(delivery) = self.get(queue).await? {
            bodies.push(body(&delivery));
        }
        Ok(bodies)
    }
}

/// Returns the milliseconds since the epoch, as the broker counts them.
pub(crate) fn now_ms() -> u64 {
    let elapsed = UNIX_EPOCH.elapsed().expect("The clock is after 1970.");
    u64::try_from(elapsed.as_millis()).expect("The time fits.")
}

pub(crate) fn body(delivery: &Delivery) -> String {
    String::from_utf8_lossy(&delivery.data).into_owned()
}

pub(crate) fn with_requeue() -> BasicNackOptions {
    BasicNackOptions {
        requeue: true,
        ..BasicNackOptions::default()
    }
}
