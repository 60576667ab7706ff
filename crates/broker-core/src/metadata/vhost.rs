//! Stores one vhost: its exchanges and their bindings, its queues by name, and its policies.
//!
//! Each binding is recorded at both its source and its destination, so it can be found and removed
//! from either end without scanning the whole vhost. Callers validate a change before they make it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use amqp::Table;
use rustc_hash::{FxHashMap, FxHashSet};

use super::exchange_bindings::Exchange;
use super::incoming_bindings::{IncomingBinding, IncomingBindings};
use super::queues_by_name::QueuesByName;
use super::record::{
    Binding, Destination, ExchangeRecord, Limits, Parameter, QueueRecord, VhostRecord,
};
use crate::exchange::table::{BindingTarget, ExchangeSlot};
use crate::ids::QueueId;
use crate::names::{ExchangeName, UserName, VhostName};
use crate::object_memory::{ObjectKind, ObjectUsage, Size, sizes};
use crate::policy::{AppliedPolicies, Definition, PolicyList, PolicyOrigin, PolicyScope};

/// A virtual host.
#[derive(Clone, Debug)]
pub struct Vhost {
    name: VhostName,
    pub(super) record: VhostRecord,
    pub(super) limits: Limits,
    /// The users that have permissions or topic permissions in it.
    pub(super) users: BTreeSet<UserName>,
    pub(super) policies: PolicyList,
    pub(super) operator_policies: PolicyList,
    pub(super) defaults: Definition,
    /// Whether the defaults came from the API or from a policy file.
    pub(super) defaults_origin: PolicyOrigin,
    /// Indexed by component and name.
    pub(super) parameters: BTreeMap<(Box<str>, Box<str>), Parameter>,
    exchanges: Vec<Option<Exchange>>,
    free_slots: Vec<ExchangeSlot>,
    slots: FxHashMap<ExchangeName, ExchangeSlot>,
    queues: QueuesByName,
    /// The incoming bindings of each queue.
    queue_bindings: FxHashMap<QueueId, IncomingBindings>,
    /// The estimated memory of its queues, exchanges and bindings.
    pub(super) objects: ObjectUsage,
    /// What the sum over all vhosts includes for this one.
    pub(super) summed_size: Size,
}

impl Vhost {
    pub(super) fn new(name: VhostName, record: VhostRecord) -> Self {
        Self {
            name,
            record,
            limits: Limits::new(),
            users: BTreeSet::new(),
            policies: PolicyList::default(),
            operator_policies: PolicyList::default(),
            defaults: Definition::new(),
            defaults_origin: PolicyOrigin::Api,
            parameters: BTreeMap::new(),
            exchanges: Vec::new(),
            free_slots: Vec::new(),
            slots: FxHashMap::default(),
            queues: QueuesByName::default(),
            queue_bindings: FxHashMap::default(),
            objects: ObjectUsage::default(),
            summed_size: Size::default(),
        }
    }

    /// Returns the vhost's name.
    pub fn name(&self) -> &VhostName {
        &self.name
    }

    /// Returns the vhost's description, tags and other properties.
    pub fn record(&self) -> &VhostRecord {
        &self.record
    }

    /// Returns the vhost's limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the vhost defaults: the queue settings that apply unless a policy or an argument
    /// overrides them.
    pub fn defaults(&self) -> &Definition {
        &self.defaults
    }

    /// Returns whether the defaults came from the API or from a policy file.
    pub fn defaults_origin(&self) -> PolicyOrigin {
        self.defaults_origin
    }

    /// Returns the policies or the operator policies.
    pub fn policies(&self, scope: PolicyScope) -> &PolicyList {
        match scope {
            PolicyScope::User => &self.policies,
            PolicyScope::Operator => &self.operator_policies,
        }
    }

    pub(super) fn policies_mut(&mut self, scope: PolicyScope) -> &mut PolicyList {
        match scope {
            PolicyScope::User => &mut self.policies,
            PolicyScope::Operator => &mut self.operator_policies,
        }
    }

    /// Returns the runtime parameters, ordered by component and name.
    pub fn parameters(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.values()
    }

