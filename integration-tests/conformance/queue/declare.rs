//! queue.declare: names, properties, owners.

use integration_tests::request::{
    basic_get, queue_bind, queue_declare, queue_declare_nowait, queue_delete, queue_purge,
};
use integration_tests::{
    Close, ConsumerSpec, Declared, Publication, QueueSpec, Table, TestContext, conformance,
};

/// Sends a declare that must fail, and returns the close.
fn refused(ctx: &TestContext, spec: &QueueSpec) -> Close {
    ctx.channel().refused(&queue_declare(spec))
}

/// The close of a channel because of queue.declare.
fn close(code: u16, text: impl Into<String>) -> Close {
    Close::channel(code, text, "queue.declare")
}

// amqp 1.7.2.2: declare-ok reports name, ready messages and consumers.
#[test]
fn declare_ok_reports_name_messages_and_consumers() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("told");
        let fresh = Declared {
            name: name.clone(),
            ready: 0,
            consumers: 0,
        };
        assert_eq!(channel.declare(&QueueSpec::durable(&name)), fresh);
        channel.put_all(&name, ["a", "b"]);
        channel.prefetch(1);
        channel.consume(&ConsumerSpec::of(&name));
        channel.expect_delivery();
        let used = Declared {
            name: name.clone(),
            ready: 1,
            consumers: 1,
        };
        assert_eq!(channel.declare(&QueueSpec::durable(&name)), used);
    });
}

// amqp 1.7.2.1: the broker generates a name.
#[test]
fn an_empty_name_gets_one_from_the_broker() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let one = channel.declare(&QueueSpec::transient("").exclusive()).name;
        let two = channel.declare(&QueueSpec::transient("").exclusive()).name;
        for name in [&one, &two] {
            let suffix = name.strip_prefix("amq.gen-");
            assert_eq!(suffix.map(str::len), Some(22), "{name}");
        }
        assert_ne!(one, two);
    });
}

// amqp 1.7.2.1: in later methods, an empty name means the channel's last declared queue.
#[test]
fn the_empty_name_means_the_last_queue_of_the_channel() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("last");
        channel.declare(&QueueSpec::durable(&name));
        channel.put_all(&name, ["a"]);
        assert_eq!(
            channel.take("").map(|delivery| delivery.text()),
            Some("a".to_owned())
        );
        assert_eq!(channel.purge(""), 0);
        assert_eq!(channel.delete(""), 0);
    });
}

// amqp 1.7.2.1: names that begin with amq. are reserved.
#[test]
fn a_reserved_name_closes_the_channel_with_403() {
    conformance(|ctx| {
        let close = refused(ctx, &QueueSpec::durable("amq.mine"));
        let text = "ACCESS_REFUSED - queue name 'amq.mine' contains reserved prefix 'amq.*'";
        assert_eq!(close, self::close(403, text));
    });
}

// amqp 1.7.2.1: a passive declare creates nothing.
#[test]
fn a_passive_declare_of_a_missing_queue_closes_the_channel_with_404() {
    conformance(|ctx| {
        let name = ctx.name("missing");
        let close = refused(ctx, &QueueSpec::passive(&name));
        assert_eq!(
            close,
            self::close(404, format!("NOT_FOUND - no queue '{name}' in vhost '/'"))
        );
    });
}

// rabbitmq: in a passive declare, an empty name does not mean the last declared queue.
#[test]
fn a_passive_declare_without_a_name_closes_the_channel_with_404() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.declare(&QueueSpec::transient("").exclusive());
        let close = channel.refused(&queue_declare(&QueueSpec::passive("")));
        assert_eq!(
            close,
            self::close(404, "NOT_FOUND - no queue '' in vhost '/'")
        );
    });
}

// rabbitmq: passive compares nothing but the owner.
#[test]
fn a_passive_declare_does_not_compare() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("asked");
        channel.declare(&QueueSpec::durable(&name).argument("x-max-length", 5));
        channel.declare(&QueueSpec::passive(&name));
    });
}

// amqp 1.7.2.1: no-wait has no answer.
#[test]
fn a_no_wait_declare_gets_no_reply() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("silent");
        channel.send(&queue_declare_nowait(&QueueSpec::durable(&name)));
        channel.connection().expect_quiet();
        channel.declare(&QueueSpec::passive(&name));
    });
}

// amqp 1.7.2.1: errors are reported despite no-wait.
#[test]
fn a_refused_no_wait_declare_closes_the_channel() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.send(&queue_declare_nowait(&QueueSpec::passive(
            &ctx.name("missing"),
        )));
        assert_eq!(channel.expect_close().code, 404);
    });
}

// rabbitmq: CR and LF are stripped from names.
#[test]
fn newlines_are_stripped_from_names() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("line");
        let broken = format!("\r\n{name}\n");
        assert_eq!(channel.declare(&QueueSpec::durable(&broken)).name, name);
    });
}

// amqp 1.7.2.1: names are UTF-8.
#[test]
fn a_name_may_be_any_utf_8() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("Warteschlange für ✉");
        channel.declare(&QueueSpec::durable(&name));
        channel.put_all(&name, ["a"]);
        assert_eq!(channel.get_soon(&name).routing_key, name);
    });
}

