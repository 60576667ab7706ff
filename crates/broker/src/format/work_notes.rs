//! The list in a batch's command `keys`.
//!
//! ```text
//! list = forgotten entry id u64 * · note *
//! note = kind u64, which is greater than any entry id · entry id u64 · other entry id or 0 u64
//! ```

use broker_core::queue::{EntryId, KeyDecisions, WorkNote};

use super::ids::ENTRY_ID_MAX;

const OUTDATED: u64 = ENTRY_ID_MAX + 1;
const IN_PLACE_OF: u64 = ENTRY_ID_MAX + 2;
const KEYS_BEGIN_AFTER: u64 = ENTRY_ID_MAX + 3;
const GROUPS_BEGIN_AFTER: u64 = ENTRY_ID_MAX + 4;

/// Returns the list of these decisions.
pub(super) fn to_list(decisions: &KeyDecisions) -> Vec<u64> {
    let notes = decisions.notes.iter().flat_map(|note| match *note {
        WorkNote::Outdated { id } => [OUTDATED, id.0, 0],
        WorkNote::InPlaceOf { id, older } => [IN_PLACE_OF, id.0, older.0],
        WorkNote::KeysBeginAfter { id } => [KEYS_BEGIN_AFTER, id.0, 0],
        WorkNote::GroupsBeginAfter { id } => [GROUPS_BEGIN_AFTER, id.0, 0],
    });
    let forgotten = decisions.forgotten.iter().map(|id| id.0);
    forgotten.chain(notes).collect()
}

/// Returns decisions with the forgotten messages and the notes of a list.
pub(super) fn from_list(mut list: impl Iterator<Item = u64>) -> KeyDecisions {
    let mut decisions = KeyDecisions::default();
    while let Some(first) = list.next() {
        if first <= ENTRY_ID_MAX {
            decisions.forgotten.push(EntryId(first));
        } else if let (Some(id), Some(other)) = (list.next(), list.next()) {
            let (id, older) = (EntryId(id), EntryId(other));
            decisions.notes.extend(match first {
                OUTDATED => Some(WorkNote::Outdated { id }),
                IN_PLACE_OF => Some(WorkNote::InPlaceOf { id, older }),
                KEYS_BEGIN_AFTER => Some(WorkNote::KeysBeginAfter { id }),
                GROUPS_BEGIN_AFTER => Some(WorkNote::GroupsBeginAfter { id }),
                _ => None,
            });
        }
    }
    decisions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_follow_the_list_of_release_0_3_0_and_are_read_as_written() {
        let (id, older) = (EntryId(9), EntryId(7));
        let mut decisions = from_list([7].into_iter());
        assert_eq!(decisions.forgotten, [older]);
        assert_eq!(to_list(&decisions), [7]);
        decisions.notes = vec![
            WorkNote::KeysBeginAfter { id },
            WorkNote::GroupsBeginAfter { id },
            WorkNote::Outdated { id },
            WorkNote::InPlaceOf { id, older },
        ];
        assert_eq!(from_list(to_list(&decisions).into_iter()), decisions);
    }
}
