//! Conversions of classic queues to quorum queues, with clients that stay connected.

use std::assert_matches;

use amqp::{PropertiesBuilder, Value};
use broker::Broker;
use broker_core::consequences::{Consent, ConversionPlan};
use broker_core::metadata::{Conversion, ConversionPhase, ConversionStep, MetadataChange};
use broker_core::settings::QueueKind;
use broker_core::{QueueName, Refusal, VhostName};
use test_kit::wait::until;

use crate::client::{Client, Sent, id_of, open, record, resume, start_with_client, stop};
use crate::quorum::counts;

fn conversion(broker: &Broker) -> Option<Conversion> {
    let source = id_of(broker, "q");
    broker.metadata().conversion_of(source).cloned()
}

async fn request(broker: &Broker) {
    let (vhost, queues) = (VhostName::new("/"), [QueueName::new("q")]);
    let plan = ConversionPlan::new(&broker.metadata(), &vhost, &queues);
    assert_matches!(plan.planned()[0].outcome, Ok(_));
    let decision = broker.convert_queues(&plan, Some(&Consent::Withheld)).await;
    assert_matches!(decision.committed, Some(Ok(())));
}

async fn await_phase(broker: &Broker, phase: ConversionPhase) {
    let is_reached = || conversion(broker).is_some_and(|found| found.phase == phase);
    until(phase.name(), is_reached).await;
}

async fn await_switch(broker: &Broker) {
    until("the switch", || {
        record(broker, "q").kind == QueueKind::Quorum
    })
    .await;
}

/// Requests the conversion during a memory alarm, which holds it before the first message.
async fn hold_while_copying(broker: &Broker) {
    broker.simulate_alarms(Some(true), None);
    request(broker).await;
    await_phase(broker, ConversionPhase::Copying).await;
}

/// Seals a queue whose conversion is held, so that the test can act before the switch.
async fn seal(broker: &Broker) {
    let step = ConversionStep::Enter {
        source: id_of(broker, "q"),
        copy: conversion(broker).unwrap().copy_id().unwrap(),
        phase: ConversionPhase::Sealed,
    };
    let change = MetadataChange::ConvertQueues { step };
    broker.apply(&change).await.unwrap();
}

/// Declares the queue, and stores the messages 0 to `count - 1` in it, of which every other is transient.
async fn fill(client: &mut Client, count: u64, arguments: &[(&str, Value)]) -> Vec<String> {
    client.declare("q", true, arguments).await;
    client.channel.confirm_select().unwrap();
    let bodies = Vec::from_iter((0..count).map(|number| number.to_string()));
    for (number, body) in bodies.iter().enumerate() {
        if number % 2 == 0 {
            client.publish("", "q", body);
        } else {
            client.publish_transient("", "q", body);
        }
    }
    client.channel.end_turn();
    client.confirmed(count).await;
    bodies
}

