//! Removes the objects that a set has created and no longer names, and reports those that stay.
//!
//! An object that still holds something of a client or of another set is kept, because that would go
//! with it. So is one that is on its way to another set.

use std::collections::BTreeSet;

use super::DesiredState;
use super::plan::Planner;
use crate::definitions::{ImportError, ImportNote, ImportedObject};
use crate::metadata::{
    Destination, EntryState, FileObject, FileOwner, Metadata, MetadataChange, QueueDeleteReason,
    SetEntry, SetId, Vhost, is_standard_exchange,
};
use crate::policy::{PolicyOrigin, PolicyScope};
use crate::policy_value::PolicyValue;

const NOT_PRUNED: &str =
    "the files have created it and no longer name it; delete it, or set `prune: true`";
const NOT_CREATED: &str = "its entry was removed, but it stays, because it existed before the files; \
    delete it, or apply the entry once more with `adopt: true` and then prune it";
const NOT_COVERED: &str = "its entry was removed, but files without a `name` prune only in the vhosts \
    that they name, and users only if they have `users`; delete it, or give each team's files a `name`";
const MAY_HAVE_MOVED: &str =
    "it is not pruned, because it may have moved to a file that has an error; correct that file";

impl DesiredState {
    /// Returns whether the broker's files would remove anything that they have created.
    pub fn removes_any(&self, metadata: &Metadata) -> bool {
        self.any_unnamed(metadata, |object, entry| {
            metadata.is_read_only(object)
                || (self.objects.prune && metadata.is_created_by(object, entry))
        })
    }

    /// Returns whether the broker's files keep anything for the sake of the sets beside them.
    pub fn spares_any(&self, metadata: &Metadata) -> bool {
        let surroundings = &self.objects.surroundings;
        self.any_unnamed(metadata, |object, _| {
            surroundings.wanted.contains(object) || surroundings.may_be_in_faulty_file(object)
        })
    }

    fn any_unnamed(
        &self,
        metadata: &Metadata,
        test: impl Fn(&FileObject, &SetEntry) -> bool,
    ) -> bool {
        let named = self.named_objects();
        let recorded = metadata.objects_of_set(&self.set_id(FileOwner::Broker));
        (recorded.iter()).any(|(object, entry)| !named.contains(object) && test(object, entry))
    }

    /// The files of a shared set prune only in the vhosts that they name, and users only if they have a
    /// list of them.
    fn covers(&self, object: &FileObject, named: &BTreeSet<FileObject>, set: &SetId) -> bool {
        !set.is_shared()
            || match object.vhost() {
                Some(vhost) => named.contains(&FileObject::Vhost(vhost.clone())),
                None => self.objects.definitions.users.is_some(),
            }
    }
}

pub(super) fn remove_unnamed(
    state: &DesiredState,
    named: &BTreeSet<FileObject>,
    set: &SetId,
    planner: &mut Planner,
) -> Result<(), Box<ImportError>> {
    let surroundings = &state.objects.surroundings;
    for (object, entry) in planner.after.objects_of_set(set).into_iter().rev() {
        let metadata = &planner.after;
        if named.contains(&object) || !surroundings.shows(&object) || !metadata.has_object(&object)
        {
            continue;
        }
        let is_covered = state.covers(&object, named, set);
        let is_created = metadata.is_created_by(&object, &entry);
        let is_from_here = state.has_written(&entry) && (is_covered || entry.file.is_some());
        if !(is_from_here || (is_covered && is_created)) {
            continue;
        }
        let is_moving = surroundings.wanted.contains(&object);
        let reason = if surroundings.may_be_in_faulty_file(&object) {
            Some(MAY_HAVE_MOVED)
        } else if !is_created {
            Some(NOT_CREATED)
        } else if !is_covered {
            Some(NOT_COVERED)
        } else if state.objects.prune || metadata.is_read_only(&object) {
            obstacle(&object, set, metadata)
        } else {
            Some(NOT_PRUNED)
        };
        let note = |reason: &str| ImportNote {
            object: ImportedObject::of_file_object(&object),
            reason: reason.to_owned(),
        };
        if is_moving || reason.is_some() {
            planner.kept.extend(reason.filter(|_| !is_moving).map(note));
            if is_from_here && entry.state != EntryState::Removed {
                planner.left.push(object.clone());
            }
            planner.spared.insert(object);
        } else if let Some(change) = removal(&object, metadata) {
            if set.is_shared() {
                let doubt = doubt(&object, &entry, is_from_here);
                planner.doubtful.extend(doubt.as_deref().map(note));
            }
            planner.add(change)?;
            planner.removed.push(object);
        }
    }
    Ok(())
}

