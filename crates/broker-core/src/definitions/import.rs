//! From definitions to changes.
//!
//! Importing adds and updates, never deletes: queues and exchanges that exist are left as they are
//! and are not compared. Applying the changes in order gives what the definitions say.

use amqp::Table;

use super::{
    BindingDefinition, Definitions, ParameterDefinition, QueueDefinition, UserDefinition,
    VhostDefinition, VhostMetadata,
};
use crate::arguments::QUEUE_TYPE;
use crate::metadata::{
    Destination, Metadata, MetadataChange, NodeId, QueueDeclaration, Vhost, VhostRecord,
    is_standard_exchange,
};
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::policy::{PolicyForm, PolicyOrigin, PolicyScope};
use crate::refusal::{Refusal, ResourceKind, Result};
use crate::settings::QueueKind;
use crate::storable::table_of;
use crate::term::Term;

/// The hash that a user record is taken to have when it names none.
const HASHING_ALGORITHM_DEFAULT: &str = "rabbit_password_hashing_sha256";
/// The same, when an older release than this wrote it.
// rabbitmq: before 3.6.0
const HASHING_ALGORITHM_OLD: &str = "rabbit_password_hashing_md5";
const HASHING_RELEASE: (u32, u32) = (3, 6);

/// Names with which every vhost begins, or that a broker gave: definitions do not make them.
// rabbitmq: definitions import passes over them
fn is_predeclared(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}

impl Definitions {
    /// Gives users that come with a password in the clear the hash and the algorithm that `hash` answers;
    /// one that comes with a hash keeps it. To be called before `changes`, which knows hashes only.
    // rabbitmq: definitions written by hand may hold passwords
    pub fn hash_passwords(&mut self, hash: impl Fn(&str) -> (Box<str>, Box<str>)) {
        for user in self.users.iter_mut().flatten() {
            let password = user.password.take().filter(|password| !password.is_empty());
            if let Some(password) = password.filter(|_| user.password_hash.is_empty()) {
                let (hash, algorithm) = hash(&password);
                user.password_hash = hash;
                user.hashing_algorithm = Some(algorithm);
            }
        }
    }

    fn hashing_algorithm(&self) -> &'static str {
        let version = self
            .rabbit_version
            .as_ref()
            .or(self.rabbitmq_version.as_ref());
        let mut numbers = version.into_iter().flat_map(|version| version.split('.'));
        let mut next = || numbers.next().and_then(|number| number.parse().ok());
        match (next(), next()) {
            (Some(major), Some(minor)) if (major, minor) < HASHING_RELEASE => HASHING_ALGORITHM_OLD,
            _ => HASHING_ALGORITHM_DEFAULT,
        }
    }

    /// The changes that bring the metadata to what these definitions of a cluster say. Where queues will live is left open.
    ///
    /// # Errors
    /// `DefinitionsNameless`, and `DefinitionsVhostMissing` for an element of a vhost that neither exists nor is
    /// defined, and those of `table_of` for arguments. Everything else shows when the changes are
    /// applied.
    pub fn changes(&self, metadata: &Metadata) -> Result<Vec<MetadataChange>> {
        self.check_elements()?;
        let mut import = Import::new(metadata, None);
        import.users(
            self.users.as_deref().unwrap_or_default(),
            self.hashing_algorithm(),
        );
        import.vhosts(self.vhosts.as_deref().unwrap_or_default());
        import.permissions(self)?;
        import.in_vhosts(self)?;
        Ok(import.changes)
    }

    /// An element whose name was forgotten would otherwise become one with an empty name, and a type that nobody knows
    /// another one.
    fn check_elements(&self) -> Result<()> {
        for vhost in self.vhosts.iter().flatten() {
            match vhost.queue_type() {
                // Known elsewhere: no reason to do without the vhost.
                Some("stream") => {}
                name => drop(parse_default_queue_type(name)?),
            }
        }
        let users = self.users.iter().flatten().map(|user| &user.name);
        let vhosts = self.vhosts.iter().flatten().map(|vhost| &vhost.name);
        let policies = self
            .policies
            .iter()
            .flatten()
            .map(|policy| &policy.form.name);
        let names = users
            .map(|name| ("a user", name))
            .chain(vhosts.map(|name| ("a virtual host", name)))
            .chain(policies.map(|name| ("a policy", name)));
        match names.into_iter().find(|(_, name)| name.is_empty()) {
            Some((what, _)) => Err(Refusal::DefinitionsNameless { what }),
            None => Ok(()),
        }
    }

    /// The changes that bring one vhost to what these definitions say; vhosts that they name are
    /// ignored, users and permissions as well.
    ///
    /// # Errors
    /// `DefinitionsVhostMissing`, and those of `table_of` for arguments.
    pub fn changes_in(
        &self,
        metadata: &Metadata,
        vhost: &VhostName,
    ) -> Result<Vec<MetadataChange>> {
        let mut import = Import::new(metadata, Some(vhost.clone()));
        import.vhost_of(None)?;
        import.in_vhosts(self)?;
        Ok(import.changes)
    }
}

