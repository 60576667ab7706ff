//! Definitions: the topology in the form that RabbitMQ's tools export to files and import.
//!
//! The types mirror RabbitMQ's, including the names and the order of the fields.
//! [`Definitions::of_cluster`] and [`Definitions::of_vhost`] export from the metadata.
//! [`Definitions::plan_import`] and [`Definitions::plan_in`] return the changes of an import. A
//! [`Rehearsal`] finds those that have an effect, which the broker commits as one change. Nothing here
//! modifies the broker's metadata, and the caller chooses the serialization format.
//!
//! What RabbitMQ has no field for goes into one whose name begins with `sluicemq_`, which it ignores.

mod authors;
mod export;
mod import;
mod migrate;
mod progress;
mod rehearsal;
mod report;
mod unknown_fields;
mod unsupported;

use serde::{Deserialize, Serialize};

pub use import::{ImportPlan, parse_default_queue_type, parse_tags};
pub use progress::ImportProgress;
pub use rehearsal::{Importer, Rehearsal};
pub use report::{ImportError, ImportNote, ImportReport, ImportedObject};
pub use unknown_fields::unknown_fields;

use crate::metadata::{Destination, ParameterAuthor, PauseCause};
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::policy::PolicyForm;
use crate::policy_value::PolicyValue;
use crate::refusal::ResourceKind;

/// The definitions of a cluster or of one vhost. Sections that are `None` are not serialized.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Definitions {
    /// The RabbitMQ version of the exporting broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rabbit_version: Option<String>,
    /// The same version, under the key that newer files use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rabbitmq_version: Option<String>,
    /// The name of the exporting program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub product_name: Option<String>,
    /// The version of the exporting program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub product_version: Option<String>,
    /// `cluster` or `single_virtual_host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rabbitmq_definition_format: Option<String>,
    /// The name of the exported cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original_cluster_name: Option<String>,
    /// The name of the exported vhost, in a single-vhost export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original_vhost_name: Option<VhostName>,
    /// A description of the file for human readers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explanation: Option<String>,
    /// The vhost's description, in a single-vhost export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<Box<str>>,
    /// The vhost's metadata, in a single-vhost export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<VhostMetadata>,
    /// The vhost's limits, in a single-vhost export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<PolicyValue>,
    /// See [`VhostDefinition::tracing`]. Only a single-vhost export has it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<bool>,
    /// See [`VhostDefinition::defaults`]. Only a single-vhost export has them here.
    #[serde(rename = "sluicemq_defaults", skip_serializing_if = "Option::is_none")]
    pub defaults: Option<PolicyValue>,
    /// The permissions of users in vhosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Vec<PermissionDefinition>>,
    /// All exchanges except the standard ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchanges: Option<Vec<ExchangeDefinition>>,
    /// The vhosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhosts: Option<Vec<VhostDefinition>>,
    /// The users, with their password hashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<UserDefinition>>,
    /// The cluster-wide parameters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_parameters: Option<Vec<GlobalParameterDefinition>>,
    /// Runtime parameters, vhost limits and operator policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters: Option<Vec<ParameterDefinition>>,
    /// The policies, without the operator policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<PolicyDefinition>>,
    /// The topic permissions of users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_permissions: Option<Vec<TopicPermissionDefinition>>,
    /// All queues except exclusive ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<QueueDefinition>>,
    /// All bindings except the implicit ones of the default exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bindings: Option<Vec<BindingDefinition>>,
}

/// Identifies the exporting broker in the header fields of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExporterInfo {
    /// The RabbitMQ version that the broker is compatible with.
    pub rabbitmq_version: String,
    /// The name of the program.
    pub product_name: String,
    /// The version of the program.
    pub product_version: String,
    /// The name of the cluster.
    pub cluster_name: String,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserDefinition {
    /// The user name.
    pub name: Box<str>,
    /// The salt and hash in Base64, or empty if the user has no password.
    pub password_hash: Box<str>,
    /// The hashing algorithm. The default is `rabbit_password_hashing_sha256`.
    pub hashing_algorithm: Option<Box<str>>,
    /// A plaintext password, which hand-written definitions may contain. It is never exported. See
    /// [`Definitions::hash_passwords`].
    #[serde(skip_serializing)]
    pub password: Option<Box<str>>,
    /// The user's tags: a list, or in older files a comma-separated string.
    pub tags: Option<PolicyValue>,
    /// The user's limits.
    pub limits: Option<PolicyValue>,
}

