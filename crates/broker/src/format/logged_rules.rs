//! The part of a batch that has the [`ArrivalRules`] of the queues that it publishes to.
//!
//! ```text
//! rules = row * count · count u32
//! row   = queue id u64 · TTL in milliseconds u64, all ones for none · key source u64
//! ```
//!
//! The rows are ordered by queue id. A queue without a row has the default rules.

use std::collections::BTreeMap;

use broker_core::Millis;
use broker_core::queue::ArrivalRules;
use bytes::{Buf, BufMut};

const ROW_BYTES: usize = 24;
const COUNT_BYTES: usize = 4;
const NO_TTL: u64 = u64::MAX;

/// The rows that are to be logged, by queue id.
pub(crate) type RulesByQueue = BTreeMap<u64, ArrivalRules>;

/// The rows, borrowed from a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoggedRules<'a>(&'a [[u8; ROW_BYTES]]);

impl<'a> LoggedRules<'a> {
    /// Splits bytes into the rules at their end and what precedes those. Returns `None` if they are too few.
    #[inline]
    pub(super) fn split_from(bytes: &'a [u8]) -> Option<(&'a [u8], Self)> {
        let (rest, count) = bytes.split_last_chunk::<COUNT_BYTES>()?;
        let len = (u32::from_le_bytes(*count) as usize).checked_mul(ROW_BYTES)?;
        let (rest, rows) = rest.split_at(rest.len().checked_sub(len)?);
        Some((rest, Self(rows.as_chunks().0)))
    }

    /// Returns the rules of a queue that the batch publishes to.
    #[inline]
    pub(crate) fn of(self, queue: u64) -> ArrivalRules {
        let found = self.0.binary_search_by_key(&queue, |row| read_row(row).0);
        found.map_or_else(|_| ArrivalRules::default(), |at| read_row(&self.0[at]).1)
    }

    pub(crate) fn rows(self) -> impl Iterator<Item = (u64, ArrivalRules)> {
        self.0.iter().map(read_row)
    }
}

fn read_row(row: &[u8; ROW_BYTES]) -> (u64, ArrivalRules) {
    let mut row = &row[..];
    let (queue, ttl_ms, key_source) = (row.get_u64_le(), row.get_u64_le(), row.get_u64_le());
    let ttl = (ttl_ms != NO_TTL).then_some(Millis(ttl_ms));
    (queue, ArrivalRules { ttl, key_source })
}

pub(super) fn put(out: &mut Vec<u8>, rows: &RulesByQueue) {
    out.reserve_exact(rows.len() * ROW_BYTES + COUNT_BYTES);
    for (queue, rules) in rows {
        out.put_u64_le(*queue);
        out.put_u64_le(rules.ttl.map_or(NO_TTL, |ttl| ttl.0));
        out.put_u64_le(rules.key_source);
    }
    out.put_u32_le(rows.len() as u32);
}

#[cfg(test)]
mod tests {
    use broker_core::Timestamp;
    use cluster::{NodeId, RequestId};

    use super::*;
    use crate::format::batch::{self, BatchCommands, BatchError};

    /// A publish to the queues 7 and 8, as release 0.5.0 logs it on a standalone node.
    const WITHOUT_RULES: &[u8] = b"\x01\
        \x01\x01\0\x64\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \x02\0\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\
        \x0a\0\0\0\x08\0\0\x02\0\0\0\0\0m";
    /// The end of that batch if queue 7 has `RULES`.
    const STORED_RULES: &[u8] = b"\x07\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01\0\0\0";
    const RULES: ArrivalRules = ArrivalRules {
        ttl: Some(Millis(5)),
        key_source: 9,
    };
    const ID: RequestId = RequestId {
        node: NodeId(2),
        epoch: 3,
        sequence: 4,
    };

    fn with_rules() -> Vec<u8> {
        let mut bytes = WITHOUT_RULES.to_vec();
        batch::put_rules(&mut bytes, &[(7, RULES)].into());
        bytes
    }

    fn rules_of(bytes: &[u8]) -> Option<[ArrivalRules; 2]> {
        batch::rules(bytes).map(|rules| [rules.of(7), rules.of(8)])
    }

    fn has_original_commands(bytes: &[u8]) -> bool {
        let original = BatchCommands::of(WITHOUT_RULES).unwrap();
        BatchCommands::of(bytes).unwrap().eq(original)
    }

    #[test]
    fn the_stored_forms_with_and_without_rules_do_not_change() {
        let targets = batch::publish_targets(WITHOUT_RULES).map(|own| Vec::from_iter(own.iter()));
        assert_eq!(Vec::from_iter(targets), [[7, 8]]);
        assert_eq!(rules_of(WITHOUT_RULES), None);
        let stored = [&[0x81][..], &WITHOUT_RULES[1..], STORED_RULES].concat();
        assert_eq!(with_rules(), stored);
        assert_eq!(rules_of(&stored), Some([RULES, ArrivalRules::default()]));
        assert!(has_original_commands(&stored));
    }

    #[test]
    fn rules_survive_a_stamp_and_the_removal_of_a_queue() {
        let built = batch::with_request_id(with_rules().into(), ID, 0, Timestamp(5));
        let stamped = batch::stamp(built, 6, Timestamp(5)).unwrap();
        assert_eq!((stamped[0], batch::request_id(&stamped)), (0x86, Some(ID)));
        for bytes in [with_rules(), stamped.to_vec()] {
            assert!(has_original_commands(&bytes));
            let kept = batch::without_queues(&bytes, |queue| queue == 8).unwrap();
            assert_eq!(rules_of(&kept), Some([RULES, ArrivalRules::default()]));
        }
    }

    #[test]
    fn a_leader_replaces_the_rules_of_an_intact_batch_only() {
        let built = batch::with_request_id(with_rules().into(), ID, 0, Timestamp(5));
        let rows = RulesByQueue::from([(8, RULES), (9, RULES)]);
        let replaced = batch::with_other_rules(&built, &rows).unwrap();
        assert_eq!(rules_of(&replaced), Some([ArrivalRules::default(), RULES]));
        assert_eq!(batch::request_id(&replaced), Some(ID));
        assert_eq!(batch::checksum(&replaced), Some(storage::crc32c(&replaced)));
        assert!(has_original_commands(&replaced));
        let mut damaged = built.to_vec();
        damaged[3] ^= 1;
        assert_eq!(batch::with_other_rules(&damaged, &rows), None);
    }

    #[test]
    fn a_count_beyond_the_batch_is_refused() {
        let mut bytes = with_rules();
        *bytes.last_mut().unwrap() = 1;
        let error = BatchCommands::of(&bytes).err();
        assert_eq!(error, Some(BatchError::Truncated(bytes.len())));
    }
}