fn delivery(tag: u64, redelivered: bool, body: &str) -> Sent {
    let body = body.to_owned();
    Sent::Deliver {
        tag,
        redelivered,
        body,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_keeps_its_order_and_bindings_and_survives_a_restart() {
    let (dir, broker, mut client) = start_with_client().await;
    let lazy = [("x-queue-mode", Value::from("lazy"))];
    let mut bodies = fill(&mut client, 5_000, &lazy).await;
    client.bind("q", "amq.direct", "key").await;
    request(&broker).await;
    await_switch(&broker).await;
    assert_eq!(broker.conversions(None).await, []);

    client.declare("q", true, &lazy).await;
    client.publish("amq.direct", "key", "last");
    client.channel.end_turn();
    client.confirmed(5_001).await;
    bodies.push("last".to_owned());
    stop(broker, client).await;

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(record(&broker, "q").kind, QueueKind::Quorum);
    assert_eq!(client.drain("q").await, bodies);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_stays_and_gets_what_it_holds_again_with_the_flag() {
    let (_dir, broker, mut client) = start_with_client().await;
    fill(&mut client, 3, &[]).await;
    let mut worker = Client::connect(&broker);
    worker.channel.qos(0, 2).unwrap();
    worker.consume("q", "worker", false).await;
    let first = [delivery(1, false, "0"), delivery(2, false, "1")];
    assert_eq!(worker.take_sent(2).await, first);

    request(&broker).await;
    let again = [delivery(3, true, "0"), delivery(4, true, "1")];
    assert_eq!(worker.take_sent(2).await, again);
    assert_eq!(record(&broker, "q").kind, QueueKind::Quorum);
    worker.channel.ack(4, true).unwrap();
    worker.channel.end_turn();
    assert_eq!(worker.take_sent(1).await, [delivery(5, false, "2")]);

    worker.channel.cancel("worker").await;
    assert_eq!(counts(&broker, "q").consumers, 0);
    worker.channel.ack(5, false).unwrap();
    worker.channel.end_turn();
    assert_eq!(counts(&broker, "q").messages(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishes_wait_for_the_switch_in_order_and_an_ack_until_then_is_final() {
    let (_dir, broker, mut client) = start_with_client().await;
    let single_active = [("x-single-active-consumer", Value::Bool(true))];
    fill(&mut client, 1, &single_active).await;
    client.declare("other", true, &[]).await;
    for queue in ["q", "other"] {
        client.bind(queue, "amq.fanout", "").await;
    }
    let mut worker = Client::connect(&broker);
    worker.consume("q", "worker", false).await;
    assert_eq!(worker.take_sent(1).await, [delivery(1, false, "0")]);
    request(&broker).await;
    // The active consumer's delivery holds the conversion.
    await_phase(&broker, ConversionPhase::Draining).await;
    seal(&broker).await;

    client.publish("", "q", "a");
    client.publish("amq.fanout", "", "b");
    client.publish("", "q", "c");
    client.channel.end_turn();
    until("the other queue has its message", || {
        counts(&broker, "other").ready == 1
    })
    .await;
    assert_eq!(counts(&broker, "q").ready, 0);
    assert_eq!(client.take_sent_now(), []);

    worker.channel.ack(1, false).unwrap();
    worker.channel.end_turn();
    client.confirmed(4).await;
    let expected = [(2, "a"), (3, "b"), (4, "c")].map(|(tag, body)| delivery(tag, false, body));
    assert_eq!(worker.take_sent(3).await, expected);
    assert_eq!(record(&broker, "q").kind, QueueKind::Quorum);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_began_before_the_conversion_reaches_the_quorum_queue() {
    let (_dir, broker, mut client) = start_with_client().await;
    fill(&mut client, 1, &[]).await;
    let mut writer = Client::connect(&broker);
    writer.channel.tx_select().unwrap();
    writer.publish("", "q", "committed");
    writer.channel.end_turn();
    request(&broker).await;
    await_switch(&broker).await;
    // The metadata has the switch a moment before the queue admits publishes again.
    if !writer.channel.tx_commit().await.unwrap() {
        resume(&mut writer).await.unwrap();
        assert_eq!(writer.take_sent(1).await, [Sent::CommitOk]);
    }
    assert_eq!(client.drain("q").await, ["0", "committed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_keep_their_priority_their_expiry_and_their_flag() {
    let (_dir, broker, mut client) = start_with_client().await;
    client
        .declare("q", true, &[("x-max-priority", Value::I32(9))])
        .await;
    client.channel.confirm_select().unwrap();
    for (body, priority) in [("low", 1), ("high", 8), ("returned", 9)] {
        let properties = PropertiesBuilder::new().delivery_mode(2).priority(priority);
        client.publish_with("", "q", body, &properties.build());
    }
    let brief = PropertiesBuilder::new().priority(2).expiration("50");
    client.publish_with("", "q", "expired", &brief.build());
    client.channel.end_turn();
    client.confirmed(4).await;
    let got = client.channel.get(QueueName::new("q"), false).await;
    let tag = got.unwrap().unwrap().delivery_tag;
    client.channel.nack(tag, false, true).unwrap();
    client.channel.end_turn();
    let published_at = std::time::Instant::now();
    until("its time is over", || {
        published_at.elapsed().as_millis() > 50
    })
    .await;

    request(&broker).await;
    await_switch(&broker).await;
    assert_eq!(client.get("q").await, Some(("returned".to_owned(), true)));
    assert_eq!(client.drain("q").await, ["high", "low"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_during_the_seal_begins_the_copy_anew() {
    let (dir, broker, mut client) = start_with_client().await;
    fill(&mut client, 5, &[]).await;
    hold_while_copying(&broker).await;
    seal(&broker).await;
    let abandoned = conversion(&broker).unwrap().copy_id().unwrap();
    stop(broker, client).await;

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    client.channel.confirm_select().unwrap();
    client.publish("", "q", "later");
    client.channel.end_turn();
    client.confirmed(1).await;
    await_switch(&broker).await;
    assert_ne!(id_of(&broker, "q"), abandoned);
    assert_eq!(broker.queue_counts(abandoned), None);
    assert_eq!(client.drain("q").await, ["0", "2", "4", "later"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancellation_or_a_disk_alarm_leaves_the_classic_queue_whole() {
    let (_dir, broker, mut client) = start_with_client().await;
    let (vhost, queue) = (VhostName::new("/"), QueueName::new("q"));
    let bodies = fill(&mut client, 4, &[]).await;
    hold_while_copying(&broker).await;
    let progress = broker.conversions(Some(&vhost)).await;
    assert_eq!(
        (progress[0].messages, progress[0].copied),
        (Some(4), Some(0))
    );
    let source = id_of(&broker, "q");
    assert_eq!(broker.conversion_of(source).await.as_slice(), progress);
    let copy = conversion(&broker).unwrap().copy_id().unwrap();
    broker.cancel_conversion(&vhost, &queue).await.unwrap();
    assert_eq!(broker.conversion_of(source).await, None);
    assert_eq!(broker.queue_counts(copy), None);
    let again = broker.cancel_conversion(&vhost, &queue).await;
    assert_matches!(again, Err(Refusal::Conversion { .. }));

    hold_while_copying(&broker).await;
    broker.simulate_alarms(Some(true), Some(true));
    await_phase(&broker, ConversionPhase::Failed).await;
    let failure = conversion(&broker).unwrap().failure.unwrap();
    assert!(failure.contains("no space"), "{failure}");
    broker.simulate_alarms(Some(false), Some(false));
    assert_eq!(record(&broker, "q").kind, QueueKind::Classic);
    assert_eq!(client.drain("q").await, bodies);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_takes_the_copy_along() {
    let (_dir, broker, mut client) = start_with_client().await;
    fill(&mut client, 2, &[]).await;
    hold_while_copying(&broker).await;
    let copy = conversion(&broker).unwrap().copy_id().unwrap();
    let deleted = client
        .channel
        .delete_queue(QueueName::new("q"), false, false);
    assert_eq!(deleted.await.unwrap(), 2);
    assert_eq!(broker.conversions(None).await, []);
    assert_eq!(broker.queue_counts(copy), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parked_messages_go_on_waiting_for_the_capacity_and_keep_their_order() {
    let (_dir, broker, mut client) = start_with_client().await;
    let capacity = [("x-capacity-messages", Value::I64(2))];
    client.declare("q", true, &capacity).await;
    let bodies = Vec::from_iter((0..11).map(|number| number.to_string()));
    for body in &bodies[..10] {
        client.publish("", "q", body);
    }
    client.channel.end_turn();
    until("the queue is full", || counts(&broker, "q").ready == 3).await;
    let source = id_of(&broker, "q");
    request(&broker).await;
    await_switch(&broker).await;
    until("the source is gone", || broker.queue_flow(source).is_none()).await;

    client.publish("", "q", &bodies[10]);
    client.channel.end_turn();
    let flow = broker.queue_flow(id_of(&broker, "q")).unwrap();
    assert_eq!((counts(&broker, "q").ready, flow.parked_messages), (3, 8));
    let mut worker = Client::connect(&broker);
    worker.consume("q", "worker", true).await;
    let expected = (1..).zip(&bodies);
    let expected = Vec::from_iter(expected.map(|(tag, body)| delivery(tag, false, body)));
    assert_eq!(worker.take_sent(11).await, expected);
}

/// Declares `q`, and returns a worker whose delivery will keep its conversion from the switch.
async fn connect_holder(broker: &Broker, client: &mut Client) -> Client {
    let single_active = [("x-single-active-consumer", Value::Bool(true))];
    fill(client, 1, &single_active).await;
    let mut worker = Client::connect(broker);
    worker.consume("q", "worker", false).await;
    assert_eq!(worker.take_sent(1).await, [delivery(1, false, "0")]);
    worker
}

async fn begin_draining(broker: &Broker) {
    request(broker).await;
    await_phase(broker, ConversionPhase::Draining).await;
}

async fn hold_while_draining(broker: &Broker, client: &mut Client) -> Client {
    let holder = connect_holder(broker, client).await;
    begin_draining(broker).await;
    holder
}

/// Returns a worker without confirms that has one delivery of the queue `jobs`.
async fn connect_worker(broker: &Broker, client: &mut Client) -> Client {
    client.declare("jobs", true, &[]).await;
    client.publish("", "jobs", "job");
    client.channel.end_turn();
    client.confirmed(2).await;
    let mut worker = Client::connect(broker);
    worker.consume("jobs", "worker", false).await;
    assert_eq!(worker.take_sent(1).await, [delivery(1, false, "job")]);
    worker
}

/// Acks the job, whose result waits for a sealed `q`, and checks that it ends only with the seal.
async fn ack_and_cancel(broker: &Broker, worker: &mut Client, holder: &Client) {
    worker.channel.ack(1, false).unwrap();
    worker.channel.end_turn();
    assert_eq!(counts(broker, "jobs").unacked, 1);

    let (vhost, queue) = (VhostName::new("/"), QueueName::new("q"));
    broker.cancel_conversion(&vhost, &queue).await.unwrap();
    worker.channel.wait_for_deferred_acks().await;
    assert_eq!(holder.take_sent(1).await, [delivery(2, false, "result")]);
    until("the job has ended", || {
        counts(broker, "jobs").messages() == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ack_waits_behind_a_publish_without_a_confirm_until_the_seal_ends() {
    let (_dir, broker, mut client) = start_with_client().await;
    let holder = hold_while_draining(&broker, &mut client).await;
    let mut worker = connect_worker(&broker, &mut client).await;
    seal(&broker).await;
    worker.publish("", "q", "result");
    ack_and_cancel(&broker, &mut worker, &holder).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ack_waits_behind_a_publish_that_is_admitted_before_the_seal_and_staged_after_it() {
    let (_dir, broker, mut client) = start_with_client().await;
    let holder = connect_holder(&broker, &mut client).await;
    let mut worker = connect_worker(&broker, &mut client).await;
    worker.publish("", "q", "result");
    begin_draining(&broker).await;
    seal(&broker).await;
    worker.channel.end_turn();
    ack_and_cancel(&broker, &mut worker, &holder).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seal_within_a_turn_does_not_hold_a_publish_whose_ack_is_taken() {
    let (_dir, broker, mut client) = start_with_client().await;
    let _holder = hold_while_draining(&broker, &mut client).await;
    let mut worker = connect_worker(&broker, &mut client).await;
    worker.publish("", "q", "result");
    worker.channel.ack(1, false).unwrap();
    seal(&broker).await;
    worker.channel.end_turn();
    until("the source has the result", || {
        counts(&broker, "q").ready == 1
    })
    .await;
    assert_eq!(record(&broker, "q").kind, QueueKind::Classic);
    assert_eq!(counts(&broker, "jobs").unacked, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_during_the_seal_keeps_the_publishes_without_confirms() {
    let (dir, broker, mut client) = start_with_client().await;
    let holder = connect_holder(&broker, &mut client).await;
    let mut publisher = Client::connect(&broker);
    // It is admitted before the seal, and staged after it.
    publisher.publish("", "q", "held");
    begin_draining(&broker).await;
    seal(&broker).await;
    publisher.publish("", "q", "parked");
    publisher.channel.end_turn();
    publisher.session.close().await;
    stop(broker, client).await;
    drop((holder, publisher));

    let broker = open(dir.path()).await;
    let kept = || {
        let id = broker.metadata().default_dead_letter_queues().next();
        id.and_then(|id| broker.queue_counts(id))
            .map(|counts| counts.ready)
    };
    until("both messages are kept", || kept() == Some(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_across_the_switch_removes_what_its_client_has_published_before() {
    let (_dir, broker, mut client) = start_with_client().await;
    let mut holder = hold_while_draining(&broker, &mut client).await;
    // It keeps its delivery, and takes no further one.
    holder.channel.cancel("worker").await;
    seal(&broker).await;
    let mut publisher = Client::connect(&broker);
    for body in ["a", "b", "c"] {
        publisher.publish("", "q", body);
    }
    let purge = publisher.channel.purge_queue(QueueName::new("q"));
    let allow_switch = async {
        holder.channel.ack(1, false).unwrap();
        holder.channel.end_turn();
    };
    let (purged, ()) = tokio::join!(biased; purge, allow_switch);
    assert_eq!(purged.unwrap(), 3);
    assert_eq!(record(&broker, "q").kind, QueueKind::Quorum);
    assert_eq!(counts(&broker, "q").messages(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_get_during_the_seal_finds_what_its_client_has_published_before() {
    let (_dir, broker, mut client) = start_with_client().await;
    let mut holder = hold_while_draining(&broker, &mut client).await;
    holder.channel.cancel("worker").await;
    seal(&broker).await;
    let mut publisher = Client::connect(&broker);
    publisher.publish("", "q", "parked");
    let (vhost, queue) = (VhostName::new("/"), QueueName::new("q"));
    let cancellation = broker.cancel_conversion(&vhost, &queue);
    let (got, cancelled) = tokio::join!(biased; publisher.get("q"), cancellation);
    cancelled.unwrap();
    assert_eq!(got, Some(("parked".to_owned(), false)));
}
