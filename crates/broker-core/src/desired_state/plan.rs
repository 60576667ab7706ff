//! Plans the change that brings the metadata to a desired state.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::displaced::PolicyHolders;
use super::planning_cache::{PlanningCache, copy};
use super::sets::has_fields;
use super::type_changes::{self, TypeChange};
use super::{DesiredState, displaced, entries, has_only_name, prune};
use crate::definitions::{
    Definitions, ImportError, ImportNote, ImportProgress, ImportedObject, ParameterDefinition,
    PolicyDefinition, QueueDefinition, UserDefinition, VhostDefinition,
};
use crate::metadata::{
    Destination, EntryState, FileChanges, FileDefaults, FileObject, FileOwner, FilePolicy, Limits,
    Metadata, MetadataChange, MetadataEvent, ParameterAuthor, PolicyPlan, SetId, UserRecord,
    keep_last_reconfigurations, thin_reconfigurations,
};
use crate::names::{NAME_BYTES_MAX, UserName, VhostName};
use crate::policy::PolicyScope;
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;
use crate::{secrets, value_checks};

/// The parameter `hash` of [`DesiredState::plan`].
type HashPassword<'a> = &'a dyn Fn(Option<&UserRecord>, &str) -> (Box<str>, Box<str>);

/// What applying a desired state would do.
pub struct FilePlan {
    /// The change, or `None` if there is nothing to do.
    pub change: Option<MetadataChange>,
    /// The objects other than policies that would be created, changed or removed.
    pub objects: Vec<ObjectChange>,
    /// The policies that would change, and the queues and exchanges that this affects.
    pub policies: PolicyPlan,
    /// The objects that differ from the files, but stay as they are.
    pub kept: Vec<ImportNote>,
    /// Those of them that are bindings, and wait for an external exchange or queue.
    pub waiting: Vec<ImportNote>,
    /// The objects that would be pruned, but may be those of other files. That needs consent.
    pub doubtful: Vec<ImportNote>,
    /// The number of existing objects that would be adopted, or move here from another set.
    pub adopted: usize,
    /// The metadata after the change.
    pub after: Arc<Metadata>,
}

impl FilePlan {
    /// Returns whether the change only notes which objects the files have entries for.
    pub fn changes_only_records(&self) -> bool {
        let change = self.change.as_ref();
        self.adopted == 0 && change.is_some_and(|change| change.parts().is_empty())
    }
}

/// One object that would change.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectChange {
    /// The object.
    pub object: ImportedObject,
    /// Whether it exists before, and after the change.
    pub exists: (bool, bool),
    /// The fields that change in an object that stays, with both values. Secrets are masked.
    pub fields: Vec<(Box<str>, PolicyValue, PolicyValue)>,
}

/// A plan in progress.
pub(super) struct Planner {
    pub(super) after: Metadata,
    pub(super) kept: Vec<ImportNote>,
    /// The objects that have been removed.
    pub(super) removed: Vec<FileObject>,
    /// The objects of the set that stay, although the files do not name them.
    pub(super) spared: BTreeSet<FileObject>,
    /// Those of them that have had an entry until now.
    pub(super) left: Vec<FileObject>,
    pub(super) doubtful: Vec<ImportNote>,
    /// The queues that exist with another type than the files give them. `type_changes` plans these.
    retyped: BTreeSet<FileObject>,
    progress: ImportProgress,
    changes: Vec<MetadataChange>,
    events: Vec<MetadataEvent>,
    /// The state of [`thin_reconfigurations`].
    kept_events: usize,
}

impl Planner {
    fn is_retyped(&self, queue: &QueueDefinition) -> bool {
        let object = |vhost| FileObject::Queue(vhost, queue.name.clone());
        (queue.vhost.clone()).is_some_and(|vhost| self.retyped.contains(&object(vhost)))
    }

    /// Applies a change to the copy, and keeps it if it has an effect.
    pub(super) fn add(&mut self, change: MetadataChange) -> Result<(), Box<ImportError>> {
        if let Some(events) = self.progress.simulate(&change, &mut self.after)? {
            self.events.extend(events);
            thin_reconfigurations(&mut self.events, &mut self.kept_events);
            self.changes.push(change);
        }
        Ok(())
    }
}

