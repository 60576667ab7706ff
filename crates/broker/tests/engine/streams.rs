//! Streams on a standalone node: their files, their recovery, and consumers that share a channel.

use std::ops::Range;
use std::path::Path;

use amqp::Value;
use broker::admin::{BrowseFrom, IncidentKind, StreamView};
use broker::{Broker, Consume};
use broker_core::{ConsumerTag, QueueName};
use test_kit::wait::until;

use crate::client::{Client, Sent, id_of, open, open_with, start};
use crate::disk::{damage, small_files};

fn body(offset: u64) -> String {
    format!("{offset:0>500}")
}

async fn declare(broker: &Broker, limits: &[(&str, Value)]) {
    let arguments = [&[("x-queue-type", Value::from("stream"))][..], limits].concat();
    Client::connect(broker).declare("s", true, &arguments).await;
}

/// Publishes the messages that are to get these offsets, and waits for their confirms.
async fn publish(broker: &Broker, offsets: Range<u64>) {
    let mut client = Client::connect(broker);
    client.channel.confirm_select().unwrap();
    for (sent, offset) in (1_u64..).zip(offsets.clone()) {
        client.publish_transient("", "s", &body(offset));
        if sent.is_multiple_of(25) || offset + 1 == offsets.end {
            client.channel.end_turn();
            client.confirmed(sent).await;
        }
    }
}

async fn consume(client: &mut Client, tag: &str, prefetch: u16, arguments: &[(&str, Value)]) {
    client.channel.qos(0, prefetch).unwrap();
    let consume = Consume {
        queue: QueueName::new("s"),
        consumer_tag: ConsumerTag::new(tag),
        no_ack: false,
        exclusive: false,
        arguments: arguments.iter().cloned().collect(),
    };
    let tag = client.channel.consume(consume).await.unwrap();
    client.channel.start_consumer(&tag);
}

/// Waits for so many deliveries, and returns the numbers in their bodies.
async fn received(client: &Client, count: usize) -> Vec<u64> {
    let number = |left: Sent| match left {
        Sent::Deliver { body, .. } => body.parse().unwrap(),
        other => panic!("expected a delivery, got {other:?}"),
    };
    client
        .take_sent(count)
        .await
        .into_iter()
        .map(number)
        .collect()
}

fn view(broker: &Broker) -> StreamView {
    broker.stream_view(id_of(broker, "s")).unwrap()
}

/// Asserts that the stream has exactly these offsets, each with its own message.
async fn assert_holds(broker: &Broker, offsets: Range<u64>) {
    let browsed = broker.browse_stream(id_of(broker, "s"), BrowseFrom::Offset(0), usize::MAX);
    let found = browsed.await.unwrap();
    let found_offsets = Vec::from_iter(found.iter().map(|message| message.offset));
    assert_eq!(found_offsets, Vec::from_iter(offsets));
    for message in found {
        let stored = message.with_view(|view| view.body.to_vec());
        assert_eq!(stored, Some(body(message.offset).into_bytes()));
    }
}

