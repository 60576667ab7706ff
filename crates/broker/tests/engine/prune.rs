//! Policy files delete queues that were planned as empty only if they still are.

use broker_core::QueueName;
use broker_core::metadata::{FileChanges, FileOwner, MetadataChange, QueueDeleteReason};

use crate::client::{id_of, quorum, start_with_client, stop};

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_arrives_after_the_plan_keeps_all_queues() {
    let (_dir, broker, mut client) = start_with_client().await;
    client.declare("classic", true, &[]).await;
    client.declare("quorum", true, &quorum()).await;
    client.channel.confirm_select().unwrap();
    let queues = ["classic", "quorum"].map(|name| id_of(&broker, name));
    let remove = |queue| MetadataChange::RemoveQueue {
        queue,
        why: QueueDeleteReason::Deleted,
    };
    let prunes = async |count: usize| {
        let changes = FileChanges {
            sequence: 0,
            deletion_round: None,
            owner: FileOwner::Broker,
            changes: queues[..count].iter().copied().map(remove).collect(),
            created: Vec::new(),
            adopted: Vec::new(),
            set: None,
        };
        let applied = broker
            .apply_files_if_empty(changes, &queues[..count], None)
            .await;
        !applied.unwrap().events.is_empty()
    };

    client.publish("", "quorum", "late");
    client.channel.end_turn();
    client.confirmed(1).await;
    assert!(!prunes(2).await, "a message is ready");

    // The queue that was empty confirms again.
    client.publish("", "classic", "later");
    client.channel.end_turn();
    client.confirmed(2).await;
    assert_eq!(client.drain("classic").await, ["later"]);

    let taken = client.channel.get(QueueName::new("quorum"), false).await;
    assert!(taken.unwrap().is_some());
    assert!(!prunes(2).await, "a message is unacknowledged");
    assert!(prunes(1).await);
    stop(broker, client).await;
}
