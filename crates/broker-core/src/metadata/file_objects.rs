//! Applies the changes of policy files as one unit, and remembers which objects they have created.
//!
//! Only such an object may be pruned. The record ends with the object, so one that a client declares
//! later under the same name is the client's.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::Table;
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};

use super::file_sets::{SetChanges, SetRecords};
use super::record::{Binding, Destination};
use super::{Metadata, MetadataChange, MetadataEvent};
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::policy::PolicyScope;
use crate::policy_value::PolicyValue;
use crate::refusal::Result;

/// The start of the global parameters in which a broker keeps its records about files, such as their
/// revisions. They describe these nodes, so they are neither listed nor exported.
pub const FILE_REVISIONS_PREFIX: &str = "sluicemq_file_revisions.";

/// How policy files reach the broker. Each owner has its own sets of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileOwner {
    /// The files that the nodes read.
    Broker,
    /// Files that were sent over HTTP.
    Client,
}

/// Identifies an object that a policy file can declare. Objects sort after those that they need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum FileObject {
    Vhost(VhostName),
    User(UserName),
    VhostLimit(VhostName, Box<str>),
    UserLimit(UserName, Box<str>),
    Permission(VhostName, UserName),
    TopicPermission(VhostName, UserName, ExchangeName),
    Defaults(VhostName),
    Policy(VhostName, PolicyScope, Box<str>),
    Exchange(VhostName, ExchangeName),
    Queue(VhostName, QueueName),
    Binding(VhostName, BindingId),
    /// Has the component and the name.
    Link(VhostName, Box<str>, Box<str>),
}

/// Identifies a binding within its vhost.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BindingId {
    /// The source exchange.
    pub source: ExchangeName,
    /// The destination.
    pub destination: Destination,
    /// The binding key.
    pub key: Box<str>,
    /// The sorted arguments as text, without the widths of their numbers.
    arguments: Box<str>,
}

impl BindingId {
    /// Identifies the binding with these fields.
    pub fn new(
        source: ExchangeName,
        destination: Destination,
        key: &str,
        arguments: &Table,
    ) -> Self {
        let mut arguments = arguments.clone();
        arguments.sort();
        let arguments = PolicyValue::from(&arguments).to_string().into();
        Self {
            source,
            destination,
            key: key.into(),
            arguments,
        }
    }

    pub(crate) fn of(binding: &Binding) -> Self {
        Self::new(
            binding.source.clone(),
            binding.destination.clone(),
            &binding.key,
            &binding.arguments,
        )
    }
}

/// The changes with which policy files take effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FileChanges {
    /// The number of such changes that had been applied when this one was planned. If another has come
    /// in between, this one does nothing. So it is applied at most once, and never undoes a later one.
    pub sequence: u64,
    /// The round in which the queues that it deletes were found empty. In a later one it does nothing;
    /// see [`Metadata::deletion_round`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_round: Option<u64>,
    /// Whose files they are.
    pub owner: FileOwner,
    /// The changes, in order.
    pub changes: Vec<MetadataChange>,
    /// The objects that they create, unless a client has just done so.
    pub created: Vec<FileObject>,
    /// The existing objects that count as created by them from now on, unless other files have done so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adopted: Vec<FileObject>,
    /// Which objects belong to their set from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<Box<SetChanges>>,
}

/// What the metadata records about policy files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FileRecords {
    sequence: u64,
    #[serde(with = "as_pairs")]
    pub(super) owners: BTreeMap<FileObject, FileOwner>,
    #[serde(default, skip_serializing_if = "SetRecords::is_empty")]
    pub(super) sets: SetRecords,
}

impl FileRecords {
    pub(super) fn is_unused(&self) -> bool {
        self.sequence == 0
    }
}

impl FileObject {
    /// Returns the vhost that it is, or is in.
    pub fn vhost(&self) -> Option<&VhostName> {
        match self {
            Self::User(_) | Self::UserLimit(..) => None,
            Self::Vhost(vhost)
            | Self::VhostLimit(vhost, _)
            | Self::Permission(vhost, _)
            | Self::TopicPermission(vhost, ..)
            | Self::Defaults(vhost)
            | Self::Policy(vhost, ..)
            | Self::Exchange(vhost, _)
            | Self::Queue(vhost, _)
            | Self::Binding(vhost, _)
            | Self::Link(vhost, ..) => Some(vhost),
        }
    }
}