struct Import<'a> {
    metadata: &'a Metadata,
    /// The one vhost that everything goes into.
    into: Option<VhostName>,
    /// Vhosts that the definitions bring.
    defined: Vec<VhostName>,
    changes: Vec<MetadataChange>,
}

impl<'a> Import<'a> {
    fn new(metadata: &'a Metadata, into: Option<VhostName>) -> Self {
        Self {
            metadata,
            into,
            defined: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// The vhost of an element, which must be there.
    fn vhost_of(&self, named: Option<&VhostName>) -> Result<VhostName> {
        let vhost = self
            .into
            .as_ref()
            .or(named)
            .cloned()
            .unwrap_or_else(|| VhostName::new(""));
        if self.defined.contains(&vhost) || self.metadata.vhost(&vhost).is_ok() {
            return Ok(vhost);
        }
        Err(Refusal::DefinitionsVhostMissing { vhost })
    }

    fn existing(&self, vhost: &VhostName) -> Option<&'a Vhost> {
        self.metadata.vhost(vhost).ok()
    }

    fn users(&mut self, users: &[UserDefinition], algorithm_default: &str) {
        for definition in users {
            let user = UserName::new(&definition.name);
            let algorithm = definition.hashing_algorithm.as_deref();
            self.changes.push(MetadataChange::PutUser {
                user: user.clone(),
                password_hash: definition.password_hash.clone(),
                hashing_algorithm: algorithm.unwrap_or(algorithm_default).into(),
                tags: definition.tags.as_ref().map(parse_tags).unwrap_or_default(),
            });
            if let Some(limits) = &definition.limits {
                self.changes.push(MetadataChange::SetUserLimits {
                    user,
                    limits: limits.clone(),
                });
            }
        }
    }

    fn vhosts(&mut self, vhosts: &[VhostDefinition]) {
        for definition in vhosts {
            let vhost = VhostName::new(&definition.name);
            let mut record = vhost_record(definition);
            record.tracing = self
                .existing(&vhost)
                .is_some_and(|found| found.record().tracing);
            self.changes.push(MetadataChange::PutVhost {
                vhost: vhost.clone(),
                record,
            });
            if let Some(limits) = &definition.limits {
                let (vhost, limits) = (vhost.clone(), limits.clone());
                self.changes
                    .push(MetadataChange::SetVhostLimits { vhost, limits });
            }
            self.defined.push(vhost);
        }
    }

    fn permissions(&mut self, definitions: &Definitions) -> Result<()> {
        for permission in definitions.permissions.iter().flatten() {
            let vhost = self.vhost_of(Some(&permission.vhost))?;
            self.changes.push(MetadataChange::SetPermission {
                user: permission.user.clone(),
                vhost,
                configure: permission.configure.clone(),
                write: permission.write.clone(),
                read: permission.read.clone(),
            });
        }
        for permission in definitions.topic_permissions.iter().flatten() {
            let vhost = self.vhost_of(Some(&permission.vhost))?;
            self.changes.push(MetadataChange::SetTopicPermission {
                user: permission.user.clone(),
                vhost,
                exchange: permission.exchange.clone(),
                write: permission.write.clone(),
                read: permission.read.clone(),
            });
        }
        for parameter in definitions.global_parameters.iter().flatten() {
            self.changes.push(MetadataChange::SetGlobalParameter {
                name: parameter.name.clone(),
                value: parameter.value.clone(),
            });
        }
        Ok(())
    }

    // rabbitmq: in this order, so that a policy that is refused leaves the exchanges
    fn in_vhosts(&mut self, definitions: &Definitions) -> Result<()> {
        self.exchanges(definitions)?;
        for policy in definitions.policies.iter().flatten() {
            let vhost = self.vhost_of(policy.vhost.as_ref())?;
            self.policy(vhost, PolicyScope::User, policy.form.clone());
        }
        for parameter in definitions.parameters.iter().flatten() {
            self.parameter(parameter)?;
        }
        self.queues(definitions)?;
        for binding in definitions.bindings.iter().flatten() {
            self.binding(binding)?;
        }
        Ok(())
    }

    fn parameter(&mut self, parameter: &ParameterDefinition) -> Result<()> {
        let vhost = self.vhost_of(parameter.vhost.as_ref())?;
        let value = parameter.value.clone();
        match &*parameter.component {
            "vhost-limits" => {
                self.changes.push(MetadataChange::SetVhostLimits {
                    vhost,
                    limits: value,
                });
            }
            "operator_policy" => {
                let form = policy_form(&parameter.name, &value);
                self.policy(vhost, PolicyScope::Operator, form);
            }
            _ => self.changes.push(MetadataChange::SetParameter {
                component: parameter.component.clone(),
                vhost,
                name: parameter.name.clone(),
                value,
            }),
        }
        Ok(())
    }

    /// What a file holds stays the file's.
    fn policy(&mut self, vhost: VhostName, scope: PolicyScope, policy: PolicyForm) {
        let is_of_file = self
            .existing(&vhost)
            .and_then(|found| found.policies(scope).find(&policy.name))
            .is_some_and(|current| current.origin == PolicyOrigin::File);
        if !is_of_file {
            self.changes.push(MetadataChange::SetPolicy {
                vhost,
                scope,
                policy,
            });
        }
    }

    fn exchanges(&mut self, definitions: &Definitions) -> Result<()> {
        for exchange in definitions.exchanges.iter().flatten() {
            let vhost = self.vhost_of(exchange.vhost.as_ref())?;
            let exists = self
                .existing(&vhost)
                .is_some_and(|found| found.exchange(exchange.name.as_str()).is_some());
            if !exists && !is_predeclared(exchange.name.as_str()) {
                let what = format!("the argument table of exchange '{}'", exchange.name);
                self.changes.push(MetadataChange::DeclareExchange {
                    vhost,
                    exchange: exchange.name.clone(),
                    exchange_type: exchange.kind.clone(),
                    durable: exchange.durable,
                    auto_delete: exchange.auto_delete,
                    internal: exchange.internal,
                    arguments: table_of(&exchange.arguments, what)?,
                });
            }
        }
        Ok(())
    }

    fn queues(&mut self, definitions: &Definitions) -> Result<()> {
        for queue in definitions.queues.iter().flatten() {
            let vhost = self.vhost_of(queue.vhost.as_ref())?;
            let found = self.existing(&vhost);
            let exists = found.is_some_and(|found| found.queue(queue.name.as_str()).is_some());
            // rabbitmq: a vhost that names a type gives it to queues whose arguments do not
            let names_type = found.is_some_and(|found| found.record().default_queue_type.is_some());
            let kind = queue.kind.as_deref().filter(|_| !names_type);
            if !exists && !is_predeclared(queue.name.as_str()) {
                self.changes
                    .push(MetadataChange::DeclareQueue(QueueDeclaration {
                        vhost,
                        queue: queue.name.clone(),
                        server_named: false,
                        durable: queue.durable,
                        exclusive: false,
                        auto_delete: queue.auto_delete,
                        arguments: queue_arguments(queue, kind)?,
                        connection: None,
                        user: None,
                        node: NodeId::default(),
                        groups: 1,
                        group: None,
                    }));
            }
        }
        Ok(())
    }

    /// Whether this is there when the definitions are in, as far as its name tells.
    fn is_made(&self, vhost: &VhostName, kind: ResourceKind, name: &str) -> bool {
        match (self.existing(vhost), kind) {
            _ if !is_predeclared(name) => true,
            (Some(found), ResourceKind::Queue) => found.queue(name).is_some(),
            (Some(found), ResourceKind::Exchange) => found.exchange(name).is_some(),
            (None, ResourceKind::Queue) => false,
            (None, ResourceKind::Exchange) => is_standard_exchange(name),
        }
    }

    fn binding(&mut self, binding: &BindingDefinition) -> Result<()> {
        let vhost = self.vhost_of(binding.vhost.as_ref())?;
        let source = binding.source.as_str();
        // What was passed over has no bindings, and those of the default exchange are there by themselves.
        if source.is_empty()
            || !self.is_made(&vhost, ResourceKind::Exchange, source)
            || !self.is_made(&vhost, binding.destination_type, &binding.destination)
        {
            return Ok(());
        }
        let destination = match binding.destination_type {
            ResourceKind::Queue => Destination::Queue(QueueName::new(&binding.destination)),
            ResourceKind::Exchange => {
                Destination::Exchange(ExchangeName::new(&binding.destination))
            }
        };
        let what = format!("the argument table of a binding of exchange '{source}'");
        self.changes.push(MetadataChange::Bind {
            vhost,
            source: binding.source.clone(),
            destination,
            key: binding.routing_key.clone(),
            arguments: table_of(&binding.arguments, what)?,
            connection: None,
        });
        Ok(())
    }
}

/// Tags as a list of strings, or as one string with commas.
pub fn parse_tags(tags: &Term) -> Vec<Box<str>> {
    let words: Vec<&str> = match tags {
        Term::Text(text) => text.split(',').collect(),
        Term::List(tags) => tags.iter().filter_map(Term::as_text).collect(),
        _ => Vec::new(),
    };
    words
        .into_iter()
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .map(Into::into)
        .collect()
}

fn vhost_record(definition: &VhostDefinition) -> VhostRecord {
    let VhostMetadata {
        description,
        tags,
        protected_from_deletion,
        ..
    } = &definition.metadata;
    VhostRecord {
        description: description
            .as_ref()
            .or(definition.description.as_ref())
            .cloned()
            .unwrap_or_default(),
        tags: tags
            .as_ref()
            .or(definition.tags.as_ref())
            .map(parse_tags)
            .unwrap_or_default(),
        // A type that this broker has not is no reason to do without the vhost.
        default_queue_type: parse_default_queue_type(definition.queue_type()).unwrap_or_default(),
        protected_from_deletion: protected_from_deletion.unwrap_or_default(),
        tracing: false,
    }
}

/// The default queue type that an operator names; `undefined` names none.
///
/// # Errors
/// `InvalidQueueType`.
pub fn parse_default_queue_type(name: Option<&str>) -> Result<Option<QueueKind>> {
    match name {
        None | Some("" | "undefined") => Ok(None),
        Some("classic") => Ok(Some(QueueKind::Classic)),
        Some("quorum") => Ok(Some(QueueKind::Quorum)),
        Some(other) => Err(Refusal::InvalidQueueType {
            queue_type: other.into(),
        }),
    }
}

fn policy_form(name: &str, value: &Term) -> PolicyForm {
    PolicyForm {
        name: name.into(),
        pattern: value.get("pattern").cloned(),
        apply_to: value.get("apply-to").cloned(),
        definition: value.get("definition").cloned(),
        priority: value.get("priority").cloned(),
    }
}

fn queue_arguments(queue: &QueueDefinition, kind: Option<&str>) -> Result<Table> {
    let what = format!("the argument table of queue '{}'", queue.name);
    let mut table = table_of(&queue.arguments, what)?;
    if let Some(kind) = kind
        && !table.contains_key(QUEUE_TYPE)
    {
        table.insert(QUEUE_TYPE, kind);
    }
    Ok(table)
}
