//! The bindings of a headers exchange, indexed by the headers that they require.
//!
//! A *key* is the hash of a header's name and value, and a *path* is a sorted list of keys. An `all`
//! binding is listed at the path of all its keys together, and an `any` binding at each key alone.
//! The paths form a tree, of which a message visits only the nodes whose keys it has. Its cost
//! therefore depends neither on how many bindings share a header, nor on how many names they use.
//!
//! The index only selects candidates for [`HeadersMatch::matches`], so a collision changes no route.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use amqp::{ShortString, Table, Value};
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;

use super::{HeadersMatch, MatchMode, as_float};
use crate::exchange::table::{BindingTarget, BindingTargets};

/// Up to this many bindings are tested one by one, without hashing the message's headers.
const BINDINGS_SCANNED_MAX: usize = 8;

/// The node of the empty path, which lists the bindings that match every message.
const ROOT: u64 = 0;

/// Leads from a node to one of its children.
#[derive(Clone, Copy, Debug)]
struct Edge {
    child: u64,
    /// The number of listed paths that use the edge. It is never 0.
    paths: usize,
}

/// The bindings of a headers exchange.
///
/// The tree is stored flat, because it is as deep as a binding has headers.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeadersTable {
    rules: BTreeMap<u64, (HeadersMatch, BindingTarget)>,
    /// By parent and key.
    edges: BTreeMap<(u64, u64), Edge>,
    /// Each node with the sequence number of a binding whose path ends there.
    listed: BTreeSet<(u64, u64)>,
    last_node: u64,
}

impl HeadersTable {
    pub(crate) fn bind(&mut self, sequence: u64, rule: HeadersMatch, target: BindingTarget) {
        for path in paths_of(&rule) {
            let mut node = ROOT;
            for key in path {
                let edge = self.edges.entry((node, key)).or_insert_with(|| {
                    self.last_node += 1;
                    Edge {
                        child: self.last_node,
                        paths: 0,
                    }
                });
                edge.paths += 1;
                node = edge.child;
            }
            self.listed.insert((node, sequence));
        }
        self.rules.insert(sequence, (rule, target));
    }

