//! Turns definitions into metadata changes.
//!
//! An import adds and updates, but never deletes. Existing queues and exchanges are left as they
//! are. The changes must be applied in order. The plan's report names every element that yields no
//! change.
//!
//! An administrator's import restores a whole broker. Policy files share the planning of their
//! objects with it, but get nothing that a policymaker must not have: they set no pause, no tracing
//! and no user of a queue, and keep to every limit.

mod pauses;
mod queue_limits;
mod vhosts;

use std::collections::BTreeSet;

use amqp::Table;

use super::authors::LinkAuthors;
use super::report::{ImportReport, ImportedObject};
use super::unsupported::{
    convert_foreign_policy_keys, drop_retired_arguments, drop_retired_policy_keys,
};
use super::{BindingDefinition, Definitions, ParameterDefinition, UserDefinition, migrate};
use crate::arguments::QUEUE_TYPE;
use crate::foreign_settings::{self, DEDUPLICATION};
use crate::ids::NodeId;
use crate::metadata::{
    EVENT_EXCHANGE, Metadata, MetadataChange, ParameterAuthor, QueueDeclaration, Vhost,
    is_standard_exchange,
};
use crate::names::{UserName, VhostName};
use crate::password_format::{HashingAlgorithm, why_uncheckable};
use crate::policy::{Policy, PolicyForm, PolicyOrigin, PolicyScope};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, ResourceKind, Result};
use crate::secrets::with_stored_passwords;
use crate::settings::QueueKind;
use crate::value_checks::table_of;

/// The hashing algorithm of a user that names none.
const HASHING_ALGORITHM_DEFAULT: &str = HashingAlgorithm::Sha256.name();
/// The algorithm assumed instead in files from releases before `SHA256_SINCE_RELEASE`.
// rabbitmq: before 3.6.0
const HASHING_ALGORITHM_OLD: &str = HashingAlgorithm::Md5.name();
const SHA256_SINCE_RELEASE: (u32, u32) = (3, 6);

/// Returns whether the name is reserved for predeclared and server-named objects. An import does
/// not create those.
// rabbitmq: definitions import skips them
fn is_predeclared(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}

// The components of parameters that are stored as other objects.
const VHOST_LIMITS: &str = "vhost-limits";
const OPERATOR_POLICY: &str = "operator_policy";

/// The `product_name` of this broker's exports, unless it is configured to pass for another product.
const PRODUCT_NAME: &str = "SluiceMQ";

const RESERVED_NAME: &str = "its name is empty or begins with the reserved prefix amq.";

/// The changes that import definitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImportPlan {
    /// The changes, in the order in which they must be applied.
    pub changes: Vec<MetadataChange>,
    /// The elements that yield no change, and the settings that were dropped.
    pub report: ImportReport,
}

