//! The work queue rules that the model test does not reach, because its settings never change and all
//! its messages are persistent.

use std::sync::Arc;

use crate::names::ExchangeName;
use crate::queue::dispatch::no_quota;
use crate::queue::{
    ChannelId, Consumer, ConsumerId, DiscardCause, Entry, EntryId, QueueMachine, ReturnCause,
    Settlement,
};
use crate::settings::{DeadLetterStrategy, Overflow, QueueKind, QueueSettings};
use crate::time::Timestamp;
use crate::work_queue::{
    DeduplicationKeep, DeduplicationSettings, GroupSettings, KeyHash, KeySource, WorkAttributes,
    WorkSettings,
};

const NOW: Timestamp = Timestamp(100);
const CHANNEL: ChannelId = ChannelId(1);

/// Deduplication with a window, and ordered groups.
fn settings() -> QueueSettings {
    let work = WorkSettings {
        deduplication: Some(DeduplicationSettings {
            source: KeySource::MessageId,
            window_ms: 1_000,
            max_keys: 1_000_000,
            keep: DeduplicationKeep::First,
        }),
        groups: Some(GroupSettings {
            source: KeySource::AppId,
            max_unacked: Some(1),
            max_length: None,
        }),
        ..WorkSettings::default()
    };
    QueueSettings {
        work: Some(Arc::new(work)),
        ..QueueSettings::default()
    }
}

/// All keys belong to one group.
fn keyed(key: u64) -> WorkAttributes {
    WorkAttributes {
        key: Some(KeyHash([key, 0])),
        group: Some(KeyHash([1, 0])),
        ..WorkAttributes::default()
    }
}

fn entry(id: u64) -> Entry<u64> {
    Entry::new(EntryId(id), id, 1)
}

/// Returns whether the message has entered the queue.
fn publish(queue: &mut QueueMachine<u64>, entry: Entry<u64>, attributes: WorkAttributes) -> bool {
    let (id, (row, _)) = (entry.id, entry.into_run());
    queue.enqueue_with_attributes(
        NOW,
        (row, &attributes),
        (id.0, 1),
        &mut Vec::new(),
        &mut no_quota,
    );
    queue.entry(id).is_some()
}

fn take(queue: &mut QueueMachine<u64>, how: Settlement) -> Option<u64> {
    let got = queue.get(NOW, CHANNEL, false, &mut Vec::new()).unwrap()?;
    queue.settle(NOW, CHANNEL, &[got.delivery.entry], how, &mut Vec::new());
    Some(got.delivery.entry.0)
}

#[test]
fn a_message_is_found_by_its_key_before_that_is_decided() {
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings(), NOW);
    assert!(publish(&mut queue, entry(1), keyed(7)));
    queue.set_suspended(true);
    assert!(publish(&mut queue, entry(2), keyed(8)));
    assert!(publish(&mut queue, entry(3), keyed(7)));
    let found = |from, count| queue.messages_with_key(KeyHash([7, 0]), EntryId(from), count);
    assert_eq!(found(0, 9), [EntryId(1), EntryId(3)]);
    assert_eq!(found(0, 1), [EntryId(1)]);
    assert_eq!(found(2, 9), [EntryId(3)]);
}

#[test]
fn a_persistent_message_is_no_duplicate_of_a_transient_one() {
    let mut queue = QueueMachine::new(QueueKind::Classic, &settings(), NOW);
    let entered = [(1, false), (2, false), (3, true), (4, true)].map(|(id, persistent)| {
        publish(
            &mut queue,
            Entry {
                persistent,
                ..entry(id)
            },
            keyed(7),
        )
    });
    assert_eq!(entered, [true, false, true, false]);
}

#[test]
fn a_dead_letter_has_no_key_while_it_is_pending_or_afterwards() {
    for dead_letter_strategy in [
        DeadLetterStrategy::AtMostOnce,
        DeadLetterStrategy::AtLeastOnce,
    ] {
        let settings = QueueSettings {
            dead_letter_exchange: Some(ExchangeName::new("failed")),
            dead_letter_strategy,
            ..settings()
        };
        let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
        for id in [1, 2] {
            assert!(publish(&mut queue, entry(id), keyed(7)));
            take(&mut queue, Settlement::Discard(DiscardCause::Reject));
        }
        queue.dead_letter_confirmed(&[EntryId(1), EntryId(2)], &mut Vec::new());
        assert!(publish(&mut queue, entry(3), keyed(7)));
    }
}

