//! Finds the changes after which a client's declarations fail, or nobody can administer the broker.

use super::warning::Warnings;
use crate::definitions::ImportedObject;
use crate::grants::has_administrator_tag;
use crate::metadata::{Metadata, Vhost};
use crate::names::UserName;
use crate::settings::QueueKind;

pub(super) fn check(before: &Metadata, after: &Metadata, found: &mut Warnings) {
    check_administrators(before, after, found);
    for new in after.vhosts() {
        if let Ok(old) = before.vhost(new.name()) {
            check_default_type((before, old), (after, new), found);
            check_permissions(before, after, new, found);
            check_queue_limit(old, new, found);
            check_earlier_arguments(old, after, found);
        }
    }
}

fn administrators(metadata: &Metadata) -> impl Iterator<Item = &UserName> {
    let users = metadata.users();
    let users = users.filter(|(_, own)| has_administrator_tag(&own.tags));
    users.map(|(name, _)| name)
}

fn check_administrators(before: &Metadata, after: &Metadata, found: &mut Warnings) {
    if let (Some(last), None) = (administrators(before).next(), administrators(after).next()) {
        found.add(
            ImportedObject::new("user", None, last),
            None,
            "stops being an administrator, and no other user is one".to_owned(),
            "keep a user with the tag administrator, unless a login back end provides one",
        );
    }
}

/// The broker does not record whether a declaration has named its type, so every client may be affected.
fn check_default_type(
    before: (&Metadata, &Vhost),
    after: (&Metadata, &Vhost),
    found: &mut Warnings,
) {
    let default = |(metadata, vhost): (&Metadata, &Vhost)| {
        (vhost.record().default_queue_type).unwrap_or(metadata.defaults().queue_kind)
    };
    let (old, new, (metadata, vhost)) = (default(before), default(after), after);
    let is_relaxed = metadata.defaults().relaxed_redeclaration
        && (old, new) == (QueueKind::Quorum, QueueKind::Classic);
    if old == new || is_relaxed {
        return;
    }
    for queue in before.1.queues() {
        let takes_default = queue.durable && !queue.auto_delete;
        if queue.kind == old
            && takes_default
            && !queue.is_default_dead_letter_queue
            && metadata.queue_by_id(queue.id).is_some()
        {
            found.add(
                ImportedObject::new("vhost", None, vhost.name()),
                Some(ImportedObject::new("queue", Some(vhost.name()), &queue.name)),
                format!(
                    "gets the default queue type {}, so a client that declares an existing {} queue \
                     without a type gets error 406",
                    new.name(),
                    old.name()
                ),
                "make those clients send x-queue-type first",
            );
        }
    }
}

fn check_permissions(before: &Metadata, after: &Metadata, vhost: &Vhost, found: &mut Warnings) {
    let queues = vhost
        .queues()
        .map(|own| ("queue", own.name.as_str(), &own.declared_by));
    let exchanges = vhost.exchanges().map(|own| own.record());
    let exchanges = exchanges.map(|own| ("exchange", own.name.as_str(), &own.declared_by));
    for (kind, name, user) in queues.chain(exchanges) {
        let Some(user) = user else { continue };
        let [old, new] = [before, after].map(|own| own.permission(user, vhost.name()));
        if old != new
            && old.is_some_and(|own| own.configure.matches(name))
            && new.is_none_or(|own| !own.configure.matches(name))
        {
            found.add(
                ImportedObject::new("user", None, user),
                Some(ImportedObject::new(kind, Some(vhost.name()), name)),
                format!(
                    "loses the permission to configure what it has declared in vhost '{}'",
                    vhost.name()
                ),
                "keep the permission, or stop the clients that declare it",
            );
        }
    }
}

fn check_queue_limit(old: &Vhost, new: &Vhost, found: &mut Warnings) {
    if Metadata::is_at_queue_limit(new) && !Metadata::is_at_queue_limit(old) {
        found.add(
            ImportedObject::new("vhost", None, new.name()),
            None,
            "will be at its max-queues, so the declaration of any new queue will fail".to_owned(),
            "raise the limit, or delete queues",
        );
    }
}

fn check_earlier_arguments(before: &Vhost, after: &Metadata, found: &mut Warnings) {
    for old in before.queues() {
        if let Some(new) = after.queue_by_id(old.id)
            && !old
                .earlier_arguments
                .iter()
                .all(|own| new.accepts_arguments(own))
        {
            found.add(
                ImportedObject::new("queue", Some(&old.vhost), &old.name),
                None,
                "stops accepting earlier arguments, so a client that still declares them gets error 406".to_owned(),
                "look for such clients with `sluicectl queue why` first",
            );
        }
    }
}
