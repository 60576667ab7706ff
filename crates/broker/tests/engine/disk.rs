//! What is on the disk, what keeps it there, and what happens when there is little room.

use std::path::Path;

use broker::admin::{IncidentKind, MessageState, QueueDiskUsage};
use broker::{Broker, BrokerOptions, StorageOptions};
use broker_core::metadata::{MetadataChange, QueueDeclaration, QueueId};
use test_kit::wait::until;

use crate::client::{Client, Sent, id_of, open, quorum, start, start_with_client, stop};

/// Small files, so that a few thousand messages pass through all of storage.
pub(crate) fn small_files(dir: &Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir);
    options.storage = StorageOptions {
        journal_file_bytes: 64 << 10,
        journal_bytes_max: 256 << 10,
        segment_bytes: 64 << 10,
        dead_bytes_allowed: 0,
        ..StorageOptions::default()
    };
    options
}

async fn reopen(dir: &Path) -> Broker {
    open(dir).await.shutdown().await.unwrap();
    Broker::open(small_files(dir)).await.unwrap()
}

/// Waits until the queue has let go of the messages: their bytes count on disk before they are written.
pub(crate) async fn page_out(broker: &Broker, queue: QueueId, keep_bytes: u64) {
    assert!(broker.page_out(queue, keep_bytes));
    until("the rest is on disk", || {
        broker.queue_flow(queue).unwrap().resident_bytes <= keep_bytes
    })
    .await;
}

fn body(number: u64) -> String {
    format!("{number:0>200}")
}