impl DesiredState {
    /// Plans the change that applies these files for `owner`. The broker's own policies and links are
    /// read-only over HTTP, and are removed when its files no longer name them. Those of a client are
    /// ordinary ones. The files must have no [`conflict`](Self::conflict).
    ///
    /// `hash` returns the hash of a password and the name of its algorithm. These must be those of the
    /// user's stored record if the password is the same.
    ///
    /// # Errors
    /// The first object that would be refused.
    pub fn plan(
        &self,
        metadata: &Metadata,
        owner: FileOwner,
        hash: impl Fn(Option<&UserRecord>, &str) -> (Box<str>, Box<str>),
    ) -> Result<FilePlan, Box<ImportError>> {
        self.plan_among_sets(metadata, owner, hash, &mut PlanningCache::default())
    }

    /// Like [`plan`](Self::plan), for one of several sets. Those without a change share one copy of the
    /// metadata, provided that each plan is dropped before the next one is made.
    ///
    /// # Errors
    /// The first object that would be refused.
    pub fn plan_among_sets(
        &self,
        metadata: &Metadata,
        owner: FileOwner,
        hash: impl Fn(Option<&UserRecord>, &str) -> (Box<str>, Box<str>),
        cache: &mut PlanningCache,
    ) -> Result<FilePlan, Box<ImportError>> {
        cache.forget_outdated(metadata);
        let holders = &mut cache.holders;
        // A used copy only shows that there is nothing to do. A change or a refusal comes from a new one.
        let unchanged = cache.scratch.take().and_then(|used| {
            let scratch = Arc::try_unwrap(used).ok()?;
            let plan = self
                .plan_on(metadata, scratch, owner, &hash, holders)
                .ok()?;
            plan.change.is_none().then_some(plan)
        });
        let plan = match unchanged {
            Some(plan) => plan,
            None => self.plan_on(metadata, copy(metadata), owner, &hash, holders)?,
        };
        if plan.change.is_none() {
            cache.scratch = Some(Arc::clone(&plan.after));
        } else {
            // Applying the change needs the memory, and outdates the cache.
            *cache = PlanningCache::default();
        }
        Ok(plan)
    }

    /// Tries the changes on `scratch`, which is a copy of `metadata`. `holders` are those of `metadata`.
    fn plan_on(
        &self,
        metadata: &Metadata,
        scratch: Metadata,
        owner: FileOwner,
        hash: HashPassword<'_>,
        holders: &mut PolicyHolders,
    ) -> Result<FilePlan, Box<ImportError>> {
        self.check_set().map_err(unnamed_error)?;
        let (named, set) = (self.named_objects(), self.set_id(owner));
        let conversions = self.type_changes(metadata);
        let mut planner = Planner {
            after: scratch,
            retyped: conversions.iter().map(TypeChange::queue).collect(),
            kept: Vec::new(),
            removed: Vec::new(),
            spared: BTreeSet::new(),
            left: Vec::new(),
            doubtful: Vec::new(),
            progress: ImportProgress::new(Default::default()),
            changes: Vec::new(),
            events: Vec::new(),
            kept_events: 0,
        };
        // Removals come first, so that a renamed queue fits under a limit on queues.
        prune::remove_unnamed(self, &named, &set, &mut planner)?;
        self.change_arguments(&mut planner)?;
        let mut definitions = self.definitions_for(&planner.after, owner, hash);
        let waiting = self.take_waiting_bindings(&mut definitions, &planner.after);
        if let Some(queues) = &mut definitions.queues {
            queues.retain(|queue| !planner.is_retyped(queue));
        }
        let import = definitions.plan(&planner.after).map_err(unnamed_error)?;
        planner.kept.extend(waiting.iter().cloned());
        planner.kept.extend(import.report.skipped);
        // Nothing else in a plan shows that a link gets another author.
        let warnings = import.report.warnings.into_iter();
        planner
            .kept
            .extend(warnings.filter(|note| note.object.kind == "parameter"));
        // New queues are created with their policies.
        let is_late = |change: &MetadataChange| {
            use MetadataChange as C;
            matches!(
                change,
                C::DeclareQueue(_)
                    | C::SetEarlierArguments { .. }
                    | C::Bind { .. }
                    | C::SetParameter { .. }
            )
        };
        let (late, early): (Vec<_>, Vec<_>) = import.changes.into_iter().partition(is_late);
        for change in early {
            planner.add(change)?;
        }
        self.add_policies(&named, &set, &mut planner)?;
        for mut change in late {
            match (&mut change, &self.objects.surroundings.policymaker) {
                (MetadataChange::SetParameter { author, .. }, _) if owner == FileOwner::Broker => {
                    *author = ParameterAuthor::PolicyFiles;
                }
                (MetadataChange::DeclareQueue(wanted), Some(policymaker)) => {
                    wanted.user = Some(policymaker.user.clone());
                }
                _ => {}
            }
            planner.add(change)?;
        }
        // The new policies may decide whether a queue can be converted.
        let mut converted = Vec::new();
        for change in &conversions {
            converted.extend(change.plan(&mut planner)?);
        }
        let notes = if planner.changes.is_empty() {
            displaced::notes(&self.policies, metadata, holders)
        } else {
            displaced::notes(
                &self.policies,
                &planner.after,
                &mut PolicyHolders::default(),
            )
        };
        planner.kept.extend(notes);
        let notes = displaced::additive_notes(self, &planner.after);
        planner.kept.extend(notes);
        if let Some(change) = self.record_spent_consents((metadata, &planner.after), owner) {
            planner.add(change)?;
        }
        let adopted = self.adopted(&named, metadata, owner);
        let mut plan = planner.finish(self, metadata, &set, (named, adopted));
        for change in converted {
            type_changes::add_to(&mut plan.objects, change);
        }
        Ok(FilePlan { waiting, ..plan })
    }

