//! Creates and removes bindings.

use std::sync::Arc;

use amqp::Table;

use super::event::MetadataEvent;
use super::exchange::check_not_default;
use super::record::{Binding, Destination};
use super::size_limits::BINDINGS_MAX;
use super::vhost::Vhost;
use super::{Metadata, check_capacity, check_name_length};
use crate::exchange::check_binding;
use crate::exchange::table::{BindingTarget, ExchangeSlot};
use crate::ids::ConnectionId;
use crate::names::{ExchangeName, VhostName};
use crate::refusal::{Refusal, Result};
use crate::settings::QueueKind;

/// The binding that a bind or unbind request describes.
#[derive(Clone, Copy)]
pub(super) struct BindingRequest<'a> {
    pub(super) source: &'a ExchangeName,
    pub(super) destination: &'a Destination,
    pub(super) key: &'a str,
    pub(super) arguments: &'a Table,
}

/// The resolved source and destination of a binding.
#[derive(Clone, Copy)]
pub(super) struct ResolvedBinding {
    source: ExchangeSlot,
    target: BindingTarget,
}

impl<'a> BindingRequest<'a> {
    pub(super) fn new(
        source: &'a ExchangeName,
        destination: &'a Destination,
        key: &'a str,
        arguments: &'a Table,
    ) -> Self {
        Self {
            source,
            destination,
            key,
            arguments,
        }
    }

    pub(super) fn binding(&self) -> Arc<Binding> {
        let mut arguments = self.arguments.clone();
        arguments.sort();
        Arc::new(Binding {
            source: self.source.clone(),
            destination: self.destination.clone(),
            key: self.key.into(),
            arguments,
        })
    }

    fn check_not_default(&self) -> Result<()> {
        check_not_default(self.source)?;
        match self.destination {
            Destination::Exchange(exchange) => check_not_default(exchange),
            Destination::Queue(_) => Ok(()),
        }
    }
}

impl Metadata {
    pub(super) fn check_bind(
        &self,
        vhost: &VhostName,
        wanted: BindingRequest<'_>,
        connection: Option<ConnectionId>,
    ) -> Result<ResolvedBinding> {
        let found = self.vhost(vhost)?;
        wanted.check_not_default()?;
        let ends = resolve_binding(found, wanted)?;
        check_name_length("binding key", wanted.key)?;
        let source = found.exchange_at(ends.source);
        check_binding(
            source.routing_kind(),
            wanted.key,
            wanted.arguments,
            queue_kind(found, wanted.destination),
        )
        .map_err(|why| Refusal::InvalidBinding {
            source_exchange: wanted.source.clone(),
            vhost: vhost.clone(),
            why,
        })?;
        check_exclusive_access(found, wanted.destination, connection)?;
        if let Err(full) = check_capacity("binding", self.binding_count, BINDINGS_MAX) {
            // Repeating an existing binding adds nothing.
            let arguments = &wanted.binding().arguments;
            let existing = found.find_binding(ends.source, ends.target, wanted.key, arguments);
            existing.ok_or(full)?;
        }
        Ok(ends)
    }

    /// Returns the binding that a bind request describes, if it exists and the request is valid.
    pub(super) fn rebound(
        &self,
        vhost: &VhostName,
        wanted: BindingRequest<'_>,
        connection: Option<ConnectionId>,
    ) -> Option<Arc<Binding>> {
        let ends = self.check_bind(vhost, wanted, connection).ok()?;
        let binding = wanted.binding();
        let found = self.vhosts.get(vhost)?;
        found
            .find_binding(ends.source, ends.target, wanted.key, &binding.arguments)
            .cloned()
    }

    pub(super) fn bind(
        &mut self,
        vhost: &VhostName,
        wanted: BindingRequest<'_>,
        connection: Option<ConnectionId>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let ResolvedBinding { source, target } = self.check_bind(vhost, wanted, connection)?;
        let binding = wanted.binding();
        let sequence = self.next_binding_sequence;
        let into = self.vhost_mut(vhost)?;
        let found = into
            .find_binding(source, target, wanted.key, &binding.arguments)
            .cloned();
        let created = found.is_none();
        let binding = found.unwrap_or(binding);
        if created {
            into.put_binding(source, target, binding.clone(), sequence);
            self.next_binding_sequence += 1;
            self.binding_count += 1;
            self.update_topology_bytes(vhost);
        }
        events.push(MetadataEvent::Bound {
            vhost: vhost.clone(),
            binding,
            created,
        });
        Ok(())
    }

    /// Validates an unbind request. Returns the binding if it exists.
    pub(super) fn check_unbind(
        &self,
        vhost: &VhostName,
        wanted: BindingRequest<'_>,
        connection: Option<ConnectionId>,
    ) -> Result<Option<(ResolvedBinding, Arc<Binding>)>> {
        let found = self.vhost(vhost)?;
        wanted.check_not_default()?;
        // rabbitmq: removing a binding that does not exist is not an error.
        let Ok(ends) = resolve_binding(found, wanted) else {
            return Ok(None);
        };
        let arguments = &wanted.binding().arguments;
        let Some(binding) = found.find_binding(ends.source, ends.target, wanted.key, arguments)
        else {
            return Ok(None);
        };
        check_exclusive_access(found, wanted.destination, connection)?;
        Ok(Some((ends, binding.clone())))
    }

    pub(super) fn unbind(
        &mut self,
        vhost: &VhostName,
        wanted: BindingRequest<'_>,
        connection: Option<ConnectionId>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let Some((ends, binding)) = self.check_unbind(vhost, wanted, connection)? else {
            return Ok(());
        };
        self.vhost_mut(vhost)?
            .remove_binding(ends.source, ends.target, &binding);
        self.after_unbinding(vhost, vec![binding], events);
        Ok(())
    }
}

/// Looks up the source and the destination. If both are missing, the refusal names the source.
fn resolve_binding(vhost: &Vhost, wanted: BindingRequest<'_>) -> Result<ResolvedBinding> {
    let no_exchange = |exchange: &ExchangeName| Refusal::ExchangeNotFound {
        exchange: exchange.clone(),
        vhost: vhost.name().clone(),
    };
    let source = vhost
        .exchange_slot(wanted.source.as_str())
        .ok_or_else(|| no_exchange(wanted.source))?;
    let target = vhost
        .target(wanted.destination)
        .ok_or_else(|| match wanted.destination {
            Destination::Exchange(exchange) => no_exchange(exchange),
            Destination::Queue(queue) => Refusal::QueueNotFound {
                queue: queue.clone(),
                vhost: vhost.name().clone(),
            },
        })?;
    Ok(ResolvedBinding { source, target })
}

/// Refuses a destination that is an exclusive queue of another connection.
fn check_exclusive_access(
    vhost: &Vhost,
    destination: &Destination,
    connection: Option<ConnectionId>,
) -> Result<()> {
    let Destination::Queue(name) = destination else {
        return Ok(());
    };
    match vhost.queue(name.as_str()) {
        Some(queue) if !queue.is_accessible_from(connection) => Err(Refusal::ResourceLocked {
            queue: name.clone(),
            vhost: vhost.name().clone(),
        }),
        _ => Ok(()),
    }
}

fn queue_kind(vhost: &Vhost, destination: &Destination) -> Option<QueueKind> {
    match destination {
        Destination::Queue(name) => vhost.queue(name.as_str()).map(|queue| queue.kind),
        Destination::Exchange(_) => None,
    }
}
