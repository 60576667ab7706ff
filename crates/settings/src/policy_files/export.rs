//! Converts definitions, as this broker and RabbitMQ export them, into a policy file of version 2.
//!
//! They are imported into an empty broker in memory first. That settles the differences between
//! releases of RabbitMQ exactly as a real import does.

use std::collections::BTreeSet;
use std::path::Path;

use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::definitions::{Definitions, ImportProgress, ImportedObject, VhostDefinition};
use broker_core::metadata::{
    BYTE_LIMITS, Binding, ExchangeRecord, FileDefaults, Limits, Metadata, MetadataChange,
    Parameter, ParameterAuthor, QueueRecord, Vhost,
};
use broker_core::policy::{ApplyTo, Definition, Policy, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::refusal::ResourceKind;
use broker_core::setting_table::{self, Unit};
use broker_core::{Refusal, VhostName, arguments, unknown_arguments};

use super::objects::{HASHING_ALGORITHMS, LINK_DURATIONS};
use super::reader::Reader;
use super::secrets::{LINK_ENDS, replace_passwords};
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
}

/// Writes definitions and the defaults of their vhosts as a policy file. Objects that name no vhost
/// are put into `vhost`.
///
/// # Errors
/// The definitions cannot be imported at all.
pub fn export_policy_file(
    mut definitions: Definitions,
    defaults: Vec<FileDefaults>,
    vhost: &VhostName,
) -> Result<Export, Refusal> {
    let mut exporter = Exporter {
        warnings: Vec::new(),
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
    let plain = BTreeSet::from_iter(plain.map(|own| &*own.name));
    let mut metadata = exporter.import(&definitions)?;
    for FileDefaults { vhost, definition } in defaults {
        metadata.apply(&MetadataChange::SetVhostDefaults { vhost, definition })?;
    }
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
        .list("users", users)
        .with("vhosts", Fields(vhosts.collect()));
    let text = serde_yaml::to_string(&PolicyValue::from(file))
        .expect("maps with string keys can be written");

    let mut reader = Reader::new(&|_, _| Vec::new());
    reader.file(Path::new("the export"), text.clone());
    let errors = reader
        .finish()
        .err()
        .into_iter()
        .flat_map(|error| error.errors);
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
        let mut metadata = Metadata::default();
        for change in metadata.due_upgrades() {
            metadata.apply(&change)?;
        }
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

    /// Returns the name of the variable that must hold a password which is left out.
    fn password_variable(&mut self, object: &ImportedObject, end: &str) -> String {
        let words = format!("{}_{end}password", object.name).to_ascii_uppercase();
        let name = words.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        self.warnings.push(format!(
            "left out a password of {object}: put it into the environment variable {name}"
        ));
        name
    }

    /// `plain` are the users whose password the definitions have in plain text.
    fn users(&mut self, metadata: &Metadata, plain: &BTreeSet<&str>) -> Vec<Fields> {
        let users = metadata.users().map(|(name, record)| {
            let mut user = Fields::default()
                .with("name", name.as_str())
                .unless_empty("password_hash", &*record.password_hash);
            if plain.contains(name.as_str()) {
                let variable = self.password_variable(&ImportedObject::new("user", None, name), "");
                user = user.with("password_env", variable.as_str());
            } else if !record.password_hash.is_empty()
                && *record.hashing_algorithm != *HASHING_ALGORITHMS[0]
            {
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
        for parameter in vhost.parameters() {
            let is_upstream = *parameter.component == *LinkFile::Upstreams.component();
            links[usize::from(is_upstream)].extend(self.link(parameter));
        }
        let [shovels, upstreams] = links;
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
            .list(
                "exchanges",
                exchanges.into_iter().map(|own| self.exchange(own)),
            )
            .list("queues", queues.into_iter().map(|own| self.queue(own)))
            .list("bindings", bindings)
            .list(
                "policies",
                vhost.policies(PolicyScope::User).iter().map(policy),
            )
            .list(
                "operator_policies",
                vhost.policies(PolicyScope::Operator).iter().map(policy),
            )
            .unless_empty("defaults", definition(vhost.defaults()))
            .list("shovels", shovels)
            .list("upstreams", upstreams)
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
        let mut given = Fields::default();
        for (name, value) in record.arguments.iter() {
            let (name, value) = (
                String::from_utf8_lossy(name.as_bytes()),
                PolicyValue::from(value),
            );
            match setting_table::find_argument(&name)
                .filter(|own| own.argument_values().accepts(&value))
            {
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

    fn link(&mut self, link: &Parameter) -> Option<Fields> {
        let object = ImportedObject::new(
            "parameter",
            Some(&link.vhost),
            format!("{}/{}", link.component, link.name),
        );
        let is_link = [LinkFile::Shovels, LinkFile::Upstreams]
            .iter()
            .any(|kind| *kind.component() == *link.component);
        let ends = |key| {
            link.value
                .get(key)
                .is_some_and(|own| own.as_text() != Some("never"))
        };
        let why = match &link.value {
            PolicyValue::Map(_)
                if [
                    "src-delete-after",
                    "delete-after",
                    "src-delete-after-duration",
                ]
                .into_iter()
                .any(ends) =>
            {
                "it deletes itself when it has finished"
            }
            PolicyValue::Map(_)
                if matches!(
                    link.author,
                    ParameterAuthor::User(_) | ParameterAuthor::External(_)
                ) && is_link =>
            {
                self.warnings.push(format!(
                    "{object} no longer has only the permissions of its author; check it"
                ));
                return Some(self.link_fields(link, &object));
            }
            PolicyValue::Map(_) if is_link => return Some(self.link_fields(link, &object)),
            _ => "policy files have only shovels and upstreams",
        };
        self.left_out(&object, why);
        None
    }

    fn link_fields(&mut self, link: &Parameter, object: &ImportedObject) -> Fields {
        let mut fields = Fields::default().with("name", &*link.name);
        let PolicyValue::Map(keys) = &link.value else {
            return fields;
        };
        for (key, mut value) in keys.iter().cloned() {
            let end = LINK_ENDS
                .into_iter()
                .find(|end| key.strip_prefix(end) == Some("uri"));
            let variable = end.filter(|_| replace_passwords(&mut value, ""));
            let variable = variable.map(|end| {
                (
                    format!("{end}password-env"),
                    self.password_variable(object, end),
                )
            });
            if let Some((_, unit_ms)) = LINK_DURATIONS.into_iter().find(|(own, _)| *own == &*key) {
                let ms = match value {
                    PolicyValue::Integer(count) => count.saturating_mul(unit_ms.into()).into(),
                    PolicyValue::Float(count) => {
                        PolicyValue::Integer((count * f64::from(unit_ms)).round() as i64)
                    }
                    other => other,
                };
                value = with_unit(Some(Unit::Milliseconds), ms);
            }
            fields = fields.with(&key, value);
            if let Some((key, name)) = variable {
                fields = fields.with(&key, name.as_str());
            }
        }
        fields
    }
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
    fields.with("definition", definition(&policy.definition))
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

/// Writes a size or a duration in the largest unit that is exact.
fn with_unit(unit: Option<Unit>, value: PolicyValue) -> PolicyValue {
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
