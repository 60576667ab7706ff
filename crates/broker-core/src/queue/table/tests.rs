//! Tests lookups by position and by id, and that memory use is proportional to the live messages.

use super::*;

fn message(content: u64) -> Message<u64> {
    Message::new(content, 1, 0, None)
}

fn filled(n: u64) -> (MessageTable<u64>, Vec<TablePosition>) {
    let mut table = MessageTable::new();
    // The ids have gaps, like those from the log.
    let places = (0..n)
        .map(|i| push(&mut table, EntryId(i * 3 + 1), message(i)))
        .collect();
    (table, places)
}

fn push<C: ContentHandle>(
    table: &mut MessageTable<C>,
    id: EntryId,
    message: Message<C>,
) -> TablePosition {
    table.extend(id, std::iter::once(message)).0
}

#[test]
fn finds_each_message_by_place_and_by_id() {
    let (mut table, places) = filled(1000);
    for i in [999, 0, 500, 127, 128, 129, 1] {
        let place = table.find(EntryId(i * 3 + 1));
        assert_eq!(place, Some(places[i as usize]));
        assert_eq!(table.get(places[i as usize]).map(|m| m.content), Some(i));
        assert_eq!(table.find(EntryId(i * 3)), None);
    }
}

#[test]
fn reports_states_in_packed_and_unpacked_chunks() {
    let (mut table, places) = filled(300);
    table.remove(places[130]);
    table.get_mut(places[131]).unwrap().state = State::Delayed;
    assert!(table.chunks[0].is_packed());
    let states = [5, 130, 131, 132].map(|nth| table.state_at(places[nth]));
    let ready = Some(State::Ready);
    assert_eq!(states, [ready, None, Some(State::Delayed), ready]);
}

#[test]
fn a_chunk_of_marked_messages_is_packed_again() {
    let (mut table, places) = filled(300);
    for place in &places[..200] {
        table.mark_acquired(*place);
    }
    assert!(table.chunks[0].is_packed());
    let counts = [0, 127, 199, 200].map(|nth| table.get(places[nth]).unwrap().acquired_count);
    assert_eq!(counts, [1, 1, 1, 0]);
}

#[test]
fn finds_consecutive_ids_before_and_after_a_gap() {
    let mut table = MessageTable::new();
    let places = [10, 11, 12, 14, 15].map(|id| push(&mut table, EntryId(id), message(id)));
    table.remove(places[1]);
    let found = [11, 12, 13, 14].map(|id| table.look_up(EntryId(id)));
    assert_eq!(found, [None, Some(places[2]), None, Some(places[3])]);
}

#[test]
fn a_stuck_message_keeps_little_more_than_itself() {
    let (mut table, places) = filled(1);
    let stuck = places[0];
    let mut last = stuck;
    for i in 1..100_000 {
        let place = push(&mut table, EntryId(i * 3 + 1), message(i));
        if last != stuck {
            table.remove(last);
        }
        last = place;
    }
    assert_eq!(table.len(), 2);
    assert_eq!(table.get(stuck).map(|m| m.content), Some(0));
    assert_eq!(table.find(EntryId(1)), Some(stuck));
    assert!(
        table.memory_bytes() < 12_000,
        "{} bytes",
        table.memory_bytes()
    );
}

#[test]
fn one_survivor_in_each_hundred_costs_a_bounded_number_of_bytes() {
    let (mut table, places) = filled(100_000);
    for (i, place) in places.iter().enumerate() {
        if i % 100 != 0 {
            table.remove(*place);
        }
    }
    assert_eq!(table.len(), 1000);
    assert!(
        table.memory_bytes() < 1000 * 300,
        "{} bytes",
        table.memory_bytes()
    );
    let ids: Vec<u64> = table.iter_from(EntryId(0)).map(|(id, _)| id.0).collect();
    let expected: Vec<u64> = (0..1000).map(|i| i * 300 + 1).collect();
    assert_eq!(ids, expected);
    let late: Vec<u64> = table
        .iter_from(EntryId(299_000))
        .map(|(id, _)| id.0)
        .collect();
    assert_eq!(late, [299_101, 299_401, 299_701]);
}

#[test]
fn an_emptied_table_frees_its_memory_and_stays_usable() {
    let (mut table, places) = filled(10_000);
    for place in places.iter().rev() {
        assert!(table.remove(*place).is_some());
        assert!(table.remove(*place).is_none());
    }
    assert_eq!(table.len(), 0);
    assert!(
        table.memory_bytes() < 2_000,
        "{} bytes",
        table.memory_bytes()
    );
    for i in 0..300 {
        let place = push(&mut table, EntryId(100_000 + i), message(i));
        assert_eq!(table.find(EntryId(100_000 + i)), Some(place));
        assert_eq!(
            table.remove(place).map(|(id, m)| (id.0, m.content)),
            Some((100_000 + i, i))
        );
    }
    assert!(!table.accepts_id(EntryId(100_299)));
}

#[test]
fn persistent_messages_are_counted_for_as_long_as_they_live() {
    let (mut table, places) = filled(300);
    let mut passing = message(300);
    passing.persistent = false;
    let passing = push(&mut table, EntryId(1_000), passing);
    for place in [places[0], places[200], passing] {
        table.remove(place);
    }
    let persistent = table.persistent();
    assert_eq!((persistent.messages, persistent.bytes), (298, 298));
}