impl Definitions {
    /// Replaces each plaintext password with the hash and algorithm that `hash` returns for the user's name
    /// and password. A user that already has a hash keeps it. Call this before `changes`, which reads only hashes.
    // rabbitmq: definitions written by hand may hold passwords
    pub fn hash_passwords(&mut self, hash: impl Fn(&str, &str) -> (Box<str>, Box<str>)) {
        for user in self.users.iter_mut().flatten() {
            let password = user.password.take().filter(|password| !password.is_empty());
            if let Some(password) = password.filter(|_| user.password_hash.is_empty()) {
                let (hash, algorithm) = hash(&user.name, &password);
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
            (Some(major), Some(minor)) if (major, minor) < SHA256_SINCE_RELEASE => {
                HASHING_ALGORITHM_OLD
            }
            _ => HASHING_ALGORITHM_DEFAULT,
        }
    }

    /// Returns the changes that create the objects of these cluster-wide definitions, as a policy file
    /// does. The caller chooses where the queues are placed.
    ///
    /// # Errors
    /// `DefinitionsNameless`, `DefinitionsVhostMissing` for an element whose vhost neither exists
    /// nor is defined, `PasswordPlaceholder` for a link, and those of
    /// `table_of` for arguments. Other errors occur only when the changes are applied.
    pub fn changes(&self, metadata: &Metadata) -> Result<Vec<MetadataChange>> {
        Ok(self.plan(metadata)?.changes)
    }

    /// Returns [`Definitions::changes`] together with what they leave out.
    ///
    /// # Errors
    /// Those of [`Definitions::changes`].
    pub fn plan(&self, metadata: &Metadata) -> Result<ImportPlan> {
        self.plan_cluster(ImportPlanner::new(metadata, None, Source::PolicyFiles))
    }

    /// Returns the plan of an administrator's import. Beyond [`Definitions::plan`], it restores pauses,
    /// tracing, the defaults of vhosts, and queues that exceed the `max-queues` that it sets.
    ///
    /// # Errors
    /// Those of [`Definitions::changes`].
    pub fn plan_import(&self, metadata: &Metadata) -> Result<ImportPlan> {
        self.plan_cluster(ImportPlanner::new(metadata, None, self.source()))
    }

    fn source(&self) -> Source {
        match self.product_name.as_deref() {
            Some(PRODUCT_NAME) => Source::Export,
            _ => Source::Other,
        }
    }

    fn plan_cluster(&self, mut import: ImportPlanner<'_>) -> Result<ImportPlan> {
        self.check_elements()?;
        import.users(
            self.users.as_deref().unwrap_or_default(),
            self.hashing_algorithm(),
        );
        import.vhosts(self.vhosts.as_deref().unwrap_or_default())?;
        import.permissions(self)?;
        import.vhost_contents(self)?;
        Ok(import.into_plan())
    }

    /// Refuses elements without a name, which would otherwise be created with an empty one.
    fn check_elements(&self) -> Result<()> {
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

    /// Returns the changes with which an administrator imports these definitions into one vhost. Any
    /// vhosts, users and permissions in them are ignored.
    ///
    /// # Errors
    /// `DefinitionsVhostMissing`, and those of `table_of` for arguments.
    pub fn changes_in(
        &self,
        metadata: &Metadata,
        vhost: &VhostName,
    ) -> Result<Vec<MetadataChange>> {
        Ok(self.plan_in(metadata, vhost)?.changes)
    }

    /// Returns [`Definitions::changes_in`] together with what they leave out.
    ///
    /// # Errors
    /// Those of [`Definitions::changes_in`].
    pub fn plan_in(&self, metadata: &Metadata, vhost: &VhostName) -> Result<ImportPlan> {
        let mut import = ImportPlanner::new(metadata, Some(vhost.clone()), self.source());
        import.resolve_vhost(None)?;
        import.skip_cluster_objects(self);
        import.target_vhost_record(vhost, self)?;
        import.vhost_contents(self)?;
        Ok(import.into_plan())
    }
}

/// Where definitions come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// Policy files, which a policymaker may have sent.
    PolicyFiles,
    /// An administrator's import of an export of this product.
    Export,
    /// An administrator's import of any other file. RabbitMQ cannot write `additive` and `until_ms`, and
    /// its import leaves deletion protection alone, so these keep their stored values if they are absent.
    Other,
}

struct ImportPlanner<'a> {
    metadata: &'a Metadata,
    source: Source,
    /// The vhost that receives every element, in a single-vhost import.
    target_vhost: Option<VhostName>,
    /// The vhosts that the definitions create or update.
    defined_vhosts: BTreeSet<VhostName>,
    /// The policies that earlier changes set.
    set_policies: BTreeSet<(VhostName, PolicyScope, Box<str>)>,
    changes: Vec<MetadataChange>,
    report: ImportReport,
}

impl<'a> ImportPlanner<'a> {
    fn new(metadata: &'a Metadata, into: Option<VhostName>, source: Source) -> Self {
        Self {
            metadata,
            source,
            target_vhost: into,
            defined_vhosts: BTreeSet::new(),
            set_policies: BTreeSet::new(),
            changes: Vec::new(),
            report: ImportReport::default(),
        }
    }

    fn is_of_administrator(&self) -> bool {
        self.source != Source::PolicyFiles
    }

    fn into_plan(mut self) -> ImportPlan {
        self.admit_excess_queues();
        ImportPlan {
            changes: self.changes,
            report: self.report,
        }
    }

