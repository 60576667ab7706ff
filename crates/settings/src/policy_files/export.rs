//! Converts definitions, as this broker and RabbitMQ export them, into a policy file of version 2.
//!
//! They are imported into an empty broker in memory first. That settles the differences between
//! releases of RabbitMQ exactly as a real import does. What belongs to clients and links is then deleted there,
//! and a reference to anything that is missing becomes an external entry.

mod links;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::definitions::{Definitions, ImportProgress, ImportedObject, VhostDefinition};
use broker_core::desired_state::references_in;
use broker_core::exchange::ExchangeKind;
use broker_core::federation::INTERNAL_PURPOSE;
use broker_core::metadata::{
    BYTE_LIMITS, Binding, ExchangeRecord, FileDefaults, FileObject, Limits, Metadata,
    MetadataChange, Parameter, QueueDeclaration, QueueDeleteReason, QueueRecord, Vhost,
};
use broker_core::policy::{ApplyTo, Definition, Policy, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::refusal::ResourceKind;
use broker_core::setting_table::{self, Setting, Unit};
use broker_core::{Refusal, VhostName, arguments, unknown_arguments};

use self::variables::Variables;
use super::objects::{EXTERNAL, HASHING_ALGORITHMS, is_password_hash};
use super::reader::Reader;
use crate::link_file::LinkFile;
use crate::scalar::{ByteSize, TimeSpan};

/// A policy file, and what its author should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// The YAML.
    pub text: String,
    /// What was left out or changed, and the errors that the file has.
    pub warnings: Vec<String>,
}

/// A map without the keys that have their defaults.
#[derive(Default)]
struct Fields(Vec<(Box<str>, PolicyValue)>);

impl Fields {
    fn with(mut self, key: &str, value: impl Into<PolicyValue>) -> Self {
        self.0.push((key.into(), value.into()));
        self
    }

    /// Leaves out `false`, and an empty string, list or map.
    fn unless_empty(self, key: &str, value: impl Into<PolicyValue>) -> Self {
        match value.into() {
            PolicyValue::Bool(false) => self,
            PolicyValue::Text(text) if text.is_empty() => self,
            PolicyValue::List(items) if items.is_empty() => self,
            PolicyValue::Map(entries) if entries.is_empty() => self,
            value => self.with(key, value),
        }
    }

    fn list<T: Into<PolicyValue>>(self, key: &str, items: impl IntoIterator<Item = T>) -> Self {
        self.unless_empty(
            key,
            PolicyValue::List(items.into_iter().map(Into::into).collect()),
        )
    }
}

impl From<Fields> for PolicyValue {
    fn from(fields: Fields) -> Self {
        Self::Map(fields.0)
    }
}

struct Exporter {
    warnings: Vec<String>,
    variables: Variables,
}

