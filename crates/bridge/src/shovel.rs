//! Shovels: links that a runtime parameter of the component `shovel` defines.
//!
//! `definition` reads the parameter, `rewrite` changes the messages, and `position` keeps the place
//! in a stream. A shovel from an exchange reads from a `buffer`, which `removal` and `orphans` delete.

mod buffer;
mod cycle;
mod definition;
mod orphans;
mod position;
mod properties;
mod removal;
mod rewrite;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use amqp::Table;
use broker::{BindQueue, Consume, DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::metadata::{NodeId, Parameter, ParameterAuthor, PauseCause, PermissionRecord};
use broker_core::parameter_error::ParameterError;
use broker_core::policy_value::PolicyValue;
use broker_core::{ConsumerTag, ExchangeName, Metadata, MetadataChange, QueueName, VhostName};
use tokio::time::{Instant, sleep, sleep_until};

use self::buffer::BoundFlag;
use self::definition::{DEFAULT_VHOST, Definition, DeleteAfter, End};
pub(crate) use self::orphans::delete_orphans;
use self::position::Position;
use self::rewrite::Rewriter;
use crate::access::{check_local_access, is_administrator};
use crate::buffer::{Buffer, Reader};
use crate::context::LinkContext;
use crate::endpoint::{Endpoint, EndpointOptions};
use crate::error::LinkError;
use crate::forward::{AckMode, ForwardEnd, ForwardOptions, Forwarder};
use crate::link::{Inactive, Link, LinkDescription, REBIND_INTERVAL};
use crate::message::Verdict;
use crate::naming::shovel_name;
use crate::parameter::InvalidParameter;
use crate::status::{LinkId, LinkKind};
use crate::stop::Stop;
use crate::uri::may_be_remote;

pub(crate) const COMPONENT: &str = "shovel";

// rabbitmq: the reasons of a terminated shovel
const SOURCE_UNREACHABLE: &str = "failed to connect to source";
const DESTINATION_UNREACHABLE: &str = "failed to connect to destination";
const TOPOLOGY_FAILED: &str = "failed to set up topology";

const UNSUPPORTED: &str = "the protocol amqp10 is unsupported; define the shovel with amqp091";
const ROUTE_NOT_TRUSTED: &str = "only an administrator may set dest-keep-route";

/// Validates the parameter of a shovel, and the author's access to the vhosts that it names.
pub(crate) fn check(
    metadata: &Metadata,
    vhost: &VhostName,
    name: &str,
    value: &PolicyValue,
    author: &ParameterAuthor,
) -> Result<(), InvalidParameter> {
    let definition = Definition::read(name, value, author.is_file())?;
    let mut errors: Vec<String> = definition
        .local_vhosts()
        .filter_map(|target| check_local_access(metadata, author, vhost, &target).err())
        .collect();
    errors.dedup();
    if definition.destination.keeps_route && !is_administrator(metadata, author) {
        errors.push(ROUTE_NOT_TRUSTED.to_owned());
    }
    if cycle::is_endless(&definition) {
        errors.push(cycle::ENDLESS.to_owned());
    }
    if errors.is_empty() {
        Ok(())
    } else {
        let errors = errors.into_iter().map(ParameterError::Other).collect();
        Err(InvalidParameter { errors })
    }
}

/// Returns whether the parameter is a valid shovel that may connect to another broker.
pub(crate) fn has_remote_end(parameter: &Parameter) -> bool {
    let is_from_file = parameter.author.is_file();
    let definition = Definition::read(&parameter.name, &parameter.value, is_from_file);
    definition.is_ok_and(|definition| definition.ends().iter().any(|end| may_be_remote(&end.uris)))
}

#[derive(PartialEq)]
pub(crate) struct Shovel {
    vhost: VhostName,
    name: Box<str>,
    author: ParameterAuthor,
    is_paused: bool,
    pause_cause: Option<PauseCause>,
    definition: Result<Definition, InvalidParameter>,
    /// The author's permissions at the local ends. A consumer is checked only when it starts, so a
    /// change of these must restart the shovel.
    permissions: Vec<Option<PermissionRecord>>,
    /// This too is checked only when a local end is opened.
    is_of_administrator: bool,
    /// Whether it reads an exchange through a buffer.
    has_buffer: bool,
    bound: BoundFlag,
}

impl Shovel {
    fn of(metadata: &Metadata, parameter: &Parameter) -> Self {
        let author = match &parameter.author {
            // It makes no difference which node has stored it.
            ParameterAuthor::File(_) => ParameterAuthor::File(NodeId(0)),
            other => other.clone(),
        };
        let mut definition = Definition::read(&parameter.name, &parameter.value, author.is_file());
        if let Ok(definition) = &mut definition
            && metadata.keeps_unroutable(parameter)
        {
            definition.mandatory = Some(true);
        }
        let permissions = match (&author, &definition) {
            (ParameterAuthor::User(user), Ok(definition)) => definition
                .local_vhosts()
                .map(|vhost| metadata.permission(user, &vhost).cloned())
                .collect(),
            _ => Vec::new(),
        };
        let has_buffer = definition
            .as_ref()
            .is_ok_and(|own| own.is_supported() && own.source.queue.is_none());
        Self {
            has_buffer,
            bound: BoundFlag::default(),
            vhost: parameter.vhost.clone(),
            name: parameter.name.clone(),
            is_of_administrator: is_administrator(metadata, &author),
            author,
            is_paused: parameter.paused,
            pause_cause: parameter.pause_cause,
            definition,
            permissions,
        }
    }

    fn kind(&self) -> &'static str {
        if self.author.is_file() {
            "static"
        } else {
            "dynamic"
        }
    }

    fn inactive(&self) -> Option<Inactive> {
        match &self.definition {
            _ if self.is_paused => Some(
                self.pause_cause
                    .map_or(Inactive::Paused, Inactive::PausedByBroker),
            ),
            Err(invalid) => Some(Inactive::Unusable(format!(
                "invalid definition: {}",
                invalid.summary()
            ))),
            Ok(definition) if !definition.is_supported() => {
                Some(Inactive::Unusable(UNSUPPORTED.to_owned()))
            }
            Ok(definition) if definition.destination.keeps_route && !self.is_of_administrator => {
                Some(Inactive::Unusable(ROUTE_NOT_TRUSTED.to_owned()))
            }
            Ok(definition) if cycle::is_endless(definition) => {
                Some(Inactive::Unusable(cycle::ENDLESS.to_owned()))
            }
            Ok(_) => None,
        }
    }

    async fn connect(&self, context: &LinkContext, end: &End) -> Result<Endpoint, LinkError> {
        let uris = end.resolve_uris().await?;
        let connection_name = format!("Shovel {}", self.name);
        let acknowledges = self
            .definition
            .as_ref()
            .is_ok_and(|own| own.ack_mode != AckMode::NoAck);
        let options = EndpointOptions {
            uris: &uris,
            default_vhost: DEFAULT_VHOST,
            author: &self.author,
            connection_name: &connection_name,
            is_source_queue: end.side == "src" && end.queue.is_some() && acknowledges,
        };
        let endpoint = Endpoint::connect(context, options).await?;
        context.set_detail(&format!("{}_uri", end.side), endpoint.uri().to_string());
        endpoint.publishing_only_to(end.only_queue())
    }

    fn stop<'a>(&self, context: &'a LinkContext) -> Stop<'a> {
        let name = shovel_name("sluicemq_shovel_stop.", &self.vhost, &self.name, "");
        Stop::new(context, name)
    }

    /// Replaces the shovel's stop by a pause, which an operator can see and end.
    async fn pause(&self, context: &LinkContext) -> Result<(), LinkError> {
        // This comes first, because the pause ends the attempt.
        self.stop(context).clear().await?;
        let change = MetadataChange::SetParameterPaused {
            component: COMPONENT.into(),
            vhost: context.vhost(),
            name: self.name.clone(),
            paused: true,
            cause: Some(PauseCause::DeliveryCount),
        };
        let applied = context.broker().apply(&change).await;
        applied
            .map(drop)
            .map_err(|refusal| LinkError::from(refusal).into_final())
    }

    /// Connects to the destination again while the source stays open.
    async fn reopen_destination(
        &self,
        context: &LinkContext,
        end: &End,
        trusts_user_ids: bool,
    ) -> Result<Endpoint, LinkError> {
        let destination = self.connect(context, end).await;
        let mut destination =
            destination.map_err(|error| error.context(DESTINATION_UNREACHABLE))?;
        let checked = check_exchange(end, &mut destination).await;
        checked.map_err(|error| error.context(TOPOLOGY_FAILED))?;
        if let Some(declaration) = end.declaration() {
            let declared = destination.ensure_queue(declaration).await;
            declared.map_err(|error| error.context(TOPOLOGY_FAILED))?;
        }
        if trusts_user_ids {
            destination.trust_user_ids();
        }
        Ok(destination)
    }

    /// Makes its buffer collect, if it has one. Returns that with its counts.
    async fn collect(
        &self,
        context: &LinkContext,
        end: &End,
        source: &mut Endpoint,
    ) -> Result<Option<(Buffer<'static>, QueueDeclared)>, LinkError> {
        if !self.has_buffer {
            return Ok(None);
        }
        let mut own = buffer::of(context, &self.name, end, source).await?;
        let declared = buffer::collect(&mut own, source, &self.bound).await?;
        Ok(declared.map(|declared| (own, declared)))
    }

    /// Connects and forwards. Returns `LimitReached` when the shovel has to be deleted.
    async fn forward(
        &self,
        context: &LinkContext,
        definition: &Definition,
        deadline: Option<Instant>,
    ) -> Result<ForwardEnd, LinkError> {
        let source = self.connect(context, &definition.source).await;
        let mut source = source.map_err(|error| error.context(SOURCE_UNREACHABLE))?;
        // This comes first, because the destination may be away.
        let collecting = Box::pin(self.collect(context, &definition.source, &mut source)).await;
        let (mut buffer, declared) = collecting
            .map_err(|error| error.context(TOPOLOGY_FAILED))?
            .unzip();
        let destination = self.connect(context, &definition.destination).await;
        let mut destination =
            destination.map_err(|error| error.context(DESTINATION_UNREACHABLE))?;
        if context.is_retry {
            let checked = check_exchange(&definition.destination, &mut destination).await;
            checked.map_err(|error| error.context(TOPOLOGY_FAILED))?;
        }
        let declared = set_up(definition, declared, &mut source, &mut destination).await;
        let declared = declared.map_err(|error| error.context(TOPOLOGY_FAILED))?;
        let limit = match definition.delete_after {
            DeleteAfter::Never => None,
            DeleteAfter::QueueLength => Some(u64::from(declared.message_count)),
            DeleteAfter::Count(count) => Some(count.saturating_sub(context.settled())),
        };
        if limit == Some(0) {
            return Ok(ForwardEnd::LimitReached);
        }
        // This broker has validated the `user_id` of its own messages.
        let trusts_user_ids = source.uri().is_local() && !definition.properties.sets_user_id();
        if trusts_user_ids {
            destination.trust_user_ids();
        }
        let arguments = &definition.source.queue_arguments;
        source.set_delivery_limit(definition.delivery_limit.or_declared(arguments));
        let adds_properties = definition.adds_forward_headers
            || definition.adds_timestamp_header
            || !definition.properties.is_empty();
        let local_source = source.local_source(&declared.queue, adds_properties);
        destination.publish_in_place_of(local_source.as_ref());
        let (options, prefetch) = forward_options(definition, limit);
        let binding = private_binding(&definition.source, &declared.queue);
        let mut position = Position::new(context, &self.name, definition);
        let arguments = position.resume(&source);
        let reader = reader(
            definition,
            declared.queue.clone(),
            arguments,
            options,
            prefetch,
        );
        let rewriter = Rewriter::new(definition, self.hop(context, &source, &destination));
        let starting = Forwarder::new(context, source, destination, options, |message| {
            rewriter.rewrite(message);
            Verdict::Forward
        });
        let mut forwarder = tokio::select! {
            started = starting => started?,
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                return Ok(ForwardEnd::LimitReached);
            }
        };
        if definition.drops_unroutable() {
            forwarder.drop_returned();
        }
        forwarder.reconnect_with(self.reconnect_delay(), move || {
            let local_source = local_source.clone();
            let opening =
                self.reopen_destination(context, &definition.destination, trusts_user_ids);
            async move {
                let mut destination = opening.await?;
                destination.publish_in_place_of(local_source.as_ref());
                Ok::<_, LinkError>(destination)
            }
        });
        if let Some(buffer) = &mut buffer
            && let Err(error) = Box::pin(renew(buffer, &mut forwarder, &reader)).await
        {
            if forwarder.remaining() != Some(0) {
                return Err(error.context(TOPOLOGY_FAILED));
            }
            forwarder.finish().await?;
            return Ok(ForwardEnd::LimitReached);
        }
        let consumed = reader.start(forwarder.source(), declared.queue).await;
        if let Err(error) = consumed {
            position.on_refused_consumer(&error).await?;
            return Err(error.context("failed to consume from source"));
        }
        let forwarding = async move {
            let end = run_forwarder(&mut forwarder, buffer.as_ref(), binding, deadline).await?;
            forwarder.finish().await?;
            Ok::<_, LinkError>(end)
        };
        position.save_during(forwarding).await
    }

    /// Returns the start of this shovel's entry in the header `x-shovelled`.
    fn hop(&self, context: &LinkContext, source: &Endpoint, destination: &Endpoint) -> Table {
        Table::from_iter([
            ("shovelled-by", context.cluster_name()),
            ("shovel-type", self.kind().to_owned()),
            ("shovel-name", self.name.to_string()),
            ("shovel-vhost", self.vhost.to_string()),
            ("src-uri", source.uri().to_string()),
            ("dest-uri", destination.uri().to_string()),
        ])
    }

    /// Deletes the parameter, unless it has been changed in the meantime.
    async fn delete(&self, context: &LinkContext) -> Result<(), LinkError> {
        let is_current = {
            let metadata = context.broker().metadata();
            let stored = metadata.parameter(COMPONENT, &self.vhost, &self.name);
            stored.is_some_and(|stored| Self::of(&metadata, stored).definition == self.definition)
        };
        if is_current {
            let change = MetadataChange::ClearParameter {
                component: COMPONENT.into(),
                vhost: self.vhost.clone(),
                name: self.name.clone(),
            };
            let deleted = context.broker().apply(&change).await;
            deleted.map_err(|refusal| {
                LinkError::from(refusal).context("failed to delete the finished shovel")
            })?;
            tracing::info!(vhost = %self.vhost, shovel = &*self.name, "deleted a shovel that has finished");
        }
        Ok(())
    }
}

