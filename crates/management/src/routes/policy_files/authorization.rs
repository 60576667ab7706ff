//! Lets a policymaker's files do what that user could do with single requests, and no more.
//!
//! A plan tells much about the objects that it looks at. So [`restrict`] comes before it, and judges what
//! the files name and what their set already has. [`authorize_plan`] then judges each change.

use std::collections::BTreeSet;
use std::fmt::Display;

use broker::FILE_REVISIONS_PREFIX;
use broker_core::definitions::{Definitions, ImportedObject};
use broker_core::desired_state::{DesiredState, FilePlan, Policymaker, has_only_name};
use broker_core::link_keys::{SHOVEL, UPSTREAM};
use broker_core::metadata::{
    ConversionStep, FileObject, FileOwner, Metadata, MetadataChange, SetId,
};
use broker_core::permission::Operation;
use broker_core::policy::PolicyScope;
use broker_core::refusal::Permission;
use broker_core::{Refusal, VhostName};

use crate::access::Caller;
use crate::cluster::links;
use crate::error::{ACCESS_REFUSED, ApiError, Result};
use crate::state::Api;

/// Refuses files that the caller may not plan, and limits the others to what the caller may see.
pub(super) async fn restrict(
    api: &Api,
    caller: &Caller,
    state: &mut DesiredState,
    owner: FileOwner,
) -> Result<()> {
    if caller.is_administrator() {
        return Ok(());
    }
    let set = state.set_id(owner);
    if owner == FileOwner::Broker && set.name.is_none() {
        return Err(needs_administrator(set.to_string()));
    }
    let vhosts = {
        let metadata = api.broker().metadata();
        let names = metadata.vhosts().map(|vhost| vhost.name());
        BTreeSet::from_iter(
            names
                .filter(|name| caller.has_vhost(&metadata, name))
                .cloned(),
        )
    };
    let judge = Judge {
        api,
        caller,
        vhosts: &vhosts,
    };
    judge.contents(state).await?;
    judge.sign_links(state)?;
    let adopted_from = state.objects.adopt_from.iter().cloned();
    for name in Vec::from_iter(set.name.into_iter().chain(adopted_from)) {
        let set = SetId {
            owner,
            name: Some(name),
        };
        if !judge.may_manage(&set).await {
            return Err(ApiError::Forbidden(format!(
                "{set} has objects that user '{}' may not manage; choose another name, or ask an \
                 administrator",
                caller.user
            )));
        }
    }
    let surroundings = &mut state.objects.surroundings;
    for name in std::mem::take(&mut surroundings.yielding) {
        let set = SetId { owner, name };
        if set.name.is_some() && judge.may_manage(&set).await {
            surroundings.yielding.insert(set.name);
        }
    }
    surroundings.policymaker = Some(Policymaker {
        user: caller.user.clone(),
        vhosts,
    });
    Ok(())
}

fn needs_administrator(what: String) -> ApiError {
    ApiError::Forbidden(format!(
        "{what} needs an administrator; a policymaker's files can have policies, exchanges, queues, \
         bindings, shovels and upstreams"
    ))
}

/// Names the object in the refusal of a permission, and lets every other error pass.
fn explain(error: ApiError, caller: &Caller, object: &impl Display) -> ApiError {
    match error {
        ApiError::NotAuthorised(_) => ApiError::Forbidden(format!(
            "user '{}' lacks a permission for {object}; ask an administrator for it",
            caller.user
        )),
        other => other,
    }
}

struct Judge<'a> {
    api: &'a Api,
    caller: &'a Caller,
    /// The existing vhosts in which the caller has permissions.
    vhosts: &'a BTreeSet<VhostName>,
}

