//! Declares and deletes exchanges, including the cascading deletion of auto-delete exchanges.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use amqp::{Table, Value};
use rustc_hash::FxHashSet;

use super::control_exchange::ControlExchange;
use super::event::MetadataEvent;
use super::record::{Binding, ExchangeRecord};
use super::size_limits::EXCHANGES_MAX;
use super::vhost::Vhost;
use super::{Metadata, MetadataChange, check_capacity, check_name_length};
use crate::arguments::{compare_flag, compare_text, compare_value};
use crate::exchange::{ALTERNATE_EXCHANGE, ExchangeCheckError, ExchangeKind, check_arguments};
use crate::ids::QueueId;
use crate::names::{ExchangeName, UserName, VhostName};
use crate::policy::{AdditiveNames, Policy};
use crate::refusal::{Refusal, Resource, ResourceKind, Result};

/// The prefix of the names that only the broker may assign.
pub(super) const RESERVED_PREFIX: &str = "amq.";

/// The fields of `exchange.declare`.
pub(super) struct ExchangeDeclaration<'a> {
    pub(super) exchange: &'a ExchangeName,
    pub(super) exchange_type: &'a str,
    pub(super) durable: bool,
    pub(super) auto_delete: bool,
    pub(super) internal: bool,
    pub(super) arguments: &'a Table,
}

/// What a valid declaration will do.
pub(super) enum DeclareExchangeAction {
    Create(ExchangeKind),
    Exists(Arc<ExchangeRecord>),
}

impl Metadata {
    /// Returns whether a change declares an exchange that exists. This answers a user who may not
    /// create the exchange.
    ///
    /// # Errors
    /// The same as for applying the declaration.
    pub fn redeclares_exchange(&self, change: &MetadataChange) -> Result<bool> {
        if let MetadataChange::DeclareExchange {
            vhost, exchange, ..
        } = change
            && self.vhost(vhost)?.exchange(exchange.as_str()).is_some()
        {
            return self.check(change).map(|()| true);
        }
        Ok(false)
    }

    /// Validates a declaration in RabbitMQ's order: the default exchange, the type, then either
    /// equivalence with the existing exchange or the rules for a new one.
    // rabbitmq: exchange.declare
    pub(super) fn check_declare_exchange(
        &self,
        vhost: &VhostName,
        wanted: &ExchangeDeclaration<'_>,
    ) -> Result<DeclareExchangeAction> {
        let found = self.vhost(vhost)?;
        check_not_default(wanted.exchange)?;
        let kind = ExchangeKind::parse(wanted.exchange_type)?;
        if let Some(exchange) = found.exchange(wanted.exchange.as_str()) {
            check_equivalence(exchange.record(), wanted)?;
            return Ok(DeclareExchangeAction::Exists(exchange.record().clone()));
        }
        self.check_new_exchange(vhost, wanted, kind)?;
        Ok(DeclareExchangeAction::Create(kind))
    }

    fn check_new_exchange(
        &self,
        vhost: &VhostName,
        wanted: &ExchangeDeclaration<'_>,
        kind: ExchangeKind,
    ) -> Result<()> {
        let name = wanted.exchange.as_str();
        if ControlExchange::named(name).is_some_and(|control| self.reserves_name_of(control)) {
            return Err(Refusal::BuiltInExchange {
                exchange: wanted.exchange.clone(),
            });
        }
        if name.starts_with(RESERVED_PREFIX) {
            return Err(Refusal::ReservedPrefix {
                kind: ResourceKind::Exchange,
                name: name.into(),
            });
        }
        check_name_length("exchange", name)?;
        if let Some(value) = wanted.arguments.get(ALTERNATE_EXCHANGE)
            && value.as_str().is_none()
        {
            return Err(Refusal::InvalidArgumentType {
                key: ALTERNATE_EXCHANGE.into(),
                type_name: value.type_name().into(),
                resource: Resource::exchange(name, vhost),
            });
        }
        match self.defaults.exchange_limit {
            Some(limit) if self.exchange_count as u64 >= limit => {
                return Err(Refusal::ClusterExchangeLimit {
                    exchange: wanted.exchange.clone(),
                    vhost: vhost.clone(),
                    limit,
                });
            }
            _ => {}
        }
        check_capacity("exchange", self.exchange_count, EXCHANGES_MAX)?;
        check_arguments(kind, wanted.arguments).map_err(|problem| match problem {
            ExchangeCheckError::Refused(refusal) => refusal,
            ExchangeCheckError::InvalidArgument(why) => Refusal::ExchangeArgument {
                exchange: wanted.exchange.clone(),
                vhost: vhost.clone(),
                why,
            },
        })
    }

