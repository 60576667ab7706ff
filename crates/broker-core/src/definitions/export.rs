//! Exports the metadata as definitions.
//!
//! An export omits objects that are created automatically (standard exchanges, implicit bindings)
//! and objects that belong to one connection (exclusive queues and their bindings).

use super::{
    BindingDefinition, Definitions, ExchangeDefinition, ExporterInfo, GlobalParameterDefinition,
    ParameterDefinition, PermissionDefinition, PolicyDefinition, QueueDefinition,
    TopicPermissionDefinition, UserDefinition, VhostDefinition, VhostMetadata,
};
use crate::metadata::{Binding, Destination, Limits, Metadata, ParameterAuthor, Vhost};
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
            queues: Some(vhosts().flat_map(|v| queues(v, &of_all(v))).collect()),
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
            exchanges: Some(exchanges(found, &None)),
            parameters: Some(parameters(metadata, found, &None)),
            policies: Some(policies(found, &None)),
            queues: Some(queues(found, &None)),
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
        .map(|(name, record)| UserDefinition {
            name: name.as_str().into(),
            password_hash: record.password_hash.clone(),
            hashing_algorithm: Some(record.hashing_algorithm.clone()),
            password: None,
            tags: Some(tags(&record.tags)),
            limits: Some(limits(metadata.user_limits(name).unwrap_or(&Limits::new()))),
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
    let record = vhost.record();
    VhostDefinition {
        name: vhost.name().as_str().into(),
        limits: Some(limits(vhost.limits())),
        metadata: VhostMetadata {
            description: Some(record.description.clone()),
            tags: Some(tags(&record.tags)),
            default_queue_type: record.default_queue_type.map(|kind| kind.name().into()),
            protected_from_deletion: record.protected_from_deletion.then_some(true),
        },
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
    let own = vhost
        .parameters()
        .filter(|p| !p.author.is_file())
        .map(|p| ParameterDefinition {
            author: (p.author != ParameterAuthor::Operator).then(|| p.author.clone()),
            hides_passwords: p.hides_passwords,
            keeps_unroutable: metadata.keeps_unroutable(p),
            ..parameter(&p.component, &p.name, p.value.clone())
        });
    let bounds = (!vhost.limits().is_empty())
        .then(|| parameter("vhost-limits", "limits", limits(vhost.limits())));
    let operator_policies = vhost.policies(PolicyScope::Operator).iter();
    let operator_policies = operator_policies
        .map(|policy| ParameterDefinition::of_operator_policy(shown.clone(), policy.form()));
    own.chain(bounds).chain(operator_policies).collect()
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

fn queues(vhost: &Vhost, shown: &Option<VhostName>) -> Vec<QueueDefinition> {
    let mut queues: Vec<_> = vhost
        .queues()
        .filter(|record| record.exclusive_owner.is_none())
        .map(|record| QueueDefinition {
            name: record.name.clone(),
            vhost: shown.clone(),
            durable: record.durable,
            kind: Some(record.kind.name().into()),
            auto_delete: record.auto_delete,
            arguments: PolicyValue::from(&*record.arguments),
            earlier_arguments: Vec::from_iter(
                record
                    .earlier_arguments
                    .iter()
                    .map(|own| PolicyValue::from(&**own)),
            ),
        })
        .collect();
    queues.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    queues
}

fn exchanges(vhost: &Vhost, shown: &Option<VhostName>) -> Vec<ExchangeDefinition> {
    let is_standard = |name: &str| name.is_empty() || name.starts_with(STANDARD_PREFIX);
    let mut exchanges: Vec<_> = vhost
        .exchanges()
        .map(|exchange| exchange.record())
        .filter(|record| !is_standard(record.name.as_str()))
        .map(|record| ExchangeDefinition {
            name: record.name.clone(),
            vhost: shown.clone(),
            kind: record.kind.name().into(),
            durable: record.durable,
            auto_delete: record.auto_delete,
            internal: record.internal,
            arguments: PolicyValue::from(&record.arguments),
        })
        .collect();
    exchanges.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    exchanges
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
