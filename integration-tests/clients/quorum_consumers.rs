//! Consumers of quorum queues, through lapin: consumer timeouts, priorities and refused
//! declarations. Each test includes kill -9 and a restart.

use std::time::Duration;

use futures::StreamExt;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicPublishOptions, BasicQosOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Consumer};
use test_kit::wait::until;

use crate::lapin_calls::{consume, table, text};
use crate::lapin_fixture::{Fixture, body, header, with_broker, with_requeue};

async fn next(consumer: &mut Consumer) -> lapin::Result<Delivery> {
    consumer
        .next()
        .await
        .expect("the consumer must stay active")
}

fn timeout(action: &str, after_ms: i32) -> [(&str, AMQPValue); 2] {
    [
        ("x-consumer-timeout", AMQPValue::LongInt(after_ms)),
        ("x-consumer-timeout-action", text(action)),
    ]
}

#[test]
fn the_cancel_action_removes_a_consumer_that_timed_out() {
    with_broker(|mut fixture| async move {
        fixture.declare("q", &timeout("cancel", 300)).await?;
        fixture.fill("q", &["a"]).await?;
        let slow = fixture.connection.create_channel().await?;
        let mut consumer = consume(&slow, "q", "slow", FieldTable::default()).await?;
        let late = next(&mut consumer).await?;
        assert!(consumer.next().await.is_none(), "a cancel ends the stream");
        assert_eq!(fixture.queue("q")["consumers"], 0);
        late.acker.ack(BasicAckOptions::default()).await?;
        // The consumer tag can be reused, and the channel is still open.
        let long_timeout = table(&[("x-consumer-timeout", AMQPValue::LongInt(3_600_000))]);
        let mut again = consume(&slow, "q", "slow", long_timeout).await?;
        let delivery = next(&mut again).await?;
        assert_eq!((body(&delivery), delivery.redelivered), ("a".into(), true));
        assert_eq!(fixture.queue("q")["late_settles"], 1);
        assert_eq!(header(&delivery, "x-delivery-count").as_deref(), Some("1"));
        slow.close(200, "done".into()).await?;
        fixture.fill("q", &["mark"]).await?;
        fixture.crash().await?;
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(body(&delivery), "a");
        assert_eq!(header(&delivery, "x-delivery-count").as_deref(), Some("2"));
        Ok(())
    });
}

#[test]
fn the_return_action_requeues_the_delivery_and_ignores_its_late_ack() {
    with_broker(|mut fixture| async move {
        fixture.declare("q", &timeout("return", 300)).await?;
        fixture.fill("q", &["a"]).await?;
        let slow = fixture.connection.create_channel().await?;
        let mut consumer = consume(&slow, "q", "slow", FieldTable::default()).await?;
        let late = next(&mut consumer).await?;
        let again = next(&mut consumer).await?;
        assert_eq!((late.delivery_tag, again.delivery_tag), (1, 2));
        assert_eq!((body(&again), again.redelivered), ("a".into(), true));
        late.acker.ack(BasicAckOptions::default()).await?;
        fixture.fill("q", &["mark"]).await?;
        assert_eq!(fixture.queue("q")["late_settles"], 1);
        fixture.crash().await?;
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(body(&delivery), "a", "the late ack has not settled it");
        Ok(())
    });
}

#[test]
fn a_consumer_can_extend_the_deadline_of_its_delivery() {
    with_broker(|mut fixture| async move {
        fixture.declare("q", &timeout("close", 1500)).await?;
        fixture.fill("q", &["a"]).await?;
        let slow = fixture.connection.create_channel().await?;
        let mut consumer = consume(&slow, "q", "slow", FieldTable::default()).await?;
        let delivery = next(&mut consumer).await?;
        let tag = i64::try_from(delivery.delivery_tag).expect("a small number");
        for _ in 0..8 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let headers = table(&[("delivery-tag", AMQPValue::LongLongInt(tag))]);
            let properties = BasicProperties::default().with_headers(headers);
            let options = BasicPublishOptions::default();
            slow.basic_publish(
                "sluicemq.deadline".into(),
                "".into(),
                options,
                &[],
                properties,
            )
            .await?;
        }
        delivery.acker.ack(BasicAckOptions::default()).await?;
        until("the ack", || fixture.queue("q")["messages"] == 0).await;
        assert!(slow.status().connected(), "it was never late");
        fixture.fill("q", &["b"]).await?;
        fixture.crash().await?;
        assert_eq!(fixture.take_all("q").await?, ["b"]);
        Ok(())
    });
}