    pub(super) fn declare_exchange(
        &mut self,
        vhost: &VhostName,
        wanted: &ExchangeDeclaration<'_>,
        author: Option<&UserName>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let kind = match self.check_declare_exchange(vhost, wanted)? {
            DeclareExchangeAction::Exists(record) => {
                events.push(MetadataEvent::ExchangeDeclared {
                    record,
                    created: false,
                });
                return Ok(());
            }
            DeclareExchangeAction::Create(kind) => kind,
        };
        let delay_store =
            (kind == ExchangeKind::DelayedMessage).then(|| self.allocate_delay_store());
        let record = ExchangeRecord {
            vhost: vhost.clone(),
            name: wanted.exchange.clone(),
            kind,
            durable: wanted.durable,
            auto_delete: wanted.auto_delete,
            internal: wanted.internal,
            arguments: wanted.arguments.clone(),
            policy: None,
            additive_policies: Box::default(),
            delay_store,
            declared_by: author.cloned(),
            alternate: None,
        };
        self.add_exchange(record, events)
    }

    /// Stores a new exchange with the policy that matches it.
    pub(super) fn add_exchange(
        &mut self,
        record: ExchangeRecord,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let into = self.vhost_mut(&record.vhost)?;
        let record = Arc::new(with_policy(record, into));
        into.put_exchange(record.clone());
        self.exchange_count += 1;
        self.update_topology_bytes(&record.vhost);
        events.push(MetadataEvent::ExchangeDeclared {
            record,
            created: true,
        });
        Ok(())
    }

    fn allocate_delay_store(&mut self) -> QueueId {
        let store = QueueId(self.next_queue_id);
        self.next_queue_id += 1;
        store
    }

    /// Validates a deletion. Returns whether the exchange exists.
    pub(super) fn check_delete_exchange(
        &self,
        vhost: &VhostName,
        exchange: &ExchangeName,
        if_unused: bool,
    ) -> Result<bool> {
        let found = self.vhost(vhost)?;
        check_not_default(exchange)?;
        if exchange.as_str().starts_with(RESERVED_PREFIX) {
            return Err(Refusal::DeletionOfSystemExchange {
                exchange: exchange.clone(),
                vhost: vhost.clone(),
            });
        }
        let Some(found) = found.exchange(exchange.as_str()) else {
            return Ok(false);
        };
        if if_unused && found.outgoing_count() > 0 {
            return Err(Refusal::ExchangeInUse {
                exchange: exchange.clone(),
                vhost: vhost.clone(),
            });
        }
        Ok(true)
    }

    pub(super) fn delete_exchange(
        &mut self,
        vhost: &VhostName,
        exchange: &ExchangeName,
        if_unused: bool,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        if self.check_delete_exchange(vhost, exchange, if_unused)? {
            self.remove_exchange(vhost, exchange, false, events);
        }
        Ok(())
    }

    /// Removes an exchange, and then every auto-delete exchange that loses its last binding as a
    /// result.
    pub(super) fn remove_exchange(
        &mut self,
        vhost: &VhostName,
        exchange: &ExchangeName,
        auto: bool,
        events: &mut Vec<MetadataEvent>,
    ) {
        let mut to_delete = VecDeque::from([(exchange.clone(), auto)]);
        while let Some((name, auto)) = to_delete.pop_front() {
            let Some(from) = self.vhosts.get_mut(vhost) else {
                return;
            };
            let Some((exchange, gone)) = from.remove_exchange(name.as_str()) else {
                continue;
            };
            self.exchange_count -= 1;
            self.binding_count -= gone.len();
            let emptied = emptied_sources(from, &gone);
            self.update_topology_bytes(vhost);
            push_unbound_events(vhost, gone, events);
            let record = exchange.record().clone();
            events.push(MetadataEvent::ExchangeDeleted { record, auto });
            self.clear_topic_permissions_for(vhost, &name, events);
            to_delete.extend(emptied.into_iter().map(|name| (name, true)));
        }
    }

    /// Emits the events for removed bindings, and deletes the auto-delete exchanges that lost their
    /// last binding.
    pub(super) fn after_unbinding(
        &mut self,
        vhost: &VhostName,
        gone: Vec<Arc<Binding>>,
        events: &mut Vec<MetadataEvent>,
    ) {
        let emptied = match self.vhosts.get(vhost) {
            Some(found) => emptied_sources(found, &gone),
            None => Vec::new(),
        };
        self.record_unbinding(vhost, gone, events);
        for exchange in emptied {
            self.remove_exchange(vhost, &exchange, true, events);
        }
    }