/// A vhost. Older files have the fields of `metadata` at the top level.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VhostDefinition {
    /// The vhost name.
    pub name: Box<str>,
    /// The vhost's limits: a map, or in older files an empty list.
    pub limits: Option<PolicyValue>,
    /// The description, tags and settings of the vhost.
    pub metadata: VhostMetadata,
    /// Whether the firehose tracer is on. Without the field, it stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<bool>,
    /// The queue settings that apply unless a policy or an argument overrides them, as a map. Without
    /// the field, they stay as they are.
    #[serde(rename = "sluicemq_defaults", skip_serializing_if = "Option::is_none")]
    pub defaults: Option<PolicyValue>,
    /// The description, where older files have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<Box<str>>,
    /// The tags, where older files have them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<PolicyValue>,
    /// The default queue type, where older files have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_queue_type: Option<Box<str>>,
}

impl VhostDefinition {
    /// Returns the unparsed default queue type, preferring the one in `metadata`.
    fn queue_type(&self) -> Option<&str> {
        let named = self.metadata.default_queue_type.as_deref();
        named.or(self.default_queue_type.as_deref())
    }
}

/// The description, tags and settings of a vhost.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VhostMetadata {
    /// A free-form description.
    pub description: Option<Box<str>>,
    /// Free-form tags.
    pub tags: Option<PolicyValue>,
    /// The type of queues that are declared without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_queue_type: Option<Box<str>>,
    /// Whether deleting the vhost is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protected_from_deletion: Option<bool>,
}

/// The permissions of a user in a vhost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermissionDefinition {
    /// The user.
    pub user: UserName,
    /// The vhost.
    pub vhost: VhostName,
    /// The pattern of the configure permission.
    pub configure: Box<str>,
    /// The pattern of the write permission.
    pub write: Box<str>,
    /// The pattern of the read permission.
    pub read: Box<str>,
}

/// The permissions of a user for the routing keys of a topic exchange.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPermissionDefinition {
    /// The user.
    pub user: UserName,
    /// The vhost.
    pub vhost: VhostName,
    /// The exchange.
    pub exchange: ExchangeName,
    /// The pattern of the keys that the user may publish with.
    pub write: Box<str>,
    /// The pattern of the keys that the user may bind with.
    pub read: Box<str>,
}

/// A runtime parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ParameterDefinition {
    /// The value.
    pub value: PolicyValue,
    /// The vhost. A single-vhost export omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<VhostName>,
    /// The component that the parameter belongs to.
    pub component: Box<str>,
    /// The parameter name.
    pub name: Box<str>,
    /// The author, whose permissions the link has. An export omits it for a link with all
    /// permissions.
    #[serde(
        default,
        rename = "sluicemq_author",
        skip_serializing_if = "Option::is_none"
    )]
    pub author: Option<ParameterAuthor>,
    /// Whether the author may not read the link's passwords.
    #[serde(
        default,
        rename = "sluicemq_hides_passwords",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub hides_passwords: bool,
    /// See [`Metadata::keeps_unroutable`](crate::Metadata::keeps_unroutable). It is not part of the
    /// value, because RabbitMQ does not know `dest-mandatory`.
    #[serde(
        default,
        rename = "sluicemq_keeps_unroutable",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub keeps_unroutable: bool,
    /// Whether the link is paused. Without the field, it stays as it is.
    #[serde(
        default,
        rename = "sluicemq_paused",
        skip_serializing_if = "Option::is_none"
    )]
    pub paused: Option<bool>,
    /// Why the broker has paused the link.
    #[serde(
        default,
        rename = "sluicemq_pause_cause",
        skip_serializing_if = "Option::is_none"
    )]
    pub pause_cause: Option<PauseCause>,
}

impl ParameterDefinition {
    /// Returns a parameter without an author.
    pub fn new(vhost: Option<VhostName>, component: &str, name: &str, value: PolicyValue) -> Self {
        Self {
            value,
            vhost,
            component: component.into(),
            name: name.into(),
            author: None,
            hides_passwords: false,
            keeps_unroutable: false,
            paused: None,
            pause_cause: None,
        }
    }