async fn publish(client: &mut Client, queue: &str, numbers: std::ops::Range<u64>, sent: &mut u64) {
    for number in numbers {
        client.publish("", queue, &body(number));
        *sent += 1;
        if sent.is_multiple_of(50) {
            client.channel.end_turn();
            client.confirmed(*sent).await;
        }
    }
    client.channel.end_turn();
    client.confirmed(*sent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unacked_message_pins_little_disk_and_the_report_names_its_channel() {
    let dir = tempfile::tempdir().unwrap();
    let broker = reopen(dir.path()).await;
    let mut client = Client::connect(&broker);
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    publish(&mut client, "q", 0..1, &mut sent).await;
    // Another channel takes the first one and keeps it.
    let mut stuck = Client::connect(&broker);
    stuck.consume("q", "stuck", false).await;
    stuck.take_sent(1).await;
    stuck.channel.cancel("stuck").await;
    for round in 0..10 {
        let numbers = 1 + round * 1_000..1 + (round + 1) * 1_000;
        publish(&mut client, "q", numbers.clone(), &mut sent).await;
        for number in numbers {
            assert_eq!(client.get("q").await.unwrap().0, body(number));
        }
    }
    let id = id_of(&broker, "q");
    let look = || broker.disk_report_of(id).unwrap();
    until("little but the stuck message is in segments", || {
        let report = look();
        !report.pins.is_empty() && report.live_bytes + report.dead_bytes < 200 << 10
    })
    .await;
    let report: QueueDiskUsage = look();
    let pin = report.pins.iter().min_by_key(|pin| pin.entry).unwrap();
    assert!(pin.published_ms.is_some());
    match &pin.state {
        MessageState::Unacked {
            channel, since_ms, ..
        } => {
            assert!(channel.is_some() && *since_ms > 0);
        }
        _ => panic!("the stuck message is handed out"),
    }
    let all = broker.disk_report();
    assert!(all.free_bytes > 0 && !all.is_low);
    assert!(all.queues.iter().any(|queue| queue.queue == id));
    client.session.close().await;
    stuck.session.close().await;
    broker.shutdown().await.unwrap();
    drop((client, stuck, broker));

    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    assert_eq!(client.drain("q").await, [body(0)]);
}

/// Segments that were journal files, by what they begin with.
fn adopted_files(dir: &Path) -> usize {
    let segments = std::fs::read_dir(dir.join("segments")).unwrap().flatten();
    let contents = segments.filter_map(|segment| std::fs::read(segment.path()).ok());
    contents
        .filter(|content| content.starts_with(b"SLQJRNL"))
        .count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deep_queue_is_served_from_journal_files_that_became_its_segments() {
    let dir = tempfile::tempdir().unwrap();
    reopen(dir.path()).await.shutdown().await.unwrap();
    let options = || {
        let mut options = small_files(dir.path());
        options.storage.segment_bytes = 16 << 10;
        options
    };
    let broker = Broker::open(options()).await.unwrap();
    let mut client = Client::connect(&broker);
    client.declare("deep", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    publish(&mut client, "deep", 0..3_000, &mut sent).await;
    let deep = id_of(&broker, "deep");
    until("most of it has left the journal", || {
        broker.disk_report_of(deep).unwrap().live_bytes > 400_000
    })
    .await;
    assert!(adopted_files(dir.path()) > 2);
    for number in 0..1_000 {
        assert_eq!(client.get("deep").await.unwrap().0, body(number));
    }
    stop(broker, client).await;

    let broker = Broker::open(options()).await.unwrap();
    let mut client = Client::connect(&broker);
    let expected: Vec<String> = (1_000..3_000).map(body).collect();
    assert_eq!(client.drain("deep").await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paged_messages_come_back_in_order_and_the_durable_ones_after_a_restart() {
    let (dir, broker, mut client) = start_with_client().await;
    client.channel.confirm_select().unwrap();
    client.declare("durable", true, &quorum()).await;
    client.declare("transient", false, &[]).await;
    let mut sent = 0;
    for queue in ["durable", "transient"] {
        publish(&mut client, queue, 0..2_000, &mut sent).await;
    }
    let (durable, transient) = (id_of(&broker, "durable"), id_of(&broker, "transient"));
    for queue in [durable, transient] {
        page_out(&broker, queue, 50_000).await;
    }
    let look = |queue| broker.disk_report_of(queue).unwrap();
    assert!(look(durable).live_bytes > 350_000 && look(transient).paged_bytes > 350_000);
    let kept = broker.disk_report_of(durable).unwrap().journal_bytes;
    assert!((30_000..=50_000).contains(&kept), "{kept} bytes stay");
    // More comes behind, and some of the front goes.
    for queue in ["durable", "transient"] {
        publish(&mut client, queue, 2_000..2_500, &mut sent).await;
        for number in 0..100 {
            assert_eq!(client.get(queue).await.unwrap().0, body(number), "{queue}");
        }
    }
    let expected: Vec<String> = (100..2_500).map(body).collect();
    assert_eq!(client.drain("transient").await, expected);
    until("the paged store is empty", || {
        broker.disk_report_of(transient).unwrap().paged_bytes == 0
    })
    .await;
    stop(broker, client).await;

    // The front is in the journal alone, what comes behind it in segments too.
    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(client.drain("durable").await, expected);
}

/// Changes a letter of this message wherever it lies.
pub(crate) fn damage(dir: &Path, body: &str) {
    use std::os::unix::fs::FileExt;
    let mut damaged = 0;
    for segment in std::fs::read_dir(dir).unwrap().flatten() {
        let content = std::fs::read(segment.path()).unwrap();
        let found = content
            .windows(body.len())
            .position(|window| window == body.as_bytes());
        if let Some(at) = found {
            let file = std::fs::File::options().write(true).open(segment.path());
            file.unwrap().write_all_at(b"x", at as u64).unwrap();
            damaged += 1;
        }
    }
    assert_eq!(damaged, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_message_is_set_aside_and_uses_no_prefetch() {
    let (dir, broker, mut client) = start_with_client().await;
    client.channel.confirm_select().unwrap();
    client.declare("q", false, &[]).await;
    publish(&mut client, "q", 0..2_000, &mut 0).await;
    let queue = id_of(&broker, "q");
    page_out(&broker, queue, 50_000).await;
    for number in [1_500, 1_501, 1_900] {
        damage(&dir.path().join("paged"), &body(number));
    }
    let mut reader = Client::connect(&broker);
    reader.channel.qos(0, 1).unwrap();
    reader.consume("q", "c", false).await;
    for number in (0..1_800).filter(|number| ![1_500, 1_501].contains(number)) {
        match &reader.take_sent(1).await[..] {
            [Sent::Deliver { tag, body: got, .. }] => {
                assert_eq!(*got, body(number));
                reader.channel.ack(*tag, false).unwrap();
                reader.channel.end_turn();
            }
            other => panic!("expected message {number}, got {other:?}"),
        }
    }
    reader.session.close().await;
    // Whoever fetches gets the next one that can be read.
    let expected: Vec<String> = (1_800..2_000).filter(|n| *n != 1_900).map(body).collect();
    assert_eq!(client.drain("q").await, expected);
    let counts = broker.queue_counts(queue).unwrap();
    assert_eq!((counts.ready, counts.unacked, counts.delayed), (0, 0, 3));
    assert_eq!(broker.unreadable_messages(queue).unwrap().0, 3);
    assert_eq!(broker.messages_set_aside(queue), 3);
    let incidents = broker.recent_incidents();
    let shown: Vec<_> = incidents.iter().map(|incident| &incident.kind).collect();
    let [IncidentKind::MessagesUnreadable { messages: 1, why }] = &shown[..] else {
        panic!("one event for all, got {shown:?}");
    };
    assert!(why.contains(".segment"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_are_paged_out_do_not_count_as_in_memory() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.channel.confirm_select().unwrap();
    client.declare("q", false, &[]).await;
    publish(&mut client, "q", 0..500, &mut 0).await;
    let record = {
        let metadata = broker.metadata();
        let vhost = metadata.vhost(&"/".into()).unwrap();
        vhost.queue("q").unwrap().clone()
    };
    let resident = || broker.queue_view(&record).unwrap().resident;
    assert_eq!((resident().messages, resident().bytes), (500, 500 * 200));
    page_out(&broker, record.id, 50_000).await;
    let left = resident();
    assert!((1..500).contains(&left.messages), "{left:?}");
    assert_eq!(
        (left.ready, left.unacked, left.bytes),
        (left.messages, 0, left.messages * 200)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_looks_into_segments_when_they_are_needed() {
    let dir = tempfile::tempdir().unwrap();
    let broker = reopen(dir.path()).await;
    let mut client = Client::connect(&broker);
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    for queue in ["a", "b", "c"] {
        client.declare(queue, true, &quorum()).await;
        publish(&mut client, queue, 0..2_000, &mut sent).await;
    }
    stop(broker, client).await;
    for _ in 0..3 {
        // Stopped again before or while the queues are taken in.
        let broker = Broker::open(small_files(dir.path())).await.unwrap();
        broker.shutdown().await.unwrap();
        drop(broker);
        let broker = Broker::open(small_files(dir.path())).await.unwrap();
        for queue in ["c", "a", "b"] {
            let counts = broker.queue_counts(id_of(&broker, queue)).unwrap();
            assert_eq!(counts.ready, 2_000);
        }
        broker.shutdown().await.unwrap();
    }
    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    let expected: Vec<String> = (0..2_000).map(body).collect();
    for queue in ["b", "c", "a"] {
        assert_eq!(client.drain(queue).await, expected);
    }
}

/// How often the text stands in the files below a folder.
fn copies_on_disk(dir: &Path, text: &str) -> usize {
    let paths = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let copies = paths.map(|path| {
        if path.is_dir() {
            copies_on_disk(&path, text)
        } else {
            String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default())
                .matches(text)
                .count()
        }
    });
    copies.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_for_ten_queues_of_a_kind_is_written_once() {
    for arguments in [&[][..], &quorum()] {
        let dir = tempfile::tempdir().unwrap();
        let broker = reopen(dir.path()).await;
        let mut client = Client::connect(&broker);
        let queues = Vec::from_iter((0..10).map(|number| format!("q{number}")));
        for queue in &queues {
            client.declare(queue, true, arguments).await;
            client.bind(queue, "amq.fanout", "").await;
        }
        client.channel.confirm_select().unwrap();
        client.publish("amq.fanout", "", &body(7));
        client.channel.end_turn();
        client.confirmed(1).await;
        assert_eq!(copies_on_disk(dir.path(), &body(7)), 1, "{arguments:?}");
        for queue in &queues {
            assert_eq!(client.drain(queue).await, [body(7)]);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_quorum_groups_fail_the_start() {
    let (dir, broker) = start().await;
    let declaration = QueueDeclaration {
        vhost: "/".into(),
        queue: "q".into(),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: quorum().into_iter().collect(),
        connection: None,
        user: None,
        node: Default::default(),
        groups: 1,
        group: Some(7),
    };
    let change = MetadataChange::DeclareQueue(declaration);
    broker.apply(&change).await.unwrap();
    broker.shutdown().await.unwrap();
    drop(broker);
    let mut options = BrokerOptions::new(dir.path());
    options.groups = 2;
    let Err(error) = Broker::open(options.clone()).await else {
        panic!("it must not start");
    };
    let text = error.to_string();
    assert!(text.starts_with("`quorum.groups` is 2"), "{text}");
    options.groups = 16;
    Broker::open(options)
        .await
        .unwrap()
        .shutdown()
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disk_alarm_blocks_publishers_but_not_consumers() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    publish(&mut client, "q", 0..10, &mut sent).await;
    until("the disk was looked at", || {
        broker.disk_report().free_bytes > 0
    })
    .await;
    assert!(!broker.is_disk_low());
    stop(broker, client).await;

    let mut options = BrokerOptions::new(dir.path());
    options.flow.disk_free_limit_bytes = u64::MAX;
    let broker = Broker::open(options).await.unwrap();
    until("the alarm is raised", || broker.is_disk_low()).await;
    let mut publisher = Client::connect(&broker);
    publisher.channel.confirm_select().unwrap();
    publisher.publish("", "q", "waits");
    publisher.channel.end_turn();
    assert!(publisher.session.is_blocked());
    let mut consumer = Client::connect(&broker);
    assert_eq!(consumer.drain("q").await.len(), 10);
    assert!(publisher.session.is_blocked());

    // There is room again: nobody has to do anything.
    broker.set_disk_free_limit(0);
    publisher.session.wait_until_unblocked().await;
    publisher.confirmed(1).await;
    assert_eq!(consumer.drain("q").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_data_counts_and_saves_the_readable_messages() {
    let dir = tempfile::tempdir().unwrap();
    let broker = reopen(dir.path()).await;
    let in_use = broker::check_data(dir.path(), None).unwrap_err();
    assert!(in_use.to_string().contains("in use"), "{in_use}");
    let mut client = Client::connect(&broker);
    client.declare("a/b", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    publish(&mut client, "a/b", 0..2_000, &mut sent).await;
    for number in 0..500 {
        assert_eq!(client.get("a/b").await.unwrap().0, body(number));
    }
    stop(broker, client).await;

    let folder = tempfile::tempdir().unwrap();
    let report = broker::check_data(dir.path(), Some(folder.path())).unwrap();
    assert_eq!(report.checked.damage, []);
    let [found] = &report.queues[..] else {
        panic!("one queue, got {:?}", report.queues);
    };
    assert_eq!(found.name.as_deref(), Some("//a/b"));
    assert_eq!(found.messages, 1_500);
    let saved = std::fs::read_to_string(found.saved_to.as_ref().unwrap()).unwrap();
    assert_eq!(saved.lines().count(), 1_500);
    assert!(
        saved
            .lines()
            .all(|line| line.contains(r#""routing_key":"a/b""#))
    );

    // One byte in the middle of a segment costs one message.
    let segments = std::fs::read_dir(dir.path().join("segments")).unwrap();
    let largest = segments.map(|entry| entry.unwrap().path());
    let largest = largest.max_by_key(|path| path.metadata().unwrap().len());
    let path = largest.unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let report = broker::check_data(dir.path(), None).unwrap();
    assert_eq!(report.queues[0].messages, 1_499);
    assert_eq!(report.checked.damage.len(), 1);
    assert_eq!(report.checked.damage[0].path, path);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_an_open_segment_costs_one_message_and_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let broker = reopen(dir.path()).await;
    let mut client = Client::connect(&broker);
    client.declare("q", true, &quorum()).await;
    client.declare("other", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut sent = 0;
    publish(&mut client, "q", 0..50, &mut sent).await;
    // This recycles the journal files that have the first queue's messages.
    publish(&mut client, "other", 1_000..4_000, &mut sent).await;
    stop(broker, client).await;
    let eleventh = body(10).into_bytes();
    for file in std::fs::read_dir(dir.path().join("segments")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes
            .windows(eleventh.len())
            .position(|part| part == eleventh)
        {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }

    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    for number in (0..50).filter(|number| *number != 10) {
        assert_eq!(client.get("q").await.unwrap().0, body(number));
    }
    let drops = broker.recent_drops();
    let drops = drops
        .iter()
        .map(|drop| (drop.name.as_str(), drop.reason.name(), drop.messages));
    assert_eq!(Vec::from_iter(drops), [("q", "unreadable", 1)]);
}
