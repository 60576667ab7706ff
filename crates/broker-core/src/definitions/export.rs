//! Exports the metadata as definitions.
//!
//! An export has everything that is configuration. It omits:
//!
//! - What a broker creates by itself: standard exchanges, implicit bindings, and a default dead-letter
//!   queue that nobody has bound or paused. RabbitMQ would import that as an ordinary queue.
//! - What belongs to one connection: exclusive queues and their bindings.
//! - What describes the nodes: membership, placement, ids, feature flags and the defaults of their
//!   configuration.
//! - What files have the say over: the links that they define, whose secrets must not leave the node,
//!   with their pauses, and the records of which objects they have created.
//! - What is computed: the policies and settings that apply to a queue or an exchange.
//! - Who declared an exchange, or a queue that counts against no limit. That is history.
//!
//! Arguments keep their values, but not the AMQP types that JSON lacks, such as the width of a number.
//!
//! The records of users, vhosts, links, queues and exchanges are destructured without `..`, so that a new
//! field does not compile until it is either exported or named here.

use super::{
    BindingDefinition, Definitions, ExchangeDefinition, ExporterInfo, GlobalParameterDefinition,
    ParameterDefinition, PermissionDefinition, PolicyDefinition, QueueDefinition,
    TopicPermissionDefinition, UserDefinition, VhostDefinition, VhostMetadata,
};
use crate::metadata::{
    Binding, Destination, ExchangeRecord, FILE_REVISIONS_PREFIX, Limits, Metadata, Parameter,
    ParameterAuthor, QueueRecord, UserRecord, Vhost, VhostRecord,
};
use crate::names::VhostName;
use crate::policy::PolicyScope;
use crate::policy_value::PolicyValue;
use crate::refusal::Result;

const STANDARD_PREFIX: &str = "amq.";

impl Definitions {
    /// Exports the whole cluster.
    pub fn of_cluster(metadata: &Metadata, exporter: &ExporterInfo) -> Self {
        let vhosts = || metadata.vhosts();
        let of_all = |vhost: &Vhost| Some(vhost.name().clone());
        Self {
            rabbitmq_definition_format: Some("cluster".into()),
            original_cluster_name: Some(exporter.cluster_name.clone()),
            explanation: Some(format!(
                "Definitions of cluster '{}'",
                exporter.cluster_name
            )),
            permissions: Some(permissions(metadata)),
            topic_permissions: Some(topic_permissions(metadata)),
            vhosts: Some(vhosts().map(vhost_definition).collect()),
            users: Some(users(metadata)),
            global_parameters: Some(
                metadata
                    .global_parameters()
                    .filter(|(name, _)| !name.starts_with(FILE_REVISIONS_PREFIX))
                    .map(|(name, value)| GlobalParameterDefinition {
                        name: name.into(),
                        value: value.clone(),
                    })
                    .collect(),
            ),
            exchanges: Some(vhosts().flat_map(|v| exchanges(v, &of_all(v))).collect()),
            parameters: Some(
                vhosts()
                    .flat_map(|v| parameters(metadata, v, &of_all(v)))
                    .collect(),
            ),
            policies: Some(vhosts().flat_map(|v| policies(v, &of_all(v))).collect()),
            queues: Some(
                vhosts()
                    .flat_map(|v| queues(metadata, v, &of_all(v)))
                    .collect(),
            ),
            bindings: Some(vhosts().flat_map(|v| bindings(v, &of_all(v))).collect()),
            ..Self::with_exporter(exporter)
        }
    }

    /// Exports one vhost. The result contains no users, and its elements name no vhost.
    ///
    /// # Errors
    /// `VhostNotFound`.
    pub fn of_vhost(
        metadata: &Metadata,
        vhost: &VhostName,
        exporter: &ExporterInfo,
    ) -> Result<Self> {
        let found = metadata.vhost(vhost)?;
        let definition = vhost_definition(found);
        Ok(Self {
            rabbitmq_definition_format: Some("single_virtual_host".into()),
            original_vhost_name: Some(vhost.clone()),
            explanation: Some(format!("Definitions of virtual host '{vhost}'")),
            description: Some(found.record().description.clone()),
            metadata: Some(definition.metadata),
            limits: definition.limits,
            tracing: definition.tracing,
            defaults: definition.defaults,
            exchanges: Some(exchanges(found, &None)),
            parameters: Some(parameters(metadata, found, &None)),
            policies: Some(policies(found, &None)),
            queues: Some(queues(metadata, found, &None)),
            bindings: Some(bindings(found, &None)),
            ..Self::with_exporter(exporter)
        })
    }