    pub(crate) fn unbind(&mut self, sequence: u64) {
        let Some((rule, _)) = self.rules.remove(&sequence) else {
            return;
        };
        for path in paths_of(&rule) {
            let mut node = ROOT;
            for key in path {
                if let Entry::Occupied(mut edge) = self.edges.entry((node, key)) {
                    node = edge.get().child;
                    edge.get_mut().paths -= 1;
                    if edge.get().paths == 0 {
                        edge.remove();
                    }
                }
            }
            self.listed.remove(&(node, sequence));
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
        let mut keys = SmallVec::<u64, 16>::new();
        for (name, value) in headers.iter() {
            keys.push(key_of(name.as_bytes(), value));
            keys.push(key_of(name.as_bytes(), &Value::Void));
        }
        keys.sort_unstable();
        let mut found = SmallVec::<u64, 16>::new();
        // Each node to visit, with the message's keys that can continue its path.
        let mut pending = SmallVec::<(u64, &[u64]), 16>::new();
        pending.push((ROOT, keys.as_slice()));
        while let Some((node, mut rest)) = pending.pop() {
            let listed = self.listed.range((node, 0)..);
            let listed = listed.take_while(|(at, _)| *at == node);
            found.extend(listed.map(|(_, sequence)| *sequence));
            // Each round passes at least one key and one edge, so the shorter list ends the loop.
            while let Some(&lowest) = rest.first()
                && let Some((&(parent, key), edge)) = self.edges.range((node, lowest)..).next()
                && parent == node
            {
                let (passed, later) = rest.split_at(rest.partition_point(|other| *other <= key));
                if passed.last() == Some(&key) {
                    pending.push((edge.child, later));
                }
                rest = later;
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Returns the paths at which a binding is listed.
fn paths_of(rule: &HeadersMatch) -> Vec<Vec<u64>> {
    let keys = distinct_keys(rule.expected.iter());
    match rule.mode {
        MatchMode::All => vec![keys],
        MatchMode::Any => keys.into_iter().map(|key| vec![key]).collect(),
    }
}

/// Returns the keys of a table's entries in ascending order, each one once.
fn distinct_keys<'a>(entries: impl Iterator<Item = &'a (ShortString, Value)>) -> Vec<u64> {
    let mut keys = Vec::from_iter(entries.map(|(name, value)| key_of(name.as_bytes(), value)));
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Returns the same key for values that `same_value` finds equal. A void value has the key of the
/// name alone.
fn key_of(name: &[u8], value: &Value) -> u64 {
    let number = match value {
        Value::Bool(flag) => Some(u64::from(*flag)),
        Value::Timestamp(seconds) => Some(*seconds),
        Value::Decimal { value, .. } => Some(u64::from(*value)),
        // The sign is left out, because 0.0 equals -0.0.
        Value::F32(_) | Value::F64(_) => as_float(value).map(|float| float.abs().to_bits()),
        Value::Array(items) => {
            let keys = Vec::from_iter(items.iter().map(|item| key_of(b"", item)));
            Some(FxBuildHasher.hash_one(keys))
        }
        Value::Table(table) => Some(FxBuildHasher.hash_one(distinct_keys(table.iter()))),
        _ => value.as_i64().map(i64::cast_unsigned),
    };
    // Keys sort by their names, so bindings with the same names give a message only one path to follow.
    let of_value = FxBuildHasher.hash_one((name, number, value.as_bytes())) as u32;
    (FxBuildHasher.hash_one(name) << 32) | u64::from(of_value)
}

#[cfg(test)]
mod tests {
    use amqp::ByteString;
    use proptest::collection::vec;
    use proptest::prelude::{Just, Strategy};
    use proptest::prop_oneof;
    use proptest::sample::select;
    use proptest::test_runner::TestRunner;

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
            Value::Table(Table::from_iter([("a", Value::I8(1)), ("b", Value::Void)])),
            Value::Table(Table::from_iter([("b", Value::Void), ("a", Value::I64(1))])),
        ];
        // Two values are frequent, so that bindings with several headers match too.
        let values = prop_oneof![Just(Value::Void), Just(Value::I16(1)), select(values)];
        let entries = vec((select(vec!["a", "b", "x-c"]), values), 0..5);
        entries.prop_map(|entries| entries.into_iter().collect::<Table>())
    }

    fn rules() -> impl Strategy<Value = HeadersMatch> {
        let modes = select(vec!["all", "any", "all-with-x", "any-with-x"]);
        (tables(), modes).prop_map(|(mut arguments, mode)| {
            arguments.insert("x-match", mode);
            HeadersMatch::parse(&arguments).unwrap()
        })
    }

    /// Adds the bindings one by one. Every third step, and each one after the last, removes one.
    fn check_routes(rules: &[HeadersMatch], messages: &[Table]) {
        let mut table = HeadersTable::default();
        let mut bound = Vec::new();
        for step in 0..2 * rules.len() {
            if let Some(rule) = rules.get(step) {
                table.bind(step as u64, rule.clone(), queue(step as u64));
                bound.push((step as u64, rule));
            }
            if !bound.is_empty() && (step % 3 == 2 || step >= rules.len()) {
                table.unbind(bound.remove(bound.len() / 3).0);
            }
            for headers in messages {
                let mut routed = BindingTargets::new();
                table.route(Some(headers), &mut routed);
                let matching = bound.iter().filter(|(_, rule)| rule.matches(headers));
                let wanted = Vec::from_iter(matching.map(|(sequence, _)| queue(*sequence)));
                assert_eq!(routed.into_vec(), wanted);
            }
        }
        assert!(table.edges.is_empty() && table.listed.is_empty());
    }

    #[test]
    fn the_index_routes_like_the_plain_matcher() {
        let cases = (vec(rules(), 1..60), vec(tables(), 1..10));
        let checked = TestRunner::deterministic().run(&cases, |(bound, messages)| {
            check_routes(&bound, &messages);
            Ok(())
        });
        checked.unwrap();
    }

    /// Binds 1,000 tables, and returns the candidates for a message that has the 700th.
    fn candidates_among(headers: impl Fn(u32) -> Table) -> Vec<u64> {
        let mut table = HeadersTable::default();
        for id in 0..1_000_u32 {
            let rule = HeadersMatch::parse(&headers(id)).unwrap();
            table.bind(u64::from(id), rule, queue(u64::from(id)));
        }
        table.candidates(&headers(700)).into_vec()
    }

    #[test]
    fn a_header_that_all_bindings_share_does_not_make_them_candidates() {
        let ids: [fn(u32) -> Value; 3] = [
            Value::U32,
            |id| Value::Array(vec![Value::U32(id)]),
            |id| Value::Table(Table::from_iter([("id", Value::U32(id))])),
        ];
        for value in ids {
            let headers = |id| Table::from_iter([("app", Value::from("shop")), ("id", value(id))]);
            assert_eq!(candidates_among(headers), [700]);
        }
    }

    #[test]
    fn headers_with_few_values_select_a_binding_together() {
        let headers = |id: u32| {
            let digits = [
                ("region", id / 100),
                ("type", id / 10 % 10),
                ("tenant", id % 10),
            ];
            Table::from_iter(digits.map(|(name, digit)| (name, Value::U32(digit))))
        };
        assert_eq!(candidates_among(headers), [700]);
    }
}