impl Metadata {
    /// Returns the value for [`FileChanges::sequence`].
    pub fn file_sequence(&self) -> u64 {
        self.files.sequence
    }

    /// Returns the existing objects that this owner's files have created, in order.
    pub fn file_objects(&self, owner: FileOwner) -> impl DoubleEndedIterator<Item = &FileObject> {
        let all = self.files.owners.iter();
        all.filter_map(move |(object, own)| (*own == owner).then_some(object))
    }

    /// Returns whose files have created an object.
    pub(crate) fn owner_of(&self, object: &FileObject) -> Option<FileOwner> {
        self.files.owners.get(object).copied()
    }

    /// Returns the fields of an object as a map, or `None` if it does not exist. They include secrets.
    pub(crate) fn fields_of(&self, object: &FileObject) -> Option<PolicyValue> {
        let vhost = || self.vhosts.get(object.vhost()?);
        let words =
            |words: &[Box<str>]| PolicyValue::List(words.iter().map(PolicyValue::text).collect());
        let fields: Vec<(&str, PolicyValue)> = match object {
            FileObject::Vhost(_) => {
                let record = vhost()?.record();
                let kind = record.default_queue_type.map(|kind| kind.name().into());
                vec![
                    ("description", PolicyValue::text(&record.description)),
                    ("tags", words(&record.tags)),
                    ("default_queue_type", kind.unwrap_or(PolicyValue::Null)),
                    (
                        "protected_from_deletion",
                        record.protected_from_deletion.into(),
                    ),
                ]
            }
            FileObject::User(user) => {
                let record = self.user(user)?;
                vec![
                    ("password", PolicyValue::text(&record.password_hash)),
                    ("tags", words(&record.tags)),
                ]
            }
            FileObject::VhostLimit(_, name) => {
                vec![("value", (*vhost()?.limits().get(name)?).into())]
            }
            FileObject::UserLimit(user, name) => {
                vec![("value", (*self.user_limits(user)?.get(name)?).into())]
            }
            FileObject::Permission(vhost, user) => {
                let record = self.permission(user, vhost)?;
                vec![
                    ("configure", record.configure.as_str().into()),
                    ("write", record.write.as_str().into()),
                    ("read", record.read.as_str().into()),
                ]
            }
            FileObject::TopicPermission(vhost, user, exchange) => {
                let record = self.topic_permission(user, vhost, exchange.as_str())?;
                vec![
                    ("write", record.write.as_str().into()),
                    ("read", record.read.as_str().into()),
                ]
            }
            FileObject::Defaults(_) => {
                let defaults = Some(vhost()?.defaults()).filter(|own| !own.is_empty())?;
                defaults
                    .iter()
                    .map(|(key, value)| (&**key, value.clone()))
                    .collect()
            }
            FileObject::Policy(vhost, scope, name) => {
                return self.policy_value(vhost, *scope, name);
            }
            FileObject::Exchange(_, name) => {
                vhost()?.exchange(name.as_str()).map(|_| Vec::new())?
            }
            FileObject::Queue(_, name) => {
                return Some(PolicyValue::from(
                    &*vhost()?.queue(name.as_str())?.arguments,
                ));
            }
            FileObject::Binding(vhost, id) => self.binding_by_id(vhost, id).map(|_| Vec::new())?,
            FileObject::Link(vhost, component, name) => {
                return Some(self.parameter(component, vhost, name)?.value.clone());
            }
        };
        let fields = fields.into_iter().map(|(key, value)| (key.into(), value));
        Some(PolicyValue::Map(fields.collect()))
    }

    pub(crate) fn has_object(&self, object: &FileObject) -> bool {
        self.fields_of(object).is_some()
    }

    pub(crate) fn binding_by_id(&self, vhost: &VhostName, id: &BindingId) -> Option<Arc<Binding>> {
        let found = self.vhosts.get(vhost)?;
        let source = found.exchange_slot(id.source.as_str())?;
        let target = found.target(&id.destination)?;
        let no_arguments = Table::new();
        if *id.arguments == *PolicyValue::from(&no_arguments).to_string() {
            let binding = found.find_binding(source, target, &id.key, &no_arguments);
            return binding.cloned();
        }
        // The id does not say how wide the numbers of the arguments are, so it cannot be looked up.
        let from_source = found.incoming(target).iter();
        from_source
            .filter(|incoming| incoming.source == source)
            .map(|incoming| &incoming.binding)
            .find(|binding| *binding.key == *id.key && BindingId::of(binding) == *id)
            .cloned()
    }