    fn with_exporter(exporter: &ExporterInfo) -> Self {
        Self {
            rabbit_version: Some(exporter.rabbitmq_version.clone()),
            rabbitmq_version: Some(exporter.rabbitmq_version.clone()),
            product_name: Some(exporter.product_name.clone()),
            product_version: Some(exporter.product_version.clone()),
            ..Self::default()
        }
    }
}

fn users(metadata: &Metadata) -> Vec<UserDefinition> {
    metadata
        .users()
        .map(|(name, record)| {
            let UserRecord {
                password_hash,
                hashing_algorithm,
                tags: user_tags,
            } = record;
            UserDefinition {
                name: name.as_str().into(),
                password_hash: password_hash.clone(),
                hashing_algorithm: Some(hashing_algorithm.clone()),
                password: None,
                tags: Some(tags(user_tags)),
                limits: Some(limits(metadata.user_limits(name).unwrap_or(&Limits::new()))),
            }
        })
        .collect()
}

fn permissions(metadata: &Metadata) -> Vec<PermissionDefinition> {
    metadata
        .permissions()
        .map(|(user, vhost, record)| PermissionDefinition {
            user: user.clone(),
            vhost: vhost.clone(),
            configure: record.configure.as_str().into(),
            write: record.write.as_str().into(),
            read: record.read.as_str().into(),
        })
        .collect()
}

fn topic_permissions(metadata: &Metadata) -> Vec<TopicPermissionDefinition> {
    metadata
        .topic_permissions()
        .map(
            |(user, vhost, exchange, record)| TopicPermissionDefinition {
                user: user.clone(),
                vhost: vhost.clone(),
                exchange: exchange.clone(),
                write: record.write.as_str().into(),
                read: record.read.as_str().into(),
            },
        )
        .collect()
}

fn vhost_definition(vhost: &Vhost) -> VhostDefinition {
    let VhostRecord {
        description,
        tags: vhost_tags,
        default_queue_type,
        protected_from_deletion,
        tracing,
    } = vhost.record();
    let defaults = Some(vhost.defaults()).filter(|defaults| !defaults.is_empty());
    VhostDefinition {
        name: vhost.name().as_str().into(),
        limits: Some(limits(vhost.limits())),
        metadata: VhostMetadata {
            description: Some(description.clone()),
            tags: Some(tags(vhost_tags)),
            default_queue_type: default_queue_type.map(|kind| kind.name().into()),
            protected_from_deletion: protected_from_deletion.then_some(true),
        },
        tracing: tracing.then_some(true),
        defaults: defaults.map(|defaults| PolicyValue::Map(Vec::from_iter(defaults.clone()))),
        ..VhostDefinition::default()
    }
}

fn tags(tags: &[Box<str>]) -> PolicyValue {
    PolicyValue::List(tags.iter().map(PolicyValue::text).collect())
}

fn limits(limits: &Limits) -> PolicyValue {
    PolicyValue::Map(
        limits
            .iter()
            .map(|(name, limit)| (name.clone(), PolicyValue::Integer(*limit)))
            .collect(),
    )
}

/// Returns the runtime parameters, plus the vhost limits and operator policies, which RabbitMQ
/// stores as parameters.
fn parameters(
    metadata: &Metadata,
    vhost: &Vhost,
    shown: &Option<VhostName>,
) -> Vec<ParameterDefinition> {
    let parameter = |component: &str, name: &str, value| {
        ParameterDefinition::new(shown.clone(), component, name, value)
    };
    let links = vhost.parameters().filter(|link| !link.author.is_file());
    let links = links.map(|link| {
        let Parameter {
            component,
            name,
            value,
            author,
            hides_passwords,
            paused,
            pause_cause,
            vhost: _,
            // `keeps_unroutable` is all that follows from it.
            is_of_release_0_2_0: _,
        } = link;
        ParameterDefinition {
            author: (*author != ParameterAuthor::Operator).then(|| author.clone()),
            hides_passwords: *hides_passwords,
            keeps_unroutable: metadata.keeps_unroutable(link),
            paused: paused.then_some(true),
            pause_cause: *pause_cause,
            ..parameter(component, name, value.clone())
        }
    });
    let bounds = (!vhost.limits().is_empty())
        .then(|| parameter("vhost-limits", "limits", limits(vhost.limits())));
    let operator_policies = vhost.policies(PolicyScope::Operator).iter();
    let operator_policies = operator_policies
        .map(|policy| ParameterDefinition::of_operator_policy(shown.clone(), policy.form()));
    links.chain(bounds).chain(operator_policies).collect()
}