    fn check_set(&self) -> Result<(), Refusal> {
        let file = self.objects.surroundings.file_names.first();
        if file.is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            return Err(Refusal::NameTooLong {
                what: "policy file".into(),
            });
        }
        Ok(())
    }

    /// Gives the existing queues that ask for it the arguments of the files, unless their type differs.
    fn change_arguments(&self, planner: &mut Planner) -> Result<(), Box<ImportError>> {
        let objects = &self.objects;
        let changeable = BTreeSet::from_iter(&objects.changeable_queues);
        for queue in objects.definitions.queues.iter().flatten() {
            let Some(vhost) = &queue.vhost else { continue };
            let object = FileObject::Queue(vhost.clone(), queue.name.clone());
            if changeable.contains(&object)
                && !planner.is_retyped(queue)
                && planner.after.has_object(&object)
            {
                let what = format_args!("the argument table of queue '{}'", queue.name);
                planner.add(MetadataChange::SetQueueArguments {
                    arguments: value_checks::table_of(&queue.arguments, what)
                        .map_err(unnamed_error)?,
                    vhost: vhost.clone(),
                    queue: queue.name.clone(),
                })?;
            }
        }
        Ok(())
    }

    /// Removes the bindings of external objects that do not exist yet, and describes them.
    fn take_waiting_bindings(
        &self,
        definitions: &mut Definitions,
        metadata: &Metadata,
    ) -> Vec<ImportNote> {
        let external = self.objects.external.iter();
        let missing = BTreeSet::from_iter(external.filter(|own| !metadata.has_object(own)));
        let mut waiting = Vec::new();
        if let Some(bindings) = definitions
            .bindings
            .as_mut()
            .filter(|_| !missing.is_empty())
        {
            bindings.retain(|own| {
                let Some(vhost) = &own.vhost else { return true };
                let destination = own.typed_destination();
                let ends = [
                    FileObject::Exchange(vhost.clone(), own.source.clone()),
                    match destination.clone() {
                        Destination::Queue(name) => FileObject::Queue(vhost.clone(), name),
                        Destination::Exchange(name) => FileObject::Exchange(vhost.clone(), name),
                    },
                ];
                let Some(end) = ends.iter().find(|own| missing.contains(own)) else {
                    return true;
                };
                let source = own.source.as_str();
                waiting.push(ImportNote {
                    object: ImportedObject::binding(vhost, source, &destination, &own.routing_key),
                    reason: format!(
                        "it waits for the external {}; declare that",
                        ImportedObject::of_file_object(end)
                    ),
                });
                false
            });
        }
        waiting
    }

    /// Returns the objects that the files define, and that exist without a record of their creation.
    fn adopted(
        &self,
        named: &BTreeSet<FileObject>,
        metadata: &Metadata,
        owner: FileOwner,
    ) -> Vec<FileObject> {
        let objects = &self.objects;
        if !objects.adopt {
            return Vec::new();
        }
        // A vhost that is named only for the sake of its policies is somebody else's.
        let defined_vhosts = self.vhosts_with_objects(named);
        let (defined, set) = (self.defined_objects(), self.set_id(owner));
        let is_adopted = |object: &&FileObject| {
            let is_unclaimed = || {
                metadata
                    .set_entry(object)
                    .is_none_or(|entry| entry.set == set)
            };
            let is_defined = defined.contains(*object)
                || matches!(object, FileObject::Vhost(name) if defined_vhosts.contains(name) && self.creates_vhost(name) && is_unclaimed());
            is_defined
                && objects.surroundings.shows(object)
                && needs_record(object, owner)
                && metadata.has_object(object)
                && metadata.owner_of(object).is_none()
        };
        Vec::from_iter(named.iter().filter(is_adopted).cloned())
    }

    /// Returns the vhosts for which the files have more than policies and defaults.
    fn vhosts_with_objects(&self, named: &BTreeSet<FileObject>) -> BTreeSet<VhostName> {
        let contents = named.iter().filter(|object| {
            use FileObject as O;
            !matches!(object, O::Vhost(_) | O::Policy(..) | O::Defaults(_))
        });
        let described = self.objects.definitions.vhosts.iter().flatten();
        let described = described.filter(|vhost| !has_only_name(vhost));
        let described = described.map(|vhost| VhostName::new(&vhost.name));
        let filled = contents.filter_map(|object| object.vhost().cloned());
        filled.chain(described).collect()
    }

    /// Returns the read-only policies and defaults of all sets, once these files have been applied.
    fn all_file_policies(
        &self,
        named: &BTreeSet<FileObject>,
        set: &SetId,
        planner: &Planner,
    ) -> (Vec<FilePolicy>, Vec<FileDefaults>) {
        let (mut policies, mut defaults) = (self.policies.clone(), self.defaults.clone());
        let metadata = &planner.after;
        for object in metadata.read_only_objects() {
            let stays = planner.spared.contains(&object)
                || metadata
                    .set_entry(&object)
                    .is_some_and(|entry| entry.set != *set);
            if !stays || named.contains(&object) {
                continue;
            }
            match &object {
                FileObject::Policy(vhost, scope, name) => {
                    let stored = metadata.vhost(vhost).ok();
                    let stored = stored.and_then(|found| found.policies(*scope).find(name));
                    policies.extend(stored.map(|policy| FilePolicy {
                        vhost: vhost.clone(),
                        scope: *scope,
                        policy: policy.form(),
                    }));
                }
                FileObject::Defaults(vhost) => {
                    defaults.extend(metadata.fields_of(&object).map(|definition| FileDefaults {
                        vhost: vhost.clone(),
                        definition,
                    }));
                }
                _ => {}
            }
        }
        (policies, defaults)
    }

    fn add_policies(
        &self,
        named: &BTreeSet<FileObject>,
        set: &SetId,
        planner: &mut Planner,
    ) -> Result<(), Box<ImportError>> {
        if set.owner == FileOwner::Broker {
            let metadata = &planner.after;
            let is_dropped = |object: &FileObject| {
                matches!(object, FileObject::Policy(..) | FileObject::Defaults(_))
                    && !named.contains(object)
                    && !planner.spared.contains(object)
                    && metadata.is_read_only(object)
            };
            if metadata.has_file_policies(&self.policies, &self.defaults)
                && !metadata.objects_of_set(set).keys().any(is_dropped)
            {
                return Ok(());
            }
            let (policies, defaults) = self.all_file_policies(named, set, planner);
            return planner.add(MetadataChange::ReplaceFilePolicies { policies, defaults });
        }
        for own in &self.defaults {
            let current = planner
                .after
                .vhost(&own.vhost)
                .map_err(unnamed_error)?
                .defaults();
            let wanted = Some(own.definition.clone());
            if *current != entries(&wanted).cloned().collect() {
                let (vhost, definition) = (own.vhost.clone(), own.definition.clone());
                planner.add(MetadataChange::SetVhostDefaults { vhost, definition })?;
            }
        }
        Ok(())
    }

    /// Returns the definitions to import, completed with the values that the files leave as they are.
    fn definitions_for(
        &self,
        metadata: &Metadata,
        owner: FileOwner,
        hash: HashPassword<'_>,
    ) -> Definitions {
        let mut definitions = self.objects.definitions.clone();
        for user in definitions.users.iter_mut().flatten() {
            let password = self.objects.passwords.get(&*user.name);
            complete_user(user, password.map(|text| text.0.as_str()), metadata, hash);
        }
        if let Some(vhosts) = &mut definitions.vhosts {
            vhosts.retain_mut(|vhost| {
                let object = FileObject::Vhost(VhostName::new(&vhost.name));
                let decides = metadata.set_entry(&object).is_some_and(|entry| {
                    let had_fields =
                        entry.state == EntryState::Defined && self.may_have_written(&entry);
                    entry.set == self.set_id(owner)
                        && metadata.is_created_by(&object, &entry)
                        && self.objects.surroundings.shows(&object)
                        && (had_fields || has_fields(vhost))
                });
                complete_vhost(vhost, metadata, decides)
            });
        }
        for own in self.policies.iter().filter(|_| owner == FileOwner::Client) {
            let (vhost, form) = (Some(own.vhost.clone()), own.policy.clone());
            match own.scope {
                PolicyScope::User => definitions
                    .policies
                    .get_or_insert_default()
                    .push(PolicyDefinition { vhost, form }),
                PolicyScope::Operator => {
                    let parameter = ParameterDefinition::of_operator_policy(vhost, form);
                    definitions
                        .parameters
                        .get_or_insert_default()
                        .push(parameter);
                }
            }
        }
        definitions
    }
}