#[test]
fn the_single_active_consumer_gives_way_to_a_higher_priority() {
    with_broker(|mut fixture| async move {
        let single = ("x-single-active-consumer", AMQPValue::Boolean(true));
        fixture.declare("q", &[single]).await?;
        let arguments = |priority: i32| table(&[("x-priority", AMQPValue::LongInt(priority))]);
        for round in ["before", "after"] {
            let channel = fixture.connection.create_channel().await?;
            channel.basic_qos(1, BasicQosOptions::default()).await?;
            let mut low = consume(&channel, "q", "low", arguments(1)).await?;
            fixture.fill("q", &[round, "next"]).await?;
            let first = next(&mut low).await?;
            assert_eq!(body(&first), round);
            let mut high = consume(&channel, "q", "high", arguments(5)).await?;
            // It takes over when the other has settled what it holds.
            first.acker.ack(BasicAckOptions::default()).await?;
            let second = next(&mut high).await?;
            assert_eq!(body(&second), "next");
            assert_eq!(fixture.queue("q")["single_active_consumer_tag"], "high");
            second.acker.ack(BasicAckOptions::default()).await?;
            until("the ack", || fixture.queue("q")["messages"] == 0).await;
            if round == "before" {
                fixture.crash().await?;
            }
        }
        Ok(())
    });
}

#[test]
fn delivery_order_is_requeues_then_priority_then_publish_order() {
    with_broker(|mut fixture| async move {
        fixture.declare("q", &[]).await?;
        for (body, priority) in [("low", 0), ("plain", 4), ("high", 31), ("above", 200)] {
            let properties = BasicProperties::default().with_priority(priority);
            assert!(fixture.publish("", "q", body, properties).await?);
        }
        fixture.fill("q", &["unset"]).await?;
        let taken = fixture.get_soon("q").await?;
        assert_eq!(body(&taken), "high");
        let other = fixture.get_soon("q").await?;
        assert_eq!(body(&other), "above", "what is above 31 counts as 31");
        other.acker.nack(with_requeue()).await?;
        taken.acker.nack(with_requeue()).await?;
        fixture.fill("q", &["last"]).await?;
        fixture.crash().await?;
        let order = ["above", "high", "plain", "unset", "last", "low"];
        assert_eq!(fixture.take_all("q").await?, order);
        Ok(())
    });
}

/// Declares a queue that must be refused, and returns the error text.
async fn refusal(
    fixture: &Fixture,
    options: QueueDeclareOptions,
    name: &str,
    value: AMQPValue,
) -> String {
    let channel = fixture.connection.create_channel().await;
    let channel = channel.expect("a channel");
    let mut arguments = table(&[("x-queue-type", text("quorum"))]);
    arguments.insert(name.into(), value);
    let declared = channel.queue_declare("refused".into(), options, arguments);
    let error = declared.await.expect_err("it must be refused");
    error.to_string()
}

#[test]
fn unsupported_declarations_are_refused_before_and_after_a_crash() {
    with_broker(|mut fixture| async move {
        let durable = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        let transient = QueueDeclareOptions::default();
        let exclusive = QueueDeclareOptions {
            exclusive: true,
            ..durable
        };
        let auto_delete = QueueDeclareOptions {
            auto_delete: true,
            ..durable
        };
        for round in 0..2 {
            let number = AMQPValue::LongInt(0);
            for (options, name, value, text) in [
                (
                    transient,
                    "x-expires",
                    AMQPValue::LongInt(60_000),
                    "non-durable",
                ),
                (
                    exclusive,
                    "x-expires",
                    AMQPValue::LongInt(60_000),
                    "exclusive",
                ),
                (
                    auto_delete,
                    "x-expires",
                    AMQPValue::LongInt(60_000),
                    "auto-delete",
                ),
                (
                    durable,
                    "x-max-priority",
                    AMQPValue::LongInt(3),
                    "x-max-priority",
                ),
                (durable, "x-queue-mode", text("lazy"), "x-queue-mode"),
                (
                    durable,
                    "x-queue-leader-locator",
                    text("nowhere"),
                    "x-queue-leader-locator",
                ),
                (
                    durable,
                    "x-quorum-initial-group-size",
                    number,
                    "x-quorum-initial-group-size",
                ),
                (
                    durable,
                    "x-consumer-timeout-action",
                    text("wait"),
                    "x-consumer-timeout-action",
                ),
                (
                    durable,
                    "x-delivery-limit-counts",
                    text("nacks"),
                    "x-delivery-limit-counts",
                ),
            ] {
                let refused = refusal(&fixture, options, name, value).await;
                assert!(
                    refused.contains("PRECONDITION_FAILED") && refused.contains(text),
                    "{name}: {refused}"
                );
            }
            if round == 0 {
                fixture.crash().await?;
            }
        }
        Ok(())
    });
}
