//! Quorum queue behaviour through lapin: delivery counts, delays, dead letters and order survive
//! kill -9 and a restart.

use std::time::Duration;

use lapin::BasicProperties;
use lapin::options::{BasicConsumeOptions, BasicRejectOptions};
use lapin::types::{AMQPValue, FieldTable};

use crate::lapin_calls::{table, text};
use crate::lapin_fixture::{Fixture, body, header, now_ms, with_broker, with_requeue};

#[test]
fn delivery_counts_survive_a_crash_and_the_limit_dead_letters() {
    with_broker(|mut fixture| async move {
        let arguments = [
            ("x-delivery-limit", AMQPValue::LongInt(2)),
            ("x-dead-letter-exchange", text("")),
            ("x-dead-letter-routing-key", text("dead")),
        ];
        fixture.declare("q", &arguments).await?;
        fixture.declare("dead", &[]).await?;
        fixture.fill("q", &["a"]).await?;
        for _ in 0..2 {
            let delivery = fixture.get_soon("q").await?;
            delivery.acker.nack(with_requeue()).await?;
        }
        fixture.fill("dead", &["mark"]).await?;
        fixture.fill("q", &["b"]).await?;
        fixture.crash().await?;
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(body(&delivery), "a");
        assert_eq!(header(&delivery, "x-delivery-count").as_deref(), Some("2"));
        assert_eq!(header(&delivery, "x-acquired-count").as_deref(), Some("2"));
        delivery.acker.nack(with_requeue()).await?;
        assert_eq!(body(&fixture.get_soon("dead").await?), "mark");
        let dead = fixture.get_soon("dead").await?;
        let reason = header(&dead, "x-first-death-reason");
        assert_eq!(reason.as_deref(), Some("delivery_limit"));
        Ok(())
    });
}

#[test]
fn a_consumer_timeout_closes_the_channel_and_the_message_survives_a_crash() {
    with_broker(|mut fixture| async move {
        let timeout = ("x-consumer-timeout", AMQPValue::LongInt(200));
        fixture.declare("q", &[timeout]).await?;
        fixture.fill("q", &["a"]).await?;
        let slow = fixture.connection.create_channel().await?;
        let (options, arguments) = (BasicConsumeOptions::default(), FieldTable::default());
        let _consumer = slow
            .basic_consume("q".into(), "slow".into(), options, arguments)
            .await?;
        while slow.status().connected() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let log = fixture.broker.stderr_tail();
        for part in ["slow", "not acknowledged in time", "200"] {
            assert!(log.contains(part), "{part} is missing in {log}");
        }
        fixture.fill("q", &["b"]).await?;
        fixture.crash().await?;
        let delivery = fixture.get_soon("q").await?;
        assert_eq!((body(&delivery), delivery.redelivered), ("a".into(), true));
        assert_eq!(header(&delivery, "x-delivery-count").as_deref(), Some("1"));
        Ok(())
    });
}

#[test]
fn pending_dead_letters_survive_a_crash_and_are_routed_later() {
    with_broker(|mut fixture| async move {
        let arguments = [
            ("x-dead-letter-exchange", text("later")),
            ("x-dead-letter-strategy", text("at-least-once")),
        ];
        fixture.declare("q", &arguments).await?;
        let bodies: Vec<String> = (0..40).map(|n| n.to_string()).collect();
        let borrowed: Vec<&str> = bodies.iter().map(String::as_str).collect();
        fixture.fill("q", &borrowed).await?;
        for _ in 0..40 {
            let delivery = fixture.get_soon("q").await?;
            delivery.acker.reject(BasicRejectOptions::default()).await?;
        }
        fixture.fill("q", &["mark"]).await?;
        fixture.crash().await?;
        assert_eq!(
            fixture.take_all("q").await?,
            ["mark"],
            "dead ones are not ready"
        );
        fixture
            .exchange("later", "fanout", FieldTable::default())
            .await?;
        fixture.declare("target", &[]).await?;
        fixture.bind("target", "later").await?;
        let mut received = Vec::new();
        while received.len() < 40 {
            let delivery = fixture.get_soon("target").await?;
            let reason = header(&delivery, "x-last-death-reason");
            assert_eq!(reason.as_deref(), Some("rejected"));
            received.push(body(&delivery));
        }
        received.sort_by_key(|body| body.parse::<u32>().unwrap_or_default());
        assert_eq!(received, bodies);
        Ok(())
    });
}