/// Writes definitions and the defaults of their vhosts as a policy file. Objects that name no vhost
/// are put into `vhost`. With `adopts`, the file has `adopt: true`.
///
/// # Errors
/// The definitions cannot be imported at all.
pub fn export_policy_file(
    mut definitions: Definitions,
    defaults: Vec<FileDefaults>,
    vhost: &VhostName,
    adopts: bool,
) -> Result<Export, Refusal> {
    let mut exporter = Exporter {
        warnings: Vec::new(),
        variables: Variables::default(),
    };
    name_vhosts(&mut definitions, vhost);
    if let Some(parameters) = &mut definitions.parameters {
        for own in parameters.extract_if(.., |own| own.value == PolicyValue::Null) {
            let name = format!("{}/{}", own.component, own.name);
            exporter.left_out(
                &ImportedObject::new("parameter", own.vhost.as_ref(), name),
                "the broker does not show it; copy it from the file that defines it",
            );
        }
    }
    let users = definitions.users.iter().flatten();
    let plain = users.filter(|own| own.password.is_some() && own.password_hash.is_empty());
    let plain =
        BTreeMap::from_iter(plain.filter_map(|own| Some((&*own.name, own.password.as_deref()?))));
    let mut metadata = exporter.import(&definitions)?;
    let exported = definitions.vhosts.iter().flatten().filter_map(|entry| {
        Some(FileDefaults {
            vhost: VhostName::new(&entry.name),
            definition: entry.defaults.clone()?,
        })
    });
    for FileDefaults { vhost, definition } in exported.chain(defaults) {
        metadata.apply(&MetadataChange::SetVhostDefaults { vhost, definition })?;
    }
    exporter.remove_objects_of_clients(&mut metadata)?;
    for (name, _) in metadata.global_parameters() {
        let is_internal = ["internal_", "sluicemq_", Metadata::DEFINITIONS_HASH]
            .iter()
            .any(|own| name.starts_with(own));
        if !is_internal {
            exporter.left_out(
                &ImportedObject::new("global_parameter", None, name),
                "policy files have none",
            );
        }
    }
    let users = exporter.users(&metadata, &plain);
    let vhosts = metadata.vhosts().map(|own| {
        (
            own.name().as_str().into(),
            exporter.vhost(own, &metadata).into(),
        )
    });
    let file = Fields::default()
        .with("version", 2)
        .unless_empty("adopt", adopts)
        .list("users", users)
        .with("vhosts", Fields(vhosts.collect()));
    let text = serde_yaml::to_string(&PolicyValue::from(file))
        .expect("maps with string keys can be written");

    let mut reader = Reader::new(&|_, _| Vec::new(), None);
    reader.file(
        Path::new("the export"),
        text.clone(),
        crate::yaml::read(&text),
    );
    reader.check(None);
    let errors = reader.errors.into_iter();
    exporter
        .warnings
        .extend(errors.map(|error| error.to_string()));
    Ok(Export {
        text,
        warnings: exporter.warnings,
    })
}

/// Makes the export of one vhost look like that of a cluster.
fn name_vhosts(definitions: &mut Definitions, default: &VhostName) {
    let name = definitions
        .original_vhost_name
        .clone()
        .unwrap_or_else(|| default.clone());
    let exchanges = definitions
        .exchanges
        .iter_mut()
        .flatten()
        .map(|own| &mut own.vhost);
    let queues = definitions
        .queues
        .iter_mut()
        .flatten()
        .map(|own| &mut own.vhost);
    let bindings = definitions
        .bindings
        .iter_mut()
        .flatten()
        .map(|own| &mut own.vhost);
    let policies = definitions
        .policies
        .iter_mut()
        .flatten()
        .map(|own| &mut own.vhost);
    let parameters = definitions
        .parameters
        .iter_mut()
        .flatten()
        .map(|own| &mut own.vhost);
    let all = exchanges
        .chain(queues)
        .chain(bindings)
        .chain(policies)
        .chain(parameters);
    let mut used =
        BTreeSet::from_iter(all.map(|own| own.get_or_insert_with(|| name.clone()).clone()));
    used.extend(
        definitions
            .permissions
            .iter()
            .flatten()
            .map(|own| own.vhost.clone()),
    );
    used.extend(definitions.original_vhost_name.clone());
    for own in definitions.vhosts.iter().flatten() {
        used.remove(&*own.name);
    }
    let missing = Vec::from_iter(used.into_iter().map(|own| {
        VhostDefinition {
            name: own.as_str().into(),
            limits: definitions.limits.clone().filter(|_| own == name),
            defaults: definitions.defaults.clone().filter(|_| own == name),
            metadata: definitions
                .metadata
                .clone()
                .filter(|_| own == name)
                .unwrap_or_default(),
            ..VhostDefinition::default()
        }
    }));
    definitions.vhosts.get_or_insert_default().extend(missing);
}

impl Exporter {
    fn left_out(&mut self, object: &ImportedObject, why: &str) {
        self.warnings.push(format!("left out {object}: {why}"));
    }

