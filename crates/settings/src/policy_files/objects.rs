//! Reads what a policy file has besides policies: users, vhosts with their contents, and consents.

use broker_core::consequences::{Cause, LOSS_CAUSES, Limit, Loss};
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::definitions::{
    BindingDefinition, Definitions, ExchangeDefinition, ImportedObject, ParameterDefinition,
    PermissionDefinition, QueueDefinition, TopicPermissionDefinition, UserDefinition,
    VhostDefinition,
};
use broker_core::desired_state::DesiredObjects;
use broker_core::exchange::ExchangeKind;
use broker_core::metadata::{BYTE_LIMITS, BindingId, FileObject, USER_LIMITS, VHOST_LIMITS};
use broker_core::names::NAME_BYTES_MAX;
use broker_core::password_format::{HashingAlgorithm, why_uncheckable};
use broker_core::permission::intended_tag;
use broker_core::policy_value::PolicyValue;
use broker_core::refusal::ResourceKind;
use broker_core::setting_table::{self, SETTINGS, Unit, Values};
use broker_core::settings::QueueKind;
use broker_core::{ExchangeName, Millis, QueueName, UserName, VhostName, arguments};
use serde_yaml::Value;

use super::policies::quotes_hint;
use super::reader::{Reader, with_age_units};
use super::secrets::{PasswordSource, SecretSource};
use super::to_policy_value;
use crate::error::Problem;
use crate::key_path::KeyPath;
use crate::keys::nearest_word;
use crate::link_file::{LinkFile, read_link};
use crate::plain_terms::link_error_text;
use crate::yaml::LocateTarget;

pub(super) const TOP_KEYS: [&str; 4] = ["prune", "adopt", "users", "accept_loss"];
pub(super) const VHOST_KEYS: [&str; 12] = [
    "description",
    "tags",
    "default_queue_type",
    "protected_from_deletion",
    "limits",
    "permissions",
    "topic_permissions",
    "exchanges",
    "queues",
    "bindings",
    "shovels",
    "upstreams",
];
pub(super) const USER_KEYS: [&str; 7] = [
    "name",
    "password_file",
    "password_env",
    "password_hash",
    "hashing_algorithm",
    "tags",
    "limits",
];
pub(super) const PERMISSION_KEYS: [&str; 4] = ["user", "configure", "write", "read"];
pub(super) const TOPIC_PERMISSION_KEYS: [&str; 4] = ["user", "exchange", "write", "read"];
pub(super) const EXCHANGE_KEYS: [&str; 7] = [
    "name",
    "type",
    "durable",
    "auto_delete",
    "internal",
    "arguments",
    EXTERNAL,
];
pub(super) const QUEUE_KEYS: [&str; 7] = [
    "name",
    "type",
    "auto_delete",
    "arguments",
    "change_arguments",
    "change_type",
    EXTERNAL,
];
/// Marks an exchange, a queue or an upstream that others declare.
pub(super) const EXTERNAL: &str = "external";
pub(super) const BINDING_KEYS: [&str; 5] =
    ["source", "queue", "exchange", "routing_key", "arguments"];
/// An entry of `accept_loss` may also have a key of `LOSS_CAUSES`.
pub(super) const LOSS_KEYS: [&str; 5] = ["vhost", "queue", "exchange", "delete", "drop_waiting"];

pub(super) const HASHING_ALGORITHMS: [&str; 4] = {
    let [first, second, third, fourth] = HashingAlgorithm::ALL;
    [first.name(), second.name(), third.name(), fourth.name()]
};

/// Returns whether a hash is empty, or one of this algorithm.
pub(super) fn is_password_hash(hash: &str, algorithm: Option<&str>) -> bool {
    why_uncheckable(
        hash,
        algorithm.unwrap_or(HashingAlgorithm::default().name()),
    )
    .is_none()
}

/// The durations of links, each with the milliseconds of the unit in which it is stored.
pub(super) const LINK_DURATIONS: [(&str, u32); 3] = [
    ("reconnect-delay", 1_000),
    ("expires", 1),
    ("message-ttl", 1),
];

