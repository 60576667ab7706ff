//! Publisher pools and replies.

use std::assert_matches;

use integration_tests::{Properties, QueueSpec, expect_soon};
use sluicemq_listener::{
    Context, Error, HandlerResult, ListenerOptions, Message, Outcome, Publication,
};

use super::fixture::{Gate, numbers, with_broker};

async fn echo(message: Message, context: Context) -> HandlerResult {
    context.reply(message.body).await?;
    Ok(Outcome::Ack)
}

async fn forward(message: Message, context: Context) -> HandlerResult {
    context
        .publisher()
        .publish(Publication::to_queue("out", message.body))
        .await?;
    Ok(Outcome::Ack)
}

#[test]
fn the_example_gets_its_direct_replies() {
    with_broker(async |fixture| {
        let lines = super::request_reply::run(&fixture.url("guest")).await?;
        assert_eq!(
            lines,
            [
                "one -> ONE",
                "two -> TWO",
                "three -> THREE",
                "handled 3 requests"
            ]
        );
        Ok(())
    });
}

#[test]
fn replies_to_a_queue_carry_the_correlation_id_and_reuse_one_channel() {
    with_broker(async |fixture| {
        fixture.fill("q", 0);
        fixture.fill("replies", 0);
        let listeners = fixture.start("").await?;
        listeners
            .listen("q", ListenerOptions::concurrency(1), echo)
            .await?;
        for id in numbers(3) {
            let properties = Properties {
                reply_to: Some("replies".into()),
                correlation_id: Some(id.clone()),
                ..Properties::persistent()
            };
            let request = integration_tests::Publication::to_queue("q", "ping");
            assert!(fixture.channel.publish_confirmed(&request.with(properties)));
            let reply = fixture.channel.get_soon("replies");
            assert_eq!(reply.text(), "ping");
            assert_eq!(reply.properties.correlation_id, Some(id));
        }
        let pool = listeners.snapshot().pools.remove(0);
        assert_eq!((pool.reply_cache.hit, pool.reply_cache.miss), (2, 1));
        assert_eq!(pool.channels.created.total(), 1);
        Ok(())
    });
}

#[test]
fn publish_errors_say_what_happened_and_leave_the_pool_usable() {
    with_broker(async |fixture| {
        fixture.fill("out", 0);
        let full = QueueSpec::durable("full").argument("x-max-length", 0);
        fixture
            .channel
            .declare(&full.argument("x-overflow", "reject-publish"));
        let yaml = "pools: {default: {channels: {max: 1}},\n  \
                    tight: {channels: {max: 1}, acquire_timeout: 20ms}}";
        let listeners = fixture.start(yaml).await?;
        let publisher = listeners.publisher("default").await?;
        let to_queue =
            async |queue: &str| publisher.publish(Publication::to_queue(queue, "")).await;
        assert_matches!(to_queue("missing").await, Err(Error::Unroutable { .. }));
        assert_matches!(to_queue("full").await, Err(Error::Nacked { .. }));
        assert_matches!(
            to_queue(&"q".repeat(256)).await,
            Err(Error::NameTooLong { .. })
        );
        let error = publisher
            .publish(Publication::to_exchange("missing", "", ""))
            .await;
        assert!(error.is_err_and(|error| error.to_string().contains("no exchange 'missing'")));
        let publications = numbers(300)
            .into_iter()
            .map(|body| Publication::to_queue("out", body));
        publisher.publish_all(publications).await?;
        fixture.channel.expect_ready("out", 300);

        let tight = listeners.publisher("tight").await?;
        let _held = tight.acquire().await?;
        let error = tight
            .acquire()
            .await
            .expect_err("the only channel is taken")
            .to_string();
        assert!(
            error.contains("'tight'") && error.contains("1 of 1 in use"),
            "{error}"
        );
        assert_eq!(tight.snapshot().channels.acquires.timed_out, 1);
        Ok(())
    });
}

