//! What becomes of a message, with and without the broker's control exchanges.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use integration_tests::{QueueSpec, Value, expect_soon};
use sluicemq_listener::{
    Context, Handler, HandlerResult, ListenerOptions, Message, OnError, Outcome,
};

use super::fixture::{Fixture, Gate, with_broker};

const HOUR: Duration = Duration::from_secs(3600);

/// Declares `dead`, and returns the specification of `q`, which dead-letters to it.
fn dead_lettering_queue(fixture: &Fixture) -> QueueSpec {
    fixture.channel.declare(&QueueSpec::quorum("dead"));
    QueueSpec::quorum("q")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead")
}

/// Returns the body and the reason of the next dead letter.
fn dead_letter(fixture: &Fixture) -> String {
    let letter = fixture.channel.get_soon("dead");
    let reason = letter.properties.get("x-death-application-reason");
    format!(
        "{}: {}",
        letter.text(),
        reason.and_then(Value::as_text).unwrap_or("no reason")
    )
}

/// Does what the body says, and counts the instances that exist.
struct Scripted(Arc<AtomicUsize>);

impl Handler for Scripted {
    async fn on_message(&mut self, message: Message, context: Context) -> HandlerResult {
        Ok(match (message.text()?, context.attempt()) {
            ("dead", _) => Outcome::dead("no such customer"),
            ("drop", _) => Outcome::Drop,
            ("error", attempt) => return Err(format!("attempt {attempt} failed").into()),
            ("panic", 1) => panic!("the test asks for a panic"),
            ("requeue", 1) => Outcome::Requeue,
            _ => Outcome::Ack,
        })
    }

    async fn on_remove(self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[test]
fn outcomes_reach_the_broker_with_their_reasons() {
    with_broker(async |fixture| {
        fixture
            .channel
            .declare(&dead_lettering_queue(&fixture).argument("x-delivery-limit", 2));
        let listeners = fixture.start("listeners: {q: {retry_delay: 5ms}}").await?;
        let instances = Arc::new(AtomicUsize::new(0));
        let counter = instances.clone();
        let factory = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok(Scripted(counter.clone())))
        };
        let listener = listeners
            .listen_with("q", listeners.options("q")?, factory)
            .await?;
        assert_eq!(
            instances.load(Ordering::Relaxed),
            2,
            "handlers are warm before consuming"
        );

        fixture.channel.put_all("q", ["dead"]);
        assert_eq!(dead_letter(&fixture), "dead: no such customer");
        fixture
            .channel
            .put_all("q", ["drop", "panic", "requeue", "error"]);
        assert_eq!(dead_letter(&fixture), "error: attempt 3 failed");
        expect_soon("ended deliveries", &9, || {
            listener.snapshot().handled.total()
        });
        listeners.shutdown().await;

        let snapshot = listener.snapshot();
        let handled = snapshot.handled;
        assert_eq!(
            [
                handled.ack,
                handled.retry,
                handled.dead,
                handled.requeue,
                handled.drop
            ],
            [2, 4, 1, 1, 1]
        );
        assert_eq!(
            (
                snapshot.errors,
                snapshot.panics,
                snapshot.handlers.closed.error
            ),
            (3, 1, 1)
        );
        assert_eq!(
            instances.load(Ordering::Relaxed),
            0,
            "every handler was removed"
        );
        assert!(fixture.channel.get("dead").is_none());
        Ok(())
    });
}

#[test]
fn a_slow_handler_outlasts_the_brokers_ack_timeout() {
    with_broker(async |fixture| {
        fixture
            .channel
            .declare(&QueueSpec::quorum("q").argument("x-consumer-timeout", 3000));
        fixture.channel.put_all("q", ["slow"]);
        // The library restarts the timeout every 200 ms, which leaves slack for a busy machine.
        let listeners = fixture
            .start("listeners: {q: {consumer_timeout: 400ms, handler_timeout: 1m}}")
            .await?;
        let gate = Gate::default();
        let shared = gate.clone();
        let handler = move |message: Message, context: Context| {
            let gate = shared.clone();
            async move {
                assert!(context.extend(HOUR).await);
                gate.pass(&message).await
            }
        };
        let listener = listeners
            .listen("q", listeners.options("q")?, handler)
            .await?;
        expect_soon("4 s of extensions", &true, || {
            listener.snapshot().ack_timeout_near >= 20
        });
        gate.set_open(true);
        expect_soon("acks", &1, || listener.snapshot().handled.ack);
        let snapshot = listener.snapshot();
        assert_eq!(
            (
                snapshot.received,
                snapshot.late_acks,
                snapshot.reconnects.count
            ),
            (1, 0, 0)
        );
        Ok(())
    });
}

#[test]
fn without_the_control_exchanges_a_handler_is_cancelled_before_the_ack_timeout() {
    with_broker(async |fixture| {
        fixture.channel.declare(&dead_lettering_queue(&fixture));
        // The first user's passive declare is refused, as on RabbitMQ, and the second one's publish.
        fixture
            .http()
            .add_user("blind", "blind", "^q$", "^q$", "^q$");
        fixture.http().add_user("mute", "mute", ".*", "^q$", ".*");
        let listeners = fixture.start("").await?;
        for user in ["blind", "mute"] {
            let options = ListenerOptions {
                url: Some(fixture.url(user).into()),
                on_error: OnError::Dead,
                consumer_timeout: Duration::from_millis(500),
                ..ListenerOptions::default()
            };
            let handler = |_: Message, context: Context| async move {
                assert!(!context.extend(HOUR).await);
                std::future::pending::<HandlerResult>().await
            };
            let listener = listeners.listen("q", options, handler).await?;
            fixture.channel.put_all("q", [user]);
            assert_eq!(dead_letter(&fixture), format!("{user}: no reason"));
            listener.drain(HOUR).await;
            let snapshot = listener.snapshot();
            assert_eq!(
                (
                    snapshot.timeouts,
                    snapshot.panics,
                    snapshot.reconnects.count
                ),
                (1, 0, 0)
            );
        }
        Ok(())
    });
}
