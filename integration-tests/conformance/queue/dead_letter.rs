//! Dead-lettering: why a message leaves its queue, where it goes and what it carries then.

use integration_tests::request::basic_nack;
use integration_tests::{
    Channel, ConsumerSpec, Delivery, ExchangeSpec, Properties, Publication, QueueSpec, Table,
    TestContext, Value, conformance,
};

use super::{BOTH, queue_of};

/// A source queue whose dead letters go to a queue of their own.
struct Fixture {
    channel: Channel,
    source: String,
    exchange: String,
    dead: String,
}

fn fixture(
    ctx: &TestContext,
    kind: &str,
    describe: impl FnOnce(QueueSpec) -> QueueSpec,
) -> Fixture {
    let exchange = ctx.exchange("dlx");
    let (channel, source) = queue_of(ctx, kind, |spec| {
        describe(spec.argument("x-dead-letter-exchange", &exchange))
    });
    channel.declare_exchange(&ExchangeSpec::durable(&exchange, "fanout"));
    let dead = ctx.queue("dead");
    channel.declare(&QueueSpec::durable(&dead));
    channel.bind(&dead, &exchange, "");
    Fixture {
        channel,
        source,
        exchange,
        dead,
    }
}

/// The newest entry of the death history.
fn death(delivery: &Delivery) -> Table {
    deaths(delivery).first().cloned().unwrap_or_default()
}

fn deaths(delivery: &Delivery) -> Vec<Table> {
    let history = delivery
        .properties
        .get("x-death")
        .map(Value::elements)
        .unwrap_or_default();
    history
        .iter()
        .filter_map(Value::as_table)
        .cloned()
        .collect()
}

fn text<'a>(table: &'a Table, key: &str) -> &'a str {
    table.get(key).and_then(Value::as_text).unwrap_or_default()
}

fn count(table: &Table) -> i64 {
    table
        .get("count")
        .and_then(Value::as_integer)
        .unwrap_or_default()
}

// rabbitmq: a classic queue marks a rejected dead letter as redelivered, unless it goes straight to
// a waiting consumer.
#[test]
fn a_dead_letter_is_redelivered_unless_a_consumer_waits_for_it() {
    conformance(|ctx| {
        let fixture = fixture(ctx, "classic", |spec| spec);
        let dead_letter_one = || {
            fixture.channel.put_all(&fixture.source, ["a"]);
            let delivery = fixture.channel.get_soon(&fixture.source);
            fixture.channel.discard(&delivery);
        };
        dead_letter_one();
        assert!(fixture.channel.get_soon(&fixture.dead).redelivered);
        let consumer = ctx.connect().channel(1);
        consumer.consume(&ConsumerSpec::of(&fixture.dead));
        dead_letter_one();
        let delivery = consumer.expect_delivery();
        assert!(!delivery.redelivered);
        consumer.requeue(&delivery);
        assert!(consumer.expect_delivery().redelivered);
    });
}

// rabbitmq: reason rejected
#[test]
fn a_rejected_message_is_dead_lettered() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            fixture.channel.put_all(&fixture.source, ["a"]);
            let delivery = fixture.channel.get_soon(&fixture.source);
            fixture.channel.discard(&delivery);
            let dead = fixture.channel.get_soon(&fixture.dead);
            assert_eq!(dead.text(), "a");
            assert_eq!(
                (dead.exchange.as_str(), &dead.routing_key),
                (&*fixture.exchange, &fixture.source)
            );
            let death = death(&dead);
            assert_eq!(text(&death, "reason"), "rejected", "{kind}");
            assert_eq!(text(&death, "queue"), fixture.source, "{kind}");
            assert_eq!(text(&death, "exchange"), "", "{kind}");
            assert_eq!(count(&death), 1, "{kind}");
            let keys = death.get("routing-keys").map(Value::elements);
            assert_eq!(keys, Some(&[Value::from(&fixture.source)][..]), "{kind}");
            assert!(
                matches!(death.get("time"), Some(Value::Timestamp(_))),
                "{kind}: {death:?}"
            );
        }
    });
}

