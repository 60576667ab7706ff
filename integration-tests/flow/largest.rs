//! Messages that are larger than the buffers of a connection, up to the largest size.

use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon,
};
use serde_json::json;

use crate::hostile_memory::{MIB, TIMEOUT};

fn start() -> BrokerProcess {
    BrokerProcess::start_with(&["limits.max_message_size=512MiB"])
}

fn publish(channel: &Channel, queue: &str, bytes: usize) {
    channel.confirm_select();
    channel.publish(&Publication::to_queue(queue, vec![b'x'; bytes]));
    let confirm = channel.connection().wait_within(1, &["basic.ack"], TIMEOUT);
    assert!(confirm.is_ok(), "expected a confirm");
}

/// Consumes one message, and returns its size.
fn consumed_bytes(broker: &BrokerProcess, queue: &str) -> usize {
    let consumer = broker.channel();
    consumer.prefetch(1);
    consumer.consume(&ConsumerSpec::of(queue));
    let delivery = consumer.delivery_within(TIMEOUT).expect("a delivery");
    assert!(!delivery.redelivered);
    consumer.ack(&delivery);
    consumer.close();
    delivery.body.len()
}

#[test]
fn a_message_of_128_mib_is_delivered() {
    let broker = start();
    let channel = broker.channel();
    channel.declare(&QueueSpec::transient("q").exclusive());
    publish(&channel, "q", 128 * MIB);
    channel.consume(&ConsumerSpec::of("q"));
    let delivery = channel.delivery_within(TIMEOUT).expect("a delivery");
    assert_eq!(delivery.body.len(), 128 * MIB);
    channel.ack(&delivery);
    channel.sync();
}

#[test]
fn a_requester_that_leaves_its_direct_replies_unread_is_closed() {
    const REPLY_TO: &str = "amq.rabbitmq.reply-to";
    let broker = BrokerProcess::start_with(&["log.level=info"]);
    let is_closed = broker.watch_log("direct replies are waiting");
    let (requester, responder) = (broker.channel(), broker.channel());
    responder.declare(&QueueSpec::durable("requests"));
    requester.consume(&ConsumerSpec::of(REPLY_TO).no_ack());
    let wants_reply = Properties {
        reply_to: Some(REPLY_TO.to_owned()),
        ..Properties::default()
    };
    requester.publish(&Publication::to_queue("requests", "question").with(wants_reply));
    let address = responder.get_soon("requests").properties.reply_to;
    let reply = Publication::to_queue(&address.expect("a reply address"), vec![7; MIB]);
    (0..150).for_each(|_| responder.publish(&reply));
    responder.sync();
    expect_soon("the end of the requester", &true, is_closed);
}

#[test]
#[ignore = "needs several GiB of memory; run by the step long-flood"]
fn the_largest_message_takes_every_way_out() {
    const BYTES: usize = 512 * MIB;
    let broker = start();
    let (channel, http) = (broker.channel(), broker.http().with_timeout(TIMEOUT));
    let source = QueueSpec::quorum("source")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    for spec in [source, QueueSpec::quorum("dead"), QueueSpec::quorum("out")] {
        channel.declare(&spec);
    }
    publish(&channel, "source", BYTES);

    let get = json!({"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"});
    let got = http.post("/api/queues/%2F/source/get", &get);
    assert_eq!(got[0]["payload"].as_str().map(str::len), Some(BYTES));
    drop(got);

    let delivery = channel.get_soon("source");
    assert_eq!(delivery.body.len(), BYTES);
    channel.discard(&delivery);
    drop(delivery);

    let shovel = json!({"value": {
        "src-uri": "amqp://", "src-queue": "dead", "dest-uri": "amqp://", "dest-queue": "out",
    }});
    http.put("/api/parameters/shovel/%2F/largest", &shovel);
    assert_eq!(consumed_bytes(&broker, "out"), BYTES);
}