#[test]
fn a_retry_delay_survives_a_crash() {
    with_broker(|mut fixture| async move {
        let arguments = [
            ("x-delayed-retry-type", text("all")),
            ("x-delayed-retry-min", AMQPValue::LongInt(1000)),
            ("x-delayed-retry-max", AMQPValue::LongInt(4000)),
            ("x-delayed-retry-multiplier", AMQPValue::LongInt(2)),
        ];
        fixture.declare("q", &arguments).await?;
        fixture.fill("q", &["a"]).await?;
        let delivery = fixture.get_soon("q").await?;
        let due_ms = now_ms() + 1000;
        delivery.acker.nack(with_requeue()).await?;
        fixture.fill("q", &["mark"]).await?;
        fixture.crash().await?;
        let delivery = fixture.get_delayed("q", due_ms).await?;
        assert_eq!(header(&delivery, "x-acquired-count").as_deref(), Some("1"));
        Ok(())
    });
}

#[test]
fn a_poison_loop_is_reported_with_queue_and_consumer() {
    with_broker(|mut fixture| async move {
        fixture
            .declare("q", &[("x-delivery-limit", AMQPValue::LongInt(-1))])
            .await?;
        fixture.fill("q", &["a"]).await?;
        for _ in 0..15 {
            fixture
                .get_soon("q")
                .await?
                .acker
                .nack(with_requeue())
                .await?;
        }
        fixture.fill("q", &["b"]).await?;
        let log = fixture.broker.stderr_tail();
        let shown = log.lines().filter(|line| line.contains("too often"));
        assert_eq!(shown.count(), 1, "{log}");
        fixture.crash().await?;
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(header(&delivery, "x-acquired-count").as_deref(), Some("15"));
        Ok(())
    });
}

#[test]
fn order_limits_and_expiry_are_the_same_after_a_crash() {
    with_broker(|mut fixture| async move {
        let arguments = [
            ("x-max-length", AMQPValue::LongInt(6)),
            ("x-overflow", text("reject-publish")),
            ("x-expire-anywhere", AMQPValue::Boolean(true)),
        ];
        fixture.declare("q", &arguments).await?;
        let publish = async |fixture: &Fixture, body: &str, properties| {
            fixture.publish("", "q", body, properties).await
        };
        let plain = BasicProperties::default;
        for (body, properties) in [
            ("low", plain().with_priority(1)),
            ("first", plain()),
            ("short", plain().with_expiration("700".into())),
            ("high", plain().with_priority(9)),
            ("second", plain()),
            ("returned", plain().with_priority(20)),
        ] {
            assert!(publish(&fixture, body, properties).await?, "{body}");
        }
        assert!(!publish(&fixture, "too much", plain()).await?);
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(body(&delivery), "returned");
        delivery.acker.nack(with_requeue()).await?;
        assert!(!publish(&fixture, "too much", plain()).await?);
        fixture.crash().await?;
        // The short one expires behind others that do not.
        while !publish(&fixture, "last", plain()).await? {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(!publish(&fixture, "too much", plain()).await?);
        let received = fixture.take_all("q").await?;
        assert_eq!(
            received,
            ["returned", "high", "first", "second", "last", "low"]
        );
        Ok(())
    });
}

#[test]
fn a_delayed_exchange_keeps_its_messages_over_a_crash() {
    with_broker(|mut fixture| async move {
        let by_key = table(&[("x-delayed-type", text("direct"))]);
        fixture.exchange("d", "x-delayed-message", by_key).await?;
        fixture.declare("q", &[]).await?;
        fixture.bind("q", "d").await?;
        for (body, delay_ms) in [("late", 1500), ("soon", 800)] {
            let headers = table(&[("x-delay", AMQPValue::LongInt(delay_ms))]);
            let properties = BasicProperties::default().with_headers(headers);
            assert!(fixture.publish("d", "k", body, properties).await?);
        }
        fixture.crash().await?;
        for (wanted, delay) in [("soon", "-800"), ("late", "-1500")] {
            let delivery = fixture.get_soon("q").await?;
            assert_eq!(body(&delivery), wanted);
            assert_eq!(header(&delivery, "x-delay").as_deref(), Some(delay));
        }
        Ok(())
    });
}
