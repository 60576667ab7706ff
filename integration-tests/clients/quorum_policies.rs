//! Policy changes on existing queues, the reported origin of each setting, and incidents in the
//! HTTP API. Each test includes kill -9 and a restart.

use lapin::options::{BasicConsumeOptions, BasicRejectOptions};
use lapin::types::{AMQPValue, FieldTable};
use serde_json::{Value as Json, json};
use test_kit::wait::until;

use crate::lapin_calls::text;
use crate::lapin_fixture::{Fixture, body, header, now_ms, with_broker, with_requeue};

/// The value of a setting and where it comes from.
fn setting(fixture: &Fixture, queue: &str, key: &str) -> (Json, String) {
    let path = format!("/api/queues/%2F/{queue}/settings");
    let answer = fixture.http().get(&path);
    let settings = answer["settings"].as_array().cloned().unwrap_or_default();
    let found = settings.iter().find(|setting| setting["key"] == key);
    let found = found.unwrap_or_else(|| panic!("{key} is missing in {answer}"));
    let origin = found["origin"].as_str().unwrap_or_default();
    (found["value"].clone(), origin.to_owned())
}

fn operator_policy(fixture: &Fixture, queue: &str, definition: &Json) {
    let policy = json!({
        "pattern": format!("^{queue}$"), "definition": definition, "apply-to": "queues",
    });
    let path = format!("/api/operator-policies/%2F/{queue}");
    fixture.http().put(&path, &policy);
}

#[test]
fn policies_apply_to_existing_queues_and_every_value_reports_its_origin() {
    with_broker(|mut fixture| async move {
        let limit = ("x-delivery-limit", AMQPValue::LongInt(7));
        fixture.declare("q", &[limit]).await?;
        fixture.fill("q", &["a"]).await?;
        let effective = |fixture: &Fixture, key: &str| setting(fixture, "q", key);
        assert_eq!(
            effective(&fixture, "delivery-limit"),
            (json!(7), "argument".into())
        );
        let default = (json!("returns"), "default".into());
        assert_eq!(effective(&fixture, "delivery-limit-counts"), default);
        let definition = json!({
            "delivery-limit": 3, "delayed-retry-type": "all", "delayed-retry-min": 1,
            "delayed-retry-max": 5, "delayed-retry-multiplier": 2, "delayed-retry-jitter": 10,
            "consumer-timeout": 3_600_000, "consumer-timeout-action": "return",
            "poison-loop-returns": 2, "expire-anywhere": true, "delivery-limit-counts": "returns",
            "dead-letter-exchange": "", "dead-letter-routing-key": "dead",
            "dead-letter-strategy": "at-least-once",
        });
        fixture.http().add_policy("q", &definition);
        operator_policy(&fixture, "q", &json!({"delivery-limit": 1}));
        for (key, value) in definition.as_object().into_iter().flatten() {
            if key != "delivery-limit" {
                let wanted = (value.clone(), "policy q".to_owned());
                assert_eq!(effective(&fixture, key), wanted, "{key}");
            }
        }
        let by_operator = (json!(1), "operator policy q".to_owned());
        assert_eq!(effective(&fixture, "delivery-limit"), by_operator);
        fixture
            .get_soon("q")
            .await?
            .acker
            .nack(with_requeue())
            .await?;
        fixture.declare("dead", &[]).await?;
        fixture.crash().await?;
        assert_eq!(effective(&fixture, "delivery-limit"), by_operator);
        let delivery = fixture.get_soon("q").await?;
        assert_eq!(header(&delivery, "x-delivery-count").as_deref(), Some("1"));
        delivery.acker.nack(with_requeue()).await?;
        let dead = fixture.get_soon("dead").await?;
        assert_eq!(body(&dead), "a");
        let reason = header(&dead, "x-last-death-reason");
        assert_eq!(reason.as_deref(), Some("delivery_limit"));
        until("the confirm", || fixture.queue("q")["messages"] == 0).await;
        assert_eq!(
            fixture.queue("q")["messages_dead_lettered"]["delivery_limit"],
            1
        );
        Ok(())
    });
}