    // rabbitmq: definitions hold operator policies as runtime parameters
    pub(crate) fn of_operator_policy(vhost: Option<VhostName>, form: PolicyForm) -> Self {
        let fields = [
            ("pattern", form.pattern),
            ("definition", form.definition),
            ("priority", form.priority),
            ("apply-to", form.apply_to),
            ("additive", form.additive),
            ("until_ms", form.until_ms),
        ];
        let fields = fields
            .into_iter()
            .filter_map(|(key, value)| Some((key.into(), value?)));
        Self::new(
            vhost,
            "operator_policy",
            &form.name,
            PolicyValue::Map(fields.collect()),
        )
    }
}

/// A cluster-wide parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GlobalParameterDefinition {
    /// The parameter name.
    pub name: Box<str>,
    /// The value.
    pub value: PolicyValue,
}

/// A policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PolicyDefinition {
    /// The vhost. A single-vhost export omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<VhostName>,
    /// The name, pattern, priority and other fields of the policy.
    #[serde(flatten)]
    pub form: PolicyForm,
}

/// A queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueDefinition {
    /// The queue name.
    pub name: QueueName,
    /// The vhost. A single-vhost export omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<VhostName>,
    /// Whether the queue survives a restart.
    #[serde(default = "durable")]
    pub durable: bool,
    /// The queue type.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<Box<str>>,
    /// Whether the queue is deleted when its last consumer is gone.
    #[serde(default)]
    pub auto_delete: bool,
    /// The arguments, as a map.
    #[serde(default = "empty_map")]
    pub arguments: PolicyValue,
    /// The earlier sets of arguments that declarations may have, oldest first.
    #[serde(
        default,
        rename = "sluicemq_earlier_arguments",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub earlier_arguments: Vec<PolicyValue>,
    /// The user against whose `max-queues` the queue counts.
    #[serde(
        default,
        rename = "sluicemq_declared_by",
        skip_serializing_if = "Option::is_none"
    )]
    pub declared_by: Option<UserName>,
    /// Whether deliveries are paused. Without the field, that stays as it is.
    #[serde(
        default,
        rename = "sluicemq_paused",
        skip_serializing_if = "Option::is_none"
    )]
    pub paused: Option<bool>,
    /// When the pause ends, in milliseconds since the epoch.
    #[serde(
        default,
        rename = "sluicemq_paused_until_ms",
        skip_serializing_if = "Option::is_none"
    )]
    pub paused_until_ms: Option<u64>,
}

/// An exchange.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExchangeDefinition {
    /// The exchange name.
    pub name: ExchangeName,
    /// The vhost. A single-vhost export omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<VhostName>,
    /// The exchange type.
    #[serde(rename = "type")]
    pub kind: Box<str>,
    /// Whether the exchange is durable.
    #[serde(default = "durable")]
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    #[serde(default)]
    pub auto_delete: bool,
    /// Whether publishing directly to the exchange is refused.
    #[serde(default)]
    pub internal: bool,
    /// The arguments, as a map.
    #[serde(default = "empty_map")]
    pub arguments: PolicyValue,
}

/// A binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BindingDefinition {
    /// The source exchange.
    pub source: ExchangeName,
    /// The vhost. A single-vhost export omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<VhostName>,
    /// The name of the destination queue or exchange.
    pub destination: Box<str>,
    /// Whether the destination is a queue or an exchange.
    pub destination_type: ResourceKind,
    /// The binding key.
    #[serde(default)]
    pub routing_key: Box<str>,
    /// The arguments, as a map.
    #[serde(default = "empty_map")]
    pub arguments: PolicyValue,
}

impl BindingDefinition {
    /// Returns the destination with its type.
    pub fn typed_destination(&self) -> Destination {
        match self.destination_type {
            ResourceKind::Queue => Destination::Queue(QueueName::new(&self.destination)),
            ResourceKind::Exchange => Destination::Exchange(ExchangeName::new(&self.destination)),
        }
    }
}

/// The default of `durable`: definitions describe objects that survive a restart.
// rabbitmq: definitions without the field
fn durable() -> bool {
    true
}

fn empty_map() -> PolicyValue {
    PolicyValue::Map(Vec::new())
}

#[cfg(test)]
mod tests;