    fn import(&mut self, definitions: &Definitions) -> Result<Metadata, Refusal> {
        let mut metadata = Metadata::with_all_features();
        let plan = definitions.plan(&metadata)?;
        let mut progress = ImportProgress::new(plan.report);
        for change in &plan.changes {
            if let Err(error) = progress.simulate(change, &mut metadata) {
                self.warnings.push(format!("left out {error}"));
            }
        }
        let report = progress.into_report();
        self.warnings
            .extend(report.skipped.iter().map(|note| format!("left out {note}")));
        self.warnings
            .extend(report.warnings.iter().map(ToString::to_string));
        Ok(metadata)
    }

    /// Deletes the queues and exchanges that a file must not declare, with their bindings.
    fn remove_objects_of_clients(&mut self, metadata: &mut Metadata) -> Result<(), Refusal> {
        const OF_LINK: &str = "a shovel or a federation link has declared it";
        let mut removals = Vec::new();
        for own in metadata
            .queues()
            .filter(|own| !own.is_default_dead_letter_queue)
        {
            let why = if own.arguments.contains_key(INTERNAL_PURPOSE) {
                OF_LINK
            } else if !own.durable {
                "it is not durable, so its client declares it"
            } else if !can_be_declared(own, metadata) {
                "a file cannot have its arguments, so its client must declare it"
            } else {
                continue;
            };
            let change = MetadataChange::RemoveQueue {
                queue: own.id,
                why: QueueDeleteReason::Deleted,
            };
            removals.push((
                ImportedObject::new("queue", Some(&own.vhost), &own.name),
                why,
                change,
            ));
        }
        let exchanges = metadata
            .vhosts()
            .flat_map(Vhost::exchanges)
            .map(|own| own.record());
        for own in exchanges.filter(|own| {
            own.arguments.contains_key(INTERNAL_PURPOSE)
                || own.kind == ExchangeKind::FederationUpstream
        }) {
            let change = MetadataChange::DeleteExchange {
                vhost: own.vhost.clone(),
                exchange: own.name.clone(),
                if_unused: false,
            };
            removals.push((
                ImportedObject::new("exchange", Some(&own.vhost), &own.name),
                OF_LINK,
                change,
            ));
        }
        removals.sort_by_cached_key(|(object, ..)| object.to_string());
        for (object, why, change) in removals {
            self.left_out(&object, why);
            metadata.apply(&change)?;
        }
        Ok(())
    }

    /// Returns the name of the variable that must hold a secret which is left out. `noun` says what it is.
    fn variable(&mut self, object: &ImportedObject, end: &str, noun: &str, secret: &str) -> String {
        let name = self
            .variables
            .name_for(object, &format!("{end}{noun}"), secret);
        self.warnings.push(format!(
            "left out a {noun} of {object}: put it into the environment variable {name}"
        ));
        name
    }

    /// `plain` has the passwords that the definitions have in plain text.
    fn users(&mut self, metadata: &Metadata, plain: &BTreeMap<&str, &str>) -> Vec<Fields> {
        let users = metadata.users().map(|(name, record)| {
            let object = ImportedObject::new("user", None, name);
            let mut hash = &*record.password_hash;
            if !is_password_hash(hash, Some(&record.hashing_algorithm)) {
                // The import has warned about it.
                hash = "";
            }
            let mut user = Fields::default()
                .with("name", name.as_str())
                .unless_empty("password_hash", hash);
            if let Some(password) = plain.get(name.as_str()) {
                let variable = self.variable(&object, "", "password", password);
                user = user.with("password_env", variable.as_str());
            } else if !hash.is_empty() && *record.hashing_algorithm != *HASHING_ALGORITHMS[0] {
                user = user.with("hashing_algorithm", &*record.hashing_algorithm);
            }
            let own_limits = metadata.user_limits(name).map(limits).unwrap_or_default();
            user.list("tags", record.tags.iter().map(PolicyValue::text))
                .unless_empty("limits", own_limits)
        });
        users.collect()
    }