/// Copies the files of a directory, but not its subdirectories.
pub(crate) fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_survive_journal_flushes_and_restarts_and_a_check_counts_each_message_once() {
    let dir = tempfile::tempdir().unwrap();
    for end in [700, 1_400] {
        let broker = open_with(small_files(dir.path())).await;
        declare(&broker, &[]).await;
        publish(&broker, end - 700..end).await;
        assert_holds(&broker, 0..end).await;

        let mut client = Client::connect(&broker);
        let from = [("x-stream-offset", Value::I64(123))];
        consume(&mut client, "c", 300, &from).await;
        assert_eq!(received(&client, 300).await, Vec::from_iter(123..423));
        broker.shutdown().await.unwrap();
    }
    let report = broker::check_data(dir.path(), None).unwrap();
    assert!(report.is_intact(), "{report:?}");
    assert_eq!(report.queues[0].messages, 1_400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_counts_from_its_initial_offset_also_after_restarts() {
    const START: u64 = 1 << 40;
    let dir = tempfile::tempdir().unwrap();
    let initial = [("x-stream-initial-offset", Value::I64(1 << 40))];
    for (from, end) in [
        (START, START),
        (START, START + 700),
        (START + 700, START + 1_400),
    ] {
        let broker = open_with(small_files(dir.path())).await;
        declare(&broker, &initial).await;
        let found = view(&broker);
        assert_eq!((found.first_offset, found.next_offset), (START, from));

        let mut client = Client::connect(&broker);
        consume(
            &mut client,
            "c",
            1,
            &[("x-stream-offset", Value::from("first"))],
        )
        .await;
        publish(&broker, from..end).await;
        assert_holds(&broker, START..end).await;
        if end > START {
            assert_eq!(received(&client, 1).await, [START]);
        }
        let id = id_of(&broker, "s");
        let record = broker.metadata().queue_by_id(id).unwrap().clone();
        let balance = broker.queue_view(&record).unwrap().balance;
        assert_eq!(
            (balance.entered, balance.present),
            (end - START, end - START)
        );
        broker.shutdown().await.unwrap();
    }
    let report = broker::check_data(dir.path(), None).unwrap();
    assert!(report.is_intact(), "{report:?}");
    assert_eq!(report.queues[0].messages, 1_400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_between_the_blocks_and_their_checkpoint_changes_no_offset() {
    let (dir, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let write_out = async |broker: &Broker| {
        let id = id_of(broker, "s");
        assert!(broker.page_out(id, 0));
        let in_journal = || broker.disk_report_of(id).unwrap().journal_bytes;
        until("the messages are in blocks", || in_journal() == 0).await;
    };
    let broker = open(dir.path()).await;
    declare(&broker, &[]).await;
    publish(&broker, 0..50).await;
    broker.shutdown().await.unwrap();
    // The directory as it was before any block was written, and then the blocks alone.
    copy_files(dir.path(), crashed.path());
    copy_files(&dir.path().join("journal"), &crashed.path().join("journal"));
    let broker = open(dir.path()).await;
    write_out(&broker).await;
    broker.shutdown().await.unwrap();
    copy_files(
        &dir.path().join("segments"),
        &crashed.path().join("segments"),
    );

    for end in [80, 110] {
        let broker = open(crashed.path()).await;
        publish(&broker, end - 30..end).await;
        write_out(&broker).await;
        assert_holds(&broker, 0..end).await;
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_frees_the_disk_and_reports_the_consumer_that_it_overtakes() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open_with(small_files(dir.path())).await;
    let limits = [
        ("x-max-length-bytes", Value::I64(50_000)),
        ("x-stream-max-segment-size-bytes", Value::I64(10_000)),
    ];
    declare(&broker, &limits).await;
    let mut slow = Client::connect(&broker);
    consume(&mut slow, "slow", 1, &[]).await;
    publish(&broker, 0..1).await;
    assert_eq!(received(&slow, 1).await, [0]);

    // 20 messages make a segment, so four closed ones are kept, and the newest.
    publish(&broker, 1..1_200).await;
    until("it is trimmed", || view(&broker).first_offset == 1_100).await;
    assert_holds(&broker, 1_100..1_200).await;
    let on_disk = || broker.disk_report().segment_bytes;
    until("the files are removed", || on_disk() < 300_000).await;

    slow.channel.ack(1, false).unwrap();
    slow.channel.end_turn();
    assert_eq!(received(&slow, 1).await, [1_100]);
    let missed = broker
        .recent_incidents()
        .into_iter()
        .find_map(|own| match own.kind {
            IncidentKind::ConsumerOvertaken { messages, .. } => Some(messages),
            _ => None,
        });
    assert_eq!(missed, Some(1_099));
    broker.shutdown().await.unwrap();

    let broker = open_with(small_files(dir.path())).await;
    assert!(view(&broker).first_offset >= 1_100);
    assert_eq!(view(&broker).next_offset, 1_200);
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_consumers_of_a_channel_have_their_own_credit_and_named_offset() {
    let (dir, broker) = start().await;
    declare(&broker, &[]).await;
    publish(&broker, 0..5).await;
    let mut client = Client::connect(&broker);
    for name in ["a", "b"] {
        let arguments = [
            ("x-stream-offset", Value::from("first")),
            ("x-stream-offset-name", Value::from(name)),
        ];
        consume(&mut client, name, 2, &arguments).await;
        assert_eq!(received(&client, 2).await, [0, 1]);
    }
    // The tags 1 and 2 belong to `a`, and 3 and 4 to `b`.
    client.channel.ack(3, false).unwrap();
    client.channel.end_turn();
    assert_eq!(received(&client, 1).await, [2]);
    client.channel.cancel("a").await;
    client.channel.ack(2, true).unwrap();
    client.channel.close().await;
    broker.shutdown().await.unwrap();

    let broker = open(dir.path()).await;
    let named = view(&broker).named_offsets.into_iter();
    let named = Vec::from_iter(named.map(|own| (own.name, own.next_offset, own.lag)));
    assert_eq!(named, [("a".to_owned(), 2, 3), ("b".to_owned(), 1, 4)]);
    let id = id_of(&broker, "s");
    assert!(broker.delete_stream_offset(id, "a").await.unwrap());
    assert!(!broker.delete_stream_offset(id, "a").await.unwrap());
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_offset_that_starts_at_next_skips_nothing_although_nothing_was_acknowledged() {
    let (_dir, broker) = start().await;
    declare(&broker, &[]).await;
    publish(&broker, 0..3).await;
    let named = [("x-stream-offset-name", Value::from("worker"))];
    let mut first = Client::connect(&broker);
    consume(&mut first, "c", 10, &named).await;
    assert_eq!(view(&broker).named_offsets[0].next_offset, 3);
    first.channel.close().await;

    publish(&broker, 3..5).await;
    let mut second = Client::connect(&broker);
    consume(&mut second, "c", 10, &named).await;
    assert_eq!(received(&second, 2).await, [3, 4]);
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_passes_through_many_stored_blocks_into_the_tail_in_order() {
    let (_dir, broker) = start().await;
    let small_blocks = [("x-stream-max-segment-size-bytes", Value::I64(5_000))];
    declare(&broker, &small_blocks).await;
    publish(&broker, 0..100).await;
    let id = id_of(&broker, "s");
    assert!(broker.page_out(id, 0));
    let in_journal = || broker.disk_report_of(id).unwrap().journal_bytes;
    until("the messages are in blocks", || in_journal() == 0).await;
    publish(&broker, 100..110).await;

    let mut client = Client::connect(&broker);
    consume(&mut client, "c", 200, &[("x-stream-offset", Value::I64(3))]).await;
    assert_eq!(received(&client, 107).await, Vec::from_iter(3..110));
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_block_is_one_incident_however_often_it_is_read() {
    let (dir, broker) = start().await;
    declare(&broker, &[]).await;
    publish(&broker, 0..10).await;
    let id = id_of(&broker, "s");
    assert!(broker.page_out(id, 0));
    let in_journal = || broker.disk_report_of(id).unwrap().journal_bytes;
    until("the messages are in a block", || in_journal() == 0).await;
    damage(&dir.path().join("segments"), &body(7));

    for _ in 0..2 {
        let browsed = broker.browse_stream(id, BrowseFrom::Offset(2), 1).await;
        assert!(browsed.is_err());
    }
    let incidents = broker.recent_incidents();
    let kinds = Vec::from_iter(incidents.iter().map(|incident| &incident.kind));
    let [IncidentKind::StreamUnreadable { offset, end, .. }] = &kinds[..] else {
        panic!("expected one incident, got {kinds:?}");
    };
    assert_eq!((*offset, *end), (2, 10));
    assert_eq!(kinds[0].name(), "messages-unreadable");
    broker.shutdown().await.unwrap();
}