    /// Reports the sections that an import into one virtual host does not read.
    fn skip_cluster_objects(&mut self, definitions: &Definitions) {
        let mut skip = |kind: &'static str, vhost: Option<&VhostName>, name: &str| {
            let object = ImportedObject::new(kind, vhost, name);
            self.report.skip(
                object,
                "an import into one virtual host does not include it",
            );
        };
        for user in definitions.users.iter().flatten() {
            skip("user", None, &user.name);
        }
        for vhost in definitions.vhosts.iter().flatten() {
            skip("vhost", None, &vhost.name);
        }
        for permission in definitions.permissions.iter().flatten() {
            skip(
                "permissions",
                Some(&permission.vhost),
                permission.user.as_str(),
            );
        }
        for permission in definitions.topic_permissions.iter().flatten() {
            let name = format!("{}/{}", permission.user, permission.exchange);
            skip("topic_permissions", Some(&permission.vhost), &name);
        }
        for parameter in definitions.global_parameters.iter().flatten() {
            skip("global_parameter", None, &parameter.name);
        }
    }

    /// Reports a queue or exchange that already exists. `declaration` is only compared with it.
    fn keep_existing(&mut self, object: ImportedObject, declaration: Result<MetadataChange>) {
        match declaration.and_then(|change| self.compare(&change)) {
            Ok(()) => self.report.unchanged += 1,
            Err(refusal) => {
                let reason = format!("it exists with other settings, which are kept: {refusal}");
                self.report.skip(object, reason);
            }
        }
    }

    /// Compares a declaration with the existing object, also in the work queue arguments, in which a
    /// client's redeclaration may differ.
    fn compare(&self, declaration: &MetadataChange) -> Result<()> {
        self.metadata.check(declaration)?;
        if let MetadataChange::DeclareQueue(wanted) = declaration {
            self.metadata.check_current_arguments(wanted)?;
        }
        Ok(())
    }

    /// Returns the vhost that an element goes into. It must exist or be part of the definitions.
    fn resolve_vhost(&self, named: Option<&VhostName>) -> Result<VhostName> {
        let vhost = self
            .target_vhost
            .as_ref()
            .or(named)
            .cloned()
            .unwrap_or_else(|| VhostName::new(""));
        if self.defined_vhosts.contains(&vhost) || self.metadata.vhost(&vhost).is_ok() {
            return Ok(vhost);
        }
        Err(Refusal::DefinitionsVhostMissing { vhost })
    }

    fn existing_vhost(&self, vhost: &VhostName) -> Option<&'a Vhost> {
        self.metadata.vhost(vhost).ok()
    }

    fn users(&mut self, users: &[UserDefinition], algorithm_default: &str) {
        for definition in users {
            let user = UserName::new(&definition.name);
            let algorithm = definition.hashing_algorithm.as_deref();
            let algorithm = algorithm.unwrap_or(algorithm_default);
            if let Some(why) = why_uncheckable(&definition.password_hash, algorithm) {
                self.report
                    .warn(ImportedObject::new("user", None, &user), why);
            }
            self.changes.push(MetadataChange::PutUser {
                user: user.clone(),
                password_hash: definition.password_hash.clone(),
                hashing_algorithm: algorithm.into(),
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

    fn permissions(&mut self, definitions: &Definitions) -> Result<()> {
        for permission in definitions.permissions.iter().flatten() {
            let vhost = self.resolve_vhost(Some(&permission.vhost))?;
            self.changes.push(MetadataChange::SetPermission {
                user: permission.user.clone(),
                vhost,
                configure: permission.configure.clone(),
                write: permission.write.clone(),
                read: permission.read.clone(),
            });
        }
        for permission in definitions.topic_permissions.iter().flatten() {
            let vhost = self.resolve_vhost(Some(&permission.vhost))?;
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

    /// Limits, policies and defaults precede the queues, which are placed by them. Other parameters come
    /// last, so that a shovel finds its queues also if the import takes several batches.
    fn vhost_contents(&mut self, definitions: &Definitions) -> Result<()> {
        self.exchanges(definitions)?;
        for policy in definitions.policies.iter().flatten() {
            let vhost = self.resolve_vhost(policy.vhost.as_ref())?;
            self.policy(vhost, PolicyScope::User, policy.form.clone());
        }
        let parameters = definitions.parameters.iter().flatten();
        let (early, late): (Vec<_>, Vec<_>) = parameters
            .partition(|parameter| matches!(&*parameter.component, VHOST_LIMITS | OPERATOR_POLICY));
        let authors = LinkAuthors::new(self.metadata, definitions, &self.changes);
        for parameter in early {
            self.parameter(parameter, &authors)?;
        }
        self.vhost_defaults(definitions);
        self.queues(definitions)?;
        self.queue_pauses(definitions)?;
        for binding in definitions.bindings.iter().flatten() {
            self.binding(binding)?;
        }
        for parameter in late {
            let mut parameter = parameter.clone();
            let vhost = self.resolve_vhost(parameter.vhost.as_ref())?;
            migrate::keep_unroutable(self.metadata, definitions, &vhost, &mut parameter);
            self.parameter(&parameter, &authors)?;
        }
        Ok(())
    }

    fn parameter(
        &mut self,
        parameter: &ParameterDefinition,
        authors: &LinkAuthors<'_>,
    ) -> Result<()> {
        let vhost = self.resolve_vhost(parameter.vhost.as_ref())?;
        let value = parameter.value.clone();
        match &*parameter.component {
            VHOST_LIMITS => {
                self.changes.push(MetadataChange::SetVhostLimits {
                    vhost,
                    limits: value,
                });
            }
            OPERATOR_POLICY => {
                let form = PolicyForm::of_map(&parameter.name, &value);
                self.policy(vhost, PolicyScope::Operator, form);
            }
            _ => self.link(vhost, parameter.clone(), authors)?,
        }
        Ok(())
    }

    /// Sets a link. Its author gets to read no stored password that was hidden from that author.
    fn link(
        &mut self,
        vhost: VhostName,
        mut link: ParameterDefinition,
        authors: &LinkAuthors<'_>,
    ) -> Result<()> {
        let metadata = self.metadata;
        let stored = metadata.parameter(&link.component, &vhost, &link.name);
        let kept = with_stored_passwords(&link.component, &link.name, &link.value, stored)?;
        let is_kept = kept.is_some();
        if let Some(value) = kept {
            link.value = value;
        }
        let author = authors.choose(&vhost, &link, &mut self.report);
        let was_hidden = match stored {
            Some(stored) if stored.author == author => stored.hides_passwords,
            _ => is_kept,
        };
        let is_user = matches!(
            author,
            ParameterAuthor::User(_) | ParameterAuthor::External(_)
        );
        let hides_passwords = is_user && (link.hides_passwords || was_hidden);
        let pause = self.link_pause(&vhost, &link);
        self.changes.extend(pause.before);
        self.changes.push(MetadataChange::SetParameter {
            component: link.component,
            vhost,
            name: link.name,
            value: link.value,
            author,
            hides_passwords,
            pauses: pause.is_set_paused,
        });
        self.changes.extend(pause.after);
        Ok(())
    }

    fn policy(&mut self, vhost: VhostName, scope: PolicyScope, mut policy: PolicyForm) {
        let object = ImportedObject::policy(&vhost, scope, &policy.name);
        let retired = drop_retired_policy_keys(&mut policy).join(", ");
        if !retired.is_empty() && policy.definition == Some(PolicyValue::Map(Vec::new())) {
            let reason = format!("it has only keys that RabbitMQ 4 has retired: {retired}");
            self.report.skip_unsupported(object, reason);
            return;
        }
        let notes = convert_foreign_policy_keys(&mut policy, scope);
        if !notes.is_empty() && policy.definition == Some(PolicyValue::Map(Vec::new())) {
            self.report.skip_unsupported(object, notes.join("; "));
            return;
        }
        let current = self
            .existing_vhost(&vhost)
            .and_then(|found| found.policies(scope).find(&policy.name));
        if self.source == Source::Other {
            policy.keep_stored_fields(current);
        }
        let is_unchanged = current.is_some_and(|current| {
            let wanted = Policy::parse(&policy, scope, current.origin, &vhost);
            wanted.is_ok_and(|wanted| wanted == *current)
        });
        if current.is_some_and(|current| current.origin == PolicyOrigin::File) {
            if is_unchanged {
                self.report.unchanged += 1;
            } else {
                let reason = "a policy file defines it differently; change it in that file";
                self.report.skip_unsupported(object, reason);
            }
            return;
        }
        for note in notes {
            self.report.warn(object.clone(), note);
        }
        if !retired.is_empty() {
            let reason = format!("dropped keys that RabbitMQ 4 has retired: {retired}");
            self.report.warn(object, reason);
        }
        // Setting a policy again would match it against every queue.
        let id = (vhost.clone(), scope, policy.name.clone());
        if is_unchanged && !self.set_policies.contains(&id) {
            self.report.unchanged += 1;
            return;
        }
        self.set_policies.insert(id);
        self.changes.push(MetadataChange::SetPolicy {
            vhost,
            scope,
            policy,
        });
    }

    fn exchanges(&mut self, definitions: &Definitions) -> Result<()> {
        for exchange in definitions.exchanges.iter().flatten() {
            let vhost = self.resolve_vhost(exchange.vhost.as_ref())?;
            let name = exchange.name.as_str();
            let object = ImportedObject::new("exchange", Some(&vhost), name);
            if is_predeclared(name) {
                if self.will_exist(&vhost, ResourceKind::Exchange, name) {
                    self.report.unchanged += 1
                } else {
                    self.report.skip(object, RESERVED_NAME)
                }
                continue;
            }
            let exists = self
                .existing_vhost(&vhost)
                .is_some_and(|found| found.exchange(name).is_some());
            // The plugin's exchange routes as a fanout exchange does.
            let is_of_plugin = &*exchange.kind == DEDUPLICATION;
            let kind: &str = if is_of_plugin {
                "fanout"
            } else {
                &exchange.kind
            };
            if !exists && (is_of_plugin || exchange.arguments.get(DEDUPLICATION).is_some()) {
                let advice = foreign_settings::advice([DEDUPLICATION]);
                let reason = format!("it is a {kind} exchange without deduplication here{advice}");
                self.report.warn(object.clone(), reason);
            }
            let what = format!("the argument table of exchange '{name}'");
            let declaration = table_of(&exchange.arguments, what).map(|arguments| {
                MetadataChange::DeclareExchange {
                    vhost,
                    exchange: exchange.name.clone(),
                    exchange_type: kind.into(),
                    durable: exchange.durable,
                    auto_delete: exchange.auto_delete,
                    internal: exchange.internal,
                    arguments,
                }
            });
            if exists {
                self.keep_existing(object, declaration)
            } else {
                self.changes.push(declaration?)
            }
        }
        Ok(())
    }

    fn queues(&mut self, definitions: &Definitions) -> Result<()> {
        for queue in definitions.queues.iter().flatten() {
            let vhost = self.resolve_vhost(queue.vhost.as_ref())?;
            let name = queue.name.as_str();
            let object = ImportedObject::new("queue", Some(&vhost), name);
            let found = self.existing_vhost(&vhost);
            let exists = found.is_some_and(|found| found.queue(name).is_some());
            if is_predeclared(name) {
                if exists {
                    self.report.unchanged += 1
                } else {
                    self.report.skip(object, RESERVED_NAME)
                }
                continue;
            }
            // rabbitmq: a vhost's default queue type applies unless the queue's arguments name a
            // type
            let names_type = found.is_some_and(|found| found.record().default_queue_type.is_some());
            let kind = queue.kind.as_deref().filter(|_| !names_type);
            let mut arguments = queue.arguments.clone();
            let retired = drop_retired_arguments(&mut arguments).join(", ");
            let user = queue
                .declared_by
                .clone()
                .filter(|_| self.is_of_administrator());
            let declaration = queue_arguments(name, &arguments, kind).map(|arguments| {
                MetadataChange::DeclareQueue(QueueDeclaration {
                    vhost: vhost.clone(),
                    queue: queue.name.clone(),
                    server_named: false,
                    durable: queue.durable,
                    exclusive: false,
                    auto_delete: queue.auto_delete,
                    arguments,
                    connection: None,
                    user,
                    node: NodeId::default(),
                    groups: 1,
                    group: None,
                })
            });
            if exists {
                self.keep_existing(object, declaration);
                continue;
            }
            self.changes.push(declaration?);
            if !queue.earlier_arguments.is_empty() {
                let sets = queue.earlier_arguments.iter();
                self.changes.push(MetadataChange::SetEarlierArguments {
                    vhost,
                    queue: queue.name.clone(),
                    sets: sets
                        .map(|own| queue_arguments(name, own, None))
                        .collect::<Result<_>>()?,
                });
            }
            if !retired.is_empty() {
                let reason = format!("dropped arguments that RabbitMQ 4 has retired: {retired}");
                self.report.warn(object, reason);
            }
        }
        Ok(())
    }

    /// Returns whether the object will exist after the import, judging only by its name. An object
    /// with a reserved name must exist already or be a standard exchange.
    fn will_exist(&self, vhost: &VhostName, kind: ResourceKind, name: &str) -> bool {
        match (self.existing_vhost(vhost), kind) {
            _ if !is_predeclared(name) => true,
            (Some(found), ResourceKind::Queue) => found.queue(name).is_some(),
            (Some(found), ResourceKind::Exchange) => found.exchange(name).is_some(),
            (None, ResourceKind::Queue) => false,
            (None, ResourceKind::Exchange) => is_standard_exchange(name),
        }
    }

    fn binding(&mut self, binding: &BindingDefinition) -> Result<()> {
        let vhost = self.resolve_vhost(binding.vhost.as_ref())?;
        let source = binding.source.as_str();
        // Every queue is bound to the default exchange implicitly.
        if source.is_empty() {
            return Ok(());
        }
        let destination = binding.typed_destination();
        let has_source = self.will_exist(&vhost, ResourceKind::Exchange, source);
        if !(has_source || source == EVENT_EXCHANGE)
            || !self.will_exist(&vhost, binding.destination_type, &binding.destination)
        {
            let object =
                ImportedObject::binding(&vhost, source, &destination, &binding.routing_key);
            let reason = "its source or destination has a reserved name and does not exist";
            self.report.skip(object, reason);
            return Ok(());
        }
        if !has_source {
            let vhost = vhost.clone();
            self.changes
                .push(MetadataChange::CreateEventExchange { vhost });
        }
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

/// Parses tags that are given as a list of strings or as one comma-separated string.
pub fn parse_tags(tags: &PolicyValue) -> Vec<Box<str>> {
    let words: Vec<&str> = match tags {
        PolicyValue::Text(text) => text.split(',').collect(),
        PolicyValue::List(tags) => tags.iter().filter_map(PolicyValue::as_text).collect(),
        _ => Vec::new(),
    };
    words
        .into_iter()
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .map(Into::into)
        .collect()
}

/// Parses a default queue type. An empty string and `undefined` mean that none is set.
///
/// # Errors
/// `InvalidQueueType`.
pub fn parse_default_queue_type(name: Option<&str>) -> Result<Option<QueueKind>> {
    match name {
        None | Some("" | "undefined") => Ok(None),
        Some("classic") => Ok(Some(QueueKind::Classic)),
        Some("quorum") => Ok(Some(QueueKind::Quorum)),
        Some("stream") => Ok(Some(QueueKind::Stream)),
        Some(other) => Err(Refusal::InvalidQueueType {
            queue_type: other.into(),
        }),
    }
}

fn queue_arguments(queue: &str, arguments: &PolicyValue, kind: Option<&str>) -> Result<Table> {
    let what = format!("the argument table of queue '{queue}'");
    let mut table = table_of(arguments, what)?;
    if let Some(kind) = kind
        && !table.contains_key(QUEUE_TYPE)
    {
        table.insert(QUEUE_TYPE, kind);
    }
    Ok(table)
}
