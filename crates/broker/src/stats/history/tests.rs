use amqp::PropertiesBuilder;
use broker_core::queue::RemovalReason::{self, Acked, Discarded, Expired, Purged};

use super::*;

const ID: QueueId = QueueId(1);
const QUEUE: Subject = Subject::Queue(ID);
const START: Timestamp = Timestamp(0);

fn single(reason: RemovalReason, at_ms: u64) -> Removal {
    let properties = PropertiesBuilder::new()
        .message_id(at_ms.to_string())
        .build();
    Removal::single(
        Timestamp(at_ms),
        RemovalCause::Removed(reason),
        Some(properties.as_slice()),
    )
}

fn removals(node: &Histories) -> Vec<Removal> {
    node.removals(&QUEUE, START).removals
}

fn copy(from: &Histories, to: &Histories) -> Vec<HistoryUpdate> {
    let updates = from.take_updates(usize::MAX);
    for update in &updates {
        to.merge(update.clone());
    }
    updates
}

#[test]
fn a_mass_expiry_is_one_entry_on_every_node_despite_a_late_update() {
    let [leader, follower] = [1, 2].map(|run| Histories::new(run, START));
    leader.add_removal(QUEUE, single(Expired, 0));
    let mut late = copy(&leader, &follower);
    for at_ms in (1..1_000).chain([2_000]) {
        leader.add_removal(QUEUE, single(Expired, at_ms));
    }
    copy(&leader, &follower);
    follower.merge(late.remove(0));
    let mass = Removal {
        first_at: START,
        ..Removal::counted(Timestamp(999), RemovalCause::Removed(Expired), 1_000)
    };
    assert_eq!(removals(&leader), [single(Expired, 2_000), mass]);
    assert_eq!(removals(&follower), removals(&leader));
}

#[test]
fn a_purge_is_one_entry_with_the_user_that_another_node_knows() {
    let [leader, follower] = [1, 2].map(|run| Histories::new(run, START));
    for at in [0, 900].map(Timestamp) {
        leader.add_removal(
            QUEUE,
            Removal::counted(at, RemovalCause::Removed(Purged), 5),
        );
    }
    follower.add_removal(
        QUEUE,
        Removal::request(Timestamp(950), Purged, "ann".into()),
    );
    copy(&follower, &leader);
    let found = Vec::from_iter(
        removals(&leader)
            .into_iter()
            .map(|own| (own.messages, own.client)),
    );
    assert_eq!(found, [(10, Some("ann".to_owned()))]);
}

#[test]
fn acks_displace_no_other_removal_and_everything_expires() {
    let node = Histories::new(1, START);
    node.add_removal(QUEUE, single(Discarded, 0));
    for at_ms in 1..=1_000 {
        node.add_removal(QUEUE, single(Acked, at_ms));
    }
    let history = node.removals(&QUEUE, START);
    assert_eq!(
        history.removals[REMOVALS_KEPT_MAX..],
        [single(Discarded, 0)]
    );
    assert_eq!(history.since, Timestamp(801));
    node.expire(Timestamp(1_001) + REMOVALS_KEPT_FOR, |_| true);
    assert_eq!(node.bytes().0, 0);
}

#[test]
fn a_restarted_node_gets_back_what_it_had_recorded() {
    let [first, other] = [1, 2].map(|run| Histories::new(run, START));
    first.add_removal(QUEUE, single(Discarded, 1));
    first.add_publishes(ID, START, ("ann", "shop"), 5);
    copy(&first, &other);
    assert!(copy(&first, &other).is_empty());
    let restarted = Histories::new(3, Timestamp(50));
    restarted.add_publishes(ID, Timestamp(60), ("ann", "shop"), 2);
    for _ in 0..2 {
        other.resend_all();
        copy(&other, &restarted);
    }
    assert_eq!(removals(&restarted), [single(Discarded, 1)]);
    let main = restarted.publishers(ID, Timestamp(60));
    assert_eq!((main.since, main.publishers[0].messages), (START, 7));
}

#[test]
fn the_largest_publisher_stays_among_many_small_ones_for_an_hour() {
    let node = Histories::new(1, START);
    node.add_publishes(ID, START, ("ann", "flood"), 100);
    for number in 0..1_000 {
        node.add_publishes(ID, START, ("ann", &format!("job-{number}")), 1);
    }
    assert!(node.bytes().0 < 8 << 10);
    node.expire(Timestamp(3_600_000), |_| true);
    assert_eq!(node.publishers(ID, START).publishers[0].client, "flood");
    node.expire(Timestamp(3_900_000), |_| true);
    assert_eq!(node.bytes().0, 0);
}

#[test]
fn the_oldest_histories_go_at_the_memory_limit_and_say_so() {
    let node = Histories::new(1, START);
    for queue in (1..10_000).map(QueueId) {
        node.add_removal(Subject::Queue(queue), single(Discarded, 1));
        assert!(node.bytes().0 <= BYTES_MIN as u64);
    }
    let oldest = node.removals(&QUEUE, START);
    assert!(oldest.removals.is_empty() && oldest.since > START);
    assert_eq!(node.take_updates(1).len(), 1);
    node.expire(START, |_| false);
    assert_eq!(node.bytes().0, 0);
}