    fn vhost(&mut self, vhost: &Vhost, metadata: &Metadata) -> Fields {
        let record = vhost.record();
        let permissions = metadata
            .permissions()
            .filter(|(_, own, _)| *own == vhost.name());
        let permissions = permissions.map(|(user, _, own)| {
            let fields = Fields::default()
                .with("user", user.as_str())
                .with("configure", own.configure.as_str());
            fields
                .with("write", own.write.as_str())
                .with("read", own.read.as_str())
        });
        let topics = metadata
            .topic_permissions()
            .filter(|(_, own, ..)| *own == vhost.name());
        let topics = topics.map(|(user, _, exchange, own)| {
            let fields = Fields::default()
                .with("user", user.as_str())
                .with("exchange", exchange.as_str());
            fields
                .with("write", own.write.as_str())
                .with("read", own.read.as_str())
        });
        let mut exchanges = Vec::from_iter(vhost.exchanges().map(|own| own.record()));
        exchanges.sort_by_key(|own| own.name.clone());
        let bindings = exchanges
            .iter()
            .flat_map(|own| vhost.bindings_from(own.name.as_str()));
        let bindings = Vec::from_iter(bindings.filter_map(|own| self.binding(vhost, &own)));
        exchanges
            .retain(|own| !own.name.as_str().is_empty() && !own.name.as_str().starts_with("amq."));
        let mut queues = Vec::from_iter(
            vhost
                .queues()
                .filter(|own| !own.is_default_dead_letter_queue),
        );
        queues.sort_by_key(|own| own.name.clone());
        let mut links = [Vec::new(), Vec::new()];
        let mut missing = references(vhost);
        for parameter in vhost.parameters() {
            let is_upstream = *parameter.component == *LinkFile::Upstreams.component();
            if let Some(link) = self.link(parameter) {
                links[usize::from(is_upstream)].push(link);
                let Parameter {
                    vhost,
                    component,
                    name,
                    ..
                } = parameter.clone();
                missing.remove(&FileObject::Link(vhost, component, name));
            }
        }
        let [shovels, mut upstreams] = links;
        let mut exchanges = Vec::from_iter(exchanges.into_iter().map(|own| self.exchange(own)));
        let policies = self.policies(vhost);
        let mut queues = Vec::from_iter(queues.into_iter().map(|own| self.queue(own)));
        for object in &missing {
            let (list, name) = match object {
                FileObject::Exchange(_, name) if vhost.exchange(name.as_str()).is_none() => {
                    (&mut exchanges, name.as_str())
                }
                FileObject::Queue(_, name) if vhost.queue(name.as_str()).is_none() => {
                    (&mut queues, name.as_str())
                }
                FileObject::Link(_, _, name) => (&mut upstreams, &**name),
                _ => continue,
            };
            list.push(Fields::default().with("name", name).with(EXTERNAL, true));
        }
        Fields::default()
            .unless_empty("description", &*record.description)
            .list("tags", record.tags.iter().map(PolicyValue::text))
            .unless_empty(
                "default_queue_type",
                record.default_queue_type.map_or("", |kind| kind.name()),
            )
            .unless_empty("protected_from_deletion", record.protected_from_deletion)
            .unless_empty("limits", limits(vhost.limits()))
            .list("permissions", permissions)
            .list("topic_permissions", topics)
            .list("exchanges", exchanges)
            .list("queues", queues)
            .list("bindings", bindings)
            .list("policies", policies)
            .list(
                "operator_policies",
                vhost.policies(PolicyScope::Operator).iter().map(policy),
            )
            .unless_empty("defaults", definition(vhost.defaults()))
            .list("shovels", shovels)
            .list("upstreams", upstreams)
    }

