//! One channel of a raw connection, with helpers for common AMQP calls. Each helper checks that the
//! matching reply arrives, and leaves assertions on its content to the test.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use test_kit::wait::{expect_soon, poll_for};

use crate::connection::{Close, Connection, Content, QUIET, TIMEOUT, WaitError, encode_publish};
use crate::request::{self, ConsumerSpec, ExchangeSpec, Publication, QueueSpec};
use crate::wire::{Argument, Method, Properties, Table, Value, frame};

/// A message received through `basic.deliver` or `basic.get-ok`.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// The consumer; empty for an answer to basic.get.
    pub consumer_tag: String,
    /// The delivery tag.
    pub tag: u64,
    /// The redelivered flag.
    pub redelivered: bool,
    /// Exchange of the publish.
    pub exchange: String,
    /// Routing key of the publish.
    pub routing_key: String,
    /// The ready messages left in the queue. Only `basic.get-ok` reports this.
    pub remaining_messages: Option<u64>,
    /// Properties.
    pub properties: Properties,
    /// Body.
    pub body: Vec<u8>,
    /// Sizes of the body frames.
    pub frame_bytes: Vec<usize>,
}

impl Delivery {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The attempts in a dead letter's `x-death-attempts` that ended with a lost connection.
    #[track_caller]
    pub fn lost_attempts(&self) -> Vec<&Table> {
        let Some(Value::Array(attempts)) = self.properties.get("x-death-attempts") else {
            panic!("no attempts: {self:?}");
        };
        Vec::from_iter(attempts.iter().filter_map(|attempt| match attempt {
            Value::Table(own) if own.get("end") == Some(&"connection-lost".into()) => Some(own),
            _ => None,
        }))
    }
}

/// A message received through `basic.return`.
#[derive(Clone, Debug, PartialEq)]
pub struct Return {
    /// Reply code.
    pub code: u16,
    /// Reply text.
    pub text: String,
    /// Exchange of the publish.
    pub exchange: String,
    /// Routing key of the publish.
    pub routing_key: String,
    /// Properties.
    pub properties: Properties,
    /// Body.
    pub body: Vec<u8>,
}

/// The answer to queue.declare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declared {
    /// The queue's name.
    pub name: String,
    /// Messages ready.
    pub ready: u64,
    /// Consumers.
    pub consumers: u64,
}

/// A handle to one channel; copies are the same channel.
#[derive(Clone, Debug)]
pub struct Channel {
    connection: Connection,
    number: u16,
    confirms: Rc<Confirms>,
}

/// Publish sequence numbers in confirm mode.
#[derive(Debug, Default)]
struct Confirms {
    selected: Cell<bool>,
    published: Cell<u64>,
    settled: Cell<u64>,
}

impl Channel {
    pub(crate) fn new(connection: Connection, number: u16) -> Channel {
        Channel {
            connection,
            number,
            confirms: Rc::default(),
        }
    }

    /// Its connection.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Sends a method.
    #[track_caller]
    pub fn send(&self, method: &Method) {
        self.connection.send(self.number, method);
    }

    /// Waits for one of `names` on this channel.
    #[track_caller]
    pub fn wait_for(&self, names: &[&str]) -> (Method, Option<Content>) {
        self.connection.wait_for(self.number, names)
    }

    /// Sends a method and waits for the one that answers it.
    #[track_caller]
    pub fn call(&self, method: &Method) -> Method {
        self.send(method);
        self.wait_for(&[&format!("{}-ok", method.name)]).0
    }

    /// Sends a method that the broker must refuse, and returns the resulting close.
    #[track_caller]
    pub fn refused(&self, method: &Method) -> Close {
        self.send(method);
        self.expect_close()
    }

    /// Waits until the broker closes this channel or the connection.
    #[track_caller]
    pub fn expect_close(&self) -> Close {
        self.connection.expect_close(self.number)
    }

    /// A round trip: all that was sent before has been handled.
    #[track_caller]
    pub fn sync(&self) {
        self.call(&request::basic_qos(0));
    }

    /// Closes the channel and waits for `close-ok`.
    #[track_caller]
    pub fn close(&self) {
        self.call(&request::channel_close());
    }

    /// Declares a queue.
    #[track_caller]
    pub fn declare(&self, spec: &QueueSpec) -> Declared {
        let answer = self.call(&request::queue_declare(spec));
        Declared {
            name: answer.text(0),
            ready: answer.number(1),
            consumers: answer.number(2),
        }
    }

    /// Declares an exchange.
    #[track_caller]
    pub fn declare_exchange(&self, spec: &ExchangeSpec) {
        self.call(&request::exchange_declare(spec));
    }