impl Link for Shovel {
    fn desired(metadata: &Metadata) -> Vec<Self> {
        let parameters = metadata.vhosts().flat_map(|vhost| vhost.parameters());
        parameters
            .filter(|parameter| &*parameter.component == COMPONENT)
            .map(|parameter| Self::of(metadata, parameter))
            .collect()
    }

    fn id(&self) -> LinkId {
        LinkId {
            kind: LinkKind::Shovel,
            vhost: self.vhost.clone(),
            name: self.name.to_string(),
        }
    }

    /// The details have the names of the fields of `GET /api/shovels`.
    fn describe(&self) -> LinkDescription {
        let mut details = BTreeMap::from([("type".to_owned(), self.kind().to_owned())]);
        let mut queues = Vec::new();
        for end in self.definition.iter().flat_map(Definition::ends) {
            let uri = end.uris.first().map(ToString::to_string);
            let own = [("protocol", Some(end.protocol)), ("uri", uri.as_deref())];
            for (key, value) in own.into_iter().chain(end.names()) {
                if let Some(value) = value {
                    let key = format!("{}_{}", end.side, key.replace('-', "_"));
                    details.insert(key, value.to_owned());
                }
            }
            if let Some(queue) = &end.queue {
                queues.extend(
                    end.local_vhosts()
                        .map(|vhost| (vhost, QueueName::new(queue))),
                );
            }
        }
        LinkDescription {
            title: format!("shovel '{}'", self.name),
            queues,
            details,
            inactive: self.inactive(),
        }
    }