#[test]
fn a_policy_enables_delayed_retry_on_a_classic_queue() {
    with_broker(|mut fixture| async move {
        let classic = ("x-queue-type", text("classic"));
        fixture.declare("q", &[classic]).await?;
        let definition = json!({"delayed-retry-type": "all", "delayed-retry-min": 1500});
        fixture.http().add_policy("q", &definition);
        let persistent = lapin::BasicProperties::default().with_delivery_mode(2);
        assert!(fixture.publish("", "q", "a", persistent.clone()).await?);
        fixture
            .get_soon("q")
            .await?
            .acker
            .nack(with_requeue())
            .await?;
        assert!(fixture.publish("", "q", "mark", persistent).await?);
        until("the delay", || fixture.queue("q")["messages_delayed"] == 1).await;
        let until_ms = fixture.queue("q")["next_delayed_at"].clone();
        let peeked = fixture.http().get("/api/queues/%2F/q/peek");
        assert_eq!(peeked[0]["state"], "delayed");
        assert_eq!(peeked[0]["delayed_until"], until_ms);
        fixture.crash().await?;
        let due_ms = until_ms.as_u64().expect("a time");
        let restored = fixture.queue("q")["next_delayed_at"].clone();
        // A slow restart takes longer than the delay.
        let has_passed = restored.is_null() && now_ms() >= due_ms;
        assert!(
            restored == until_ms || has_passed,
            "{restored}, not {due_ms}"
        );
        fixture.get_delayed("q", due_ms).await?;
        Ok(())
    });
}

/// How often a kind of incident happened.
fn incidents_counted(fixture: &Fixture, kind: &str) -> Option<u64> {
    let counts = fixture.http().get("/api/incident-counts");
    let of_kind = counts
        .as_array()?
        .iter()
        .find(|count| count["kind"] == kind)?;
    of_kind["count"].as_u64()
}

#[test]
fn incidents_are_listed_with_their_queue_and_consumer() {
    with_broker(|mut fixture| async move {
        let arguments = [
            ("x-delivery-limit", AMQPValue::LongInt(-1)),
            ("x-poison-loop-returns", AMQPValue::LongInt(3)),
            ("x-dead-letter-exchange", text("missing")),
            ("x-dead-letter-strategy", text("at-least-once")),
            ("x-consumer-timeout", AMQPValue::LongInt(1500)),
        ];
        fixture.declare("q", &arguments).await?;
        for round in 0..2 {
            fixture.fill("q", &["a"]).await?;
            for _ in 0..5 {
                fixture
                    .get_soon("q")
                    .await?
                    .acker
                    .nack(with_requeue())
                    .await?;
            }
            let delivery = fixture.get_soon("q").await?;
            delivery.acker.reject(BasicRejectOptions::default()).await?;
            fixture.fill("q", &["b"]).await?;
            let slow = fixture.connection.create_channel().await?;
            let options = BasicConsumeOptions::default();
            let _consumer = slow
                .basic_consume("q".into(), "slow".into(), options, FieldTable::default())
                .await?;
            until("the timeout", || !slow.status().connected()).await;
            let path = "/api/incidents/%2F/q";
            let incidents = fixture.http().get(path);
            let find = |kind: &str| {
                let mut all = incidents.as_array().into_iter().flatten();
                all.find(|incident| incident["kind"] == kind).cloned()
            };
            let poison = find("poison-loop").expect("a poison loop");
            assert_eq!(
                (&poison["returns"], &poison["queue"]),
                (&json!(4), &json!("q"))
            );
            let late = find("delivery-timed-out").expect("a late delivery");
            let shown = ["consumer_tag", "timeout_ms", "delivery_tag", "action"];
            let shown = shown.map(|field| late[field].clone());
            assert_eq!(
                shown,
                [json!("slow"), json!(1500), json!(1), json!("close")]
            );
            let held = find("dead-letters-held").expect("a held dead letter");
            assert!(
                held["text"].to_string().contains("does not exist"),
                "{held}"
            );
            assert_eq!(incidents_counted(&fixture, "poison-loop"), Some(1));
            let why = fixture.queue("q")["dead_letters_held"]["why"].to_string();
            assert!(why.contains("does not exist"), "{why}");
            assert_eq!(fixture.queue("q")["messages_dlx"], round + 1);
            if round == 0 {
                fixture
                    .get_soon("q")
                    .await?
                    .acker
                    .ack(Default::default())
                    .await?;
                fixture.fill("q", &["mark"]).await?;
                fixture.crash().await?;
                fixture
                    .get_soon("q")
                    .await?
                    .acker
                    .ack(Default::default())
                    .await?;
            }
        }
        Ok(())
    });
}