/// The broker's own policies, defaults and links are marked as those of its files instead.
fn needs_record(object: &FileObject, owner: FileOwner) -> bool {
    let is_marked = matches!(
        object,
        FileObject::Policy(..) | FileObject::Defaults(_) | FileObject::Link(..)
    );
    !is_marked || owner == FileOwner::Client
}

fn unnamed_error(refusal: Refusal) -> Box<ImportError> {
    Box::new(ImportError {
        object: None,
        refusal,
    })
}

fn complete_user(
    user: &mut UserDefinition,
    password: Option<&str>,
    metadata: &Metadata,
    hash: HashPassword<'_>,
) {
    let name = UserName::new(&user.name);
    let stored = metadata.user(&name);
    let kept = stored.filter(|_| user.password_hash.is_empty());
    let kept = kept.map(|own| (own.password_hash.clone(), own.hashing_algorithm.clone()));
    if let Some((hash, algorithm)) = password.map(|own| hash(stored, own)).or(kept) {
        (user.password_hash, user.hashing_algorithm) = (hash, Some(algorithm));
    }
    user.tags = user
        .tags
        .take()
        .or_else(|| stored.map(|own| words(&own.tags)));
    add_stored_limits(&mut user.limits, metadata.user_limits(&name));
}

/// Returns whether a vhost has to be set. A field that is left out goes back to its default only if
/// the files decide: they have created the vhost, and have or had some of its fields.
fn complete_vhost(vhost: &mut VhostDefinition, metadata: &Metadata, decides: bool) -> bool {
    let name = VhostName::new(&vhost.name);
    let Ok(stored) = metadata.vhost(&name) else {
        return true;
    };
    add_stored_limits(&mut vhost.limits, Some(stored.limits()));
    if decides {
        return true;
    }
    if has_only_name(vhost) {
        return false;
    }
    let (fields, record) = (&mut vhost.metadata, stored.record());
    fields
        .description
        .get_or_insert_with(|| record.description.clone());
    fields.tags.get_or_insert_with(|| words(&record.tags));
    fields
        .protected_from_deletion
        .get_or_insert(record.protected_from_deletion);
    let kind = record.default_queue_type.map(|kind| kind.name().into());
    fields.default_queue_type = fields.default_queue_type.take().or(kind);
    true
}