    fn reconnect_delay(&self) -> Option<Duration> {
        let delay = self.definition.as_ref().ok()?.reconnect_delay;
        (!delay.is_zero()).then_some(delay)
    }

    /// Each resume would otherwise cost a delivery of a message that has few left. An operator's own
    /// pause drops the probe, so that a message that can never arrive can be removed from the source.
    fn keeps_probe_of(&self, earlier: &Self) -> bool {
        let cause = if self.is_paused {
            self.pause_cause
        } else {
            earlier.pause_cause
        };
        cause == Some(PauseCause::DeliveryCount) && self.definition == earlier.definition
    }

    fn needs_clean_up(&self, successor: Option<&Self>) -> bool {
        self.abandons_buffer(successor)
    }

    async fn run(&self, context: &LinkContext) -> Result<(), LinkError> {
        let definition = self.definition.as_ref();
        let definition = definition.map_err(|invalid| LinkError::new(invalid.summary()))?;
        let deadline = definition.lifetime.map(|span| context.started_at() + span);
        if deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let forwarding = pin!(self.forward(context, definition, deadline));
            let end = self.stop(context).guard(forwarding).await;
            if end.as_ref().is_err_and(LinkError::is_near_delivery_limit) {
                self.pause(context).await?;
            }
            if end? == ForwardEnd::Stopped {
                return Ok(());
            }
        }
        if definition.is_kept_when_finished {
            context.wait_for_close().await;
            if self.has_buffer {
                Box::pin(self.delete_buffer(context, definition, false)).await?;
            }
            context.set_running();
            context.cell.status.lock().counts.remaining = Some(0);
            context.stopped().await;
            return Ok(());
        }
        // Whoever sees that the shovel is gone expects its messages to have left the source.
        context.wait_for_close().await;
        self.delete(context).await
    }

    async fn clean_up(&self, context: &LinkContext) -> Result<(), LinkError> {
        self.stop(context).clear().await?;
        let Ok(definition) = &self.definition else {
            return Ok(());
        };
        if self.has_buffer {
            return self.leave_buffer(context, definition).await;
        }
        let position = Position::new(context, &self.name, definition);
        position.delete().await
    }
}