#[test]
fn the_oldest_keys_are_forgotten_beyond_their_share_of_memory() {
    let settings = QueueSettings {
        memory_limit_bytes: Some(256_000),
        ..settings()
    };
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
    for id in 1..=5_000 {
        publish(&mut queue, entry(id), keyed(id));
        take(&mut queue, Settlement::Ack);
    }
    assert!(queue.index_bytes() <= 64_000, "{}", queue.index_bytes());
    assert_eq!(queue.take_overflowed_keys(), 4_000);
    assert!(queue.take_key_share_request());
    assert!(!queue.take_key_share_request());
    queue.set_key_share(1);
    assert!(queue.take_key_share_request());
    assert!(publish(&mut queue, entry(5_001), keyed(4_999)));
    assert!(!publish(&mut queue, entry(5_002), keyed(5_000)));
}

#[test]
fn a_queue_is_unused_only_from_the_time_of_its_last_scheduled_message() {
    let settings = QueueSettings {
        expires_ms: Some(10),
        ..QueueSettings::default()
    };
    let mut queue = QueueMachine::new(QueueKind::Classic, &settings, NOW);
    let attributes = WorkAttributes {
        due: Some(Timestamp(500)),
        ..WorkAttributes::default()
    };
    publish(&mut queue, entry(1), attributes);
    assert_eq!(queue.next_deadline(), attributes.due);
    queue.on_deadline(Timestamp(500), &mut Vec::new());
    assert_eq!(queue.next_deadline(), Some(Timestamp(510)));
}

#[test]
fn drop_head_takes_the_scheduled_message_that_is_due_first() {
    let settings = QueueSettings {
        max_length: Some(2),
        ..QueueSettings::default()
    };
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
    for (id, due) in [(1, 900), (2, 500), (3, 700)] {
        let attributes = WorkAttributes {
            due: Some(Timestamp(due)),
            ..WorkAttributes::default()
        };
        publish(&mut queue, entry(id), attributes);
    }
    let kept = [1, 2, 3].map(|id| queue.entry(EntryId(id)).is_some());
    assert_eq!(kept, [true, false, true]);
}

