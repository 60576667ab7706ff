//! The bindings of a headers exchange, indexed by the headers that they require.
//!
//! A *key* is the hash of a header's name and value. An `any` binding is listed under the key of each
//! of its headers. An `all` binding is listed under one, which had the fewest bindings at the time.
//! The index only selects candidates for [`HeadersMatch::matches`], so a collision changes no route.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use amqp::{Table, Value};
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;

use super::{HeadersMatch, MatchMode, as_float};
use crate::exchange::table::{BindingTarget, BindingTargets};

/// Up to this many bindings are tested one by one, without hashing the message's headers.
const BINDINGS_SCANNED_MAX: usize = 8;

/// The key of the bindings that match every message.
const UNCONDITIONAL: u64 = 0;

/// The bindings of a headers exchange.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeadersTable {
    rules: BTreeMap<u64, (HeadersMatch, BindingTarget)>,
    /// The sequence numbers under each key. No set is empty.
    by_key: BTreeMap<u64, BTreeSet<u64>>,
}

impl HeadersTable {
    pub(crate) fn bind(&mut self, sequence: u64, rule: HeadersMatch, target: BindingTarget) {
        let mut keys = keys_of(&rule);
        if rule.mode == MatchMode::All {
            keys.sort_by_key(|key| self.by_key.get(key).map_or(0, BTreeSet::len));
            keys.truncate(1);
        }
        for key in keys {
            self.by_key.entry(key).or_default().insert(sequence);
        }
        self.rules.insert(sequence, (rule, target));
    }

    pub(crate) fn unbind(&mut self, sequence: u64) {
        let Some((rule, _)) = self.rules.remove(&sequence) else {
            return;
        };
        for key in keys_of(&rule) {
            if let Some(listed) = self.by_key.get_mut(&key)
                && listed.remove(&sequence)
                && listed.is_empty()
            {
                self.by_key.remove(&key);
            }
        }
    }

    /// Appends the targets of the matching bindings, in creation order.
    pub(crate) fn route(&self, headers: Option<&Table>, out: &mut BindingTargets) {
        let none = Table::new();
        let headers = headers.unwrap_or(&none);
        let matching = |(rule, target): &(HeadersMatch, BindingTarget)| {
            rule.matches(headers).then_some(*target)
        };
        if self.rules.len() <= BINDINGS_SCANNED_MAX {
            out.extend(self.rules.values().filter_map(matching));
        } else {
            let candidates = self.candidates(headers).into_iter();
            out.extend(candidates.filter_map(|sequence| matching(self.rules.get(&sequence)?)));
        }
    }

    /// Returns the sequence numbers of the bindings that may match, in ascending order.
    fn candidates(&self, headers: &Table) -> SmallVec<u64, 16> {
        let mut keys = SmallVec::<u64, 16>::from([UNCONDITIONAL]);
        for (name, value) in headers.iter() {
            keys.push(key_of(name.as_bytes(), value));
            keys.push(key_of(name.as_bytes(), &Value::Void));
        }
        // A repeated header must not multiply the candidates.
        keys.sort_unstable();
        keys.dedup();
        let listed = keys.iter().filter_map(|key| self.by_key.get(key));
        let mut found: SmallVec<u64, 16> = listed.flatten().copied().collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Returns the keys under which a binding can be listed.
fn keys_of(rule: &HeadersMatch) -> Vec<u64> {
    if rule.mode == MatchMode::All && rule.expected.is_empty() {
        return vec![UNCONDITIONAL];
    }
    let expected = rule.expected.iter();
    expected
        .map(|(name, value)| key_of(name.as_bytes(), value))
        .collect()
}

/// Returns the same key for values that `same_value` finds equal. A void value, an array and a table
/// have the key of the name alone.
fn key_of(name: &[u8], value: &Value) -> u64 {
    let number = match value {
        Value::Bool(flag) => Some(u64::from(*flag)),
        Value::Timestamp(seconds) => Some(*seconds),
        Value::Decimal { value, .. } => Some(u64::from(*value)),
        // The sign is left out, because 0.0 equals -0.0.
        Value::F32(_) | Value::F64(_) => as_float(value).map(|float| float.abs().to_bits()),
        _ => value.as_i64().map(i64::cast_unsigned),
    };
    FxBuildHasher.hash_one((name, number, value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use amqp::ByteString;
    use proptest::collection::vec;
    use proptest::prelude::{Strategy, proptest};
    use proptest::sample::select;

    use super::*;
    use crate::ids::QueueId;

    fn queue(number: u64) -> BindingTarget {
        BindingTarget::Queue(QueueId(number))
    }

    /// Tables with repeated names, and with values that are equal in different types.
    fn tables() -> impl Strategy<Value = Table> {
        let values = vec![
            Value::Void,
            Value::Bool(true),
            Value::U8(1),
            Value::I64(1),
            Value::I8(-1),
            Value::I32(-1),
            Value::F32(0.0),
            Value::F64(-0.0),
            Value::F32(1.5),
            Value::F64(1.5),
            Value::F64(f64::NAN),
            Value::Timestamp(1),
            Value::Decimal { scale: 1, value: 1 },
            Value::from("x"),
            Value::ByteArray(ByteString::new(*b"x")),
            Value::Array(vec![Value::I8(1)]),
            Value::Array(vec![Value::I64(1)]),
            Value::Table(Table::new()),
        ];
        let entries = vec((select(vec!["a", "b", "x-c"]), select(values)), 0..4);
        entries.prop_map(|entries| entries.into_iter().collect::<Table>())
    }

    fn rules() -> impl Strategy<Value = HeadersMatch> {
        let modes = select(vec!["all", "any", "all-with-x", "any-with-x"]);
        (tables(), modes).prop_map(|(mut arguments, mode)| {
            arguments.insert("x-match", mode);
            HeadersMatch::parse(&arguments).unwrap()
        })
    }

    fn check_routes(rules: &[HeadersMatch], messages: &[Table]) {
        let mut table = HeadersTable::default();
        let mut bound = Vec::from_iter((0_u64..).zip(rules));
        for &(sequence, rule) in &bound {
            table.bind(sequence, rule.clone(), queue(sequence));
        }
        while !bound.is_empty() {
            for headers in messages {
                let mut routed = BindingTargets::new();
                table.route(Some(headers), &mut routed);
                let matching = bound.iter().filter(|(_, rule)| rule.matches(headers));
                let wanted = Vec::from_iter(matching.map(|(sequence, _)| queue(*sequence)));
                assert_eq!(routed.into_vec(), wanted);
            }
            table.unbind(bound.remove(bound.len() / 3).0);
        }
        assert!(table.by_key.is_empty());
    }

    proptest! {
        #[test]
        fn the_index_routes_like_the_plain_matcher(
            bound in vec(rules(), 1..50),
            messages in vec(tables(), 1..20),
        ) {
            check_routes(&bound, &messages);
        }
    }

    #[test]
    fn a_header_that_all_bindings_share_does_not_make_them_candidates() {
        let headers =
            |id: u32| Table::from_iter([("app", Value::from("shop")), ("id", Value::U32(id))]);
        let mut table = HeadersTable::default();
        for id in 0..2_000_u32 {
            let rule = HeadersMatch::parse(&headers(id)).unwrap();
            table.bind(u64::from(id), rule, queue(u64::from(id)));
        }
        assert_eq!(table.candidates(&headers(700)).into_vec(), [0, 700]);
    }
}