#[test]
fn users_never_share_a_connection_and_connections_are_named() {
    with_broker(async |fixture| {
        fixture.fill("out", 0);
        let listeners = fixture.start("").await?;
        for user in ["ann", "bob"] {
            fixture.http().add_user(user, user, ".*", ".*", ".*");
            fixture.fill(user, 20);
            let options = ListenerOptions {
                url: Some(fixture.url(user).into()),
                ..ListenerOptions::default()
            };
            // The broker refuses a `user_id` that is not the user of the connection.
            let handler = move |_: Message, context: Context| async move {
                let properties = lapin::BasicProperties::default().with_user_id(user.into());
                let publication = Publication::to_queue("out", "").properties(properties);
                context.publisher().publish(publication).await?;
                Ok(Outcome::Ack)
            };
            listeners.listen(user, options, handler).await?;
        }
        fixture.channel.expect_ready("out", 40);
        assert!(
            listeners
                .snapshot()
                .listeners
                .iter()
                .all(|listener| listener.errors == 0)
        );
        let wanted = [
            "test/one/listener/ann ann",
            "test/one/listener/bob bob",
            "test/one/pool/default ann",
            "test/one/pool/default bob",
            "test/one/pool/default guest",
        ];
        let connections = || {
            let mut all = fixture.list("/api/connections", "user_provided_name", "user");
            all.retain(|connection| connection.starts_with("test/one/"));
            all
        };
        expect_soon(
            "connections",
            &wanted.map(String::from).to_vec(),
            connections,
        );
        listeners.shutdown().await;
        expect_soon("connections after the shutdown", &Vec::new(), connections);
        Ok(())
    });
}

#[test]
fn an_important_listener_never_waits_behind_a_bulk_one() {
    with_broker(async |fixture| {
        fixture.fill("out", 0);
        fixture.fill("bulk", 50);
        fixture.fill("important", 0);
        let yaml = "pools: {default: {channels: {min: 5, max: 5}, acquire_timeout: 1h}}\n\
                    listeners: {important: {priority: high, handlers: {max: 1}}}";
        let listeners = fixture.start(yaml).await?;
        let important = listeners
            .listen("important", listeners.options("important")?, forward)
            .await?;
        let hoard = |_: Message, context: Context| async move {
            let _channel = context.publisher().acquire().await?;
            std::future::pending::<HandlerResult>().await
        };
        listeners
            .listen("bulk", ListenerOptions::default(), hoard)
            .await?;
        let channels = || listeners.snapshot().pools.remove(0).channels;
        expect_soon("holders and waiters", &(4, 6), || {
            (channels().in_use, channels().waiters)
        });

        fixture.channel.put_all("important", numbers(20));
        expect_soon("acks", &20, || important.snapshot().handled.ack);
        assert_eq!(
            (channels().acquires.direct, channels().acquires.waited),
            (24, 0)
        );
        assert_eq!(important.snapshot().blocked_seconds.no_channel, 0.0);
        Ok(())
    });
}

#[test]
fn consumers_keep_acking_while_the_broker_holds_a_publisher() {
    with_broker(async |fixture| {
        fixture
            .channel
            .declare(&QueueSpec::quorum("out").argument("x-capacity-messages", 5));
        fixture.fill("source", 20);
        fixture.fill("other", 0);
        let listeners = fixture.start("").await?;
        let source = listeners
            .listen("source", ListenerOptions::concurrency(2), forward)
            .await?;
        expect_soon("a held publisher", &true, || {
            let snapshot = source.snapshot();
            snapshot.blocked_seconds.broker_held > 0.5 && fixture.channel.ready("out") >= 5
        });

        let gate = Gate::default();
        gate.set_open(true);
        let other = listeners
            .listen("other", ListenerOptions::default(), gate.handler())
            .await?;
        fixture.channel.put_all("other", numbers(50));
        expect_soon("acks of the other listener", &50, || {
            other.snapshot().handled.ack
        });
        assert!(source.snapshot().handled.ack < 20);

        listeners
            .listen("out", ListenerOptions::default(), gate.handler())
            .await?;
        expect_soon("acks after the release", &20, || {
            source.snapshot().handled.ack
        });
        assert_eq!(source.snapshot().errors, 0);
        Ok(())
    });
}
