//! `sluicectl delete`: deletes an object.

use clap::{Args, Subcommand};
use management_api::{SHOVEL_COMPONENT, UPSTREAM_COMPONENT, api_path};

use crate::arguments::ObjectName;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result, is_not_found};
use crate::object_kinds::exchange_in_path;

use super::bind::Bind;
use super::consent::{self, AcceptLoss};

/// Delete a queue, exchange, user, policy or other object.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    #[command(subcommand)]
    what: DeleteTarget,
}

#[derive(Debug, Subcommand)]
enum DeleteTarget {
    /// Delete a queue and its messages.
    #[command(alias = "queues")]
    Queue {
        #[command(flatten)]
        named: ObjectName,
        /// Delete the queue only if it has no messages.
        #[arg(long)]
        if_empty: bool,
        /// Delete the queue only if it has no consumers.
        #[arg(long)]
        if_unused: bool,
        /// Delete the queue even if it has no leader that could publish its pending dead letters.
        #[arg(long)]
        accept_loss: bool,
        /// Do not fail if it does not exist.
        #[arg(long, alias = "idempotently")]
        if_there: bool,
    },
    /// Delete an exchange.
    #[command(alias = "exchanges")]
    Exchange {
        #[command(flatten)]
        named: ObjectName,
        /// Delete the exchange only if nothing is bound to it.
        #[arg(long)]
        if_unused: bool,
        /// Do not fail if it does not exist.
        #[arg(long, alias = "idempotently")]
        if_there: bool,
    },
    /// Delete a binding.
    #[command(alias = "bindings")]
    Binding {
        #[command(flatten)]
        bind: Bind,
        /// Select the binding by its properties_key instead of its key and arguments.
        #[arg(long, value_name = "KEY", conflicts_with_all = ["key", "args", "arguments"])]
        properties_key: Option<String>,
    },
    /// Delete a virtual host and everything in it.
    #[command(alias = "vhosts")]
    Vhost(NamedObject),
    /// Delete a user.
    #[command(alias = "users")]
    User(NamedObject),
    /// Revoke a user's permissions in a virtual host.
    #[command(alias = "permission")]
    Permissions {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
    },
    /// Clear a user's topic permissions in a virtual host.
    #[command(alias = "topic-permission")]
    TopicPermissions {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
    },
    /// Delete a policy.
    #[command(alias = "policies")]
    Policy(NamedPolicy),
    /// Delete an operator policy.
    #[command(alias = "operator-policies", alias = "operator_policy")]
    OperatorPolicy(NamedPolicy),
    /// Delete a shovel.
    #[command(alias = "shovels")]
    Shovel(NamedObject),
    /// Delete a federation upstream, which ends its links.
    #[command(aliases = ["federation-upstreams", "federation_upstream", "federation"])]
    FederationUpstream(NamedObject),
    /// Clear a runtime parameter of a virtual host.
    #[command(alias = "parameters")]
    Parameter {
        /// Component that the parameter belongs to.
        component: String,
        /// Parameter name.
        name: String,
    },
    /// Clear a global (cluster-wide) runtime parameter.
    #[command(alias = "global-parameters", alias = "global_parameter")]
    GlobalParameter(NamedObject),
    /// Clear a virtual host limit.
    #[command(alias = "vhost-limits", alias = "vhost_limit")]
    VhostLimit {
        /// Name of the limit, such as max-connections.
        name: String,
    },
    /// Clear a user limit.
    #[command(alias = "user-limits", alias = "user_limit")]
    UserLimit {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
        /// Name of the limit, such as max-connections.
        name: String,
    },
}

#[derive(Args, Debug)]
struct NamedObject {
    #[command(flatten)]
    named: ObjectName,
    /// Do not fail if it does not exist.
    #[arg(long, alias = "idempotently")]
    if_there: bool,
}

#[derive(Args, Debug)]
struct NamedPolicy {
    #[command(flatten)]
    object: NamedObject,
    #[command(flatten)]
    accept_loss: AcceptLoss,
}