    /// Returns the exchange with this name. `""` is the default exchange.
    pub fn exchange(&self, name: &str) -> Option<&Exchange> {
        self.exchange_slot(name).map(|slot| self.exchange_at(slot))
    }

    /// Returns the exchanges, in no particular order.
    pub fn exchanges(&self) -> impl Iterator<Item = &Exchange> {
        self.exchanges.iter().flatten()
    }

    /// Returns the number of exchanges.
    pub fn exchange_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns the queue with this name.
    pub fn queue(&self, name: &str) -> Option<&Arc<QueueRecord>> {
        self.queues.get(name)
    }

    /// Returns the queues, in no particular order.
    pub fn queues(&self) -> impl Iterator<Item = &Arc<QueueRecord>> {
        self.queues.values()
    }

    /// Returns the number of queues.
    pub fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the bindings from an exchange, oldest first. Those of the default exchange are
    /// implicit and not listed.
    pub fn bindings_from(&self, exchange: &str) -> Vec<Arc<Binding>> {
        let Some(exchange) = self.exchange(exchange) else {
            return Vec::new();
        };
        exchange
            .bindings()
            .into_iter()
            .map(|(binding, _)| binding)
            .collect()
    }

    /// Returns the bindings to a queue or an exchange, oldest first, without the implicit one.
    pub fn bindings_to(&self, destination: &Destination) -> Vec<Arc<Binding>> {
        let Some(target) = self.target(destination) else {
            return Vec::new();
        };
        self.incoming(target)
            .iter()
            .map(|incoming| incoming.binding.clone())
            .collect()
    }

    /// Returns all bindings except the implicit ones, oldest first within each exchange.
    pub fn bindings(&self) -> impl Iterator<Item = Arc<Binding>> {
        self.exchanges()
            .flat_map(|exchange| exchange.bindings().into_iter().map(|(b, _)| b))
    }

    pub(crate) fn exchange_slot(&self, name: &str) -> Option<ExchangeSlot> {
        self.slots.get(name).copied()
    }

    pub(crate) fn exchange_at(&self, slot: ExchangeSlot) -> &Exchange {
        self.exchanges[slot.0 as usize]
            .as_ref()
            .expect("bindings go with their exchanges")
    }

    fn exchange_at_mut(&mut self, slot: ExchangeSlot) -> &mut Exchange {
        self.exchanges[slot.0 as usize]
            .as_mut()
            .expect("bindings go with their exchanges")
    }

    pub(super) fn target(&self, destination: &Destination) -> Option<BindingTarget> {
        match destination {
            Destination::Queue(queue) => self
                .queue(queue.as_str())
                .map(|q| BindingTarget::Queue(q.id)),
            Destination::Exchange(exchange) => self
                .exchange_slot(exchange.as_str())
                .map(BindingTarget::Exchange),
        }
    }

    pub(super) fn put_exchange(&mut self, record: Arc<ExchangeRecord>) {
        let name = record.name.clone();
        self.objects
            .add(ObjectKind::Exchange, exchange_size(&record));
        let exchange = Exchange::new(record);
        let slot = match self.free_slots.pop() {
            Some(slot) => {
                self.exchanges[slot.0 as usize] = Some(exchange);
                slot
            }
            None => {
                self.exchanges.push(Some(exchange));
                let last = self.exchanges.len() - 1;
                ExchangeSlot(u32::try_from(last).expect("exchanges are bounded below 2^32"))
            }
        };
        self.slots.insert(name, slot);
    }

    /// Replaces the record of an exchange. Its type and arguments must not change.
    pub(super) fn update_exchange(&mut self, record: Arc<ExchangeRecord>) {
        if let Some(slot) = self.exchange_slot(record.name.as_str()) {
            let size = sizes::additive_policies(&record.additive_policies);
            let earlier = std::mem::replace(&mut self.exchange_at_mut(slot).record, record);
            let earlier = sizes::additive_policies(&earlier.additive_policies);
            self.objects.remove(ObjectKind::Exchange, earlier);
            self.objects.add(ObjectKind::Exchange, size);
        }
    }