// rabbitmq: the first and the last death have headers of their own.
#[test]
fn first_and_last_death_are_reported() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            fixture.channel.put_all(&fixture.source, ["a"]);
            let delivery = fixture.channel.get_soon(&fixture.source);
            fixture.channel.discard(&delivery);
            let dead = fixture.channel.get_soon(&fixture.dead);
            for which in ["first", "last"] {
                let header = |part: &str| {
                    let key = format!("x-{which}-death-{part}");
                    dead.properties
                        .get(&key)
                        .and_then(Value::as_text)
                        .map(str::to_owned)
                };
                assert_eq!(header("reason").as_deref(), Some("rejected"), "{kind}");
                assert_eq!(header("queue").as_ref(), Some(&fixture.source), "{kind}");
                assert_eq!(header("exchange").as_deref(), Some(""), "{kind}");
            }
        }
    });
}

// rabbitmq: reason expired; the expiration is kept in the history only.
#[test]
fn an_expired_message_is_dead_lettered_without_its_expiration() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            let properties = Properties::persistent().expires("50");
            fixture
                .channel
                .publish(&Publication::to_queue(&fixture.source, "a").with(properties));
            let dead = fixture.channel.get_soon(&fixture.dead);
            assert_eq!(dead.properties.expiration, None, "{kind}");
            let death = death(&dead);
            assert_eq!(text(&death, "reason"), "expired", "{kind}");
            assert_eq!(text(&death, "original-expiration"), "50", "{kind}");
        }
    });
}

// rabbitmq: reason expired by the queue's own time to live
#[test]
fn a_message_that_outlives_the_queues_time_to_live_is_dead_lettered() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec.argument("x-message-ttl", 50));
            fixture.channel.put_all(&fixture.source, ["a", "b"]);
            let texts = [0, 1].map(|_| fixture.channel.get_soon(&fixture.dead).text());
            assert_eq!(texts, ["a", "b"], "{kind}");
        }
    });
}

// rabbitmq: reason maxlen
#[test]
fn a_message_dropped_for_length_is_dead_lettered() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec.argument("x-max-length", 1));
            fixture.channel.put_all(&fixture.source, ["old", "new"]);
            let dead = fixture.channel.get_soon(&fixture.dead);
            assert_eq!(dead.text(), "old", "{kind}");
            assert_eq!(text(&death(&dead), "reason"), "maxlen", "{kind}");
            assert_eq!(fixture.channel.take_all(&fixture.source), ["new"], "{kind}");
        }
    });
}

// rabbitmq: reject-publish-dlx dead-letters the message that does not fit.
#[test]
fn reject_publish_dlx_dead_letters_a_refused_publish() {
    conformance(|ctx| {
        let fixture = fixture(ctx, "classic", |spec| {
            spec.argument("x-max-length", 1)
                .argument("x-overflow", "reject-publish-dlx")
        });
        let publish = |text| Publication::to_queue(&fixture.source, text);
        assert!(fixture.channel.publish_confirmed(&publish("in")));
        assert!(!fixture.channel.publish_confirmed(&publish("out")));
        let dead = fixture.channel.get_soon(&fixture.dead);
        assert_eq!(
            (dead.text().as_str(), text(&death(&dead), "reason")),
            ("out", "maxlen")
        );
    });
}

// rabbitmq: `reject-publish` of a quorum queue stops only senders that wait for an answer.
#[test]
fn at_most_once_dead_letters_enter_a_full_quorum_queue() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec.argument("x-message-ttl", 1));
            let (channel, full) = (&fixture.channel, ctx.queue(&format!("full-{kind}")));
            let spec = QueueSpec::quorum(&full).argument("x-max-length", 5);
            channel.declare(&spec.argument("x-overflow", "reject-publish"));
            channel.bind(&full, &fixture.exchange, "");
            channel.put_all(&fixture.source, (0..20).map(|number| number.to_string()));
            channel.expect_ready(&full, 20);
            channel.expect_ready(&fixture.dead, 20);
        }
    });
}