    /// Leaves out the policies that have an end time, because a file would keep them for good.
    fn policies(&mut self, vhost: &Vhost) -> Vec<Fields> {
        let all = vhost.policies(PolicyScope::User);
        for own in all.additive() {
            let object = ImportedObject::policy(vhost.name(), PolicyScope::User, &own.name);
            self.warnings.push(match own.until_ms {
                Some(_) => format!("left out {object}: it has an end time"),
                None => format!(
                    "{object} is additive; RabbitMQ would apply it in place of other policies"
                ),
            });
        }
        all.iter()
            .filter(|own| own.until_ms.is_none())
            .map(policy)
            .collect()
    }

    fn ineffective_argument(&mut self, name: &str, object: &ImportedObject) {
        self.warnings.push(format!(
            "left out the argument {name:?} of {object}: it has no effect"
        ));
    }

    fn exchange(&mut self, record: &ExchangeRecord) -> Fields {
        let mut given = record.arguments.clone();
        for argument in unknown_arguments::of_exchange(record) {
            given.remove(&argument.name);
            self.ineffective_argument(
                &argument.name,
                &ImportedObject::new("exchange", Some(&record.vhost), &record.name),
            );
        }
        let mut fields = Fields::default()
            .with("name", record.name.as_str())
            .with("type", record.kind.name());
        if !record.durable {
            fields = fields.with("durable", false);
        }
        fields
            .unless_empty("auto_delete", record.auto_delete)
            .unless_empty("internal", record.internal)
            .unless_empty("arguments", &given)
    }

    fn queue(&mut self, record: &QueueRecord) -> Fields {
        if !record.earlier_arguments.is_empty() {
            let object = ImportedObject::new("queue", Some(&record.vhost), &record.name);
            self.warnings.push(format!("left out the earlier arguments of {object}: a queue that this file creates refuses clients that declare them"));
        }
        let mut given = Fields::default();
        for (name, value, setting) in queue_arguments(record) {
            match setting {
                _ if name == arguments::QUEUE_TYPE => {}
                Some(setting) => given = given.with(&name, with_unit(setting.unit, value)),
                None => self.ineffective_argument(
                    &name,
                    &ImportedObject::new("queue", Some(&record.vhost), &record.name),
                ),
            }
        }
        let fields = Fields::default()
            .with("name", record.name.as_str())
            .with("type", record.kind.name());
        fields
            .unless_empty("auto_delete", record.auto_delete)
            .unless_empty("arguments", given)
    }

    fn binding(&mut self, vhost: &Vhost, binding: &Binding) -> Option<Fields> {
        let (kind, name) = match binding.destination.kind() {
            ResourceKind::Queue => ("queue", binding.destination.name()),
            ResourceKind::Exchange => ("exchange", binding.destination.name()),
        };
        if (kind, name) == ("queue", DEFAULT_DEAD_LETTER_QUEUE) {
            let object = ImportedObject::new(
                "binding",
                Some(vhost.name()),
                format!("{} -> {name}", binding.source),
            );
            self.left_out(&object, "a file cannot declare that queue");
            return None;
        }
        let fields = Fields::default()
            .with("source", binding.source.as_str())
            .with(kind, name);
        Some(
            fields
                .unless_empty("routing_key", &*binding.key)
                .unless_empty("arguments", &binding.arguments),
        )
    }
}

/// Returns a queue's arguments as a file has them, each with its setting if a file accepts it.
fn queue_arguments(
    record: &QueueRecord,
) -> impl Iterator<Item = (String, PolicyValue, Option<&'static Setting>)> {
    let has_locator = record
        .arguments
        .contains_key(arguments::QUEUE_LEADER_LOCATOR);
    record.arguments.iter().map(move |(name, value)| {
        let mut name = String::from_utf8_lossy(name.as_bytes()).into_owned();
        // A declaration may use either name.
        if name == arguments::QUEUE_MASTER_LOCATOR && !has_locator {
            arguments::QUEUE_LEADER_LOCATOR.clone_into(&mut name);
        }
        let value = PolicyValue::from(value);
        let setting = setting_table::find_argument(&name);
        let setting = setting.filter(|own| own.argument_values().accepts(&value));
        (name, value, setting)
    })
}

