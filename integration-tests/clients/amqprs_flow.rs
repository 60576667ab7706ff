//! amqprs with overfull queues and alarms, on publish-only and shared connections. When asked to
//! pause, it replies that it will continue. It must lose nothing.

use std::net::SocketAddr;

use amqprs::callbacks::{ChannelCallback, DefaultConnectionCallback};
use amqprs::channel::{
    BasicAckArguments, BasicConsumeArguments, BasicPublishArguments, BasicQosArguments, Channel,
    ConfirmSelectArguments, QueueDeclareArguments, QueueDeleteArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::{
    Ack, BasicProperties, Cancel, CloseChannel, FieldTable, FieldValue, LongStr, Nack, Return,
    ShortStr,
};
use async_trait::async_trait;
use integration_tests::TestContext;
use tokio::sync::watch;

use crate::{alarms, flow_scenarios};

const MESSAGES: usize = 300;
const CAPACITY: i32 = 20;
const PREFETCH: u16 = 10;

type Result<T> = std::result::Result<T, Error>;

/// The events that a channel has received.
#[derive(Clone, Copy, Debug, Default)]
struct Events {
    /// The highest confirmed sequence number.
    acked: u64,
    /// It has nacked, returned, cancelled or closed something.
    failed: bool,
}

/// Records a channel's events.
struct Callback(watch::Sender<Events>);

impl Callback {
    fn failed(&self) {
        self.0.send_modify(|events| events.failed = true);
    }
}

#[async_trait]
impl ChannelCallback for Callback {
    async fn close(&mut self, _: &Channel, _: CloseChannel) -> Result<()> {
        self.failed();
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<()> {
        self.failed();
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool> {
        // The broker must never send `channel.flow` to this client.
        self.failed();
        Ok(active)
    }

    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        self.0
            .send_modify(|events| events.acked = events.acked.max(ack.delivery_tag()));
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.failed();
    }

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {
        self.failed();
    }
}

async fn connect(address: SocketAddr) -> Result<Connection> {
    let host = address.ip().to_string();
    let arguments = OpenConnectionArguments::new(&host, address.port(), "guest", "guest");
    let connection = Connection::open(&arguments).await?;
    connection
        .register_callback(DefaultConnectionCallback)
        .await?;
    Ok(connection)
}

async fn open(connection: &Connection) -> Result<(Channel, watch::Receiver<Events>)> {
    let channel = connection.open_channel(None).await?;
    let (events, events_rx) = watch::channel(Events::default());
    channel.register_callback(Callback(events)).await?;
    Ok((channel, events_rx))
}

fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).expect("The text is short.")
}

async fn declare(channel: &Channel, queue: &str) -> Result<()> {
    let mut table = FieldTable::new();
    let kind = LongStr::try_from("quorum").expect("The text is short.");
    table.insert(short("x-queue-type"), FieldValue::S(kind));
    table.insert(short("x-capacity-messages"), FieldValue::I(CAPACITY));
    table.insert(short("x-flow-resume-messages"), FieldValue::I(CAPACITY / 2));
    let mut arguments = QueueDeclareArguments::durable_client_named(queue);
    channel
        .queue_declare(arguments.arguments(table).finish())
        .await?;
    Ok(())
}

async fn publish(
    channel: &Channel,
    queue: &str,
    confirms: Option<watch::Receiver<Events>>,
) -> Result<()> {
    for number in 0..MESSAGES {
        let body = number.to_string().into_bytes();
        let arguments = BasicPublishArguments::new("", queue);
        channel
            .basic_publish(BasicProperties::default(), body, arguments)
            .await?;
    }
    if let Some(mut events_rx) = confirms {
        events_rx
            .wait_for(|events| events.acked == MESSAGES as u64 || events.failed)
            .await
            .expect("The channel lives.");
    }
    Ok(())
}

async fn consume(channel: &Channel, queue: &str) -> Result<Vec<usize>> {
    channel
        .basic_qos(BasicQosArguments::new(0, PREFETCH, false))
        .await?;
    let arguments = BasicConsumeArguments::new(queue, "");
    let (_, mut deliveries) = channel.basic_consume_rx(arguments).await?;
    let mut numbers = Vec::new();
    while numbers.len() < MESSAGES {
        let Some(delivery) = deliveries.recv().await else {
            break;
        };
        let body = String::from_utf8(delivery.content.unwrap_or_default());
        let body = body.expect("Bodies are text.");
        numbers.push(body.parse().expect("Bodies are numbers."));
        let tag = delivery.deliver.map(|deliver| deliver.delivery_tag());
        let tag = tag.expect("A delivery has a tag.");
        channel
            .basic_ack(BasicAckArguments::new(tag, false))
            .await?;
    }
    Ok(numbers)
}

async fn run_scenario(
    address: SocketAddr,
    queue: String,
    confirm: bool,
    shared: bool,
) -> Result<()> {
    let connection = connect(address).await?;
    let (publisher, events_rx) = open(&connection).await?;
    declare(&publisher, &queue).await?;
    if confirm {
        publisher
            .confirm_select(ConfirmSelectArguments::default())
            .await?;
    }
    let other = if shared {
        connection.clone()
    } else {
        connect(address).await?
    };
    let (consumer, consumer_events_rx) = open(&other).await?;
    let confirms = confirm.then(|| events_rx.clone());
    let (published, numbers) = futures::join!(
        publish(&publisher, &queue, confirms),
        consume(&consumer, &queue)
    );
    published?;
    let mut numbers = numbers?;
    numbers.sort_unstable();
    assert!(
        numbers.into_iter().eq(0..MESSAGES),
        "confirm {confirm}, shared {shared}"
    );
    for events_rx in [events_rx, consumer_events_rx] {
        let events = *events_rx.borrow();
        assert!(
            !events.failed,
            "{events:?}, confirm {confirm}, shared {shared}"
        );
    }
    assert!(connection.is_open() && publisher.is_open() && consumer.is_open());
    publisher
        .queue_delete(QueueDeleteArguments::new(&queue))
        .await?;
    if !shared {
        disconnect(other).await;
    }
    disconnect(connection).await;
    Ok(())
}

/// Closes a connection. amqprs treats it as closed at once, and reports an error if another frame,
/// such as `connection.unblocked`, arrives before `close-ok`.
async fn disconnect(connection: Connection) {
    if let Err(error) = connection.close().await {
        assert!(
            matches!(
                error,
                Error::InternalChannelError(_) | Error::ConnectionCloseError(_)
            ),
            "{error}"
        );
    }
}

fn run_scenarios(address: SocketAddr, name: impl Fn() -> String) {
    flow_scenarios::run_all(name, |queue, confirm, shared| {
        run_scenario(address, queue, confirm, shared)
    });
}

#[test]
fn amqprs_keeps_its_connection_and_consumer_at_an_overfull_queue() {
    let ctx = TestContext::shared();
    run_scenarios(ctx.address(), || ctx.name("amqprs.flow"));
}

#[test]
fn amqprs_keeps_its_connection_and_consumer_during_alarms() {
    alarms::repeat_scenarios("amqprs.flow", |address, name| run_scenarios(address, name));
}