// rabbitmq: reason delivery_limit
#[test]
fn a_message_that_failed_too_often_is_dead_lettered() {
    conformance(|ctx| {
        let fixture = fixture(ctx, "quorum", |spec| spec.argument("x-delivery-limit", 1));
        fixture.channel.put_all(&fixture.source, ["a"]);
        for _ in 0..2 {
            let delivery = fixture.channel.get_soon(&fixture.source);
            fixture
                .channel
                .send(&integration_tests::request::basic_reject(
                    delivery.tag,
                    true,
                ));
        }
        let dead = fixture.channel.get_soon(&fixture.dead);
        assert_eq!(text(&death(&dead), "reason"), "delivery_limit");
    });
}

// rabbitmq: x-dead-letter-routing-key
#[test]
fn a_dead_letter_key_replaces_the_routing_key() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| {
                spec.argument("x-dead-letter-routing-key", "other")
            });
            fixture.channel.put_all(&fixture.source, ["a"]);
            let delivery = fixture.channel.get_soon(&fixture.source);
            fixture.channel.discard(&delivery);
            assert_eq!(
                fixture.channel.get_soon(&fixture.dead).routing_key,
                "other",
                "{kind}"
            );
        }
    });
}

// rabbitmq: a dead-letter exchange that is not there
#[test]
fn a_dead_letter_is_dropped_if_its_exchange_is_missing() {
    conformance(|ctx| {
        for kind in BOTH {
            let missing = ctx.name("missing");
            let (channel, queue) = queue_of(ctx, kind, |spec| {
                spec.argument("x-dead-letter-exchange", &missing)
            });
            channel.put_all(&queue, ["a"]);
            let delivery = channel.get_soon(&queue);
            channel.discard(&delivery);
            channel.sync();
            channel.expect_ready(&queue, 0);
        }
    });
}

// rabbitmq: rejecting without a dead-letter exchange
#[test]
fn without_a_dead_letter_exchange_a_rejected_message_is_dropped() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["a"]);
            let delivery = channel.get_soon(&queue);
            channel.discard(&delivery);
            channel.sync();
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

/// Two queues that dead-letter to each other through the default exchange; only the first expires.
fn dead_letter_cycle(ctx: &TestContext, kind: &str) -> (Channel, String, String) {
    let (one, two) = (ctx.queue("one"), ctx.queue("two"));
    let channel = ctx.channel();
    let dead_letters_to = |from: &str, to: &str| {
        QueueSpec::durable(from)
            .argument("x-queue-type", kind)
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", to)
    };
    channel.declare(&dead_letters_to(&one, &two).argument("x-message-ttl", 50));
    channel.declare(&dead_letters_to(&two, &one));
    (channel, one, two)
}

// rabbitmq: a repeated death increments its x-death entry and moves it to the front.
#[test]
fn a_repeated_death_increments_its_count() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, one, two) = dead_letter_cycle(ctx, kind);
            channel.put_all(&one, ["a"]);
            let first = channel.get_soon(&two);
            channel.discard(&first);
            let again = channel.get_soon(&two);
            let deaths = deaths(&again);
            let history: Vec<_> = deaths
                .iter()
                .map(|death| (text(death, "queue"), text(death, "reason"), count(death)))
                .collect();
            let wanted = [(one.as_str(), "expired", 2), (two.as_str(), "rejected", 1)];
            assert_eq!(history, wanted, "{kind}");
        }
    });
}

// rabbitmq: a dead-letter cycle without a rejection by a client drops the message.
#[test]
fn a_message_in_an_expiry_only_cycle_is_dropped() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| {
                spec.argument("x-message-ttl", 50)
                    .argument("x-dead-letter-exchange", "")
            });
            channel.put_all(&queue, ["a"]);
            channel.expect_ready(&queue, 0);
            channel.connection().expect_quiet();
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