    /// Removes an exchange and all its bindings. Returns both, with the outgoing bindings first.
    pub(super) fn remove_exchange(&mut self, name: &str) -> Option<(Exchange, Vec<Arc<Binding>>)> {
        let slot = self.exchange_slot(name)?;
        let outgoing = self.exchange_at(slot).bindings();
        let incoming = std::mem::take(&mut self.exchange_at_mut(slot).incoming);
        let mut gone = Vec::with_capacity(outgoing.len() + incoming.len());
        let mut shared_bytes = self.exchange_at(slot).shared_binding_bytes();
        let mut targets = FxHashSet::default();
        for (binding, target) in outgoing {
            let size = binding.size() + std::mem::take(&mut shared_bytes).into();
            self.objects.remove(ObjectKind::Binding, size);
            // A binding of the exchange to itself is also in `incoming`, which was taken above.
            if target != BindingTarget::Exchange(slot) && targets.insert(target) {
                self.shrink_incoming(target, |all| all.retain(|other| other.source != slot));
            }
            gone.push(binding);
        }
        for IncomingBinding { source, binding } in incoming.into_bindings() {
            if source != slot {
                self.remove_outgoing(source, BindingTarget::Exchange(slot), &binding);
                gone.push(binding);
            }
        }
        self.slots.remove(name);
        let exchange = self.exchanges[slot.0 as usize].take()?;
        self.free_slots.push(slot);
        self.objects
            .remove(ObjectKind::Exchange, exchange_size(&exchange.record));
        Some((exchange, gone))
    }