/// Fails if the destination's exchange is missing, so that no messages are taken or published
/// that cannot arrive.
async fn check_exchange(end: &End, destination: &mut Endpoint) -> Result<(), LinkError> {
    let Some(name) = end.exchange.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    let declare = DeclareExchange {
        exchange: ExchangeName::new(name),
        exchange_type: "direct".to_owned(),
        passive: true,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::new(),
    };
    match destination.declare_exchange(declare).await {
        Err(error) if error.is_not_found() => Err(error),
        // A login that may publish need not be allowed to declare.
        _ => Ok(()),
    }
}

/// Declares the queues. Returns the one to consume from.
async fn set_up(
    definition: &Definition,
    buffer: Option<QueueDeclared>,
    source: &mut Endpoint,
    destination: &mut Endpoint,
) -> Result<QueueDeclared, LinkError> {
    let declared = match (buffer, definition.source.declaration()) {
        (Some(buffer), _) => buffer,
        (None, Some(declaration)) => source.ensure_queue(declaration).await?,
        (None, None) => bind_private_queue(&definition.source, source).await?,
    };
    if let Some(declaration) = definition.destination.declaration() {
        destination.ensure_queue(declaration).await?;
    }
    Ok(declared)
}

/// Replaces a buffer that was declared with other arguments.
async fn renew(
    buffer: &mut Buffer<'_>,
    forwarder: &mut Forwarder<'_>,
    reader: &Reader,
) -> Result<(), LinkError> {
    if buffer.is_current(forwarder.source()).await? {
        return Ok(());
    }
    let lock = buffer.lock(forwarder.source()).await?;
    buffer.set_up(forwarder, reader).await?;
    lock.release(forwarder.source()).await
}

