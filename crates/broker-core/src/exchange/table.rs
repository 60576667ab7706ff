//! The routing table of one exchange: its bindings, indexed to suit the exchange type.
//!
//! A table is updated one binding at a time and never rebuilt. A lookup may return the same target
//! several times. The router removes the duplicates.

use amqp::Table;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::hash::{ConsistentHash, ModulusHash};
use super::headers::{HeadersMatch, HeadersTable};
use super::hops::HopRule;
use super::topic::TopicTrie;
use super::{ExchangeKind, HashSource};
use crate::ids::QueueId;
use crate::message_view::MessageView;

/// The index of an exchange within its vhost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ExchangeSlot(pub(crate) u32);

/// The resolved destination of a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum BindingTarget {
    Queue(QueueId),
    Exchange(ExchangeSlot),
}

/// The result of a routing table lookup.
pub(crate) type BindingTargets = SmallVec<BindingTarget, 8>;

/// The inputs of a routing table lookup.
#[derive(Clone, Copy)]
pub(crate) struct RouteInput<'a> {
    /// The routing key, or one of the `CC` and `BCC` keys.
    pub(crate) key: &'a [u8],
    pub(crate) message: &'a dyn MessageView,
    /// A random number, for the random exchange types.
    pub(crate) seed: u64,
    /// Returns whether a queue is on the publisher's node. `None` treats all queues as local.
    pub(crate) is_local: Option<&'a dyn Fn(QueueId) -> bool>,
}

/// A binding, as it is added to or removed from a routing table.
#[derive(Clone, Copy)]
pub(crate) struct TableBinding<'a> {
    pub(crate) key: &'a str,
    pub(crate) arguments: &'a Table,
    pub(crate) target: BindingTarget,
    /// The destination's name, by which a modulus-hash exchange orders its targets.
    pub(crate) name: &'a str,
    /// A cluster-wide sequence number that increases with each new binding.
    pub(crate) sequence: u64,
}

/// The bindings of one exchange.
#[derive(Clone, Debug)]
pub(crate) enum RoutingTable {
    Direct(FxHashMap<Box<[u8]>, TargetSet>),
    Fanout(TargetSet),
    Topic(Box<TopicTrie>),
    /// Allocated by the first binding, because every vhost has two such exchanges.
    Headers(Option<Box<HeadersTable>>),
    ConsistentHash(Box<ConsistentHash>),
    ModulusHash(ModulusHash),
    Random(TargetSet),
    LocalRandom(TargetSet),
    FederationUpstream(Box<HopRule>, TargetSet),
}

impl RoutingTable {
    /// Creates an empty table for an exchange that routes like `kind`.
    pub(crate) fn new(kind: ExchangeKind, arguments: &Table) -> Self {
        match kind {
            ExchangeKind::Direct => Self::Direct(FxHashMap::default()),
            ExchangeKind::Fanout | ExchangeKind::RecentHistory | ExchangeKind::DelayedMessage => {
                Self::Fanout(TargetSet::default())
            }
            ExchangeKind::Topic => Self::Topic(Box::default()),
            ExchangeKind::Headers => Self::Headers(None),
            ExchangeKind::ConsistentHash => {
                let source = HashSource::parse(arguments).unwrap_or_default();
                Self::ConsistentHash(Box::new(ConsistentHash::new(source)))
            }
            ExchangeKind::ModulusHash => Self::ModulusHash(ModulusHash::default()),
            ExchangeKind::Random => Self::Random(TargetSet::default()),
            ExchangeKind::LocalRandom => Self::LocalRandom(TargetSet::default()),
            ExchangeKind::FederationUpstream => {
                let rule = HopRule::parse(arguments).unwrap_or_default();
                Self::FederationUpstream(Box::new(rule), TargetSet::default())
            }
        }
    }

    /// Adds a binding. It must be new, and its key and arguments must have been validated.
    pub(crate) fn bind(&mut self, bound: TableBinding<'_>) {
        match self {
            Self::Direct(keys) => match keys.get_mut(bound.key.as_bytes()) {
                Some(targets) => targets.add(bound.target),
                None => {
                    let mut targets = TargetSet::default();
                    targets.add(bound.target);
                    keys.insert(bound.key.as_bytes().into(), targets);
                }
            },
            Self::Fanout(targets)
            | Self::Random(targets)
            | Self::LocalRandom(targets)
            | Self::FederationUpstream(_, targets) => {
                targets.add(bound.target);
            }
            Self::Topic(trie) => trie.bind(bound.key, bound.target),
            Self::Headers(table) => {
                if let Ok(rule) = HeadersMatch::parse(bound.arguments) {
                    table
                        .get_or_insert_default()
                        .bind(bound.sequence, rule, bound.target);
                }
            }
            Self::ConsistentHash(ring) => ring.bind(bound.sequence, bound.key, bound.target),
            Self::ModulusHash(ring) => ring.bind(bound.name, bound.target),
        }
    }

    /// Removes an existing binding.
    pub(crate) fn unbind(&mut self, bound: TableBinding<'_>) {
        match self {
            Self::Direct(keys) => {
                if let Some(targets) = keys.get_mut(bound.key.as_bytes()) {
                    targets.remove(bound.target);
                    if targets.is_empty() {
                        keys.remove(bound.key.as_bytes());
                    }
                }
            }
            Self::Fanout(targets)
            | Self::Random(targets)
            | Self::LocalRandom(targets)
            | Self::FederationUpstream(_, targets) => {
                targets.remove(bound.target);
            }
            Self::Topic(trie) => trie.unbind(bound.key, bound.target),
            Self::Headers(None) => {}
            Self::Headers(Some(table)) => table.unbind(bound.sequence),
            Self::ConsistentHash(ring) => ring.unbind(bound.sequence),
            Self::ModulusHash(ring) => ring.unbind(bound.name, bound.target),
        }
    }