    /// Returns the ordinary and the additive policies of a queue.
    pub fn queue_policies(&self, queue: &QueueRecord) -> AppliedPolicies<'_> {
        let (policy, additive) = (queue.policy.as_deref(), &queue.additive_policies);
        self.policies.applied(policy, additive, Some(queue.kind))
    }

    /// Returns the ordinary and the additive policies of an exchange.
    pub fn exchange_policies(&self, exchange: &ExchangeRecord) -> AppliedPolicies<'_> {
        let (policy, additive) = (exchange.policy.as_deref(), &exchange.additive_policies);
        self.policies.applied(policy, additive, None)
    }

    pub(super) fn put_queue(&mut self, record: Arc<QueueRecord>) {
        self.objects.add(ObjectKind::Queue, queue_size(&record));
        self.queues.put(record);
    }

    /// Replaces the record of a queue. Its arguments must not change, and routing is not affected.
    pub(super) fn update_queue(&mut self, record: Arc<QueueRecord>) {
        let size = |record: &Arc<QueueRecord>| sizes::additive_policies(&record.additive_policies);
        if let Some(earlier) = self.queue(record.name.as_str()).map(size) {
            self.objects.remove(ObjectKind::Queue, earlier);
            self.objects.add(ObjectKind::Queue, size(&record));
        }
        self.queues.put(record);
    }

    /// Like `update_queue`, for a record whose arguments differ from those of `earlier`.
    pub(super) fn replace_queue(&mut self, earlier: &QueueRecord, record: Arc<QueueRecord>) {
        self.objects.remove(ObjectKind::Queue, queue_size(earlier));
        self.put_queue(record);
    }

    /// Removes a queue, and keeps its bindings for the one with this id, which must take its name next.
    pub(super) fn pass_bindings(&mut self, source: &QueueRecord, to: QueueId) {
        self.queues.remove(source.name.as_str());
        self.objects.remove(ObjectKind::Queue, queue_size(source));
        let Some(incoming) = self.queue_bindings.remove(&source.id) else {
            return;
        };
        let targets = (BindingTarget::Queue(source.id), BindingTarget::Queue(to));
        for bound in incoming.iter() {
            self.exchange_at_mut(bound.source)
                .retarget(&bound.binding, targets);
        }
        self.queue_bindings.insert(to, incoming);
    }

    /// Removes a queue and its bindings. Returns the bindings, oldest first.
    pub(super) fn remove_queue(&mut self, name: &str) -> Vec<Arc<Binding>> {
        let Some(record) = self.queues.remove(name) else {
            return Vec::new();
        };
        self.objects.remove(ObjectKind::Queue, queue_size(&record));
        let incoming = self.queue_bindings.remove(&record.id).unwrap_or_default();
        let mut gone = Vec::with_capacity(incoming.len());
        for IncomingBinding { source, binding } in incoming.into_bindings() {
            self.remove_outgoing(source, BindingTarget::Queue(record.id), &binding);
            gone.push(binding);
        }
        gone
    }

    pub(super) fn find_binding(
        &self,
        source: ExchangeSlot,
        target: BindingTarget,
        key: &str,
        arguments: &Table,
    ) -> Option<&Arc<Binding>> {
        self.exchange_at(source)
            .find_binding(target, key, arguments)
    }

    /// Adds a binding, which must be new.
    pub(super) fn put_binding(
        &mut self,
        source: ExchangeSlot,
        target: BindingTarget,
        binding: Arc<Binding>,
        sequence: u64,
    ) {
        let is_permanent = match &binding.destination {
            Destination::Queue(name) => self.queue(name.as_str()).is_some_and(|own| {
                own.durable && !own.auto_delete && own.settings.expires_ms.is_none()
            }),
            Destination::Exchange(name) => self
                .exchange(name.as_str())
                .is_some_and(|own| own.record().durable && !own.record().auto_delete),
        };
        let exchange = self.exchange_at_mut(source);
        exchange.had_permanent_binding |= is_permanent;
        let shared_before = exchange.shared_binding_bytes();
        exchange.add_binding(target, binding.clone(), sequence);
        let size = binding.size() + (exchange.shared_binding_bytes() - shared_before).into();
        self.objects.add(ObjectKind::Binding, size);
        let incoming = IncomingBinding { source, binding };
        match target {
            BindingTarget::Queue(queue) => self
                .queue_bindings
                .entry(queue)
                .or_default()
                .insert(sequence, incoming),
            BindingTarget::Exchange(slot) => self
                .exchange_at_mut(slot)
                .incoming
                .insert(sequence, incoming),
        }
    }

    /// Removes an existing binding.
    pub(super) fn remove_binding(
        &mut self,
        source: ExchangeSlot,
        target: BindingTarget,
        binding: &Arc<Binding>,
    ) {
        if let Some(sequence) = self.remove_outgoing(source, target, binding) {
            self.shrink_incoming(target, |all| all.remove(sequence));
        }
    }

    /// Returns the sequence number that the binding had.
    fn remove_outgoing(
        &mut self,
        source: ExchangeSlot,
        target: BindingTarget,
        binding: &Binding,
    ) -> Option<u64> {
        let exchange = self.exchange_at_mut(source);
        let shared_before = exchange.shared_binding_bytes();
        let sequence = exchange.remove_binding(target, binding);
        let size = binding.size() + (shared_before - exchange.shared_binding_bytes()).into();
        self.objects.remove(ObjectKind::Binding, size);
        sequence
    }

    /// Lets `remove` take bindings from those to `target`. A queue that has none left loses its list.
    fn shrink_incoming(
        &mut self,
        target: BindingTarget,
        remove: impl FnOnce(&mut IncomingBindings),
    ) {
        let incoming = match target {
            BindingTarget::Queue(queue) => self.queue_bindings.get_mut(&queue),
            BindingTarget::Exchange(slot) => Some(&mut self.exchange_at_mut(slot).incoming),
        };
        let Some(incoming) = incoming else { return };
        remove(incoming);
        if let (true, BindingTarget::Queue(queue)) = (incoming.is_empty(), target) {
            self.queue_bindings.remove(&queue);
        }
    }

    pub(super) fn incoming(&self, target: BindingTarget) -> &IncomingBindings {
        static NONE: IncomingBindings = IncomingBindings::new();
        match target {
            BindingTarget::Queue(queue) => self.queue_bindings.get(&queue).unwrap_or(&NONE),
            BindingTarget::Exchange(slot) => &self.exchange_at(slot).incoming,
        }
    }
}

fn queue_size(record: &QueueRecord) -> Size {
    let present = sizes::queue(record.name.as_str(), &record.arguments)
        + sizes::additive_policies(&record.additive_policies);
    let earlier = record.earlier_arguments.iter();
    earlier.fold(present, |sum, set| sum + sizes::earlier_arguments(set))
}

fn exchange_size(record: &ExchangeRecord) -> Size {
    sizes::exchange(record.name.as_str(), &record.arguments)
        + sizes::additive_policies(&record.additive_policies)
}