impl Judge<'_> {
    /// The answer is the same whether or not the vhost exists.
    fn vhost(&self, vhost: &VhostName) -> Result<()> {
        self.vhosts.contains(vhost).ok_or_else(|| {
            ApiError::Forbidden(format!(
                "user '{}' has no permissions in a vhost '{vhost}'; correct its name, or ask an \
                 administrator for them",
                self.caller.user
            ))
        })
    }

    async fn contents(&self, state: &DesiredState) -> Result<()> {
        for loss in &state.objects.accepted_losses {
            self.vhost(&loss.vhost)?;
        }
        let defined = state.defined_objects();
        for object in state.named_objects() {
            match &object {
                FileObject::Exchange(vhost, _)
                | FileObject::Queue(vhost, _)
                | FileObject::Link(vhost, ..)
                    if !defined.contains(&object) =>
                {
                    self.vhost(vhost)?
                }
                _ => self.object(&object).await?,
            }
        }
        // A request can have whatever definitions have, and not only what a file can.
        let mut rest = state.objects.definitions.clone();
        let described = rest
            .vhosts
            .take()
            .into_iter()
            .flatten()
            .find(|vhost| !has_only_name(vhost));
        if let Some(vhost) = described {
            return Err(needs_administrator(format!(
                "a setting of vhost '{}'",
                vhost.name
            )));
        }
        (rest.exchanges, rest.queues, rest.bindings, rest.parameters) = (None, None, None, None);
        if rest != Definitions::default() {
            return Err(needs_administrator("a section of these files".to_owned()));
        }
        Ok(())
    }

    /// Fails unless the caller could create and delete the object. Anybody may name a vhost.
    async fn object(&self, object: &FileObject) -> Result<()> {
        let described = ImportedObject::of_file_object(object);
        if let Some(vhost) = object.vhost() {
            self.vhost(vhost)?;
        }
        let (vhost, operation) = match object {
            FileObject::Vhost(_) | FileObject::Policy(_, PolicyScope::User, _) => return Ok(()),
            FileObject::Link(vhost, component, name)
                if [SHOVEL, UPSTREAM].contains(&&**component) =>
            {
                let metadata = self.api.broker().metadata();
                let stored = metadata.parameter(component, vhost, name);
                return if stored.is_some_and(|link| link.author.is_file()) {
                    Err(needs_administrator(format!(
                        "{described}, which the broker's own files define,"
                    )))
                } else {
                    Ok(())
                };
            }
            FileObject::Exchange(vhost, name) => (
                vhost,
                Operation::ExchangeConfigure {
                    exchange: name.as_str(),
                },
            ),
            FileObject::Queue(vhost, name) => (
                vhost,
                Operation::QueueConfigure {
                    queue: name.as_str(),
                },
            ),
            FileObject::Binding(vhost, id) => {
                let (source, destination) = (id.source.as_str(), &id.destination);
                let checked = self
                    .caller
                    .authorize_key(self.api, vhost, source, &id.key, Permission::Read)
                    .await;
                checked.map_err(|error| explain(error, self.caller, &described))?;
                (
                    vhost,
                    Operation::Bind {
                        source,
                        destination,
                    },
                )
            }
            _ => return Err(needs_administrator(described.to_string())),
        };
        let checked = self.caller.authorize(self.api, vhost, &operation).await;
        checked.map_err(|error| explain(error, self.caller, &described))
    }

    /// Whoever could delete all objects of a set may act as that set. So its name belongs to no user, and
    /// a team can replace the login of its CI.
    async fn may_manage(&self, set: &SetId) -> bool {
        let objects = self.api.broker().metadata().objects_of_set(set);
        for object in objects.keys() {
            if self.object(object).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Makes the caller the author of each link, so that it runs with that user's permissions.
    fn sign_links(&self, state: &mut DesiredState) -> Result<()> {
        let editor = links::editor(self.api, self.caller);
        let metadata = self.api.broker().metadata();
        for link in state.objects.definitions.parameters.iter_mut().flatten() {
            let vhost = link.vhost.as_ref();
            let stored =
                vhost.and_then(|vhost| metadata.parameter(&link.component, vhost, &link.name));
            // Whether a plan finds a difference would confirm a guess of the hidden password.
            if stored.is_some_and(|stored| {
                stored.author.is_file() || editor.view(stored) != stored.value
            }) {
                return Err(ApiError::Forbidden(format!(
                    "{} '{}' has another author, and values that user '{}' may not read; delete it \
                     first, or ask an administrator",
                    link.component, link.name, self.caller.user
                )));
            }
            if ![SHOVEL, UPSTREAM].contains(&&*link.component) {
                return Err(needs_administrator(format!(
                    "the component '{}'",
                    link.component
                )));
            }
            (link.author, link.hides_passwords) = (Some(editor.author.clone()), false);
        }
        Ok(())
    }
}

/// Refuses a plan for `/policy-files/apply` with a change that the caller could not request by itself.
pub(super) async fn authorize_plan(api: &Api, caller: &Caller, plan: &FilePlan) -> Result<()> {
    let Some(change) = plan.change.as_ref().filter(|_| !caller.is_administrator()) else {
        return Ok(());
    };
    for part in change.parts() {
        let checked = authorize_change(api, caller, part, &plan.after).await;
        checked.map_err(|error| match ImportedObject::of(part) {
            Some(object) => explain(error, caller, &object),
            None => explain(
                error,
                caller,
                &"an object that these files would change or prune",
            ),
        })?;
    }
    Ok(())
}

async fn authorize_change(
    api: &Api,
    caller: &Caller,
    change: &MetadataChange,
    after: &Metadata,
) -> Result<()> {
    use MetadataChange as C;
    let (vhost, operation) = match change {
        // The event exchange is created only for a binding, which is judged too.
        C::SetPolicy {
            vhost,
            scope: PolicyScope::User,
            ..
        }
        | C::DeletePolicy {
            vhost,
            scope: PolicyScope::User,
            ..
        }
        | C::SetParameter { vhost, .. }
        | C::ClearParameter { vhost, .. }
        | C::CreateEventExchange { vhost } => return caller.check_vhost_access(after, vhost),
        // This is the record of spent consents. `restrict` lets no other parameter in.
        C::SetGlobalParameter { name, .. } if name.starts_with(FILE_REVISIONS_PREFIX) => {
            return Ok(());
        }
        C::DeclareExchange {
            vhost,
            exchange,
            arguments,
            ..
        } => (
            vhost,
            Operation::ExchangeDeclare {
                exchange: exchange.as_str(),
                arguments,
            },
        ),
        C::DeleteExchange {
            vhost, exchange, ..
        } => (
            vhost,
            Operation::ExchangeDelete {
                exchange: exchange.as_str(),
            },
        ),
        C::DeclareQueue(wanted) => {
            let (queue, arguments) = (wanted.queue.as_str(), &wanted.arguments);
            let declare = Operation::QueueDeclare { queue, arguments };
            if let Some((exchange, key)) = declare.dead_letter_route() {
                let key = String::from_utf8_lossy(key);
                // The exchange may be new, as for a binding.
                caller
                    .authorize_key_in(|| after, &wanted.vhost, exchange, &key, Permission::Write)
                    .await?;
            }
            (&wanted.vhost, declare)
        }
        C::RemoveQueue { queue, .. } => {
            let Some(record) = api.broker().metadata().queue_by_id(*queue).cloned() else {
                return Ok(());
            };
            let operation = Operation::QueueDelete {
                queue: record.name.as_str(),
            };
            caller.authorize(api, &record.vhost, &operation).await?;
            let (queue, vhost) = (record.name.clone(), record.vhost.clone());
            return record
                .is_accessible_from(None)
                .ok_or_else(|| Refusal::ResourceLocked { queue, vhost }.into());
        }
        C::SetQueueArguments { vhost, queue, .. } => {
            let find =
                |metadata: &Metadata| metadata.vhost(vhost).ok()?.queue(queue.as_str()).cloned();
            let old = find(&api.broker().metadata());
            let (old, new) = old.zip(find(after)).ok_or(ApiError::ObjectNotFound)?;
            caller.authorize_settings(api, &old, &new.settings).await?;
            (
                vhost,
                Operation::QueueConfigure {
                    queue: queue.as_str(),
                },
            )
        }
        C::ConvertQueues {
            step: ConversionStep::Request { vhost, queues },
        } => {
            for queue in queues {
                let record = after.vhost(vhost)?.queue(queue.as_str());
                let record = record.ok_or(ApiError::ObjectNotFound)?;
                let settings = after.as_converted(record).settings;
                caller.authorize_conversion(api, record, &settings).await?;
            }
            return Ok(());
        }
        C::Bind {
            vhost,
            source,
            destination,
            key,
            ..
        }
        | C::Unbind {
            vhost,
            source,
            destination,
            key,
            ..
        } => {
            let source = source.as_str();
            // The exchange may be new, and topic permissions apply only to one that exists.
            caller
                .authorize_key_in(|| after, vhost, source, key, Permission::Read)
                .await?;
            (
                vhost,
                Operation::Bind {
                    source,
                    destination,
                },
            )
        }
        _ => return Err(ApiError::NotAuthorised(ACCESS_REFUSED)),
    };
    caller.authorize(api, vhost, &operation).await
}