fn reader(
    definition: &Definition,
    queue: QueueName,
    arguments: Table,
    options: ForwardOptions,
    prefetch: u16,
) -> Reader {
    let consume = Consume {
        queue,
        consumer_tag: ConsumerTag::new(&definition.consumer_name),
        no_ack: options.ack_mode == AckMode::NoAck,
        exclusive: false,
        arguments,
    };
    Reader { consume, prefetch }
}

/// Reads an exchange without a buffer.
async fn bind_private_queue(end: &End, source: &mut Endpoint) -> Result<QueueDeclared, LinkError> {
    let declaration = DeclareQueue {
        queue: QueueName::new(""),
        passive: false,
        durable: false,
        exclusive: true,
        auto_delete: false,
        arguments: end.queue_arguments.clone(),
    };
    let declared = source.declare_queue(declaration).await?;
    if let Some(binding) = private_binding(end, &declared.queue) {
        source.bind_queue(binding).await?;
    }
    Ok(declared)
}

/// Returns the binding of the queue through which an exchange is read, or `None` if the source is a
/// queue.
fn private_binding(end: &End, queue: &QueueName) -> Option<BindQueue> {
    Some(BindQueue {
        queue: queue.clone(),
        exchange: ExchangeName::new(end.exchange.as_deref()?),
        binding_key: end.exchange_key.clone().unwrap_or_default(),
        arguments: Table::new(),
    })
}