/// Returns why an object of the shared set may be that of other people.
fn doubt(object: &FileObject, entry: &SetEntry, is_from_here: bool) -> Option<String> {
    let why = match (&entry.file, is_from_here) {
        (Some(file), false) => format!("the file {file:?} has defined it"),
        (None, false) => "it is unknown which file has defined it".to_owned(),
        (_, true) if matches!(object, FileObject::User(_)) => {
            "other files without a `name` may need it".to_owned()
        }
        (_, true) => return None,
    };
    Some(format!("it would be pruned, but {why}"))
}

/// Returns why an object must stay. Everything in it that may be pruned has been.
fn obstacle(object: &FileObject, set: &SetId, metadata: &Metadata) -> Option<&'static str> {
    const BOUND: &str =
        "it is not pruned, because it has bindings that the files have not created; unbind them";
    let vhost = metadata.vhost(object.vhost()?).ok()?;
    let is_target = |destination| !vhost.bindings_to(&destination).is_empty();
    match object {
        FileObject::Queue(_, name) => is_target(Destination::Queue(name.clone())).then_some(BOUND),
        FileObject::Exchange(_, name) => {
            let is_source = vhost.exchange(name.as_str())?.outgoing_count() > 0;
            (is_source || is_target(Destination::Exchange(name.clone()))).then_some(BOUND)
        }
        FileObject::Vhost(_) if vhost.record().protected_from_deletion => {
            Some("it is not pruned, because it is protected from deletion")
        }
        FileObject::Vhost(_) => has_contents(vhost, set, metadata).then_some(
            "it is not pruned, because it has objects that the files have not created; delete them",
        ),
        _ => None,
    }
}

fn has_contents(vhost: &Vhost, set: &SetId, metadata: &Metadata) -> bool {
    let scopes = [PolicyScope::User, PolicyScope::Operator].into_iter();
    let mut policies = scopes.flat_map(|scope| vhost.policies(scope).iter());
    vhost.queues().any(|own| !own.is_default_dead_letter_queue)
        || vhost.exchanges().any(|own| {
            !is_standard_exchange(own.record().name.as_str()) || own.outgoing_count() > 0
        })
        || vhost.parameters().next().is_some()
        || policies.any(|own| own.origin == PolicyOrigin::Api)
        || metadata
            .permissions()
            .any(|(_, own, _)| own == vhost.name())
        || metadata
            .set_entries()
            .any(|(object, entry)| entry.set != *set && object.vhost() == Some(vhost.name()))
}

/// Returns the change that removes an object, unless it is gone.
fn removal(object: &FileObject, metadata: &Metadata) -> Option<MetadataChange> {
    use {FileObject as O, MetadataChange as C};
    metadata.fields_of(object)?;
    Some(match object.clone() {
        O::Vhost(vhost) => C::DeleteVhost { vhost },
        O::User(user) => C::DeleteUser { user },
        O::VhostLimit(vhost, name) => C::ClearVhostLimit { vhost, name },
        O::UserLimit(user, name) => C::ClearUserLimit { user, name },
        O::Permission(vhost, user) => C::ClearPermission { user, vhost },
        O::TopicPermission(vhost, user, exchange) => C::ClearTopicPermission {
            user,
            vhost,
            exchange: Some(exchange),
        },
        // `ReplaceFilePolicies` removes these.
        O::Defaults(_) | O::Policy(..) if metadata.is_read_only(object) => return None,
        O::Defaults(vhost) => C::SetVhostDefaults {
            vhost,
            definition: PolicyValue::Map(Vec::new()),
        },
        O::Policy(vhost, scope, name) => C::DeletePolicy { vhost, scope, name },
        // The condition refuses the whole change if a client has just bound something.
        O::Exchange(vhost, exchange) => C::DeleteExchange {
            vhost,
            exchange,
            if_unused: true,
        },
        O::Queue(vhost, name) => C::RemoveQueue {
            queue: metadata.vhost(&vhost).ok()?.queue(name.as_str())?.id,
            why: QueueDeleteReason::Deleted,
        },
        O::Binding(vhost, id) => C::Unbind {
            arguments: metadata.binding_by_id(&vhost, &id)?.arguments.clone(),
            vhost,
            source: id.source,
            destination: id.destination,
            key: id.key,
            connection: None,
        },
        O::Link(vhost, component, name) => C::ClearParameter {
            component,
            vhost,
            name,
        },
    })
}
