//! Stores one exchange with its bindings.
//!
//! Outgoing bindings have the exchange as their source. They are kept both in the routing table and
//! in a map by identity. Incoming bindings have the exchange as their destination. Callers validate
//! a binding before they add it.

use std::sync::Arc;

use amqp::Table;
use rustc_hash::FxHashMap;

use super::incoming_bindings::IncomingBindings;
use super::record::{Binding, ExchangeRecord};
use crate::exchange::ExchangeKind;
use crate::exchange::table::{BindingTarget, ExchangeSlot, RoutingTable, TableBinding};
use crate::object_memory::sizes;

/// An exchange with its bindings.
#[derive(Clone, Debug)]
pub struct Exchange {
    pub(super) record: Arc<ExchangeRecord>,
    table: RoutingTable,
    routing_kind: ExchangeKind,
    outgoing: FxHashMap<BindingIdentity, OutgoingBinding>,
    pub(super) incoming: IncomingBindings,
    /// Whether it has had a binding to a permanent queue or an exchange. This is not stored.
    pub(super) had_permanent_binding: bool,
}

/// The identity of a binding among those of one source exchange.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct BindingIdentity {
    target: BindingTarget,
    key: Arc<str>,
    /// The arguments, sorted by key and encoded.
    arguments: Box<[u8]>,
}

#[derive(Clone, Debug)]
struct OutgoingBinding {
    binding: Arc<Binding>,
    sequence: u64,
}

impl Exchange {
    /// Creates an exchange without bindings.
    pub(super) fn new(record: Arc<ExchangeRecord>) -> Self {
        let routing_kind = record.kind.routing_kind(&record.arguments);
        Self {
            table: RoutingTable::new(routing_kind, &record.arguments),
            record,
            routing_kind,
            outgoing: FxHashMap::default(),
            incoming: IncomingBindings::new(),
            had_permanent_binding: false,
        }
    }

    /// Returns the exchange's record.
    pub fn record(&self) -> &Arc<ExchangeRecord> {
        &self.record
    }

    /// Returns the number of bindings that have this exchange as their source.
    pub fn outgoing_count(&self) -> usize {
        self.outgoing.len()
    }

    /// Returns whether it has lost all bindings, and not only those of subscribers that come and go. A
    /// restart may forget that, so only a diagnosis may depend on it.
    pub fn has_stopped_routing(&self) -> bool {
        self.had_permanent_binding && self.outgoing.is_empty()
    }

    pub(crate) fn table(&self) -> &RoutingTable {
        &self.table
    }

    /// Returns the type that routes its messages. It differs from the declared type only for a
    /// delayed exchange.
    pub(crate) fn routing_kind(&self) -> ExchangeKind {
        self.routing_kind
    }

    /// Returns the estimated memory that the outgoing bindings share.
    pub(super) fn shared_binding_bytes(&self) -> u64 {
        match &self.table {
            RoutingTable::Topic(trie) => trie.word_count() as u64 * sizes::TOPIC_WORD_BYTES,
            _ => 0,
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        self.record.name.as_str().is_empty()
    }

    pub(crate) fn is_delayed(&self) -> bool {
        self.record.kind == ExchangeKind::DelayedMessage
    }

    pub(crate) fn keeps_history(&self) -> bool {
        self.routing_kind == ExchangeKind::RecentHistory
    }

    /// Returns the exchanges that are bound to this one, in no particular order.
    pub(crate) fn bound_exchanges(&self) -> impl Iterator<Item = ExchangeSlot> {
        self.outgoing
            .keys()
            .filter_map(|identity| match identity.target {
                BindingTarget::Exchange(slot) => Some(slot),
                BindingTarget::Queue(_) => None,
            })
    }

    /// Returns the outgoing bindings, oldest first.
    pub(crate) fn bindings(&self) -> Vec<(Arc<Binding>, BindingTarget)> {
        let mut sorted: Vec<_> = self.outgoing.iter().collect();
        sorted.sort_unstable_by_key(|(_, outgoing)| outgoing.sequence);
        sorted
            .into_iter()
            .map(|(identity, outgoing)| (outgoing.binding.clone(), identity.target))
            .collect()
    }

    /// Returns the outgoing bindings with their sequence numbers, in no particular order.
    pub(super) fn outgoing(&self) -> impl Iterator<Item = (u64, &Arc<Binding>)> {
        self.outgoing
            .values()
            .map(|outgoing| (outgoing.sequence, &outgoing.binding))
    }

    pub(super) fn find_binding(
        &self,
        target: BindingTarget,
        key: &str,
        arguments: &Table,
    ) -> Option<&Arc<Binding>> {
        let identity = identity(target, key.into(), arguments);
        self.outgoing
            .get(&identity)
            .map(|outgoing| &outgoing.binding)
    }

    /// Adds an outgoing binding, which must be new.
    pub(super) fn add_binding(
        &mut self,
        target: BindingTarget,
        binding: Arc<Binding>,
        sequence: u64,
    ) {
        self.table.bind(table_binding(&binding, target, sequence));
        let identity = identity(target, binding.key.clone(), &binding.arguments);
        self.outgoing
            .insert(identity, OutgoingBinding { binding, sequence });
    }

    /// Gives a binding another target with the same name. Every key keeps its destination.
    pub(super) fn retarget(
        &mut self,
        binding: &Arc<Binding>,
        (from, to): (BindingTarget, BindingTarget),
    ) {
        let earlier = identity(from, binding.key.clone(), &binding.arguments);
        let Some(sequence) = self.outgoing.get(&earlier).map(|found| found.sequence) else {
            return;
        };
        self.remove_binding(from, binding);
        self.add_binding(to, binding.clone(), sequence);
        // These tables must get their bindings oldest first.
        if let ExchangeKind::ConsistentHash | ExchangeKind::Headers = self.routing_kind {
            let mut all = Vec::from_iter(&self.outgoing);
            all.sort_unstable_by_key(|(_, outgoing)| outgoing.sequence);
            self.table = RoutingTable::new(self.routing_kind, &self.record.arguments);
            for (identity, OutgoingBinding { binding, sequence }) in all {
                self.table
                    .bind(table_binding(binding, identity.target, *sequence));
            }
        }
    }

    /// Returns the sequence number that the binding had.
    pub(super) fn remove_binding(
        &mut self,
        target: BindingTarget,
        binding: &Binding,
    ) -> Option<u64> {
        let identity = identity(target, binding.key.clone(), &binding.arguments);
        let sequence = self.outgoing.remove(&identity)?.sequence;
        self.table.unbind(table_binding(binding, target, sequence));
        Some(sequence)
    }
}

fn identity(target: BindingTarget, key: Arc<str>, arguments: &Table) -> BindingIdentity {
    let mut encoded = Vec::new();
    arguments.encode(&mut encoded);
    BindingIdentity {
        target,
        key,
        arguments: encoded.into(),
    }
}

fn table_binding(binding: &Binding, target: BindingTarget, sequence: u64) -> TableBinding<'_> {
    TableBinding {
        key: &binding.key,
        arguments: &binding.arguments,
        target,
        name: binding.destination.name(),
        sequence,
    }
}