    /// Binds a queue.
    #[track_caller]
    pub fn bind(&self, queue: &str, exchange: &str, binding_key: &str) {
        self.bind_with(queue, exchange, binding_key, &Table::default());
    }

    /// Binds a queue with arguments.
    #[track_caller]
    pub fn bind_with(&self, queue: &str, exchange: &str, binding_key: &str, arguments: &Table) {
        self.call(&request::queue_bind(
            queue,
            exchange,
            binding_key,
            arguments,
        ));
    }

    /// Removes a binding.
    #[track_caller]
    pub fn unbind(&self, queue: &str, exchange: &str, binding_key: &str) {
        self.call(&request::queue_unbind(
            queue,
            exchange,
            binding_key,
            &Table::default(),
        ));
    }

    /// Messages ready in a queue.
    #[track_caller]
    pub fn ready(&self, queue: &str) -> u64 {
        self.declare(&QueueSpec::passive(queue)).ready
    }

    /// Waits until `queue` has exactly `wanted` ready messages.
    #[track_caller]
    pub fn expect_ready(&self, queue: &str, wanted: u64) {
        let current = || self.ready(queue);
        expect_soon(&format!("messages ready in {queue}"), &wanted, current);
    }

    /// Waits until `queue` has exactly `wanted` consumers.
    #[track_caller]
    pub fn expect_consumers(&self, queue: &str, wanted: u64) {
        let current = || self.declare(&QueueSpec::passive(queue)).consumers;
        expect_soon(&format!("consumers of {queue}"), &wanted, current);
    }

    /// Deletes a queue and returns the number of ready messages that it had.
    #[track_caller]
    pub fn delete(&self, queue: &str) -> u64 {
        self.call(&request::queue_delete(queue)).number(0)
    }

    /// Purges a queue and returns the number of removed messages.
    #[track_caller]
    pub fn purge(&self, queue: &str) -> u64 {
        self.call(&request::queue_purge(queue)).number(0)
    }

    /// Sends a message.
    #[track_caller]
    pub fn publish(&self, publication: &Publication) {
        self.count_published(1);
        self.connection.publish(self.number, publication);
    }

    /// Publishes with a routing key of any bytes, and waits for the ack.
    #[track_caller]
    pub fn publish_with_key(&self, publication: &Publication, routing_key: &[u8]) {
        self.confirm_select();
        self.count_published(1);
        let mut method = request::basic_publish(publication);
        let replaced = frame::ENVELOPE_BYTES + method.encode().len();
        method.arguments[2] = Argument::ShortString(routing_key.to_vec());
        let mut bytes = frame::frame(frame::METHOD, self.number, &method.encode());
        let whole = encode_publish(self.number, publication, self.connection.frame_max());
        bytes.extend_from_slice(&whole[replaced..]);
        self.connection.send_bytes(&bytes);
        assert!(self.outcomes().iter().all(|(_, ack)| *ack), "a nack");
    }

    /// Takes a message out of a queue that has just one, and returns the bytes of its routing key.
    #[track_caller]
    pub fn take_key(&self, queue: &str) -> Vec<u8> {
        self.expect_ready(queue, 1);
        self.send(&request::basic_get(queue, true));
        self.expect_key("basic.get-ok")
    }

    /// The bytes of the routing key of the next `basic.deliver`, `basic.get-ok` or `basic.return`.
    #[track_caller]
    pub fn expect_key(&self, name: &str) -> Vec<u8> {
        let (method, _) = self.wait_for(&[name]);
        match &method.arguments[if name == "basic.deliver" { 4 } else { 3 }] {
            Argument::ShortString(key) => key.clone(),
            other => panic!("expected a routing key in {name}; got {other:?}"),
        }
    }

    /// Publishes in one write, so that the broker finds all in one read.
    #[track_caller]
    pub fn publish_at_once(&self, publications: &[Publication]) {
        self.count_published(publications.len() as u64);
        let bytes = |one| encode_publish(self.number, one, self.connection.frame_max());
        self.connection
            .send_bytes(&publications.iter().flat_map(bytes).collect::<Vec<_>>());
    }

    /// Sends methods in one write.
    #[track_caller]
    pub fn send_at_once(&self, methods: impl IntoIterator<Item = Method>) {
        let bytes = |one: Method| frame::frame(frame::METHOD, self.number, &one.encode());
        self.connection
            .send_bytes(&methods.into_iter().flat_map(bytes).collect::<Vec<_>>());
    }