/// One item of a list, whose unknown keys have been reported.
struct Entry<'v> {
    path: KeyPath,
    value: &'v Value,
}

impl<'v> Entry<'v> {
    fn get(&self, key: &str) -> Option<(KeyPath, &'v Value)> {
        self.value
            .get(key)
            .map(|value| (self.path.child(key), value))
    }

    fn has(&self, key: &str) -> bool {
        self.value.get(key).is_some()
    }
}

impl Reader<'_> {
    pub(super) fn objects(&mut self) -> &mut DesiredObjects {
        &mut self.read.state.objects
    }

    fn definitions(&mut self) -> &mut Definitions {
        &mut self.objects().definitions
    }

    /// Reads one of `TOP_KEYS`.
    pub(super) fn top_level_objects(&mut self, path: &KeyPath, key: &str, value: &Value) {
        match key {
            "prune" | "adopt" => {
                let value = self.flag(path, value).unwrap_or_default();
                let first = self.place(ImportedObject::new("key", None, key), path);
                let stored = match key {
                    "prune" => &mut self.objects().prune,
                    _ => &mut self.objects().adopt,
                };
                match first.filter(|_| *stored != value) {
                    Some(first) => self.refuse(
                        path,
                        format!(
                            "{} says the opposite; it applies to all files of a set",
                            first.display()
                        ),
                    ),
                    None => *stored = value,
                }
            }
            "users" => {
                self.definitions().users.get_or_insert_default();
                self.entries(path, value, "user", &USER_KEYS, Self::user);
            }
            _ => {
                let keys =
                    Vec::from_iter(LOSS_KEYS.into_iter().chain(LOSS_CAUSES.map(|own| own.key)));
                self.entries(path, value, "consent", &keys, Self::accepted_loss);
            }
        }
    }

    pub(super) fn declare_vhost(&mut self, path: &KeyPath, vhost: &VhostName) {
        if vhost.as_str().is_empty() {
            self.refuse(path, "a virtual host needs a name");
        }
        if self
            .place(ImportedObject::new("vhost", None, vhost), path)
            .is_none()
        {
            let all = self.definitions().vhosts.get_or_insert_default();
            all.push(VhostDefinition {
                name: vhost.as_str().into(),
                ..VhostDefinition::default()
            });
            let position = all.len() - 1;
            self.vhost_positions.insert(vhost.clone(), position);
        }
    }

    /// Reads one of `VHOST_KEYS`.
    pub(super) fn vhost_objects(
        &mut self,
        path: &KeyPath,
        vhost: &VhostName,
        key: &str,
        value: &Value,
    ) {
        match key {
            "permissions" => {
                self.entries(path, value, "permission", &PERMISSION_KEYS, |own, entry| {
                    own.permission(vhost, entry)
                })
            }
            "topic_permissions" => self.entries(
                path,
                value,
                "permission",
                &TOPIC_PERMISSION_KEYS,
                |own, entry| own.topic_permission(vhost, entry),
            ),
            "exchanges" => self.entries(path, value, "exchange", &EXCHANGE_KEYS, |own, entry| {
                own.exchange(vhost, entry)
            }),
            "queues" => self.entries(path, value, "queue", &QUEUE_KEYS, |own, entry| {
                own.queue(vhost, entry)
            }),
            "bindings" => self.entries(path, value, "binding", &BINDING_KEYS, |own, entry| {
                own.binding(vhost, entry)
            }),
            "shovels" => self.links(path, vhost, LinkFile::Shovels, value),
            "upstreams" => self.links(path, vhost, LinkFile::Upstreams, value),
            _ if self.define(ImportedObject::new("key", Some(vhost), key), path) => {
                self.vhost_field(path, vhost, key, value)
            }
            _ => {}
        }
    }

    fn vhost_field(&mut self, path: &KeyPath, vhost: &VhostName, key: &str, value: &Value) {
        let position = self.vhost_positions[vhost];
        let mut own =
            std::mem::take(&mut self.definitions().vhosts.get_or_insert_default()[position]);
        let fields = &mut own.metadata;
        match key {
            "description" => fields.description = self.text(path, value).map(Into::into),
            "tags" => fields.tags = Some(self.tags(path, value, |_| None)),
            "default_queue_type" => {
                fields.default_queue_type = self.queue_type(path, value).map(Into::into)
            }
            "protected_from_deletion" => fields.protected_from_deletion = self.flag(path, value),
            _ => own.limits = Some(self.limits(path, value, &VHOST_LIMITS)),
        }
        self.definitions().vhosts.get_or_insert_default()[position] = own;
    }

    /// Reads a list whose items have these keys. `read` returns `None` after it has reported an error.
    fn entries(
        &mut self,
        path: &KeyPath,
        value: &Value,
        noun: &str,
        keys: &[&str],
        read: impl Fn(&mut Self, &Entry<'_>) -> Option<()>,
    ) {
        for (path, value) in self.list(path, value, (noun, &format!("{noun}s")), keys[0]) {
            let errors_before = self.error_count();
            // An item that is a URI must not be quoted in an error.
            if !value.is_mapping() {
                self.refuse(
                    &path,
                    format!("an entry must be a map; begin it with `- {}: …`", keys[0]),
                );
                continue;
            }
            for (key, _) in self.section(&path, value, keys) {
                if key == "password" && keys.contains(&"password_file") {
                    let why = "a password does not belong in this file; use `password_file` or `password_env`".to_owned();
                    self.report(
                        &path.child(key),
                        LocateTarget::Key,
                        Problem::Refused { why },
                    );
                } else if !keys.contains(&key) {
                    self.report_unknown_key(&path, key, keys);
                }
            }
            if self.error_count() == errors_before {
                read(self, &Entry { path, value });
            }
        }
    }

    fn required(&mut self, entry: &Entry<'_>, key: &str) -> Option<String> {
        let Some((path, value)) = entry.get(key) else {
            self.refuse(&entry.path, format!("the entry needs `{key}`; add it"));
            return None;
        };
        self.text(&path, value)
    }

    fn name(&mut self, entry: &Entry<'_>, key: &str) -> Option<String> {
        let name = self.required(entry, key)?;
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            self.refuse(&entry.path.child(key), "a name must have 1 to 255 bytes");
            return None;
        }
        Some(name)
    }

    fn flag(&mut self, path: &KeyPath, value: &Value) -> Option<bool> {
        if !value.is_bool() {
            self.bad_value(
                path,
                value,
                "true or false",
                quotes_hint(&to_policy_value(value)),
            );
        }
        value.as_bool()
    }

    fn optional_flag(&mut self, entry: &Entry<'_>, key: &str) -> Option<bool> {
        let (path, value) = entry.get(key)?;
        self.flag(&path, value)
    }

    fn choice(&mut self, path: &KeyPath, value: &Value, words: &[&str]) -> Option<String> {
        let word = self.text(path, value)?;
        if words.contains(&word.as_str()) {
            return Some(word);
        }
        let hint = nearest_word(&word, words.iter().copied())
            .map(|nearest| format!("did you mean `{nearest}`?"));
        self.bad_value(path, value, &format!("one of {}", words.join(", ")), hint);
        None
    }

    fn queue_type(&mut self, path: &KeyPath, value: &Value) -> Option<String> {
        self.choice(path, value, &QueueKind::ALL.map(QueueKind::name))
    }

    /// `intended` returns the tag that a misspelled one was meant to be.
    fn tags(
        &mut self,
        path: &KeyPath,
        value: &Value,
        intended: fn(&str) -> Option<String>,
    ) -> PolicyValue {
        let Some(items) = value.as_sequence() else {
            self.bad_value(
                path,
                value,
                "a list of tags",
                Some("put them in brackets".to_owned()),
            );
            return PolicyValue::Null;
        };
        for (nth, item) in items.iter().enumerate() {
            if let Some(nearest) = self
                .text(&path.item(nth), item)
                .as_deref()
                .and_then(intended)
            {
                self.bad_value(
                    &path.item(nth),
                    item,
                    "a tag",
                    Some(format!("did you mean `{nearest}`?")),
                );
            }
        }
        to_policy_value(value)
    }

    fn limits(&mut self, path: &KeyPath, value: &Value, known: &[&str]) -> PolicyValue {
        let mut limits = Vec::new();
        for (name, value) in self.section(path, value, known) {
            let (below, unit) = (
                path.child(name),
                BYTE_LIMITS.contains(&name).then_some(Unit::Bytes),
            );
            if !known.contains(&name) {
                self.report_unknown_key(path, name, known);
                continue;
            }
            match self.with_unit(&below, unit, value) {
                Some(limit @ PolicyValue::Integer(_)) => limits.push((name.into(), limit)),
                Some(other) => self.bad_value(
                    &below,
                    value,
                    "an integer; a negative one means unlimited",
                    quotes_hint(&other),
                ),
                None => {}
            }
        }
        PolicyValue::Map(limits)
    }

    fn define_object(&mut self, object: &FileObject, entry: &Entry<'_>) -> Option<()> {
        self.define(ImportedObject::of_file_object(object), &entry.path)
            .then_some(())
    }

    /// Like `define_object`, but returns `None` for an external object too, which needs nothing more.
    fn define_unless_external(&mut self, object: FileObject, entry: &Entry<'_>) -> Option<()> {
        self.define_object(&object, entry)?;
        if self.optional_flag(entry, EXTERNAL) != Some(true) {
            return Some(());
        }
        if entry.value.as_mapping().is_some_and(|keys| keys.len() > 2) {
            self.refuse(&entry.path, "others declare an external object, so its entry has only `name`; remove the other keys");
        }
        self.objects().external.push(object);
        None
    }

    fn user(&mut self, entry: &Entry<'_>) -> Option<()> {
        let user = UserName::new(self.name(entry, "name")?);
        self.define_object(&FileObject::User(user.clone()), entry)?;
        let mut own = UserDefinition {
            name: user.as_str().into(),
            ..UserDefinition::default()
        };
        let sources = ["password_file", "password_env", "password_hash"];
        match Vec::from_iter(sources.into_iter().filter(|key| entry.has(key)))[..] {
            [] => {}
            [key @ "password_hash"] => own.password_hash = self.required(entry, key)?.into(),
            [key] => {
                let text = self.required(entry, key)?;
                let secret = match key {
                    "password_file" => SecretSource::file_beside(self.path(), &text),
                    _ => SecretSource::Variable(text),
                };
                let (file, key) = (self.path().to_owned(), entry.path.child(key).to_string());
                self.read.password_sources.push(PasswordSource { user, secret, file, key });
            }
            _ => self.refuse(&entry.path, "a user has one of `password_file`, `password_env` and `password_hash`; remove the others"),
        }
        if let Some((path, value)) = entry.get("hashing_algorithm") {
            own.hashing_algorithm = self
                .choice(&path, value, &HASHING_ALGORITHMS)
                .map(Into::into);
            if !entry.has("password_hash") {
                self.refuse(&path, "it has no effect without `password_hash`; remove it");
            }
        }
        if !is_password_hash(&own.password_hash, own.hashing_algorithm.as_deref()) {
            self.refuse(
                &entry.path.child("password_hash"),
                "this is no hash of the user's `hashing_algorithm`; make one with `sluicectl hash_password`",
            );
        }
        // An entry with only a name refers to a user. With more, removing `tags` must revoke them.
        let is_reference = entry.value.as_mapping().is_some_and(|keys| keys.len() == 1);
        own.tags = match entry.get("tags") {
            Some((path, value)) => Some(self.tags(&path, value, intended_tag)),
            None => (!is_reference).then(|| PolicyValue::List(Vec::new())),
        };
        own.limits = entry
            .get("limits")
            .map(|(path, value)| self.limits(&path, value, &USER_LIMITS));
        self.definitions().users.get_or_insert_default().push(own);
        Some(())
    }

    /// A pattern that is left out allows nothing.
    fn pattern(&mut self, entry: &Entry<'_>, key: &str) -> Box<str> {
        let pattern = entry
            .get(key)
            .and_then(|(path, value)| self.text(&path, value));
        pattern.unwrap_or_default().into()
    }

    fn permission(&mut self, vhost: &VhostName, entry: &Entry<'_>) -> Option<()> {
        let (vhost, user) = (vhost.clone(), UserName::new(self.name(entry, "user")?));
        self.define_object(&FileObject::Permission(vhost.clone(), user.clone()), entry)?;
        let [configure, write, read] =
            ["configure", "write", "read"].map(|key| self.pattern(entry, key));
        let own = PermissionDefinition {
            user,
            vhost,
            configure,
            write,
            read,
        };
        self.definitions()
            .permissions
            .get_or_insert_default()
            .push(own);
        Some(())
    }

    fn topic_permission(&mut self, vhost: &VhostName, entry: &Entry<'_>) -> Option<()> {
        let (vhost, user) = (vhost.clone(), UserName::new(self.name(entry, "user")?));
        let exchange = ExchangeName::new(self.name(entry, "exchange")?);
        self.define_object(
            &FileObject::TopicPermission(vhost.clone(), user.clone(), exchange.clone()),
            entry,
        )?;
        let [write, read] = ["write", "read"].map(|key| self.pattern(entry, key));
        let own = TopicPermissionDefinition {
            user,
            vhost,
            exchange,
            write,
            read,
        };
        self.definitions()
            .topic_permissions
            .get_or_insert_default()
            .push(own);
        Some(())
    }

    /// Reads the arguments of an exchange or a binding, whose names and values are free.
    fn free_arguments(&mut self, entry: &Entry<'_>) -> PolicyValue {
        let given = entry
            .get("arguments")
            .map(|(path, value)| self.section(&path, value, &["names of arguments"]));
        let given = given.into_iter().flatten();
        PolicyValue::Map(
            given
                .map(|(name, value)| (name.into(), to_policy_value(value)))
                .collect(),
        )
    }

    fn exchange(&mut self, vhost: &VhostName, entry: &Entry<'_>) -> Option<()> {
        let name = ExchangeName::new(self.name(entry, "name")?);
        self.define_unless_external(FileObject::Exchange(vhost.clone(), name.clone()), entry)?;
        self.required(entry, "type")?;
        let (path, value) = entry.get("type")?;
        let own = ExchangeDefinition {
            name,
            vhost: Some(vhost.clone()),
            kind: self
                .choice(&path, value, &ExchangeKind::ALL.map(ExchangeKind::name))?
                .into(),
            durable: self.optional_flag(entry, "durable").unwrap_or(true),
            auto_delete: self.optional_flag(entry, "auto_delete").unwrap_or_default(),
            internal: self.optional_flag(entry, "internal").unwrap_or_default(),
            arguments: self.free_arguments(entry),
        };
        self.definitions()
            .exchanges
            .get_or_insert_default()
            .push(own);
        Some(())
    }

    fn queue(&mut self, vhost: &VhostName, entry: &Entry<'_>) -> Option<()> {
        let name = QueueName::new(self.name(entry, "name")?);
        if name.as_str() == DEFAULT_DEAD_LETTER_QUEUE {
            self.refuse(
                &entry.path,
                "the broker creates this queue itself; remove the entry",
            );
        }
        self.define_unless_external(FileObject::Queue(vhost.clone(), name.clone()), entry)?;
        let mut given = entry
            .get("arguments")
            .map_or_else(Vec::new, |(path, value)| self.queue_arguments(&path, value));
        // In the field `type` of definitions, it would lose against the vhost's default.
        if let Some((path, value)) = entry.get("type") {
            given.push((
                arguments::QUEUE_TYPE.into(),
                PolicyValue::text(self.queue_type(&path, value)?),
            ));
        }
        if self.optional_flag(entry, "change_arguments") == Some(true) {
            self.objects()
                .changeable_queues
                .push(FileObject::Queue(vhost.clone(), name.clone()));
        }
        if self.optional_flag(entry, "change_type") == Some(true) {
            let quorum = PolicyValue::text(QueueKind::Quorum.name());
            let names_quorum = |(name, value): &(Box<str>, PolicyValue)| {
                &**name == arguments::QUEUE_TYPE && *value == quorum
            };
            if !given.iter().any(names_quorum) {
                self.refuse(
                    &entry.path,
                    "change_type only converts a classic queue to a quorum queue; add `type: quorum`, \
                     or remove the key",
                );
            }
            self.objects()
                .convertible_queues
                .push(FileObject::Queue(vhost.clone(), name.clone()));
        }
        let own = QueueDefinition {
            earlier_arguments: Vec::new(),
            declared_by: None,
            paused: None,
            paused_until_ms: None,
            name,
            vhost: Some(vhost.clone()),
            durable: true,
            kind: None,
            auto_delete: self.optional_flag(entry, "auto_delete").unwrap_or_default(),
            arguments: PolicyValue::Map(given),
        };
        self.definitions().queues.get_or_insert_default().push(own);
        Some(())
    }

    fn queue_arguments(&mut self, path: &KeyPath, value: &Value) -> Vec<(Box<str>, PolicyValue)> {
        let mut given = Vec::new();
        for (name, value) in self.section(path, value, &["names of arguments"]) {
            let below = path.child(name);
            if name == arguments::QUEUE_TYPE {
                self.refuse(&below, "write the queue's type as `type`, beside its name");
                continue;
            }
            let Some(setting) = setting_table::find_argument(name) else {
                self.report_unknown_key(path, name, &queue_argument_names());
                continue;
            };
            let values = setting.argument_values();
            match self
                .with_unit(&below, setting.unit, value)
                .map(|own| with_age_units(Some(setting), own))
            {
                Some(own) if values.accepts(&own) => given.push((name.into(), own)),
                Some(own) => self.bad_value(&below, value, &values.describe(), quotes_hint(&own)),
                None => {}
            }
        }
        given
    }

    /// Returns the kind and the name of the one queue or exchange that an entry names.
    fn queue_or_exchange(&mut self, entry: &Entry<'_>) -> Option<(ResourceKind, String)> {
        match (entry.has("queue"), entry.has("exchange")) {
            (true, false) => Some((ResourceKind::Queue, self.name(entry, "queue")?)),
            (false, true) => Some((ResourceKind::Exchange, self.name(entry, "exchange")?)),
            _ => {
                self.refuse(&entry.path, "the entry needs either `queue` or `exchange`");
                None
            }
        }
    }

    fn binding(&mut self, vhost: &VhostName, entry: &Entry<'_>) -> Option<()> {
        let source = ExchangeName::new(self.name(entry, "source")?);
        let (destination_type, destination) = self.queue_or_exchange(entry)?;
        let key = entry
            .get("routing_key")
            .and_then(|(path, value)| self.text(&path, value));
        let own = BindingDefinition {
            source: source.clone(),
            vhost: Some(vhost.clone()),
            destination: destination.into(),
            destination_type,
            routing_key: key.unwrap_or_default().into(),
            arguments: self.free_arguments(entry),
        };
        // Bindings may differ only in their arguments, and a repeated one is harmless.
        let id = BindingId::new(
            source,
            own.typed_destination(),
            &own.routing_key,
            &Default::default(),
        );
        self.place(
            ImportedObject::of_file_object(&FileObject::Binding(vhost.clone(), id)),
            &entry.path,
        );
        self.definitions()
            .bindings
            .get_or_insert_default()
            .push(own);
        Some(())
    }

    fn links(&mut self, path: &KeyPath, vhost: &VhostName, kind: LinkFile, value: &Value) {
        let keys = link_keys(kind);
        let noun = kind.key().trim_end_matches('s');
        self.entries(path, value, noun, &keys, |own, entry| {
            own.link(vhost, kind, entry)
        });
    }

    fn link(&mut self, vhost: &VhostName, kind: LinkFile, entry: &Entry<'_>) -> Option<()> {
        let read = read_link(entry.value, self.path());
        let mut link = read.map_err(|why| self.refuse(&entry.path, why)).ok()?;
        link.vhost = vhost.clone();
        let object = FileObject::Link(
            vhost.clone(),
            kind.component().into(),
            link.name.as_str().into(),
        );
        self.define_unless_external(object, entry)?;
        let PolicyValue::Map(keys) = &mut link.value else {
            return None;
        };
        keys.retain(|(key, _)| **key != *EXTERNAL);
        for (key, stored) in keys {
            if let Some((_, unit_ms)) = LINK_DURATIONS.into_iter().find(|(own, _)| *own == &**key) {
                let (path, value) = entry.get(key)?;
                *stored = match self.with_unit(&path, Some(Unit::Milliseconds), value)? {
                    PolicyValue::Integer(ms) if ms % i64::from(unit_ms) == 0 => {
                        (ms / i64::from(unit_ms)).into()
                    }
                    PolicyValue::Integer(ms) => PolicyValue::Float(ms as f64 / f64::from(unit_ms)),
                    other => other,
                };
            }
        }
        for why in (self.check_link)(kind, &link) {
            self.refuse(&entry.path, link_error_text(&why));
        }
        let own =
            ParameterDefinition::new(Some(link.vhost), kind.component(), &link.name, link.value);
        self.definitions()
            .parameters
            .get_or_insert_default()
            .push(own);
        Some(())
    }

    fn accepted_loss(&mut self, entry: &Entry<'_>) -> Option<()> {
        let vhost = if entry.has("vhost") {
            self.name(entry, "vhost")?
        } else {
            "/".to_owned()
        };
        let (kind, name) = self.queue_or_exchange(entry)?;
        let cause = match (
            ["delete", "drop_waiting"]
                .map(|key| self.optional_flag(entry, key).unwrap_or_default()),
            &Vec::from_iter(LOSS_CAUSES.into_iter().filter(|own| entry.has(own.key)))[..],
        ) {
            ([true, false], []) => Cause::Deletion,
            ([false, true], []) => Cause::DROP_WAITING,
            ([false, false], [setting]) => {
                let (path, value) = entry.get(setting.key)?;
                let number = match (setting.values, self.with_unit(&path, setting.unit, value)?) {
                    (Values::Age, own) => with_age_units(Some(setting), own)
                        .as_text()
                        .and_then(Millis::parse_age)
                        .map(|age| age.0),
                    (_, own) => own.as_integer().and_then(|own| u64::try_from(own).ok()),
                };
                if number.is_none() {
                    self.bad_value(&path, value, &setting.values.describe(), None);
                }
                Cause::Limit(Limit {
                    key: setting.key.into(),
                    value: number?,
                })
            }
            _ => {
                self.refuse(&entry.path, "the entry needs one cause: `delete: true`, `drop_waiting: true`, or the new limit, such as `max-length: 100`");
                return None;
            }
        };
        self.objects().accepted_losses.push(Loss {
            vhost: VhostName::new(vhost),
            kind,
            name: name.into(),
            cause,
        });
        Some(())
    }
}

pub(super) fn link_keys(kind: LinkFile) -> Vec<&'static str> {
    let external = (kind == LinkFile::Upstreams).then_some(EXTERNAL);
    let own = ["name"].into_iter().chain(kind.link_keys().iter().copied());
    own.chain(external).collect()
}

pub(super) fn queue_argument_names() -> Vec<&'static str> {
    let names = SETTINGS.iter().flat_map(|setting| setting.argument_names());
    Vec::from_iter(
        names
            .map(|(name, _)| name)
            .filter(|name| *name != arguments::QUEUE_TYPE),
    )
}
