//! lapin with overfull queues, on publish-only and shared connections. Its consumer must keep
//! working, and neither `channel.flow` nor `connection.blocked` may stop its acks.

use std::net::SocketAddr;

use futures::StreamExt;
use integration_tests::TestContext;
use lapin::options::{BasicAckOptions, ConfirmSelectOptions, QueueDeleteOptions};
use lapin::types::{AMQPValue, ShortString};
use lapin::{BasicProperties, Channel};

use crate::lapin_calls::{self, connect, consume_with_prefetch, declare_queue, table, text};
use crate::{alarms, flow_scenarios};

const MESSAGES: usize = 300;
const CAPACITY: i32 = 20;
const PREFETCH: u16 = 10;

async fn declare(channel: &Channel, queue: &ShortString) -> lapin::Result<()> {
    let arguments = table(&[
        ("x-queue-type", text("quorum")),
        ("x-capacity-messages", AMQPValue::LongInt(CAPACITY)),
        ("x-flow-resume-messages", AMQPValue::LongInt(CAPACITY / 2)),
    ]);
    declare_queue(channel, queue.as_str(), arguments).await
}

async fn publish(channel: &Channel, queue: &ShortString) -> lapin::Result<()> {
    let mut confirms = Vec::new();
    for number in 0..MESSAGES {
        let (body, properties) = (number.to_string(), BasicProperties::default());
        let publishing = lapin_calls::publish(channel, "", queue.as_str(), &body, properties);
        confirms.push(publishing.await?);
    }
    for confirm in confirms {
        confirm.await?;
    }
    Ok(())
}

async fn consume(channel: &Channel, queue: &ShortString) -> lapin::Result<Vec<usize>> {
    let mut deliveries = consume_with_prefetch(channel, queue.as_str(), PREFETCH).await?;
    let mut numbers = Vec::new();
    while numbers.len() < MESSAGES {
        let Some(delivery) = deliveries.next().await else {
            break;
        };
        let delivery = delivery?;
        let text = String::from_utf8_lossy(&delivery.data).into_owned();
        numbers.push(text.parse().expect("Bodies are numbers."));
        delivery.ack(BasicAckOptions::default()).await?;
    }
    Ok(numbers)
}

async fn run_scenario(
    address: SocketAddr,
    queue: String,
    confirm: bool,
    shared: bool,
) -> lapin::Result<()> {
    let queue = ShortString::from(queue);
    let connection = connect(address, "guest").await?;
    let publisher = connection.create_channel().await?;
    declare(&publisher, &queue).await?;
    if confirm {
        publisher
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
    }
    let other = if shared {
        None
    } else {
        Some(connect(address, "guest").await?)
    };
    let consumer = other
        .as_ref()
        .unwrap_or(&connection)
        .create_channel()
        .await?;
    let (published, numbers) =
        futures::join!(publish(&publisher, &queue), consume(&consumer, &queue));
    published?;
    let mut numbers = numbers?;
    numbers.sort_unstable();
    assert!(
        numbers.into_iter().eq(0..MESSAGES),
        "confirm {confirm}, shared {shared}"
    );
    assert!(connection.status().connected());
    publisher
        .queue_delete(queue, QueueDeleteOptions::default())
        .await?;
    connection.close(200, "done".into()).await
}

fn run_scenarios(address: SocketAddr, name: impl Fn() -> String) {
    flow_scenarios::run_all(name, |queue, confirm, shared| {
        run_scenario(address, queue, confirm, shared)
    });
}

#[test]
fn lapin_keeps_its_connection_and_consumer_at_an_overfull_queue() {
    let ctx = TestContext::shared();
    run_scenarios(ctx.address(), || ctx.name("lapin.flow"));
}

#[test]
fn lapin_keeps_its_connection_and_consumer_during_alarms() {
    alarms::repeat_scenarios("lapin.flow", |address, name| run_scenarios(address, name));
}