    /// Declares objects until the object memory limit refuses one, and returns how many have passed.
    #[track_caller]
    pub fn declare_until_refused(
        &self,
        declarations: impl Iterator<Item = Method>,
        limit: Duration,
    ) -> usize {
        let replies = ["queue.declare-ok", "exchange.declare-ok", "queue.bind-ok"];
        for (passed, declaration) in declarations.enumerate() {
            self.send(&declaration);
            match self.connection.wait_within(self.number, &replies, limit) {
                Ok(_) => {}
                Err(WaitError::Closed(close))
                    if close.code == 406 && close.text.contains("object memory limit") =>
                {
                    return passed;
                }
                Err(other) => panic!("{other:?}"),
            }
        }
        panic!("no object is refused");
    }

    fn count_published(&self, count: u64) {
        if self.confirms.selected.get() {
            self.confirms.published.update(|before| before + count);
        }
    }

    /// Sends a persistent text to one queue.
    #[track_caller]
    pub fn put(&self, queue: &str, text: &str) {
        let publication = Publication::to_queue(queue, text);
        self.publish(&publication.with(Properties::persistent()));
    }

    /// Sends texts to one queue and waits until they are confirmed; selects confirms if need be.
    #[track_caller]
    pub fn put_all<T: AsRef<str>>(&self, queue: &str, texts: impl IntoIterator<Item = T>) {
        self.confirm_select();
        texts
            .into_iter()
            .for_each(|text| self.put(queue, text.as_ref()));
        let refused: Vec<_> = self
            .outcomes()
            .into_iter()
            .filter(|(_, ack)| !ack)
            .collect();
        assert!(
            refused.is_empty(),
            "expected every publish to be confirmed; nacks: {refused:?}"
        );
    }

    /// Turns confirms on.
    #[track_caller]
    pub fn confirm_select(&self) {
        if !self.confirms.selected.replace(true) {
            self.call(&request::confirm_select());
        }
    }

    /// Waits for all outstanding confirms. Returns each sequence number and whether it was acked.
    #[track_caller]
    pub fn outcomes(&self) -> Vec<(u64, bool)> {
        let mut unconfirmed: Vec<u64> =
            (self.confirms.settled.get() + 1..=self.confirms.published.get()).collect();
        let mut outcomes = Vec::new();
        while !unconfirmed.is_empty() {
            let (method, _) = self.wait_for(&["basic.ack", "basic.nack"]);
            let (tag, multiple) = (method.number(0), method.bit(1));
            let is_covered = |number: &u64| *number == tag || (multiple && *number <= tag);
            let settled: Vec<u64> = unconfirmed.iter().copied().filter(is_covered).collect();
            assert!(
                !settled.is_empty(),
                "{method:?} settles nothing; unconfirmed: {unconfirmed:?}"
            );
            unconfirmed.retain(|number| !is_covered(number));
            outcomes.extend(
                settled
                    .into_iter()
                    .map(|number| (number, method.name == "basic.ack")),
            );
        }
        self.confirms.settled.set(self.confirms.published.get());
        outcomes.sort_unstable();
        outcomes
    }

    /// Publishes, waits for the confirm, and returns whether it was an ack.
    #[track_caller]
    pub fn publish_confirmed(&self, publication: &Publication) -> bool {
        self.confirm_select();
        self.publish(publication);
        self.outcomes().iter().all(|(_, ack)| *ack)
    }

    /// The next message that was returned.
    #[track_caller]
    pub fn expect_return(&self) -> Return {
        let (method, content) = self.wait_for(&["basic.return"]);
        let content = content.expect("A return has content.");
        Return {
            code: u16::try_from(method.number(0)).expect("A short."),
            text: method.text(1),
            exchange: method.text(2),
            routing_key: method.text(3),
            properties: content.properties,
            body: content.body,
        }
    }

    /// `basic.get` with manual acknowledgement.
    #[track_caller]
    pub fn get(&self, queue: &str) -> Option<Delivery> {
        self.get_by(queue, false)
    }

    /// `basic.get` with automatic acknowledgement.
    #[track_caller]
    pub fn take(&self, queue: &str) -> Option<Delivery> {
        self.get_by(queue, true)
    }

    #[track_caller]
    fn get_by(&self, queue: &str, no_ack: bool) -> Option<Delivery> {
        self.send(&request::basic_get(queue, no_ack));
        let (method, content) = self.wait_for(&["basic.get-ok", "basic.get-empty"]);
        let content = content?;
        Some(Delivery {
            consumer_tag: String::new(),
            tag: method.number(0),
            redelivered: method.bit(1),
            exchange: method.text(2),
            routing_key: method.text(3),
            remaining_messages: Some(method.number(4)),
            properties: content.properties,
            body: content.body,
            frame_bytes: content.frame_bytes,
        })
    }

