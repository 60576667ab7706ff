//! Removes the objects that files have created and no longer name.
//!
//! An object that still holds something of a client is kept and reported, because that would go with it.

use std::collections::BTreeSet;

use super::DesiredState;
use super::plan::Planner;
use crate::definitions::{ImportError, ImportNote, ImportedObject};
use crate::metadata::{
    Destination, FileObject, FileOwner, Metadata, MetadataChange, ParameterAuthor,
    QueueDeleteReason, Vhost, is_standard_exchange,
};
use crate::policy::{PolicyOrigin, PolicyScope};
use crate::policy_value::PolicyValue;

const NOT_PRUNED: &str =
    "the files have created it and no longer name it; delete it, or set `prune: true`";

impl DesiredState {
    /// Returns whether the broker's files would remove anything that they have created.
    pub fn removes_any(&self, metadata: &Metadata) -> bool {
        let named = self.named_objects();
        let owned = metadata
            .file_objects(FileOwner::Broker)
            .filter(|_| self.objects.prune);
        let mut all = read_only_objects(metadata).chain(owned.cloned());
        all.any(|object| !named.contains(&object))
    }

    /// Returns whose files these probably are: the broker's, if those define anything in their vhosts.
    pub fn likely_owner(&self, metadata: &Metadata) -> FileOwner {
        let named = self.named_objects();
        let mut all =
            read_only_objects(metadata).chain(metadata.file_objects(FileOwner::Broker).cloned());
        let is_shared = |object: FileObject| {
            named.contains(&object.vhost().cloned().map_or(object, FileObject::Vhost))
        };
        if all.any(is_shared) {
            FileOwner::Broker
        } else {
            FileOwner::Client
        }
    }

    /// Several clients may apply files of their own, so each prunes only in the vhosts that it names, and
    /// users only if it has a list of them.
    fn covers(&self, object: &FileObject, named: &BTreeSet<FileObject>, owner: FileOwner) -> bool {
        owner == FileOwner::Broker
            || match object.vhost() {
                Some(vhost) => named.contains(&FileObject::Vhost(vhost.clone())),
                None => self.objects.definitions.users.is_some(),
            }
    }
}

/// Returns the policies, defaults and links of the broker's files, which cannot be changed over HTTP.
fn read_only_objects(metadata: &Metadata) -> impl Iterator<Item = FileObject> {
    metadata.vhosts().flat_map(|vhost| {
        let name = || vhost.name().clone();
        let policies = [PolicyScope::User, PolicyScope::Operator]
            .into_iter()
            .flat_map(move |scope| {
                let of_files = vhost
                    .policies(scope)
                    .iter()
                    .filter(|own| own.origin == PolicyOrigin::File);
                of_files.map(move |own| FileObject::Policy(name(), scope, own.name.as_ref().into()))
            });
        let defaults =
            (vhost.defaults_origin() == PolicyOrigin::File).then(|| FileObject::Defaults(name()));
        let links = vhost
            .parameters()
            .filter(|own| own.author == ParameterAuthor::PolicyFiles);
        let links =
            links.map(move |own| FileObject::Link(name(), own.component.clone(), own.name.clone()));
        policies.chain(defaults).chain(links)
    })
}

pub(super) fn remove_unnamed(
    state: &DesiredState,
    named: &BTreeSet<FileObject>,
    owner: FileOwner,
    planner: &mut Planner,
) -> Result<(), Box<ImportError>> {
    // `ReplaceFilePolicies` removes the other read-only objects.
    let links = read_only_objects(&planner.after)
        .filter(|object| owner == FileOwner::Broker && matches!(object, FileObject::Link(..)));
    let owned = planner.after.file_objects(owner).rev();
    let owned = owned.filter(|object| state.covers(object, named, owner));
    let all = links
        .map(|link| (link, true))
        .chain(owned.map(|object| (object.clone(), state.objects.prune)));
    for (object, is_pruned) in Vec::from_iter(all.filter(|(object, _)| !named.contains(object))) {
        let Some(change) = removal(&object, &planner.after) else {
            continue;
        };
        match if is_pruned {
            obstacle(&object, &planner.after)
        } else {
            Some(NOT_PRUNED)
        } {
            Some(reason) => planner.kept.push(ImportNote {
                object: ImportedObject::of_file_object(&object),
                reason: reason.to_owned(),
            }),
            None => {
                planner.add(change)?;
                planner.removed.push(object);
            }
        }
    }
    Ok(())
}

/// Returns why an object must stay. Everything in it that may be pruned has been.
fn obstacle(object: &FileObject, metadata: &Metadata) -> Option<&'static str> {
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
        FileObject::Vhost(_) => has_contents(vhost, metadata).then_some(
            "it is not pruned, because it has objects that the files have not created; delete them",
        ),
        _ => None,
    }
}

fn has_contents(vhost: &Vhost, metadata: &Metadata) -> bool {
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
        // The broker's own files may have taken these over.
        O::Defaults(vhost)
            if metadata.vhost(&vhost).ok()?.defaults_origin() == PolicyOrigin::File =>
        {
            return None;
        }
        O::Policy(vhost, scope, name)
            if metadata
                .vhost(&vhost)
                .ok()?
                .policies(scope)
                .find(&name)?
                .origin
                == PolicyOrigin::File =>
        {
            return None;
        }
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