fn policies(vhost: &Vhost, shown: &Option<VhostName>) -> Vec<PolicyDefinition> {
    vhost
        .policies(PolicyScope::User)
        .iter()
        .map(|policy| PolicyDefinition {
            vhost: shown.clone(),
            form: policy.form(),
        })
        .collect()
}

fn queues(metadata: &Metadata, vhost: &Vhost, shown: &Option<VhostName>) -> Vec<QueueDefinition> {
    let mut queues: Vec<_> = vhost
        .queues()
        .filter_map(|record| queue(metadata, vhost, record, shown))
        .collect();
    queues.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    queues
}

/// Returns `None` for a queue that is not exported.
fn queue(
    metadata: &Metadata,
    vhost: &Vhost,
    record: &QueueRecord,
    shown: &Option<VhostName>,
) -> Option<QueueDefinition> {
    let QueueRecord {
        name,
        kind,
        durable,
        exclusive_owner,
        declared_by,
        auto_delete,
        arguments,
        earlier_arguments,
        paused,
        paused_until_ms,
        is_default_dead_letter_queue,
        vhost: _,
        id: _,
        group: _,
        home: _,
        policy: _,
        operator_policy: _,
        additive_policies: _,
        // The import takes it from the arguments.
        initial_offset: _,
        settings: _,
    } = record;
    let is_unbound = || {
        let destination = Destination::Queue(name.clone());
        vhost.bindings_to(&destination).is_empty()
    };
    let is_automatic = *is_default_dead_letter_queue && !paused && is_unbound();
    if exclusive_owner.is_some() || is_automatic {
        return None;
    }
    let earlier_arguments = earlier_arguments.iter();
    Some(QueueDefinition {
        name: name.clone(),
        vhost: shown.clone(),
        durable: *durable,
        kind: Some(kind.name().into()),
        auto_delete: *auto_delete,
        arguments: PolicyValue::from(&**arguments),
        earlier_arguments: Vec::from_iter(earlier_arguments.map(|set| PolicyValue::from(&**set))),
        declared_by: declared_by
            .clone()
            .filter(|user| metadata.has_queue_limit(user)),
        paused: paused.then_some(true),
        paused_until_ms: *paused_until_ms,
    })
}

fn exchanges(vhost: &Vhost, shown: &Option<VhostName>) -> Vec<ExchangeDefinition> {
    let is_standard = |name: &str| name.is_empty() || name.starts_with(STANDARD_PREFIX);
    let mut exchanges: Vec<_> = vhost
        .exchanges()
        .map(|exchange| exchange.record())
        .filter(|record| !is_standard(record.name.as_str()))
        .map(|record| exchange(record, shown))
        .collect();
    exchanges.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    exchanges
}

fn exchange(record: &ExchangeRecord, shown: &Option<VhostName>) -> ExchangeDefinition {
    let ExchangeRecord {
        name,
        kind,
        durable,
        auto_delete,
        internal,
        arguments,
        vhost: _,
        delay_store: _,
        declared_by: _,
        policy: _,
        additive_policies: _,
        alternate: _,
    } = record;
    ExchangeDefinition {
        name: name.clone(),
        vhost: shown.clone(),
        kind: kind.name().into(),
        durable: *durable,
        auto_delete: *auto_delete,
        internal: *internal,
        arguments: PolicyValue::from(arguments),
    }
}

fn bindings(vhost: &Vhost, shown: &Option<VhostName>) -> Vec<BindingDefinition> {
    let belongs_to_connection = |binding: &Binding| match &binding.destination {
        Destination::Queue(queue) => vhost
            .queue(queue.as_str())
            .is_some_and(|record| record.exclusive_owner.is_some()),
        Destination::Exchange(_) => false,
    };
    let mut bindings: Vec<_> = vhost
        .bindings()
        .filter(|binding| !belongs_to_connection(binding))
        .collect();
    // The sort is stable, so the bindings of each exchange stay in creation order.
    bindings.sort_by(|one, other| one.source.cmp(&other.source));
    bindings
        .iter()
        .map(|binding| BindingDefinition {
            source: binding.source.clone(),
            vhost: shown.clone(),
            destination: binding.destination.name().into(),
            destination_type: binding.destination.kind(),
            routing_key: binding.key.as_ref().into(),
            arguments: PolicyValue::from(&binding.arguments),
        })
        .collect()
}