#[test]
fn a_name_may_contain_nul() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.name("a\0b");
        assert_eq!(channel.declare(&QueueSpec::durable(&name)).name, name);
        channel.call(&queue_delete(&name));
        let close = channel.refused(&basic_get(&name, false));
        let text = format!("NOT_FOUND - no queue '{name}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "basic.get"));
    });
}

/// The reply text for access to another connection's exclusive queue.
fn locked(name: &str) -> String {
    format!(
        "RESOURCE_LOCKED - cannot obtain exclusive access to locked queue '{name}' in vhost '/'. \
         It could be originally declared on another connection or the exclusive property value \
         does not match that of the original declaration."
    )
}

// amqp 1.7.2.1: an exclusive queue belongs to its connection.
#[test]
fn another_connection_can_do_nothing_with_an_exclusive_queue() {
    conformance(|ctx| {
        let owner = ctx.channel();
        let name = ctx.queue("mine");
        owner.declare(&QueueSpec::transient(&name).exclusive());
        let consume = integration_tests::request::basic_consume(&ConsumerSpec::of(&name));
        let methods = [
            queue_declare(&QueueSpec::transient(&name).exclusive()),
            queue_declare(&QueueSpec::passive(&name)),
            queue_bind(&name, "amq.fanout", "", &Table::default()),
            queue_purge(&name),
            queue_delete(&name),
            basic_get(&name, false),
            consume,
        ];
        let other = ctx.connect();
        for method in methods {
            let close = other.channel(1).refused(&method);
            assert_eq!(close, Close::channel(405, locked(&name), method.name));
        }
    });
}

// rabbitmq: exclusivity does not restrict publishers.
#[test]
fn another_connection_may_publish_to_an_exclusive_queue() {
    conformance(|ctx| {
        let owner = ctx.channel();
        let name = ctx.queue("mine");
        owner.declare(&QueueSpec::transient(&name).exclusive());
        assert!(
            ctx.channel()
                .publish_confirmed(&Publication::to_queue(&name, "a"))
        );
        assert_eq!(owner.take_all(&name), ["a"]);
    });
}

// amqp 1.7.2.1: any channel of the owner's connection may use it.
#[test]
fn another_channel_of_the_owner_may_use_an_exclusive_queue() {
    conformance(|ctx| {
        let owner = ctx.channel();
        let name = ctx.queue("mine");
        owner.declare(&QueueSpec::transient(&name).exclusive());
        owner
            .connection()
            .channel(2)
            .declare(&QueueSpec::transient(&name).exclusive());
    });
}

// rabbitmq: a redeclare must have the same exclusive flag.
#[test]
fn an_exclusive_declare_of_a_shared_queue_closes_the_channel_with_405() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("shared");
        channel.declare(&QueueSpec::transient(&name));
        let close = channel.refused(&queue_declare(&QueueSpec::transient(&name).exclusive()));
        assert_eq!(close, self::close(405, locked(&name)));
    });
}

// rabbitmq: exclusive queues are never durable, whatever was asked.
#[test]
fn durable_is_ignored_for_an_exclusive_queue() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("mine");
        channel.declare(&QueueSpec::durable(&name).exclusive());
        channel.declare(&QueueSpec::transient(&name).exclusive());
    });
}

// amqp 1.7.2.1: an auto-delete queue is deleted with its last consumer.
#[test]
fn an_auto_delete_queue_is_deleted_with_its_last_consumer() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("auto");
        channel.declare(&QueueSpec::transient(&name).auto_delete());
        let one = channel.consume(&ConsumerSpec::of(&name));
        let two = channel.consume(&ConsumerSpec::of(&name));
        channel.cancel(&one);
        channel.expect_consumers(&name, 1);
        channel.cancel(&two);
        let close = channel.refused(&queue_declare(&QueueSpec::passive(&name)));
        assert_eq!(close.code, 404);
    });
}

// rabbitmq: closing the consumer's channel has the same effect as a cancel.
#[test]
fn an_auto_delete_queue_is_deleted_with_the_channel_of_its_last_consumer() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let (one, two) = (connection.channel(1), connection.channel(2));
        let name = ctx.queue("auto");
        one.declare(&QueueSpec::transient(&name).auto_delete());
        one.consume(&ConsumerSpec::of(&name));
        one.close();
        let close = two.refused(&queue_declare(&QueueSpec::passive(&name)));
        assert_eq!(close.code, 404);
    });
}

// amqp 1.7.2.1: a queue that never had a consumer stays; basic.get does not count.
#[test]
fn an_auto_delete_queue_without_consumers_stays() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.queue("auto");
        channel.declare(&QueueSpec::transient(&name).auto_delete());
        channel.put_all(&name, ["a"]);
        assert_eq!(channel.take_all(&name), ["a"]);
        channel.declare(&QueueSpec::passive(&name));
    });
}

// rabbitmq: another connection sees the queue at once.
#[test]
fn a_declared_queue_is_seen_by_other_connections_at_once() {
    conformance(|ctx| {
        let (one, two) = (ctx.channel(), ctx.channel());
        for stem in ["a", "b", "c"] {
            let name = ctx.queue(stem);
            one.declare(&QueueSpec::durable(&name));
            two.declare(&QueueSpec::passive(&name));
        }
    });
}
