//! The appendix of a queue's checkpoint: the delivery times, groups and deduplication keys of the
//! messages in its segments, and the keys that it remembers. Snapshots carry the same records.
//!
//! ```text
//! appendix = record*
//! record   = kind u8 · entry id u64 · time u64 · key 2 × u64
//! kind     = 1 scheduled (time: due; key: 1 · its TTL, since checkpoint file 6, or zeros)
//!          · 2 grouped · 3 keyed (time: end of the window)
//!          · 4 remembered (time: end of the window)
//!          · 4 with time 0, since checkpoint file 5; 0.3.0 skips it in a snapshot: outdated (key: 1 · 0),
//!            or in the place of another message (key: 2 · its id)
//!          · 8 undecided (time: arrival), plus 1 if it was moved and 2 if it may have been refused
//! ```
//!
//! Each journal flush adds the records since the last one. Those of removed messages stay until the
//! appendix is written anew, and are skipped when the queue is loaded.

use broker_core::queue::{EntryId, UndecidedKey, WorkRecord};
use broker_core::work_queue::KeyHash;
use broker_core::{Millis, Timestamp};
use bytes::{Buf, BufMut};

const RECORD_BYTES: usize = 33;

const SCHEDULED: u8 = 1;
const GROUPED: u8 = 2;
const KEYED: u8 = 3;
const REMEMBERED: u8 = 4;
const UNDECIDED: u8 = 8;
const IS_MOVED: u8 = 1;
const MAY_BE_REFUSED: u8 = 2;
const OUTDATED: u64 = 1;
const IN_PLACE_OF: u64 = 2;

/// Appends a record.
pub(crate) fn put(out: &mut Vec<u8>, record: WorkRecord) {
    let (kind, time, key) = match record {
        WorkRecord::Scheduled { due, ttl, .. } => (
            SCHEDULED,
            due,
            KeyHash([u64::from(ttl.is_some()), ttl.map_or(0, |ttl| ttl.0)]),
        ),
        WorkRecord::Grouped { group, .. } => (GROUPED, Timestamp(0), group),
        WorkRecord::Keyed { key, until, .. } => (KEYED, until, key),
        WorkRecord::Remembered { key, until, .. } => (REMEMBERED, until, key),
        WorkRecord::Outdated { .. } => (REMEMBERED, Timestamp(0), KeyHash([OUTDATED, 0])),
        WorkRecord::InPlaceOf { older, .. } => {
            (REMEMBERED, Timestamp(0), KeyHash([IN_PLACE_OF, older.0]))
        }
        WorkRecord::Undecided { arrival, .. } => {
            let moved = if arrival.is_moved { IS_MOVED } else { 0 };
            let refused = if arrival.may_be_refused {
                MAY_BE_REFUSED
            } else {
                0
            };
            (UNDECIDED | moved | refused, arrival.arrived_at, arrival.key)
        }
    };
    out.put_u8(kind);
    for number in [record.id().0, time.0, key.0[0], key.0[1]] {
        out.put_u64_le(number);
    }
}

/// Parses records. Returns `None` if the bytes are damaged.
pub(crate) fn read(bytes: &[u8]) -> Option<Vec<WorkRecord>> {
    let (records, []) = bytes.as_chunks::<RECORD_BYTES>() else {
        return None;
    };
    records.iter().map(|record| read_one(record)).collect()
}

fn read_one(mut bytes: &[u8]) -> Option<WorkRecord> {
    let (kind, id, time) = (
        bytes.get_u8(),
        EntryId(bytes.get_u64_le()),
        Timestamp(bytes.get_u64_le()),
    );
    let key = KeyHash([bytes.get_u64_le(), bytes.get_u64_le()]);
    Some(match kind {
        SCHEDULED => WorkRecord::Scheduled {
            id,
            due: time,
            ttl: (key.0[0] == 1).then_some(Millis(key.0[1])),
        },
        GROUPED => WorkRecord::Grouped { id, group: key },
        KEYED => WorkRecord::Keyed {
            id,
            key,
            until: time,
        },
        REMEMBERED if (time.0, key.0) == (0, [OUTDATED, 0]) => WorkRecord::Outdated { id },
        REMEMBERED if (time.0, key.0[0]) == (0, IN_PLACE_OF) => WorkRecord::InPlaceOf {
            id,
            older: EntryId(key.0[1]),
        },
        REMEMBERED => WorkRecord::Remembered {
            id,
            key,
            until: time,
        },
        _ if kind & !(IS_MOVED | MAY_BE_REFUSED) == UNDECIDED => {
            let arrival = UndecidedKey {
                key,
                arrived_at: time,
                is_moved: kind & IS_MOVED != 0,
                may_be_refused: kind & MAY_BE_REFUSED != 0,
            };
            WorkRecord::Undecided { id, arrival }
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_as_written_and_damage_is_noticed() {
        let (id, time, key) = (EntryId(1), Timestamp(2), KeyHash([3, 4]));
        let mut records = vec![
            WorkRecord::Keyed {
                id,
                key,
                until: time,
            },
            WorkRecord::Scheduled {
                id,
                due: time,
                ttl: None,
            },
            WorkRecord::Scheduled {
                id,
                due: time,
                ttl: Some(Millis(0)),
            },
            WorkRecord::Grouped { id, group: key },
            WorkRecord::Outdated { id },
            WorkRecord::InPlaceOf {
                id,
                older: EntryId(7),
            },
            WorkRecord::Remembered {
                id,
                key,
                until: time,
            },
        ];
        for (is_moved, may_be_refused) in [(false, false), (true, false), (false, true)] {
            let arrival = UndecidedKey {
                key,
                arrived_at: time,
                is_moved,
                may_be_refused,
            };
            records.push(WorkRecord::Undecided { id, arrival });
        }
        let mut bytes = Vec::new();
        records.iter().for_each(|record| put(&mut bytes, *record));
        assert_eq!([0, 1, 9, 17, 25].map(|at| bytes[at]), [KEYED, 1, 2, 3, 4]);
        assert_eq!(read(&bytes), Some(records));
        assert_eq!(read(&bytes[1..]), None);
        bytes[0] = 5;
        assert_eq!(read(&bytes), None);
    }
}