impl Delete {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let vhost = context.vhost();
        let (what, path, if_there) = match &self.what {
            DeleteTarget::Binding {
                bind,
                properties_key,
            } => {
                let Some(key) = properties_key else {
                    return bind.unbind(context);
                };
                (
                    format!("binding '{key}'"),
                    bind.path_of(context, key),
                    false,
                )
            }
            DeleteTarget::Queue {
                named,
                if_empty,
                if_unused,
                accept_loss,
                if_there,
            } => {
                let name = named.get();
                let path = format!(
                    "{}?if-empty={if_empty}&if-unused={if_unused}&accept_loss={accept_loss}",
                    api_path(["queues", vhost, name])
                );
                (format!("queue '{name}'"), path, *if_there)
            }
            DeleteTarget::Exchange {
                named,
                if_unused,
                if_there,
            } => {
                let name = named.get();
                let path = api_path(["exchanges", vhost, exchange_in_path(name)]);
                let path = format!("{path}?if-unused={if_unused}");
                (format!("exchange '{name}'"), path, *if_there)
            }
            DeleteTarget::Vhost(object) => object.request("virtual host", &["vhosts"]),
            DeleteTarget::User(object) => object.request("user", &["users"]),
            DeleteTarget::Policy(policy) => policy.request(context, "policy", "policies"),
            DeleteTarget::OperatorPolicy(policy) => {
                policy.request(context, "operator policy", "operator-policies")
            }
            DeleteTarget::Shovel(object) => {
                object.request("shovel", &["parameters", SHOVEL_COMPONENT, vhost])
            }
            DeleteTarget::FederationUpstream(object) => object.request(
                "federation upstream",
                &["parameters", UPSTREAM_COMPONENT, vhost],
            ),
            DeleteTarget::GlobalParameter(object) => {
                object.request("global parameter", &["global-parameters"])
            }
            DeleteTarget::Permissions { user } => {
                let path = api_path(["permissions", vhost, user]);
                (
                    format!("permissions of user '{user}' in vhost '{vhost}'"),
                    path,
                    false,
                )
            }
            DeleteTarget::TopicPermissions { user } => {
                let path = api_path(["topic-permissions", vhost, user]);
                (
                    format!("topic permissions of user '{user}' in vhost '{vhost}'"),
                    path,
                    false,
                )
            }
            DeleteTarget::Parameter { component, name } => {
                let path = api_path(["parameters", component, vhost, name]);
                (format!("parameter '{name}'"), path, false)
            }
            DeleteTarget::VhostLimit { name } => {
                let path = api_path(["vhost-limits", vhost, name]);
                (format!("limit '{name}' of vhost '{vhost}'"), path, false)
            }
            DeleteTarget::UserLimit { user, name } => {
                let path = api_path(["user-limits", user, name]);
                (format!("limit '{name}' of user '{user}'"), path, false)
            }
        };
        remove(context, &what, &path, if_there)
    }
}

impl NamedObject {
    fn request(&self, what: &str, prefix: &[&str]) -> (String, String, bool) {
        let name = self.named.get();
        let path = api_path(prefix.iter().copied().chain([name]));
        (format!("{what} '{name}'"), path, self.if_there)
    }
}

impl NamedPolicy {
    fn request(&self, context: &CommandContext, what: &str, route: &str) -> (String, String, bool) {
        let (what, path, if_there) = self.object.request(what, &[route, context.vhost()]);
        (what, self.accept_loss.add_to(context, &path), if_there)
    }
}

fn remove(context: &CommandContext, what: &str, path: &str, if_there: bool) -> Result<()> {
    match context.client()?.delete(path) {
        Ok(()) => context.print_status(format!("{what}: deleted")),
        Err(error) if if_there && is_not_found(&error) => {
            context.print_status(format!("{what}: does not exist"))
        }
        Err(error) => {
            let action = format!("delete {what}");
            return Err(consent::refusal(&error, &action)
                .unwrap_or_else(|| Failure::from(error).while_doing(&action)));
        }
    }
    Ok(())
}