/// Returns whether the queue's entry in a file would be equivalent to its client's declaration.
fn can_be_declared(record: &QueueRecord, metadata: &Metadata) -> bool {
    let kept = queue_arguments(record)
        .filter(|(name, _, setting)| setting.is_some() || name == arguments::QUEUE_TYPE);
    let kept = PolicyValue::Map(kept.map(|(name, value, _)| (name.into(), value)).collect());
    let declaration = MetadataChange::DeclareQueue(QueueDeclaration {
        vhost: record.vhost.clone(),
        queue: record.name.clone(),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: record.auto_delete,
        arguments: kept.to_table(),
        connection: None,
        user: None,
        node: record.home,
        groups: 1,
        group: None,
    });
    metadata.check(&declaration).is_ok()
}

/// Returns the objects that the policies, defaults and arguments of a vhost name.
fn references(vhost: &Vhost) -> BTreeSet<FileObject> {
    let scopes = [PolicyScope::User, PolicyScope::Operator].into_iter();
    let policies = scopes.flat_map(|scope| vhost.policies(scope).iter());
    let policies = policies.map(|own| ("", own.definition_value()));
    let defaults = [(
        "",
        PolicyValue::Map(vhost.defaults().clone().into_iter().collect()),
    )];
    let queues = vhost
        .queues()
        .map(|own| ("x-", PolicyValue::from(&*own.arguments)));
    let exchanges = vhost
        .exchanges()
        .map(|own| ("", PolicyValue::from(&own.record().arguments)));
    let maps = policies.chain(defaults).chain(queues).chain(exchanges);
    let all = maps.flat_map(|(prefix, map)| references_in(vhost.name(), prefix, &map));
    all.map(|(_, object)| object).collect()
}

fn policy(policy: &Policy) -> Fields {
    let mut fields = Fields::default()
        .with("name", &*policy.name)
        .with("pattern", policy.pattern.as_str());
    if policy.apply_to != ApplyTo::All {
        fields = fields.with("apply_to", policy.apply_to.name());
    }
    if policy.priority.to_policy_value() != 0.into() {
        fields = fields.with("priority", policy.priority.to_policy_value());
    }
    fields
        .unless_empty("additive", policy.is_additive)
        .with("definition", definition(&policy.definition))
}

fn definition(definition: &Definition) -> Fields {
    let with_units = definition.iter().map(|(key, value)| {
        (
            key.clone(),
            with_unit(
                setting_table::find(key).and_then(|own| own.unit),
                value.clone(),
            ),
        )
    });
    Fields(with_units.collect())
}

fn limits(limits: &Limits) -> Fields {
    let with_units = limits.iter().map(|(name, value)| {
        (
            name.clone(),
            with_unit(
                BYTE_LIMITS.contains(&&**name).then_some(Unit::Bytes),
                (*value).into(),
            ),
        )
    });
    Fields(with_units.collect())
}

/// Writes a size or a duration as in a file, in the largest unit that is exact.
pub fn with_unit(unit: Option<Unit>, value: PolicyValue) -> PolicyValue {
    let text = match (
        unit,
        value.as_integer().and_then(|own| u64::try_from(own).ok()),
    ) {
        (Some(Unit::Bytes), Some(bytes)) => ByteSize::bytes(bytes).to_string(),
        (Some(Unit::Milliseconds), Some(ms)) => TimeSpan::ms(ms).to_string(),
        _ => return value,
    };
    if text.ends_with(char::is_alphabetic) {
        PolicyValue::text(text)
    } else {
        value
    }
}
