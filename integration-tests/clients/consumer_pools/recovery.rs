//! Listeners and publishers come back by themselves.

use integration_tests::expect_soon;
use sluicemq_listener::{ListenerOptions, ListenerState, Publication};

use super::fixture::{Gate, numbers, url, with_broker};
use super::relay::Relay;

const QUICK_RECONNECT: &str = "reconnect: {min: 10ms, max: 100ms}";

#[test]
fn after_a_broker_restart_only_the_running_messages_are_handled_twice() {
    with_broker(async |mut fixture| {
        fixture.fill("q", 10);
        let relay = Relay::to(fixture.broker.address()).await?;
        let url = url("guest", relay.address);
        let listeners = fixture
            .start(&format!("url: {url}\n{QUICK_RECONNECT}"))
            .await?;
        let gate = Gate::default();
        let listener = listeners
            .listen("q", ListenerOptions::concurrency(2), gate.handler())
            .await?;
        let progress = || (gate.seen().len(), listener.snapshot().handlers.waiters);
        expect_soon("running and waiting", &(2, 1), progress);

        // The library must stay away from the old port, which another test may get.
        relay.set_target(None);
        fixture.broker.kill9();
        expect_soon("the state", &ListenerState::Reconnecting, || {
            listener.state()
        });
        fixture.broker.restart();
        fixture.channel = fixture.broker.channel();
        relay.set_target(Some(fixture.broker.address()));
        expect_soon("the state", &ListenerState::Consuming, || listener.state());
        gate.set_open(true);
        expect_soon("ended deliveries", &13, || {
            listener.snapshot().handled.total()
        });

        let snapshot = listener.snapshot();
        assert_eq!((snapshot.late_acks, snapshot.handled.abandoned), (2, 1));
        assert_eq!(snapshot.reconnects.count, 1);
        let mut handled_after = gate.seen().split_off(2);
        handled_after.sort();
        assert_eq!(handled_after, numbers(10));

        let publisher = listeners.publisher("default").await?;
        publisher
            .publish(Publication::to_queue("q", "after"))
            .await?;
        expect_soon("the last message", &Some("after".into()), || {
            gate.seen().pop()
        });
        Ok(())
    });
}

#[test]
fn a_silent_partition_is_noticed_by_the_heartbeat() {
    with_broker(async |fixture| {
        fixture.fill("q", 0);
        let relay = Relay::to(fixture.broker.address()).await?;
        let listeners = fixture.start(QUICK_RECONNECT).await?;
        let options = ListenerOptions {
            url: Some(format!("{}?heartbeat=1", url("guest", relay.address)).into()),
            ..ListenerOptions::default()
        };
        let gate = Gate::default();
        gate.set_open(true);
        let listener = listeners.listen("q", options, gate.handler()).await?;
        relay.silence_existing();
        fixture.channel.put_all("q", numbers(5));
        expect_soon("a reconnect", &true, || {
            listener.snapshot().reconnects.count > 0
        });
        // On a busy machine, so short a heartbeat can cause further reconnects and redeliveries.
        expect_soon("handled messages", &numbers(5), || {
            let mut seen = gate.seen();
            seen.sort();
            seen.dedup();
            seen
        });
        Ok(())
    });
}

#[test]
fn all_lanes_return_when_their_deleted_queue_is_declared_again() {
    with_broker(async |fixture| {
        fixture.fill("q", 0);
        let listeners = fixture
            .start(&format!(
                "listeners: {{q: {{lanes: 3}}}}\n{QUICK_RECONNECT}"
            ))
            .await?;
        let gate = Gate::default();
        gate.set_open(true);
        let listener = listeners
            .listen("q", listeners.options("q")?, gate.handler())
            .await?;
        // The broker sends `basic.cancel`.
        fixture.channel.delete("q");
        expect_soon("a refused consume", &true, || {
            listener
                .snapshot()
                .last_error
                .is_some_and(|error| error.contains("no queue 'q'"))
        });
        fixture.fill("q", 5);
        fixture.channel.expect_consumers("q", 3);
        expect_soon("acks", &5, || listener.snapshot().handled.ack);
        assert_eq!(gate.seen().len(), 5);
        Ok(())
    });
}