    /// As `after_unbinding`, but deletes no exchange.
    pub(super) fn record_unbinding(
        &mut self,
        vhost: &VhostName,
        gone: Vec<Arc<Binding>>,
        events: &mut Vec<MetadataEvent>,
    ) {
        self.binding_count -= gone.len();
        self.update_topology_bytes(vhost);
        push_unbound_events(vhost, gone, events);
    }
}

/// Returns the auto-delete exchanges that were the source of one of these bindings and have no
/// binding left.
pub(super) fn emptied_sources(vhost: &Vhost, gone: &[Arc<Binding>]) -> Vec<ExchangeName> {
    let mut emptied: Vec<ExchangeName> = Vec::new();
    let mut seen = FxHashSet::default();
    for binding in gone {
        let is_empty = vhost
            .exchange(binding.source.as_str())
            .is_some_and(|source| source.record().auto_delete && source.outgoing_count() == 0);
        if is_empty && seen.insert(&binding.source) {
            emptied.push(binding.source.clone());
        }
    }
    emptied
}

fn push_unbound_events(
    vhost: &VhostName,
    gone: Vec<Arc<Binding>>,
    events: &mut Vec<MetadataEvent>,
) {
    events.extend(gone.into_iter().map(|binding| MetadataEvent::Unbound {
        vhost: vhost.clone(),
        binding,
    }));
}

/// Returns the record with the vhost's matching policy applied. No policy applies to the default
/// exchange.
// rabbitmq: the default exchange never uses an alternate exchange
pub(super) fn with_policy(record: ExchangeRecord, vhost: &Vhost) -> ExchangeRecord {
    if record.name.as_str().is_empty() {
        return record;
    }
    let policy = vhost.policies.for_exchange(record.name.as_str());
    let applies = |own: &Policy| own.applies_to_exchange(record.name.as_str());
    let additive = vhost.policies.additive_names(applies);
    with_selected_policies(record, vhost, policy, additive)
}

/// Returns the record with these policies of `vhost` applied to it.
pub(super) fn with_selected_policies(
    mut record: ExchangeRecord,
    vhost: &Vhost,
    policy: Option<&Policy>,
    additive: AdditiveNames,
) -> ExchangeRecord {
    record.policy = policy.map(|policy| policy.name.clone());
    record.additive_policies = additive;
    let argument = record
        .arguments
        .get(ALTERNATE_EXCHANGE)
        .and_then(Value::as_str);
    let by_policy = vhost
        .exchange_policies(&record)
        .get(ALTERNATE_EXCHANGE)
        .and_then(|(value, _)| value.as_text());
    let alternate = argument.or(by_policy);
    // rabbitmq: the default exchange cannot be an alternate exchange
    let alternate = alternate.filter(|name| !name.is_empty());
    // A policy must not pass the events of all vhosts to users who may not bind to them.
    let alternate = alternate.filter(|_| record.name.as_str() != super::EVENT_EXCHANGE);
    record.alternate = alternate.map(ExchangeName::new);
    record
}

pub(super) fn check_not_default(exchange: &ExchangeName) -> Result<()> {
    if exchange.as_str().is_empty() {
        return Err(Refusal::DefaultExchange);
    }
    Ok(())
}

/// Formats a type name as an Erlang atom, as RabbitMQ's error texts do. A name with a dash, for
/// example, gets its own single quotes.
fn erlang_atom(word: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'@');
    if word.starts_with(|first: char| first.is_ascii_lowercase()) && word.bytes().all(is_plain) {
        Cow::Borrowed(word)
    } else {
        Cow::Owned(format!("'{word}'"))
    }
}

/// Compares a redeclaration with the existing exchange. Of the arguments, only the alternate
/// exchange is compared.
// rabbitmq: rabbit_exchange, assert_equivalence
fn check_equivalence(current: &ExchangeRecord, wanted: &ExchangeDeclaration<'_>) -> Result<()> {
    let resource = || Resource::exchange(&current.name, &current.vhost);
    let (received, current_type) = (
        erlang_atom(wanted.exchange_type),
        erlang_atom(current.kind.name()),
    );
    compare_text("type", &received, &current_type, resource)?;
    compare_flag("durable", wanted.durable, current.durable, resource)?;
    compare_flag(
        "auto_delete",
        wanted.auto_delete,
        current.auto_delete,
        resource,
    )?;
    compare_flag("internal", wanted.internal, current.internal, resource)?;
    compare_value(
        ALTERNATE_EXCHANGE,
        wanted.arguments.get(ALTERNATE_EXCHANGE),
        current.arguments.get(ALTERNATE_EXCHANGE),
        resource,
    )
}