/// Forwards until the forwarder ends or the deadline has passed, and keeps the source's binding.
async fn run_forwarder(
    forwarder: &mut Forwarder<'_>,
    buffer: Option<&Buffer<'_>>,
    binding: Option<BindQueue>,
    deadline: Option<Instant>,
) -> Result<ForwardEnd, LinkError> {
    loop {
        tokio::select! {
            end = forwarder.run() => return end,
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                return Ok(ForwardEnd::LimitReached);
            }
            () = sleep(REBIND_INTERVAL), if binding.is_some() => {}
        }
        // The reply could wait behind the deliveries of a backlog.
        if let Some(binding) = binding.clone().filter(|_| forwarder.is_idle()) {
            let bound = match buffer {
                Some(buffer) => buffer.check(forwarder.source()).await,
                None => forwarder.source().bind_queue(binding).await,
            };
            bound.map_err(|error| error.context("failed to keep the binding on the source"))?;
        }
    }
}

/// Returns how to forward, and the prefetch count.
fn forward_options(definition: &Definition, limit: Option<u64>) -> (ForwardOptions, u16) {
    let mut options = ForwardOptions {
        ack_mode: definition.ack_mode,
        mandatory: definition.mandatory.unwrap_or(true),
        limit: None,
    };
    let Some(limit) = limit else {
        return (options, definition.prefetch);
    };
    // Without acks, the messages that arrive beyond the limit would be lost.
    if options.ack_mode == AckMode::NoAck {
        options.ack_mode = AckMode::OnPublish;
    }
    let most = u16::try_from(limit).unwrap_or(u16::MAX);
    let prefetch = match definition.prefetch {
        0 => most,
        count => count.min(most),
    };
    options.limit = Some((limit, prefetch));
    (options, prefetch)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_shovel_of_0_2_0_keeps_unroutable_messages_by_default() {
        let shovel = json!({"component": "shovel", "vhost": "/", "name": "s", "value":
            {"src-uri": "amqp://", "src-exchange": "a", "dest-uri": "amqp://", "dest-exchange": "b"}});
        let vhost = json!({"name": "/", "record": broker_core::metadata::VhostRecord::default(),
            "parameters": [shovel], "exchanges": [], "queues": [], "bindings": []});
        for (features, drops) in [(json!([]), false), (json!(["message_accounting"]), true)] {
            let stored = json!({"vhosts": [vhost], "upgraded_rules": {}, "features": features});
            let metadata: Metadata = serde_json::from_value(stored).unwrap();
            let parameter = metadata.parameter(COMPONENT, &VhostName::new("/"), "s");
            let shovel = Shovel::of(&metadata, parameter.unwrap());
            assert_eq!(shovel.definition.unwrap().drops_unroutable(), drops);
        }
    }
}