// rabbitmq: dead letters are routed by CC and BCC, but only the CC header is delivered.
#[test]
fn dead_letters_are_routed_by_cc_and_bcc() {
    conformance(|ctx| {
        let exchange = ctx.exchange("dlx");
        let (channel, source) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-dead-letter-exchange", &exchange)
        });
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let (cc, bcc) = (ctx.queue("cc"), ctx.queue("bcc"));
        for queue in [&cc, &bcc] {
            channel.declare(&QueueSpec::durable(queue));
            channel.bind(queue, &exchange, queue);
        }
        let keys = |key: &String| Value::Array(vec![Value::from(key)]);
        let properties = Properties::default()
            .header("CC", keys(&cc))
            .header("BCC", keys(&bcc));
        let publication = Publication::to_queue(&source, "a").with(properties);
        assert!(channel.publish_confirmed(&publication));
        // Remove the copies that the original publish routed to these queues.
        channel.purge(&cc);
        channel.purge(&bcc);
        let delivery = channel.get_soon(&source);
        channel.discard(&delivery);
        for queue in [&cc, &bcc] {
            let dead = channel.get_soon(queue);
            assert_eq!(dead.properties.get("CC"), Some(&keys(&cc)));
            assert_eq!(dead.properties.get("BCC"), None);
        }
    });
}

// rabbitmq: a publisher's own x-death header is delivered unchanged until dead-lettering replaces
// it.
#[test]
fn death_headers_of_a_publisher_are_replaced_by_a_real_death() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            let properties = Properties::persistent().header("x-death", "invented");
            fixture
                .channel
                .publish(&Publication::to_queue(&fixture.source, "a").with(properties));
            let delivery = fixture.channel.get_soon(&fixture.source);
            assert_eq!(
                delivery.properties.get("x-death"),
                Some(&Value::from("invented"))
            );
            fixture.channel.discard(&delivery);
            let dead = fixture.channel.get_soon(&fixture.dead);
            assert_eq!(count(&death(&dead)), 1, "{kind}");
        }
    });
}

// rabbitmq: deleting or purging a queue dead-letters nothing.
#[test]
fn purged_messages_are_not_dead_lettered() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            fixture.channel.put_all(&fixture.source, ["a"]);
            fixture.channel.purge(&fixture.source);
            fixture.channel.delete(&fixture.source);
            fixture.channel.connection().expect_quiet();
            assert_eq!(fixture.channel.get(&fixture.dead), None, "{kind}");
        }
    });
}

// rabbitmq: a dead-letter routing key permanently replaces the CC and BCC keys.
#[test]
fn cc_keys_no_longer_route_after_a_dead_letter_key() {
    conformance(|ctx| {
        for kind in BOTH {
            let exchange = ctx.exchange("direct");
            let (channel, second) = queue_of(ctx, kind, |spec| {
                spec.argument("x-dead-letter-exchange", &exchange)
            });
            channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
            let (_, first) = queue_of(ctx, kind, |spec| {
                spec.argument("x-dead-letter-exchange", "")
                    .argument("x-dead-letter-routing-key", &second)
            });
            let [by_key, by_copy] = ["key", "copy"].map(|name| ctx.queue(name));
            for (queue, key) in [(&by_key, second.as_str()), (&by_copy, "copy")] {
                channel.declare(&QueueSpec::durable(queue));
                channel.bind(queue, &exchange, key);
            }
            let copies =
                Properties::default().header("CC", Value::Array(vec![Value::from("copy")]));
            channel.publish(&Publication::to_queue(&first, "a").with(copies));
            for queue in [&first, &second] {
                channel.discard(&channel.get_soon(queue));
            }
            let dead = channel.get_soon(&by_key);
            let death = death(&dead);
            let keys = death.get("routing-keys").map(Value::elements);
            assert_eq!(keys, Some(&[Value::from(second.as_str())][..]), "{kind}");
            assert_eq!(channel.get(&by_copy), None, "{kind}");
        }
    });
}

