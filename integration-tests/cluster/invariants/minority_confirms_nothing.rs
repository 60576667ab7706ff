//! A node that reaches no majority confirms nothing to its clients.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

use crate::history::{Event, Id, What};

/// Judges the time in which `node` was alone. What was published before may have had its majority.
pub(crate) fn judge(events: &[Event], node: u64, alone: &Range<Instant>) -> Vec<String> {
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

#[test]
fn a_confirm_of_a_minority_is_noticed() {
    let history = crate::history::History::default();
    let id = |number| Id {
        queue: 1,
        publisher: 1,
        number,
    };
    let second = std::time::Duration::from_secs(1);
    let begun = Instant::now();
    history.note_at(begun, 2, id(1), What::Published);
    history.note_at(begun + second, 2, id(2), What::Published);
    for number in [1, 2] {
        history.note_at(begun + second * 2, 2, id(number), What::Confirmed);
    }
    let (events, alone) = (history.events(), begun + second..begun + second * 3);
    assert_eq!(judge(&events, 2, &alone).len(), 1);
    assert!(judge(&events, 1, &alone).is_empty());
}
