//! What must hold whatever happens to the nodes. Each check reads a history and returns the
//! violations.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::history::{Event, History, Id, What};

/// How many violations are shown; more would hide the first.
pub(crate) const SHOWN_MAX: usize = 10;

/// Once everything has drained, every message that was confirmed has been delivered.
pub(crate) fn confirmed_is_not_lost(events: &[Event]) -> Vec<String> {
    let delivered: BTreeSet<Id> = events
        .iter()
        .filter(|event| matches!(event.what, What::Delivered { .. }))
        .map(|event| event.id)
        .collect();
    let published: BTreeSet<Id> = events
        .iter()
        .filter(|event| event.what == What::Published)
        .map(|event| event.id)
        .collect();
    let confirmed = events.iter().filter(|event| event.what == What::Confirmed);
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

/// A node that reaches no majority confirms nothing to its clients.
/// Checks the time in which `node` was alone. What was published before may have had its majority.
pub(crate) fn minority_confirms_nothing(
    events: &[Event],
    node: u64,
    alone: &Range<Instant>,
) -> Vec<String> {
    let meanwhile = |what| {
        let own = events
            .iter()
            .filter(move |event| event.node == node && event.what == what);
        own.filter(|event| alone.contains(&event.at))
    };
    let published: BTreeSet<Id> = meanwhile(What::Published).map(|event| event.id).collect();
    meanwhile(What::Confirmed)
        .filter(|event| published.contains(&event.id))
        .map(|event| {
            format!(
                "{:?} was confirmed through node {node}, alone for {:?}",
                event.id,
                event.at - alone.start
            )
        })
        .collect()
}

/// What one publisher sent to one queue comes in its order, as far as it comes for the first time and
/// was never given back.
pub(crate) fn order_is_kept(events: &[Event]) -> Vec<String> {
    // What comes again may come anywhere, and so may what was in hand when its leader died.
    let mut strays: BTreeSet<Id> = events
        .iter()
        .filter(|event| {
            matches!(
                event.what,
                What::Returned | What::Delivered { redelivered: true }
            )
        })
        .map(|event| event.id)
        .collect();
    strays.extend(without_outcome(events));
    let mut last: HashMap<(u32, u32), Id> = HashMap::new();
    let mut violations = Vec::new();
    for event in events {
        if event.what != (What::Delivered { redelivered: false }) || strays.contains(&event.id) {
            continue;
        }
        let line = (event.id.queue, event.id.publisher);
        if let Some(before) = last.insert(line, event.id)
            && before.number >= event.id.number
        {
            violations.push(format!("{:?} came behind {before:?}", event.id));
        }
    }
    violations
}

/// Publishes whose connection ended first. What a node had not read of it may come behind the publisher's next one.
fn without_outcome(events: &[Event]) -> BTreeSet<Id> {
    let mut open = BTreeSet::new();
    for event in events {
        match event.what {
            What::Published => open.insert(event.id),
            What::Confirmed | What::Refused => open.remove(&event.id),
            _ => continue,
        };
    }
    open
}

/// How long a whole cluster may take to commit an ack.
const COMMITTED_AFTER: Duration = Duration::from_millis(1000);

/// No message comes again after its ack was committed. A client does not see the commit; but an ack
/// that was sent while the cluster was whole, and stayed so for a while, is.
pub(crate) fn settled_stays_settled(history: &History) -> Vec<String> {
    let mut settled: HashMap<Id, Instant> = HashMap::new();
    let mut violations = Vec::new();
    for event in history.events() {
        match event.what {
            What::Acked if history.is_calm(event.at, COMMITTED_AFTER) => {
                settled.insert(event.id, event.at);
            }
            What::Delivered { .. } => {
                let acked = settled.get(&event.id);
                if let Some(acked) = acked.filter(|acked| event.at > **acked + COMMITTED_AFTER) {
                    violations.push(format!(
                        "{:?} came again through node {}, {:?} after its ack",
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
            history.note(1, id(number), What::Published);
            history.note(1, id(number), What::Confirmed);
        }
        history.note(1, id(1), What::Delivered { redelivered: false });
        assert_eq!(confirmed_is_not_lost(&history.events()).len(), 1);
        history.note(1, id(2), What::Delivered { redelivered: true });
        assert!(confirmed_is_not_lost(&history.events()).is_empty());
        history.note(1, id(3), What::Delivered { redelivered: false });
        assert_eq!(confirmed_is_not_lost(&history.events()).len(), 1);
    }

    #[test]
    fn a_confirm_of_a_minority_is_noticed() {
        let history = History::default();
        let second = Duration::from_secs(1);
        let begun = Instant::now();
        history.note_at(begun, 2, id(1), What::Published);
        history.note_at(begun + second, 2, id(2), What::Published);
        for number in [1, 2] {
            history.note_at(begun + second * 2, 2, id(number), What::Confirmed);
        }
        let (events, alone) = (history.events(), begun + second..begun + second * 3);
        assert_eq!(minority_confirms_nothing(&events, 2, &alone).len(), 1);
        assert!(minority_confirms_nothing(&events, 1, &alone).is_empty());
    }

    #[test]
    fn disorder_is_noticed() {
        let history = History::default();
        let fresh = What::Delivered { redelivered: false };
        for number in [1, 3, 2] {
            history.note(1, id(number), fresh);
        }
        assert_eq!(order_is_kept(&history.events()).len(), 1);
        history.note(1, id(2), What::Returned);
        assert!(order_is_kept(&history.events()).is_empty());
    }

    #[test]
    fn a_message_that_comes_again_is_noticed() {
        let history = History::default();
        let id = id(1);
        let acked = Instant::now();
        history.note_at(acked, 1, id, What::Acked);
        let again = What::Delivered { redelivered: true };
        history.note_at(acked + COMMITTED_AFTER * 2, 1, id, again);
        assert_eq!(settled_stays_settled(&history).len(), 1);
    }

    #[test]
    fn an_ack_amid_a_fault_may_be_lost() {
        let history = History::default();
        let id = id(1);
        history.fault_begins();
        let acked = Instant::now();
        history.note_at(acked, 1, id, What::Acked);
        let again = What::Delivered { redelivered: true };
        history.note_at(acked + COMMITTED_AFTER * 2, 1, id, again);
        assert_eq!(settled_stays_settled(&history), Vec::<String>::new());
    }
}