    /// basic.get until there is a message.
    #[track_caller]
    pub fn get_soon(&self, queue: &str) -> Delivery {
        let what = format!("expected a message in {queue}");
        let found = poll_for(TIMEOUT, &what, || self.get(queue), Option::is_some);
        found.expect("It was checked.")
    }

    /// Removes all ready messages and returns their bodies as text.
    #[track_caller]
    pub fn take_all(&self, queue: &str) -> Vec<String> {
        std::iter::from_fn(|| self.take(queue))
            .map(|delivery| delivery.text())
            .collect()
    }

    /// Takes `count` messages as they arrive, and returns their sorted texts.
    #[track_caller]
    pub fn take_soon(&self, queue: &str, count: usize) -> Vec<String> {
        let texts = std::cell::RefCell::new(Vec::new());
        expect_soon(&format!("messages taken from {queue}"), &count, || {
            let mut texts = texts.borrow_mut();
            texts.extend(self.take_all(queue));
            texts.len()
        });
        let mut texts = texts.into_inner();
        texts.sort();
        texts
    }

    /// Starts a consumer and returns its tag.
    #[track_caller]
    pub fn consume(&self, spec: &ConsumerSpec) -> String {
        self.call(&request::basic_consume(spec)).text(0)
    }

    /// Sets the prefetch of consumers that start later.
    #[track_caller]
    pub fn prefetch(&self, count: u16) {
        self.call(&request::basic_qos(count));
    }

    /// Cancels a consumer.
    #[track_caller]
    pub fn cancel(&self, consumer_tag: &str) {
        self.call(&request::basic_cancel(consumer_tag));
    }

    /// The next delivery.
    #[track_caller]
    pub fn expect_delivery(&self) -> Delivery {
        let (method, content) = self.wait_for(&["basic.deliver"]);
        delivery(&method, content)
    }

    /// The next delivery, if one comes in time.
    #[track_caller]
    pub fn delivery_within(&self, limit: Duration) -> Option<Delivery> {
        let received = self
            .connection
            .wait_within(self.number, &["basic.deliver"], limit);
        received
            .ok()
            .map(|(method, content)| delivery(&method, content))
    }

    /// The next `count` deliveries.
    #[track_caller]
    pub fn expect_deliveries(&self, count: usize) -> Vec<Delivery> {
        (0..count).map(|_| self.expect_delivery()).collect()
    }

    /// The texts of the next `count` deliveries.
    #[track_caller]
    pub fn expect_texts(&self, count: usize) -> Vec<String> {
        self.expect_deliveries(count)
            .iter()
            .map(Delivery::text)
            .collect()
    }

    /// Checks that nothing is delivered for a while.
    #[track_caller]
    pub fn expect_no_delivery(&self) {
        match self
            .connection
            .wait_within(self.number, &["basic.deliver"], QUIET)
        {
            Err(WaitError::TimedOut(_)) => {}
            Ok((method, content)) => {
                panic!(
                    "expected no delivery; got: {:?}",
                    delivery(&method, content)
                )
            }
            Err(error) => panic!("expected no delivery; got: {error}"),
        }
    }

    /// Waits for a `basic.cancel` from the broker and returns the consumer tag.
    #[track_caller]
    pub fn expect_cancel(&self) -> String {
        self.wait_for(&["basic.cancel"]).0.text(0)
    }

    /// Acknowledges one delivery.
    #[track_caller]
    pub fn ack(&self, delivery: &Delivery) {
        self.send(&request::basic_ack(delivery.tag, false));
    }

    /// Nacks one delivery with requeue.
    #[track_caller]
    pub fn requeue(&self, delivery: &Delivery) {
        self.send(&request::basic_nack(delivery.tag, false, true));
    }

    /// Chooses when a delivery is retried, and requeues it. `when` is a value of `Retry-After`.
    #[track_caller]
    pub fn retry_after(&self, delivery: &Delivery, when: &str) {
        let tag = Properties::default().header("delivery-tag", delivery.tag.cast_signed());
        self.publish(&Publication::new("sluicemq.retry-after", "", when).with(tag));
        self.requeue(delivery);
    }

    /// Rejects one delivery without requeue.
    #[track_caller]
    pub fn discard(&self, delivery: &Delivery) {
        self.send(&request::basic_reject(delivery.tag, false));
    }
}

fn delivery(method: &Method, content: Option<Content>) -> Delivery {
    let content = content.expect("A delivery has content.");
    Delivery {
        consumer_tag: method.text(0),
        tag: method.number(1),
        redelivered: method.bit(2),
        exchange: method.text(3),
        routing_key: method.text(4),
        remaining_messages: None,
        properties: content.properties,
        body: content.body,
        frame_bytes: content.frame_bytes,
    }
}