    /// Appends the targets of a message to `out`.
    pub(crate) fn route(&self, probe: RouteInput<'_>, out: &mut BindingTargets) {
        match self {
            Self::Direct(keys) => {
                if let Some(targets) = keys.get(probe.key) {
                    out.extend(targets.iter());
                }
            }
            Self::Fanout(targets) => out.extend(targets.iter()),
            Self::Topic(trie) => trie.route(probe.key, out),
            Self::Headers(None) => {}
            Self::Headers(Some(table)) => table.route(probe.message.headers(), out),
            Self::ConsistentHash(ring) => out.extend(ring.pick(probe.key, probe.message)),
            Self::ModulusHash(ring) => out.extend(ring.pick(probe.key)),
            Self::Random(targets) => out.extend(targets.pick(probe.seed, |_| true)),
            Self::LocalRandom(targets) => {
                let is_local = |target: BindingTarget| match (target, probe.is_local) {
                    (BindingTarget::Queue(queue), Some(is_local)) => is_local(queue),
                    _ => true,
                };
                out.extend(targets.pick(probe.seed, is_local));
            }
            Self::FederationUpstream(rule, targets) => {
                if rule.allows(probe.message.headers()) {
                    out.extend(targets.iter());
                }
            }
        }
    }

    /// Returns whether all messages with the same key have the same targets.
    pub(crate) fn depends_on_key_only(&self) -> bool {
        match self {
            Self::Direct(_) | Self::Fanout(_) | Self::Topic(_) | Self::ModulusHash(_) => true,
            Self::ConsistentHash(ring) => ring.source() == &HashSource::RoutingKey,
            Self::Headers(_) | Self::Random(_) | Self::LocalRandom(_) => false,
            Self::FederationUpstream(..) => false,
        }
    }

    /// Returns whether the table is queried only once per message, with the routing key, and not
    /// again for each `CC` and `BCC` key.
    pub(crate) fn ignores_keys(&self) -> bool {
        match self {
            Self::Fanout(_) | Self::Headers(_) | Self::Random(_) | Self::LocalRandom(_) => true,
            Self::ConsistentHash(_) | Self::FederationUpstream(..) => true,
            Self::Direct(_) | Self::Topic(_) | Self::ModulusHash(_) => false,
        }
    }
}

/// A set with more targets than this uses a hash index instead of a linear scan.
const TARGETS_SCANNED_MAX: usize = 16;

/// A set of targets that counts the bindings to each.
#[derive(Clone, Debug, Default)]
pub(crate) struct TargetSet {
    entries: SmallVec<(BindingTarget, u32), 1>,
    positions: Option<Box<FxHashMap<BindingTarget, usize>>>,
}

impl TargetSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = BindingTarget> + '_ {
        self.entries.iter().map(|(target, _)| *target)
    }

    pub(crate) fn add(&mut self, target: BindingTarget) {
        if let Some(place) = self.position(target) {
            self.entries[place].1 += 1;
            return;
        }
        self.entries.push((target, 1));
        let last = self.entries.len() - 1;
        match &mut self.positions {
            Some(places) => {
                places.insert(target, last);
            }
            None if self.entries.len() > TARGETS_SCANNED_MAX => {
                let places = self
                    .iter()
                    .enumerate()
                    .map(|(place, target)| (target, place));
                self.positions = Some(Box::new(places.collect()));
            }
            None => {}
        }
    }

    pub(crate) fn remove(&mut self, target: BindingTarget) {
        let Some(place) = self.position(target) else {
            return;
        };
        self.entries[place].1 -= 1;
        if self.entries[place].1 > 0 {
            return;
        }
        self.entries.swap_remove(place);
        let moved = self.entries.get(place).map(|(target, _)| *target);
        if let Some(places) = &mut self.positions {
            places.remove(&target);
            if let Some(moved) = moved {
                places.insert(moved, place);
            }
        }
        self.shrink();
    }

    /// Frees memory when most of it is unused.
    fn shrink(&mut self) {
        if self.entries.len() <= TARGETS_SCANNED_MAX / 2 {
            self.positions = None;
        }
        if self.entries.len() * 4 < self.entries.capacity() {
            self.entries.shrink_to_fit();
        }
    }

    /// Returns the first suitable target, starting at a position that `seed` selects.
    fn pick(&self, seed: u64, suits: impl Fn(BindingTarget) -> bool) -> Option<BindingTarget> {
        let count = self.entries.len();
        let start = usize::try_from(seed % count.max(1) as u64).unwrap_or_default();
        (0..count)
            .map(|step| self.entries[(start + step) % count].0)
            .find(|target| suits(*target))
    }

    fn position(&self, target: BindingTarget) -> Option<usize> {
        match &self.positions {
            Some(places) => places.get(&target).copied(),
            None => self.entries.iter().position(|(other, _)| *other == target),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_set_counts_like_a_map(steps in prop::collection::vec((any::<bool>(), 0u64..40), 0..300)) {
            let mut set = TargetSet::default();
            let mut model = std::collections::BTreeMap::<BindingTarget, u32>::new();
            for (adds, number) in steps {
                let target = BindingTarget::Queue(QueueId(number));
                if adds {
                    set.add(target);
                    *model.entry(target).or_default() += 1;
                } else {
                    set.remove(target);
                    if let Some(count) = model.get_mut(&target) {
                        *count -= 1;
                        if *count == 0 {
                            model.remove(&target);
                        }
                    }
                }
                let mut held: Vec<BindingTarget> = set.iter().collect();
                held.sort();
                prop_assert_eq!(held, model.keys().copied().collect::<Vec<_>>());
            }
        }
    }
}
