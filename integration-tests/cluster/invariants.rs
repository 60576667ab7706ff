//! What must hold whatever happens to the nodes. Each check reads a history and returns the
//! violations.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::history::{Event, EventKind, History, Id};

/// How many violations are shown; more would hide the first.
pub(crate) const SHOWN_MAX: usize = 10;

/// After the queues have drained, every confirmed message has been delivered.
pub(crate) fn confirmed_is_not_lost(events: &[Event]) -> Vec<String> {
    let delivered: BTreeSet<Id> = events
        .iter()
        .filter(|event| matches!(event.kind, EventKind::Delivered { .. }))
        .map(|event| event.id)
        .collect();
    let published: BTreeSet<Id> = events
        .iter()
        .filter(|event| event.kind == EventKind::Published)
        .map(|event| event.id)
        .collect();
    let confirmed = events
        .iter()
        .filter(|event| event.kind == EventKind::Confirmed);
    let lost = confirmed
        .filter(|event| !delivered.contains(&event.id))
        .map(|event| {
            format!(
                "{:?} was confirmed through node {} and is lost",
                event.id, event.node
            )
        });
    let invented = delivered
        .difference(&published)
        .map(|id| format!("{id:?} was delivered and never published"));
    lost.chain(invented).collect()
}

/// A node that reaches no majority confirms nothing. Checks only publishes made while `node` was
/// isolated, because earlier ones may have reached a majority.
pub(crate) fn minority_confirms_nothing(
    events: &[Event],
    node: u64,
    isolated: &Range<Instant>,
) -> Vec<String> {
    let meanwhile = |kind| {
        let own = events
            .iter()
            .filter(move |event| event.node == node && event.kind == kind);
        own.filter(|event| isolated.contains(&event.at))
    };
    let published: BTreeSet<Id> = meanwhile(EventKind::Published)
        .map(|event| event.id)
        .collect();
    meanwhile(EventKind::Confirmed)
        .filter(|event| published.contains(&event.id))
        .map(|event| {
            format!(
                "{:?} was confirmed through node {node}, isolated for {:?}",
                event.id,
                event.at - isolated.start
            )
        })
        .collect()
}

/// Messages from one publisher to one queue are delivered in order, unless they were requeued or
/// redelivered.
pub(crate) fn order_is_kept(events: &[Event]) -> Vec<String> {
    // A requeued message may arrive in any position, as may one that was unacknowledged when its
    // leader died.
    let mut exempt: BTreeSet<Id> = events
        .iter()
        .filter(|event| {
            matches!(
                event.kind,
                EventKind::Requeued | EventKind::Delivered { redelivered: true }
            )
        })
        .map(|event| event.id)
        .collect();
    exempt.extend(without_outcome(events));
    let mut last: HashMap<(u32, u32), Id> = HashMap::new();
    let mut violations = Vec::new();
    for event in events {
        if event.kind != (EventKind::Delivered { redelivered: false }) || exempt.contains(&event.id)
        {
            continue;
        }
        let queue_and_publisher = (event.id.queue, event.id.publisher);
        if let Some(before) = last.insert(queue_and_publisher, event.id)
            && before.number >= event.id.number
        {
            violations.push(format!("{:?} was delivered after {before:?}", event.id));
        }
    }
    violations
}

/// Returns the publishes whose connection closed before their ack or nack. A node may read them
/// after those on the publisher's next connection.
fn without_outcome(events: &[Event]) -> BTreeSet<Id> {
    let mut open = BTreeSet::new();
    for event in events {
        match event.kind {
            EventKind::Published => open.insert(event.id),
            EventKind::Confirmed | EventKind::Nacked => open.remove(&event.id),
            _ => continue,
        };
    }
    open
}

/// How long a healthy cluster may take to commit an ack.
const COMMITTED_AFTER: Duration = Duration::from_millis(1000);

/// No message is redelivered after its ack was committed. Clients cannot see the commit, so an ack
/// counts as committed if no fault was active around that time.
pub(crate) fn settled_stays_settled(history: &History) -> Vec<String> {
    let mut settled: HashMap<Id, Instant> = HashMap::new();
    let mut violations = Vec::new();
    for event in history.events() {
        match event.kind {
            EventKind::Acked if history.is_fault_free(event.at, COMMITTED_AFTER) => {
                settled.insert(event.id, event.at);
            }
            EventKind::Delivered { .. } => {
                let acked = settled.get(&event.id);
                if let Some(acked) = acked.filter(|acked| event.at > **acked + COMMITTED_AFTER) {
                    violations.push(format!(
                        "{:?} was redelivered through node {}, {:?} after its ack",
                        event.id,
                        event.node,
                        event.at - *acked
                    ));
                }
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> Id {
        Id {
            queue: 1,
            publisher: 1,
            number,
        }
    }

    #[test]
    fn a_lost_message_is_noticed() {
        let history = History::default();
        for number in [1, 2] {
            history.record(1, id(number), EventKind::Published);
            history.record(1, id(number), EventKind::Confirmed);
        }
        history.record(1, id(1), EventKind::Delivered { redelivered: false });
        assert_eq!(confirmed_is_not_lost(&history.events()).len(), 1);
        history.record(1, id(2), EventKind::Delivered { redelivered: true });
        assert!(confirmed_is_not_lost(&history.events()).is_empty());
        history.record(1, id(3), EventKind::Delivered { redelivered: false });
        assert_eq!(confirmed_is_not_lost(&history.events()).len(), 1);
    }

    #[test]
    fn a_confirm_of_a_minority_is_noticed() {
        let history = History::default();
        let second = Duration::from_secs(1);
        let begun = Instant::now();
        history.record_at(begun, 2, id(1), EventKind::Published);
        history.record_at(begun + second, 2, id(2), EventKind::Published);
        for number in [1, 2] {
            history.record_at(begun + second * 2, 2, id(number), EventKind::Confirmed);
        }
        let (events, isolated) = (history.events(), begun + second..begun + second * 3);
        assert_eq!(minority_confirms_nothing(&events, 2, &isolated).len(), 1);
        assert!(minority_confirms_nothing(&events, 1, &isolated).is_empty());
    }

    #[test]
    fn reordering_is_noticed() {
        let history = History::default();
        let fresh = EventKind::Delivered { redelivered: false };
        for number in [1, 3, 2] {
            history.record(1, id(number), fresh);
        }
        assert_eq!(order_is_kept(&history.events()).len(), 1);
        history.record(1, id(2), EventKind::Requeued);
        assert!(order_is_kept(&history.events()).is_empty());
    }

    #[test]
    fn a_redelivery_after_an_ack_is_noticed() {
        let history = History::default();
        let id = id(1);
        let acked = Instant::now();
        history.record_at(acked, 1, id, EventKind::Acked);
        let again = EventKind::Delivered { redelivered: true };
        history.record_at(acked + COMMITTED_AFTER * 2, 1, id, again);
        assert_eq!(settled_stays_settled(&history).len(), 1);
    }

    #[test]
    fn an_ack_amid_a_fault_may_be_lost() {
        let history = History::default();
        let id = id(1);
        history.fault_begins();
        let acked = Instant::now();
        history.record_at(acked, 1, id, EventKind::Acked);
        let again = EventKind::Delivered { redelivered: true };
        history.record_at(acked + COMMITTED_AFTER * 2, 1, id, again);
        assert_eq!(settled_stays_settled(&history), Vec::<String>::new());
    }
}