#[test]
fn a_backlog_precedes_new_groups_and_has_no_keys_also_in_a_replay() {
    let mut leader = QueueMachine::new(QueueKind::Quorum, &QueueSettings::default(), NOW);
    let mut replayed = QueueMachine::new(QueueKind::Quorum, &settings(), NOW);
    for id in 1..=3 {
        publish(&mut leader, entry(id), WorkAttributes::default());
        replayed.restore(entry(id));
        let attributes = WorkAttributes {
            group: Some(KeyHash([2, 0])),
            ..keyed(4)
        };
        replayed.restore_attributes(EntryId(id), &attributes, NOW);
    }
    leader.set_rules(NOW, &settings());
    replayed.restore_key_decisions(&leader.take_key_decisions().unwrap());
    for mut queue in [leader, replayed] {
        for id in 4..=5 {
            assert!(publish(&mut queue, entry(id), keyed(id)));
        }
        let order = std::iter::from_fn(|| take(&mut queue, Settlement::Ack));
        assert_eq!(Vec::from_iter(order), [1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_replicated_group_also_awaits_the_commit_of_an_ack_to_an_earlier_leader() {
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings(), NOW);
    for id in 1..=2 {
        publish(&mut queue, entry(id), keyed(id));
    }
    queue.set_replicated();
    let ids = [EntryId(1)];
    queue.settle_after_failover(NOW, &ids, Settlement::Ack, |_| false, &mut Vec::new());
    assert_eq!(queue.next_ready(), None);
    assert!(queue.on_removals_committed(NOW, ids.into_iter()));
    assert_eq!(queue.next_ready(), Some(EntryId(2)));
}

#[test]
fn a_replicated_group_continues_when_its_ack_is_committed_or_the_log_has_stalled() {
    let (mut queue, mut out) = (
        QueueMachine::new(QueueKind::Quorum, &settings(), NOW),
        Vec::new(),
    );
    for id in 1..=3 {
        publish(&mut queue, entry(id), keyed(id));
    }
    queue.set_replicated();
    let consumer = Consumer::new(ConsumerId(1), CHANNEL, "tag".into());
    queue.add_consumer(NOW, consumer, &mut out).unwrap();
    for id in [1, 2] {
        queue.dispatch_one(NOW, &mut out, &mut no_quota);
        queue.settle(NOW, CHANNEL, &[EntryId(id)], Settlement::Ack, &mut out);
        assert!(queue.awaits_ack_commit() && queue.next_ready().is_none());
        if id == 1 {
            assert!(queue.on_removals_committed(NOW, [EntryId(id)].into_iter()));
        } else {
            queue.on_deadline(Timestamp(5_100), &mut out);
        }
        assert_eq!(queue.next_ready(), Some(EntryId(id + 1)));
    }
}

#[test]
fn a_replicated_group_awaits_the_commit_of_a_dead_letter_once() {
    let settings = QueueSettings {
        dead_letter_exchange: Some(ExchangeName::new("failed")),
        dead_letter_strategy: DeadLetterStrategy::AtLeastOnce,
        delivery_limit: Some(0),
        ..settings()
    };
    for how in [
        Settlement::Discard(DiscardCause::Reject),
        Settlement::requeue(ReturnCause::ConnectionLost),
    ] {
        let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
        for id in 1..=2 {
            publish(&mut queue, entry(id), keyed(id));
        }
        queue.set_replicated();
        assert_eq!(take(&mut queue, how), Some(1));
        assert_eq!(queue.next_ready(), None);
        let ids = [EntryId(1)];
        queue.settle_after_failover(NOW, &ids, Settlement::Ack, |_| false, &mut Vec::new());
        assert!(queue.on_removals_committed(NOW, ids.into_iter()));
        assert_eq!(queue.next_ready(), Some(EntryId(2)));
    }
}

/// Returns a follower with two undecided values of one key. The second exceeds the length limit.
fn follower_over_limit(keep: DeduplicationKeep) -> QueueMachine<u64> {
    let mut settings = QueueSettings {
        max_length: Some(1),
        overflow: Overflow::RejectPublish,
        ..settings()
    };
    let work = Arc::get_mut(settings.work.as_mut().unwrap()).unwrap();
    work.deduplication.as_mut().unwrap().keep = keep;
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
    for id in 1..=2 {
        queue.restore(entry(id));
        queue.restore_attributes(EntryId(id), &keyed(7), NOW);
    }
    queue
}

#[test]
fn a_value_that_may_have_been_refused_replaces_none_but_is_replaced() {
    for keep in [DeduplicationKeep::Last, DeduplicationKeep::Update] {
        let mut queue = follower_over_limit(keep);
        queue.catch_up(NOW, &mut Vec::new());
        assert_eq!(queue.counts().ready, 2);
        assert!(publish(&mut queue, entry(3), keyed(7)));
        let order = std::iter::from_fn(|| take(&mut queue, Settlement::Ack));
        assert_eq!(Vec::from_iter(order), [3]);
    }
}

#[test]
fn a_value_that_is_acked_during_the_resync_replaces_the_older_one() {
    for keep in [DeduplicationKeep::Last, DeduplicationKeep::Update] {
        for is_replayed in [false, true] {
            let mut queue = follower_over_limit(keep);
            let (newer, mut out) = ([EntryId(2)], Vec::new());
            queue.set_suspended(true);
            if is_replayed {
                queue.settle_after_failover(NOW, &newer, Settlement::Ack, |_| false, &mut out);
            } else {
                queue.restore_unacked(NOW, CHANNEL, None, &newer);
                queue.settle(NOW, CHANNEL, &newer, Settlement::Ack, &mut out);
            }
            queue.set_suspended(false);
            queue.catch_up(NOW, &mut out);
            assert_eq!(queue.counts().messages(), 0);
        }
    }
}

#[test]
fn the_removal_of_a_refused_value_leaves_the_older_one() {
    for is_late in [false, true] {
        let mut queue = follower_over_limit(DeduplicationKeep::Last);
        if is_late {
            queue.catch_up(NOW, &mut Vec::new());
        }
        assert_eq!(queue.remove_entry(EntryId(2)), Some(2));
        queue.catch_up(NOW, &mut Vec::new());
        assert_eq!(take(&mut queue, Settlement::Ack), Some(1));
    }
}

#[test]
fn a_scheduled_message_keeps_its_ttl_when_the_clock_is_set_back_before_a_restart() {
    let new_queue = || QueueMachine::<u64>::new(QueueKind::Quorum, &QueueSettings::default(), NOW);
    let stored = || Entry {
        expires_at: Some(Timestamp(1_500)),
        ..entry(1)
    };
    let (mut queue, mut records) = (new_queue(), Vec::new());
    queue.restore(stored());
    let attributes = WorkAttributes {
        due: Some(Timestamp(1_000)),
        ..WorkAttributes::default()
    };
    queue.restore_attributes(EntryId(1), &attributes, NOW);
    queue.message_records(EntryId(0)..EntryId(2), |record| records.push(record));

    let mut restarted = new_queue();
    restarted.set_wall_ahead(NOW, -60_000);
    restarted.restore(stored());
    records
        .into_iter()
        .for_each(|record| restarted.restore_record(record));
    assert_eq!(
        restarted.entry(EntryId(1)).unwrap().expires_at,
        Some(Timestamp(61_500))
    );
}