fn words(words: &[Box<str>]) -> PolicyValue {
    PolicyValue::List(words.iter().map(PolicyValue::text).collect())
}

fn add_stored_limits(wanted: &mut Option<PolicyValue>, stored: Option<&Limits>) {
    if let Some(PolicyValue::Map(limits)) = wanted {
        for (name, value) in stored.into_iter().flatten() {
            if limits.iter().all(|(own, _)| own != name) {
                limits.push((name.clone(), PolicyValue::Integer(*value)));
            }
        }
    }
}

impl Planner {
    fn finish(
        mut self,
        state: &DesiredState,
        before: &Metadata,
        set: &SetId,
        (named, adopted): (BTreeSet<FileObject>, Vec<FileObject>),
    ) -> FilePlan {
        let owner = set.owner;
        self.kept.extend(self.progress.into_report().skipped);
        keep_last_reconfigurations(&mut self.events);
        let candidates = named.iter().filter(|_| !self.changes.is_empty());
        let objects = self.removed.iter().chain(candidates.clone());
        let objects = objects
            .filter(|object| !matches!(object, FileObject::Policy(..)))
            .filter_map(|object| object_change(object, before, &self.after));
        let objects = objects.collect();
        let defined = state.defined_objects();
        let is_created = |object: &&FileObject| {
            let is_wanted = matches!(object, FileObject::Vhost(_) | FileObject::User(_))
                || defined.contains(*object);
            is_wanted && needs_record(object, owner) && !before.has_object(object)
        };
        let created = Vec::from_iter(candidates.filter(is_created).cloned());
        let gained = BTreeSet::from_iter(created.iter().chain(&adopted));
        let (records, moved) = state.set_changes((before, &self.after), set, &gained, self.left);
        let has_records = !records.is_empty();
        let adopted_count = adopted.len() + moved;
        let change = match (&self.changes[..], adopted.len(), has_records) {
            ([], 0, false) => None,
            _ => Some(MetadataChange::ApplyFiles(FileChanges {
                sequence: before.file_sequence(),
                deletion_round: None,
                owner,
                changes: self.changes,
                created,
                adopted,
                set: has_records.then(|| Box::new(records)),
            })),
        };
        let mut policies = before.policy_plan(&self.after, &self.events);
        // The order is the same for both owners.
        (policies.policies).sort_by_key(|policy| (policy.vhost.clone(), policy.scope));
        FilePlan {
            change,
            objects,
            policies,
            kept: self.kept,
            waiting: Vec::new(),
            doubtful: self.doubtful,
            adopted: adopted_count,
            after: Arc::new(self.after),
        }
    }
}