// rabbitmq: length limits do not count what the broker wrote into the headers.
#[test]
fn death_headers_do_not_count_towards_a_byte_limit() {
    conformance(|ctx| {
        let fixture = fixture(ctx, "quorum", |spec| spec);
        let small = ctx.queue("small");
        let limited = QueueSpec::quorum(&small).argument("x-max-length-bytes", 1_000);
        fixture.channel.declare(&limited);
        fixture.channel.bind(&small, &fixture.exchange, "");
        let texts: Vec<String> = (0..10).map(|nth| format!("{nth:050}")).collect();
        fixture.channel.put_all(&fixture.source, &texts);
        for _ in &texts {
            fixture
                .channel
                .discard(&fixture.channel.get_soon(&fixture.source));
        }
        fixture.channel.expect_ready(&small, 10);
        assert_eq!(fixture.channel.take_all(&small), texts);
    });
}

// rabbitmq: the header table that only a death has added does not count either.
#[test]
fn a_dead_letter_fits_a_byte_limit_that_it_would_have_filled_exactly() {
    conformance(|ctx| {
        let fixture = fixture(ctx, "quorum", |spec| spec);
        let small = ctx.queue("small");
        // The flags and the delivery mode take three bytes.
        let limited = QueueSpec::quorum(&small).argument("x-max-length-bytes", 3 + 4);
        let channel = &fixture.channel;
        channel.declare(&limited);
        channel.bind(&small, &fixture.exchange, "");
        let message = Publication::to_queue(&fixture.source, "fits");
        channel.publish(&message.with(Properties::persistent()));
        channel.discard(&channel.get_soon(&fixture.source));
        assert_eq!(channel.get_soon(&small).text(), "fits");
    });
}

// rabbitmq: a content header is always one frame, even above frame_max.
#[test]
fn headers_that_grew_by_a_death_reach_a_client_with_small_frames() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            let login = integration_tests::Login {
                frame_max: Some(8192),
                ..integration_tests::Login::default()
            };
            let client = ctx.connect_as(&login).channel(1);
            let pad = "p".repeat(8100);
            let properties = Properties::default().header("pad", pad.as_str());
            client.publish(&Publication::to_queue(&fixture.source, "body").with(properties));
            let first = client.get_soon(&fixture.source);
            client.discard(&first);
            let dead = client.get_soon(&fixture.dead);
            assert_eq!(dead.text(), "body");
            assert_eq!(dead.properties.get("pad"), Some(&Value::from(pad.as_str())));
            assert_eq!(death(&dead).get("reason"), Some(&Value::from("rejected")));
        }
    });
}

// rabbitmq: the common delay queue pattern, in which each publisher redeclares the queue
#[test]
fn a_repeatedly_declared_delay_queue_forwards_every_message() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (work, delay) = (ctx.queue("work"), ctx.queue("delay"));
        channel.declare(&QueueSpec::durable(&work));
        for text in ["first", "second", "third"] {
            let spec = QueueSpec::durable(&delay)
                .argument("x-message-ttl", 50)
                .argument("x-expires", 60_000)
                .argument("x-dead-letter-exchange", "")
                .argument("x-dead-letter-routing-key", work.as_str());
            channel.declare(&spec);
            channel.put(&delay, text);
            let passed = channel.get_soon(&work);
            assert_eq!(passed.text(), text);
            assert_eq!(death(&passed).get("count"), Some(&Value::I64(1)));
        }
    });
}

