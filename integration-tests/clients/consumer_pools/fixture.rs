//! A broker, a raw client that prepares and inspects it, and a handler that the test holds up.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use integration_tests::connection::TIMEOUT;
use integration_tests::http::Http;
use integration_tests::{BrokerProcess, Channel, QueueSpec, own_broker};
use serde_json::Value as Json;
use sluicemq_listener::{
    BoxError, BrokerUrl, Config, Context, HandlerResult, Listeners, Message, Outcome,
};
use tokio::sync::watch;

pub(super) struct Fixture {
    pub(super) broker: BrokerProcess,
    pub(super) channel: Channel,
}

/// Runs a test. It may block its thread, because the library's tasks run on others.
pub(super) fn with_broker(test: impl AsyncFnOnce(Fixture) -> Result<(), BoxError>) {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let channel = broker.channel();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime needs only threads");
        let test = test(Fixture { broker, channel });
        let result = runtime.block_on(async { tokio::time::timeout(3 * TIMEOUT, test).await });
        result
            .expect("the test must end in time")
            .expect("the library must do as asked");
    });
}

/// Returns the URL of a user whose password is its name.
pub(super) fn url(user: &str, address: SocketAddr) -> String {
    format!("amqp://{user}:{user}@{address}/%2f")
}

impl Fixture {
    pub(super) fn url(&self, user: &str) -> String {
        url(user, self.broker.address())
    }

    /// Starts the library as `guest`, with further settings in YAML.
    pub(super) async fn start(&self, yaml: &str) -> Result<Listeners, BoxError> {
        let mut config = Config::from_yaml(&format!("app: test\ninstance: one\n{yaml}"))?;
        if config.url == BrokerUrl::default() {
            config.url = self.url("guest").into();
        }
        Ok(Listeners::start(config).await?)
    }

    /// Declares a quorum queue with the messages `0`, `1` and so on.
    pub(super) fn fill(&self, queue: &str, count: usize) {
        self.channel.declare(&QueueSpec::quorum(queue));
        self.channel.put_all(queue, numbers(count));
    }

    pub(super) fn http(&self) -> Http {
        self.broker.http()
    }

    pub(super) fn queue(&self, queue: &str) -> Json {
        self.http().get(&format!("/api/queues/%2F/{queue}"))
    }

    /// Returns the sorted rows of an API list, each as the values of two fields.
    pub(super) fn list(&self, path: &str, first: &str, second: &str) -> Vec<String> {
        let list = self.http().get(path);
        let rows = list
            .as_array()
            .into_iter()
            .flatten()
            .filter(|row| row[first].is_string());
        let row = |row: &Json| format!("{} {}", row[first], row[second]).replace('"', "");
        let mut rows: Vec<_> = rows.map(row).collect();
        rows.sort();
        rows
    }
}

pub(super) fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Records the messages of its handlers, and holds the handlers up until it is opened.
#[derive(Clone, Default)]
pub(super) struct Gate {
    is_open: watch::Sender<bool>,
    seen: Arc<Mutex<Vec<String>>>,
}

impl Gate {
    pub(super) fn set_open(&self, is_open: bool) {
        self.is_open.send_replace(is_open);
    }

    /// Returns the bodies of the messages that have reached a handler, in that order.
    pub(super) fn seen(&self) -> Vec<String> {
        self.seen
            .lock()
            .expect("no handler panics with the lock")
            .clone()
    }

    pub(super) async fn pass(&self, message: &Message) -> HandlerResult {
        let body = message.text()?.to_owned();
        self.seen
            .lock()
            .expect("no handler panics with the lock")
            .push(body);
        let mut is_open = self.is_open.subscribe();
        is_open.wait_for(|is_open| *is_open).await?;
        Ok(Outcome::Ack)
    }

    pub(super) fn handler(
        &self,
    ) -> impl Fn(Message, Context) -> BoxFuture<'static, HandlerResult> + Send + Sync + use<> {
        let gate = self.clone();
        move |message, _| {
            let gate = gate.clone();
            async move { gate.pass(&message).await }.boxed()
        }
    }
}