fn object_change(object: &FileObject, before: &Metadata, after: &Metadata) -> Option<ObjectChange> {
    let (from, to) = (before.fields_of(object), after.fields_of(object));
    // Files that arrive as JSON have lost the order of their keys.
    let is_same = |old: Option<&PolicyValue>, new: Option<&PolicyValue>| {
        old == new
            || old
                .zip(new)
                .is_some_and(|(old, new)| old.is_equivalent(new))
    };
    if is_same(from.as_ref(), to.as_ref()) {
        return None;
    }
    let mut fields = Vec::new();
    if let (Some(old), Some(new)) = (&from, &to) {
        let maps = [old.by_key(), new.by_key()];
        for key in BTreeSet::from_iter(entries(&from).chain(entries(&to)).map(|(key, _)| key)) {
            let [old, new] = maps.each_ref().map(|map| map.get(&**key).copied());
            let shown = |value: Option<&PolicyValue>| {
                value.map_or(PolicyValue::Null, |own| secrets::masked(key, own))
            };
            if !is_same(old, new) {
                fields.push((key.clone(), shown(old), shown(new)));
            }
        }
    }
    Some(ObjectChange {
        object: ImportedObject::of_file_object(object),
        exists: (from.is_some(), to.is_some()),
        fields,
    })
}