    /// Applies the changes to a copy of the metadata, which the caller drops if one is refused.
    pub(super) fn apply_files(
        &mut self,
        wanted: &FileChanges,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let is_void = wanted
            .deletion_round
            .is_some_and(|round| round != self.deletion_round());
        if is_void || wanted.sequence != self.files.sequence {
            return Ok(());
        }
        let is_absent = |object: &&FileObject| !self.has_object(object);
        let absent = Vec::from_iter(wanted.created.iter().filter(is_absent));
        self.apply_parts(&wanted.changes, None, events)?;
        for object in absent {
            if self.has_object(object) {
                self.files.owners.insert(object.clone(), wanted.owner);
            }
        }
        for object in &wanted.adopted {
            if self.has_object(object) {
                let owners = &mut self.files.owners;
                owners.entry(object.clone()).or_insert(wanted.owner);
            }
        }
        if let Some(changes) = &wanted.set {
            self.apply_set_changes(wanted.owner, changes);
        }
        if !wanted.adopted.is_empty() || wanted.set.is_some() {
            events.push(MetadataEvent::ObjectsAdopted);
        }
        self.files.sequence += 1;
        Ok(())
    }

    /// Ends the records of the objects that these events have removed.
    pub(super) fn forget_file_objects(&mut self, events: &[MetadataEvent]) {
        use MetadataEvent as E;
        if self.files.owners.is_empty() && self.files.sets.entries.all().is_empty() {
            return;
        }
        let mut may_have_removed_others = false;
        for event in events {
            // Clients cause these three often, so they must not pass over all records.
            let object = match event {
                E::QueueDeleted { record, .. } => {
                    FileObject::Queue(record.vhost.clone(), record.name.clone())
                }
                E::ExchangeDeleted { record, .. } => {
                    FileObject::Exchange(record.vhost.clone(), record.name.clone())
                }
                E::Unbound { vhost, binding } => {
                    FileObject::Binding(vhost.clone(), BindingId::of(binding))
                }
                _ => {
                    may_have_removed_others |= may_remove_other_object(event);
                    continue;
                }
            };
            self.files.owners.remove(&object);
            self.files.sets.entries.remove(&object);
        }
        if may_have_removed_others {
            let mut owners = std::mem::take(&mut self.files.owners);
            owners.retain(|object, _| self.has_object(object));
            self.files.owners = owners;
            let recorded = self.files.sets.entries.all().keys();
            let gone = Vec::from_iter(recorded.filter(|object| !self.has_object(object)).cloned());
            for object in &gone {
                self.files.sets.entries.remove(object);
            }
        }
    }
}

fn may_remove_other_object(event: &MetadataEvent) -> bool {
    use MetadataEvent as E;
    matches!(
        event,
        E::VhostPut { created: false, .. }
            | E::VhostDeleted { .. }
            | E::VhostLimitsChanged { .. }
            | E::UserDeleted { .. }
            | E::UserLimitsChanged { .. }
            | E::PermissionCleared { .. }
            | E::TopicPermissionCleared { .. }
            | E::PolicyDeleted { .. }
            | E::ParameterCleared { .. }
    )
}

/// Leaves one event for each queue whose settings have changed. A queue would enforce the settings in
/// between too, and drop messages for a limit that was never meant for it.
pub(crate) fn keep_last_reconfigurations(events: &mut Vec<MetadataEvent>) {
    let mut seen = FxHashSet::default();
    events.reverse();
    events.retain(|event| match event {
        MetadataEvent::QueueReconfigured { record } => seen.insert((Some(record.id), None)),
        MetadataEvent::ExchangeReconfigured { record } => {
            seen.insert((None, Some((record.vhost.clone(), record.name.clone()))))
        }
        _ => true,
    });
    events.reverse();
}

/// Calls [`keep_last_reconfigurations`] if the events have doubled since it left `kept` of them. Each
/// policy of a compound change can otherwise add a copy of every queue.
pub(crate) fn thin_reconfigurations(events: &mut Vec<MetadataEvent>, kept: &mut usize) {
    if events.len() > 2 * *kept {
        keep_last_reconfigurations(events);
        *kept = events.len();
    }
}

/// Stores a map as a list of pairs, because the keys of a JSON object must be strings.
pub(super) mod as_pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(crate) fn deserialize<'de, K, V, D>(source: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Vec::<(K, V)>::deserialize(source).map(BTreeMap::from_iter)
    }
}
