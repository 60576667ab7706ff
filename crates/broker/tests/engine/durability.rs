//! What a restart finds: confirmed messages, settled ones gone, metadata as it was.

use broker::{Broker, BrokerOptions, Consume, OpenError, StorageError, StorageOptions};
use broker_core::{QueueName, Refusal};
use test_kit::wait::until;

use crate::client::{Client, Sent, id_of, open, open_with, quorum, start_with_client, stop};
use crate::flow::policy;
use crate::quorum::counts;
use crate::streams::copy_files;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn persistent_messages_survive_a_restart_and_transient_ones_do_not() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("classic", true, &[]).await;
    client.declare("quorum", true, &quorum()).await;
    client.declare("transient", false, &[]).await;
    client.channel.confirm_select().unwrap();
    for queue in ["classic", "quorum", "transient"] {
        client.publish("", queue, "persistent");
        client.publish_transient("", queue, "transient");
    }
    client.channel.end_turn();
    client.confirmed(6).await;
    stop(broker, client).await;

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(client.drain("classic").await, ["persistent"]);
    // A quorum queue stores everything.
    assert_eq!(client.drain("quorum").await, ["persistent", "transient"]);
    let gone = client.channel.get(QueueName::new("transient"), true).await;
    assert_eq!(
        gone.unwrap_err().to_string(),
        "no queue 'transient' in vhost '/'"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acked_messages_stay_gone_and_returned_ones_keep_their_counts() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    for body in ["a", "b", "c"] {
        client.publish("", "q", body);
    }
    client.channel.end_turn();
    client.confirmed(3).await;
    for _ in 0..2 {
        client
            .channel
            .get(QueueName::new("q"), false)
            .await
            .unwrap();
    }
    client.channel.ack(1, false).unwrap();
    client.channel.reject(2, true).unwrap();
    client.channel.end_turn();
    stop(broker, client).await;

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(client.get("q").await, Some(("b".into(), true)));
    assert_eq!(client.get("q").await, Some(("c".into(), false)));
    assert_eq!(client.get("q").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delivery_that_is_still_held_at_a_stop_is_flagged_afterwards() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &[]).await;
    client.channel.confirm_select().unwrap();
    client.publish("", "q", "held");
    client.channel.end_turn();
    client.confirmed(1).await;
    let held = client.channel.get(QueueName::new("q"), false).await;
    assert!(held.unwrap().is_some());
    broker.shutdown().await.unwrap();
    drop((client, broker));

    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    assert_eq!(client.get("q").await, Some(("held".into(), true)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_writes_the_acks_that_wait_behind_another_write() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    client.publish("", "q", "acked");
    client.channel.end_turn();
    client.confirmed(1).await;
    let queue = QueueName::new("q");
    client.channel.get(queue, false).await.unwrap();
    client.publish("", "q", &"m".repeat(15 << 20));
    client.channel.end_turn();
    client.channel.ack(1, false).unwrap();
    client.channel.end_turn();
    broker.shutdown().await.unwrap();
    drop((client, broker));

    let broker = open(dir.path()).await;
    let (body, _) = Client::connect(&broker).get("q").await.unwrap();
    assert_eq!(body.len(), 15 << 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ack_survives_a_crash_once_its_channel_has_closed() {
    for arguments in [&quorum()[..], &[]] {
        let (dir, broker, mut client) = start_with_client().await;
        client.declare("q", true, arguments).await;
        client.channel.confirm_select().unwrap();
        client.publish("", "q", "acked");
        client.channel.end_turn();
        client.confirmed(1).await;
        let queue = QueueName::new("q");
        client.channel.get(queue, false).await.unwrap();
        client.channel.ack(1, false).unwrap();
        client.channel.close().await;

        let crashed = tempfile::tempdir().unwrap();
        copy_files(dir.path(), crashed.path());
        copy_files(&dir.path().join("journal"), &crashed.path().join("journal"));
        let restarted = open(crashed.path()).await;
        assert_eq!(Client::connect(&restarted).get("q").await, None);
        broker.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deliveries_far_beyond_the_stored_watermark_are_flagged_after_a_crash() {
    let (dir, broker, mut client) = start_with_client().await;
    client.declare("q", true, &[]).await;
    assert_eq!(client.get("q").await, None);
    client.channel.confirm_select().unwrap();
    for count in 1..=120 {
        client.publish("", "q", "m");
        client.channel.end_turn();
        client.confirmed(count).await;
    }

    // The copy is a disk that completes no write during the deliveries.
    let crashed = tempfile::tempdir().unwrap();
    copy_files(dir.path(), crashed.path());
    copy_files(&dir.path().join("journal"), &crashed.path().join("journal"));
    let restarted = open(crashed.path()).await;
    let mut later = Client::connect(&restarted);
    for _ in 0..120 {
        assert_eq!(client.get("q").await, Some(("m".into(), false)));
        assert_eq!(later.get("q").await, Some(("m".into(), true)));
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_purge_survives_a_crash_once_it_is_answered() {
    for arguments in [&quorum()[..], &[]] {
        let (dir, broker, mut client) = start_with_client().await;
        client.declare("q", true, arguments).await;
        client.channel.confirm_select().unwrap();
        client.publish("", "q", "purged");
        client.channel.end_turn();
        client.confirmed(1).await;
        assert_eq!(broker.purge(id_of(&broker, "q")).await, Some(Ok(1)));

        let crashed = tempfile::tempdir().unwrap();
        copy_files(dir.path(), crashed.path());
        copy_files(&dir.path().join("journal"), &crashed.path().join("journal"));
        let restarted = open(crashed.path()).await;
        assert_eq!(Client::connect(&restarted).get("q").await, None);
        broker.shutdown().await.unwrap();
    }
}

/// Small files, so that a few thousand messages pass through all of storage.
fn small_files(dir: &std::path::Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(dir);
    options.storage = StorageOptions {
        journal_file_bytes: 64 << 10,
        journal_bytes_max: 256 << 10,
        segment_bytes: 64 << 10,
        ..StorageOptions::default()
    };
    options
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_of_many_journal_files_survives_and_drains_in_order() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).await.shutdown().await);
    for round in 0..3 {
        let broker = Broker::open(small_files(dir.path())).await.unwrap();
        let mut client = Client::connect(&broker);
        client.declare("q", true, &quorum()).await;
        client.channel.confirm_select().unwrap();
        for number in 0..5_000_u64 {
            client.publish("", "q", &format!("{round}-{number:0>100}"));
            if number % 100 == 99 {
                client.channel.end_turn();
                client.confirmed(number + 1).await;
            }
        }
        client.session.close().await;
        broker.shutdown().await.unwrap();
    }
    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    let drained = client.drain("q").await;
    let expected: Vec<String> = (0..3)
        .flat_map(|round| (0..5_000).map(move |number| format!("{round}-{number:0>100}")))
        .collect();
    assert_eq!(drained.len(), expected.len());
    assert_eq!(drained, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_deleted_for_want_of_the_checkpoints_that_know_it() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).await.shutdown().await);
    let checkpoints = dir.path().join("checkpoints");
    let old = std::fs::read(&checkpoints).unwrap();
    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    for number in 0..5_000 {
        client.publish("", "q", &format!("{number:0>100}"));
    }
    client.channel.end_turn();
    client.confirmed(5_000).await;
    client.session.close().await;
    broker.shutdown().await.unwrap();
    let segments = || {
        std::fs::read_dir(dir.path().join("segments"))
            .unwrap()
            .count()
    };
    let (before, whole) = (segments(), std::fs::read(&checkpoints).unwrap());
    assert!(before > 0);

    std::fs::write(&checkpoints, old).unwrap();
    let refused = Broker::open(small_files(dir.path())).await.err().unwrap();
    assert!(
        matches!(refused, OpenError::OldMetadata { .. }),
        "{refused}"
    );
    std::fs::remove_file(&checkpoints).unwrap();
    let refused = Broker::open(small_files(dir.path())).await.err().unwrap();
    assert!(
        matches!(refused, OpenError::Storage(StorageError::Missing { .. })),
        "{refused}"
    );
    assert_eq!(segments(), before);

    std::fs::write(&checkpoints, whole).unwrap();
    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    assert_eq!(Client::connect(&broker).drain("q").await.len(), 5_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_delivers_correctly_after_many_fills_and_drains() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).await.shutdown().await);
    // One segment holds a round: whatever is read ahead of it covers all of it.
    let mut options = small_files(dir.path());
    options.storage.segment_bytes = 1 << 20;
    let broker = Broker::open(options).await.unwrap();
    let mut client = Client::connect(&broker);
    client.declare("q", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let mut published = 0;
    for round in 0..8 {
        // All bodies are of one size, so that a wrong place in a segment holds a whole message.
        let bodies: Vec<String> = (0..2_000).map(|n| format!("{round}-{n:0>100}")).collect();
        for turn in bodies.chunks(100) {
            turn.iter().for_each(|body| client.publish("", "q", body));
            client.channel.end_turn();
            published += turn.len() as u64;
            client.confirmed(published).await;
        }
        client.consume("q", "c", true).await;
        let mut delivered = Vec::new();
        while delivered.len() < bodies.len() {
            delivered.extend(
                client
                    .take_sent(1)
                    .await
                    .into_iter()
                    .map(|left| match left {
                        Sent::Deliver { body, .. } => body,
                        other => panic!("expected a delivery, got {other:?}"),
                    }),
            );
        }
        assert_eq!(delivered, bodies, "round {round}");
        client.channel.cancel("c").await;
    }
}

fn disk_bytes(dir: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    let bytes = entries.map(|entry| {
        if entry.file_type().unwrap().is_dir() {
            disk_bytes(&entry.path())
        } else {
            entry.metadata().map_or(0, |metadata| metadata.len())
        }
    });
    bytes.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_hundred_thousand_requeues_do_not_grow_the_disk() {
    const MESSAGES: usize = 200;
    const ROUNDS: u64 = 1_000;
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).await.shutdown().await);
    let options = small_files(dir.path());
    // The journal, and as much again for what is being copied. The requeues write five times that.
    let most = 4 * options.storage.journal_bytes_max;
    let broker = Broker::open(options).await.unwrap();
    let mut client = Client::connect(&broker);
    let unlimited = ("x-delivery-limit", amqp::Value::I32(-1));
    let [kind] = quorum();
    let unslowed = ("x-isolate-poison-messages", false.into());
    client
        .declare("q", true, &[kind, unlimited, unslowed])
        .await;
    for n in 0..MESSAGES {
        client.publish("", "q", &n.to_string());
    }
    client.consume("q", "c", false).await;
    client.channel.end_turn();
    let mut tag = 0;
    let mut highest = 0;
    for round in 0..ROUNDS {
        let mut delivered = 0;
        while delivered < MESSAGES {
            delivered += client.take_sent(1).await.len();
        }
        tag += MESSAGES as u64;
        client.channel.nack(tag, true, true).unwrap();
        client.channel.end_turn();
        if round % 50 == 0 {
            highest = highest.max(disk_bytes(dir.path()));
        }
    }
    highest = highest.max(disk_bytes(dir.path()));
    assert!(highest <= most, "{highest} bytes, {most} are expected");
    stop(broker, client).await;

    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let mut client = Client::connect(&broker);
    let mut bodies = client.drain("q").await;
    bodies.sort_unstable_by_key(|body| body.parse::<usize>().unwrap());
    let wanted: Vec<String> = (0..MESSAGES).map(|n| n.to_string()).collect();
    assert_eq!(bodies, wanted);
}

/// Publishes 5,000 messages to a new quorum queue and stops the broker.
async fn fill(options: BrokerOptions, queue: &str) {
    let broker = open_with(options).await;
    let mut client = Client::connect(&broker);
    client.declare(queue, true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    for number in 0..5_000_u64 {
        client.publish("", queue, &format!("{number:0>100}"));
        if number % 100 == 99 {
            client.channel.end_turn();
            client.confirmed(number + 1).await;
        }
    }
    client.session.close().await;
    broker.shutdown().await.unwrap();
}

/// The files of a directory that have this extension, in order.
fn files_in(dir: &std::path::Path, extension: &str) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    files.sort();
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_segment_is_named_with_its_queue_until_the_loss_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    fill(small_files(dir.path()), "q").await;
    let lost = files_in(&dir.path().join("segments"), "segment").remove(0);
    std::fs::remove_file(&lost).unwrap();

    let words = format!(
        "{} is missing (affected: queue 'q' in vhost '/')",
        lost.display()
    );
    let refused = Broker::open(small_files(dir.path())).await.err().unwrap();
    assert!(refused.to_string().contains(&words), "{refused}");
    let report = broker::check_data(dir.path(), None).unwrap();
    assert!(!report.is_intact());
    assert_eq!(report.problems, [words]);

    let accepted = broker::accept_loss(dir.path()).unwrap();
    assert_eq!(accepted.lost, report.problems);
    assert!(broker::check_data(dir.path(), None).unwrap().is_intact());
    let broker = Broker::open(small_files(dir.path())).await.unwrap();
    let left = Client::connect(&broker).drain("q").await;
    assert_eq!(left.len() as u64, report.queues[0].messages);
    assert!(left.len() < 5_000);
}

/// Queues are numbered in the order of their declarations, so without the first one the second
/// would get its number, and its messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn journal_files_that_depend_on_lost_declarations_are_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = BrokerOptions::new(dir.path());
    options.storage.journal_bytes_kept = 1 << 30;
    options.storage.journal_bytes_max = 1 << 30;
    // Each start begins a journal file, and none is flushed.
    for queue in ["kept", "lost", "later"] {
        fill(options.clone(), queue).await;
    }
    let files = files_in(&dir.path().join("journal"), "journal");
    assert_eq!(files.len(), 3);
    std::fs::remove_file(&files[1]).unwrap();
    let refused = Broker::open(options.clone()).await.err().unwrap();
    assert!(matches!(refused, OpenError::Lost { .. }), "{refused}");

    assert_eq!(broker::accept_loss(dir.path()).unwrap().set_aside.len(), 1);
    let broker = Broker::open(options).await.unwrap();
    assert_eq!(broker.metadata().queues().count(), 1);
    assert_eq!(Client::connect(&broker).drain("kept").await.len(), 5_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_that_expires_during_a_restart_is_dead_lettered_after_a_replayed_policy() {
    let (dir, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let broker = open(dir.path()).await;
    let mut client = Client::connect(&broker);
    let arguments = [
        ("x-message-ttl", amqp::Value::I64(1_000)),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "dead".into()),
    ];
    client.declare("source", true, &arguments).await;
    client.declare("dead", true, &[]).await;
    let change = policy("limit", "max-length", 100);
    broker.apply(&change).await.unwrap();
    client.channel.confirm_select().unwrap();
    client.publish("", "source", "late");
    client.channel.end_turn();
    client.confirmed(1).await;
    copy_files(dir.path(), crashed.path());
    copy_files(&dir.path().join("journal"), &crashed.path().join("journal"));
    let has_dead_letter = |broker: &Broker| counts(broker, "dead").ready > 0;
    until("the message has expired", || has_dead_letter(&broker)).await;

    let restarted = open(crashed.path()).await;
    until("the dead letter has arrived", || {
        has_dead_letter(&restarted)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_that_outlasts_a_stop_gets_no_message() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("q", false, &[]).await;
    client.publish_transient("", "q", "m");
    client.channel.end_turn();
    broker.shutdown().await.unwrap();

    let got = client.channel.get(QueueName::new("q"), false).await;
    assert_eq!(got.unwrap_err(), Refusal::Shutdown);
    let consume = Consume {
        queue: QueueName::new("q"),
        consumer_tag: "c".into(),
        no_ack: false,
        exclusive: false,
        arguments: Default::default(),
    };
    assert_eq!(
        client.channel.consume(consume).await.unwrap_err(),
        Refusal::Shutdown
    );
}