// rabbitmq: at-least-once keeps an unroutable dead letter in its source queue and counts it there.
#[test]
fn at_least_once_keeps_an_unroutable_dead_letter() {
    conformance(|ctx| {
        let Some(http) = ctx.http("at_least_once_keeps_an_unroutable_dead_letter") else {
            return;
        };
        let exchange = ctx.exchange("dlx");
        let (channel, source) = queue_of(ctx, "quorum", |spec| {
            spec.argument("x-dead-letter-exchange", exchange.as_str())
                .argument("x-dead-letter-strategy", "at-least-once")
                .argument("x-overflow", "reject-publish")
        });
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "fanout"));
        channel.put_all(&source, ["body"]);
        let got = channel.get_soon(&source);
        channel.discard(&got);
        let path = format!("/api/queues/%2F/{source}");
        integration_tests::expect_soon("messages, and those ready", &(1.into(), 0.into()), || {
            let shown = http.get(&path);
            (shown["messages"].clone(), shown["messages_ready"].clone())
        });
        assert_eq!(channel.get(&source), None);
    });
}

// An unroutable dead letter is retried once it has a route, independently of other dead letters.
#[test]
fn held_dead_letters_are_forwarded_as_soon_as_they_have_a_route() {
    conformance(|ctx| {
        let exchange = ctx.exchange("dlx");
        let (channel, source) = queue_of(ctx, "quorum", |spec| {
            spec.argument("x-dead-letter-exchange", exchange.as_str())
                .argument("x-dead-letter-strategy", "at-least-once")
                .argument("x-overflow", "reject-publish")
        });
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let all = ctx.exchange("all");
        channel.declare_exchange(&ExchangeSpec::durable(&all, "fanout"));
        channel.bind(&source, &all, "");
        let (known, late) = (ctx.queue("known"), ctx.queue("late"));
        for queue in [&known, &late] {
            channel.declare(&QueueSpec::durable(queue));
        }
        channel.bind(&known, &exchange, "known");
        for key in ["unknown", "known"] {
            channel.publish(&Publication::new(&all, key, key));
            channel.discard(&channel.get_soon(&source));
        }
        assert_eq!(channel.get_soon(&known).text(), "known");
        channel.bind(&late, &exchange, "unknown");
        assert_eq!(channel.get_soon(&late).text(), "unknown");
    });
}

// rabbitmq: a dead letter inherits only the failure count. A reject is a failure, a nack is not.
#[test]
fn a_dead_letter_is_redelivered_if_its_message_failed_before() {
    conformance(|ctx| {
        for kind in BOTH {
            let fixture = fixture(ctx, kind, |spec| spec);
            let channel = &fixture.channel;
            let redelivered = |end: &dyn Fn(&Delivery)| {
                channel.put_all(&fixture.source, ["a"]);
                channel.requeue(&channel.get_soon(&fixture.source));
                end(&channel.get_soon(&fixture.source));
                channel.get_soon(&fixture.dead).redelivered
            };
            assert!(redelivered(&|last| channel.discard(last)), "{kind}");
            let nack = |last: &Delivery| channel.send(&basic_nack(last.tag, false, false));
            assert!(!redelivered(&nack), "{kind}");
        }
    });
}

// rabbitmq: many applications delay messages by expiring them into another queue, which must keep
// their order.
#[test]
fn messages_that_expire_during_publishing_stay_in_order() {
    const COUNT: usize = 2_000;
    conformance(|ctx| {
        let letters = ctx.queue("letters");
        for kind in BOTH {
            let delay = ctx.queue("delay");
            let channel = ctx.channel();
            channel.declare(&QueueSpec::durable(&letters));
            let spec = QueueSpec::durable(&delay)
                .argument("x-queue-type", kind)
                .argument("x-message-ttl", 30)
                .argument("x-dead-letter-exchange", "")
                .argument("x-dead-letter-routing-key", letters.as_str());
            channel.declare(&spec);
            let numbers: Vec<String> = (0..COUNT).map(|number| format!("{number:04}")).collect();
            for number in &numbers {
                channel.publish(&Publication::to_queue(&delay, number));
            }
            channel.expect_ready(&letters, COUNT as u64);
            let reader = ctx.channel();
            reader.consume(&ConsumerSpec::of(&letters).no_ack());
            assert_eq!(reader.expect_texts(COUNT), numbers, "{kind}");
            channel.delete(&letters);
        }
    });
}
