//! Concurrency, order, and control at run time.

use std::assert_matches;
use std::time::Duration;

use futures::FutureExt;
use integration_tests::connection::TIMEOUT;
use integration_tests::expect_soon;
use sluicemq_listener::{Error, ListenerOptions, ListenerState};

use super::fixture::{Gate, numbers, with_broker};

#[test]
fn exactly_as_many_handlers_run_as_are_allowed_also_after_a_resize() {
    with_broker(async |fixture| {
        fixture.fill("q", 200);
        let listeners = fixture
            .start("listeners: {q: {lanes: 2, handlers: {max: 37}}}")
            .await?;
        let gate = Gate::default();
        let listener = listeners
            .listen("q", listeners.options("q")?, gate.handler())
            .await?;
        let running_and_waiting = || (gate.seen().len(), listener.snapshot().handlers.waiters);
        let expect_consumers = |wanted: [&str; 2]| {
            let consumers = || fixture.list("/api/consumers", "consumer_tag", "prefetch_count");
            expect_soon("consumers", &wanted.map(String::from).to_vec(), consumers);
        };
        expect_soon("handlers", &(37, 9), running_and_waiting);
        expect_consumers(["q-1.1 23", "q-2.1 23"]);

        listener.resize(50).await?;
        expect_soon("running handlers", &50, || gate.seen().len());
        expect_consumers(["q-1.2 30", "q-2.2 30"]);
        assert_matches!(listener.resize(0).await, Err(Error::Config(_)));
        assert_eq!(listeners.snapshot().pools[0].channels.max, 52);

        listener.pause().await?;
        fixture.channel.expect_consumers("q", 0);
        let received = listener.snapshot().received;
        assert!(received < 200);
        gate.set_open(true);
        expect_soon("acks while paused", &received, || {
            listener.snapshot().handled.ack
        });
        listener.resume().await?;
        expect_soon("acks", &200, || listener.snapshot().handled.ack);

        assert_eq!(listener.drain(TIMEOUT).await, 0);
        let snapshot = listener.snapshot();
        assert_eq!((snapshot.received, snapshot.redelivered), (200, 0));
        assert_eq!(snapshot.handlers.acquires.total(), 200);
        assert!(snapshot.blocked_seconds.no_handler > 0.0);
        expect_soon("messages", &Some(0), || {
            fixture.queue("q")["messages"].as_u64()
        });
        let empty_gets = fixture.queue("q")["message_stats"]["get_empty"].as_u64();
        assert_eq!(empty_gets.unwrap_or(0), 0);
        Ok(())
    });
}

#[test]
fn one_handler_keeps_the_order_and_batched_acks_settle_everything() {
    with_broker(async |fixture| {
        fixture.fill("q", 103);
        let listeners = fixture.start("").await?;
        let mut options = ListenerOptions::concurrency(1);
        options.ack.messages_per_ack = 10;
        let gate = Gate::default();
        gate.set_open(true);
        listeners.listen("q", options, gate.handler()).await?;
        expect_soon("handled messages", &numbers(103), || gate.seen());
        expect_soon("messages", &Some(0), || {
            fixture.queue("q")["messages"].as_u64()
        });
        Ok(())
    });
}

#[test]
fn a_drain_requeues_what_is_unfinished_at_its_timeout() {
    with_broker(async |fixture| {
        fixture.fill("q", 10);
        let listeners = fixture.start("").await?;
        let gate = Gate::default();
        let options = ListenerOptions::concurrency(2);
        let listener = listeners
            .listen("q", options.clone(), gate.handler())
            .await?;
        let progress = || (gate.seen().len(), listener.snapshot().handlers.waiters);
        expect_soon("running and waiting", &(2, 1), progress);
        assert_eq!(listener.drain(Duration::from_millis(10)).await, 3);
        assert_eq!(
            (gate.seen().len(), listener.snapshot().handled.abandoned),
            (2, 3)
        );
        fixture.channel.expect_ready("q", 10);
        assert_matches!(listener.resume().await, Err(Error::Closed(_)));

        gate.set_open(true);
        let again = listeners.listen("q", options, gate.handler()).await?;
        expect_soon("acks", &10, || again.snapshot().handled.ack);
        Ok(())
    });
}

#[test]
fn a_failed_start_reports_why() {
    with_broker(async |fixture| {
        fixture.fill("q", 1);
        let listeners = fixture.start("").await?;
        let gate = Gate::default();
        let fails = async |name: &str, options: ListenerOptions, expected: &str| {
            let started = listeners.listen(name, options, gate.handler()).await;
            let error = started.expect_err("it cannot start").to_string();
            assert!(error.contains(expected), "{error}");
        };
        fails("missing", ListenerOptions::default(), "no queue 'missing'").await;
        let stranger = ListenerOptions {
            url: Some(fixture.url("stranger").into()),
            ..ListenerOptions::default()
        };
        fails("q", stranger, "failed to connect as stranger@").await;
        listeners
            .listen("q", ListenerOptions::default(), gate.handler())
            .await?;
        fails("q", ListenerOptions::default(), "is running").await;
        Ok(())
    });
}

#[test]
fn a_cancelled_start_leaves_no_consumer() {
    with_broker(async |fixture| {
        fixture.fill("q", 0);
        let listeners = fixture.start("").await?;
        let start = listeners.listen("q", ListenerOptions::default(), Gate::default().handler());
        // The first poll spawns the listener. On a busy machine it can even see it started.
        if let Some(started) = start.now_or_never() {
            started?.drain(TIMEOUT).await;
        }
        expect_soon("the state", &ListenerState::Stopped, || {
            listeners.snapshot().listeners[0].state
        });
        fixture.channel.expect_consumers("q", 0);
        Ok(())
    });
}

#[test]
fn a_watched_file_resizes_and_pauses_and_a_bad_version_changes_nothing() {
    with_broker(async |fixture| {
        fixture.fill("q", 0);
        let directory = tempfile::tempdir()?;
        let (path, next) = (
            directory.path().join("a.yaml"),
            directory.path().join("next"),
        );
        let write = |listener: &str| {
            std::fs::write(&next, format!("app: test\nlisteners:\n  q: {listener}\n"))?;
            std::fs::rename(&next, &path)
        };
        write("{}")?;
        let listeners = fixture.start("listeners: {q: {}}").await?;
        let handler = Gate::default().handler();
        let listener = listeners
            .listen("q", listeners.options("q")?, handler)
            .await?;
        listeners.watch(&path)?;
        let settings = || (listener.snapshot().handlers.max, listener.state());

        write("{handlers: {max: 5}, lanes: 2}")?;
        expect_soon("an error", &true, || {
            listeners.snapshot().config_error.is_some()
        });
        assert_eq!(settings(), (10, ListenerState::Consuming));
        write("{handlers: {max: 5}, paused: true}")?;
        expect_soon("the settings", &(5, ListenerState::Paused), settings);
        assert_eq!(listeners.snapshot().config_error, None);
        Ok(())
    });
}
