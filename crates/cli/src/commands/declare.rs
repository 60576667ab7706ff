//! `sluicectl declare`: creates an object, or updates it to match the arguments.

use clap::{Args, Subcommand};
use management_api::{Client, ClientError, SHOVEL_COMPONENT, UPSTREAM_COMPONENT, api_path};
use serde_json::{Value, json};
use settings::ByteSize;

use crate::arguments::{DeclaredArguments, ObjectName, settings_object};
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::input::read_secret;
use crate::object_kinds::exchange_in_path;

use super::bind::Bind;
use super::consent::{self, AcceptLoss};
use super::policy;

/// Create or update a queue, exchange, user, policy or other object.
#[derive(Args, Debug)]
pub(crate) struct Declare {
    #[command(subcommand)]
    what: DeclareTarget,
}

#[derive(Debug, Subcommand)]
enum DeclareTarget {
    /// Declare a queue, durable by default.
    #[command(alias = "queues")]
    Queue {
        #[command(flatten)]
        named: ObjectName,
        /// Queue type: classic, quorum or stream. Defaults to the virtual host's default queue type.
        #[arg(short, long = "type")]
        kind: Option<String>,
        /// Whether it survives a broker restart.
        #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
        durable: bool,
        /// Delete the queue when its last consumer unsubscribes.
        #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true",
              action = clap::ArgAction::Set)]
        auto_delete: bool,
        /// Fail unless this is the node that serves the request.
        #[arg(long, hide = true)]
        node: Option<String>,
        #[command(flatten)]
        arguments: DeclaredArguments,
    },
    /// Declare an exchange, durable by default.
    #[command(alias = "exchanges")]
    Exchange {
        #[command(flatten)]
        named: ObjectName,
        /// Exchange type: direct, fanout, topic, headers, …
        #[arg(short, long = "type", default_value = "direct")]
        kind: String,
        /// Whether it survives a broker restart.
        #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
        durable: bool,
        /// Delete the exchange when its last binding is removed.
        #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true",
              action = clap::ArgAction::Set)]
        auto_delete: bool,
        /// Do not allow clients to publish to the exchange directly.
        #[arg(long)]
        internal: bool,
        #[command(flatten)]
        arguments: DeclaredArguments,
    },
    /// Create a binding.
    #[command(alias = "bindings")]
    Binding(Bind),
    /// Create or update a virtual host.
    #[command(alias = "vhosts")]
    Vhost {
        #[command(flatten)]
        named: ObjectName,
        /// Description of the virtual host.
        #[arg(long)]
        description: Option<String>,
        /// Comma-separated virtual host tags.
        #[arg(long, value_delimiter = ',')]
        tags: Vec<String>,
        /// Queue type used when a declaration does not specify one.
        #[arg(long, value_name = "TYPE")]
        default_queue_type: Option<String>,
        /// Whether publishes and deliveries are copied to the exchange amq.rabbitmq.trace.
        #[arg(long)]
        tracing: Option<bool>,
    },
    /// Create or update a user.
    #[command(alias = "users")]
    User {
        #[command(flatten)]
        named: ObjectName,
        /// The user's password; use `-` to read it from standard input.
        #[arg(
            id = "new_password",
            long = "secret",
            alias = "new-password",
            value_name = "PASSWORD"
        )]
        secret: Option<String>,
        /// Password hash to use instead of a password; empty for a user who logs in with a
        /// certificate.
        #[arg(long, value_name = "HASH", conflicts_with = "new_password")]
        password_hash: Option<String>,
        /// Algorithm of the password hash, such as rabbit_password_hashing_sha512.
        #[arg(long, value_name = "NAME")]
        hashing_algorithm: Option<String>,
        /// Comma-separated user tags: management, policymaker, monitoring, administrator.
        #[arg(long, value_delimiter = ',', alias = "tag")]
        tags: Vec<String>,
    },
    /// Set a user's permissions in a virtual host.
    #[command(alias = "permission")]
    Permissions {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
        /// Regular expression for the resources that the user may configure.
        #[arg(long, default_value = ".*", value_name = "REGEX")]
        configure: String,
        /// Regular expression for what the user may write to.
        #[arg(long, default_value = ".*", value_name = "REGEX")]
        write: String,
        /// Regular expression for what the user may read from.
        #[arg(long, default_value = ".*", value_name = "REGEX")]
        read: String,
    },
    /// Set the routing keys a user may use with a topic exchange.
    #[command(alias = "topic-permission")]
    TopicPermissions {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
        /// Name of the topic exchange.
        exchange: String,
        /// Regular expression for what the user may write to.
        #[arg(long, default_value = ".*", value_name = "REGEX")]
        write: String,
        /// Regular expression for what the user may read from.
        #[arg(long, default_value = ".*", value_name = "REGEX")]
        read: String,
    },
    /// Create or update a policy.
    #[command(alias = "policies")]
    Policy(PolicyBody),
    /// Create or update an operator policy, whose limits policies and clients cannot exceed.
    #[command(alias = "operator-policies", alias = "operator_policy")]
    OperatorPolicy(PolicyBody),
    /// Create or update a shovel, which moves messages within a broker or between two.
    #[command(alias = "shovels")]
    Shovel(Box<super::shovel::ShovelBody>),
    /// Create or update a federation upstream. A policy selects what is federated from it.
    #[command(aliases = ["federation-upstreams", "federation_upstream", "federation"])]
    FederationUpstream(Box<super::federation::UpstreamBody>),
    /// Set a runtime parameter of a virtual host.
    #[command(alias = "parameters")]
    Parameter {
        /// Component that the parameter belongs to.
        component: String,
        /// Parameter name.
        name: String,
        /// Value, as JSON.
        value: String,
    },
    /// Set a global (cluster-wide) runtime parameter.
    #[command(alias = "global-parameters", alias = "global_parameter")]
    GlobalParameter {
        /// Parameter name.
        name: String,
        /// Value, parsed as JSON or else used as a string.
        value: String,
    },
    /// Set a virtual host limit.
    #[command(alias = "vhost-limits", alias = "vhost_limit")]
    VhostLimit {
        /// max-connections, max-queues, max-channels, max-consumers, max-memory, max-disk, …
        name: String,
        /// Value of the limit; negative for no limit. Sizes can have a unit, such as 10GiB.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Set a user limit.
    #[command(alias = "user-limits", alias = "user_limit")]
    UserLimit {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
        /// max-connections, max-channels, max-queues, max-consumers, max-unacked, …
        name: String,
        /// Value of the limit; negative for no limit. Sizes can have a unit, such as 10GiB.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
}

#[derive(Args, Debug)]
struct PolicyBody {
    #[command(flatten)]
    named: ObjectName,
    /// Regular expression matching the queue or exchange names that the policy applies to.
    #[arg(long, default_value = ".*", value_name = "REGEX")]
    pattern: String,
    /// Policy definition as a JSON object.
    #[arg(long, value_name = "JSON")]
    definition: Option<String>,
    /// One key of the definition (repeatable). The value is parsed as JSON, or else used as a
    /// string.
    #[arg(long = "key", short = 'k', value_name = "KEY=VALUE")]
    keys: Vec<String>,
    /// Priority; of the matching policies, the highest applies.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    priority: i64,
    /// Set only these keys, over the other policies of a queue. A value of null unsets a key.
    /// Without this option, an existing policy stays additive or ordinary.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    additive: Option<bool>,
    /// What the policy applies to: queues, classic_queues, quorum_queues, streams, exchanges or all.
    #[arg(long, default_value = "queues")]
    apply_to: String,
    /// Show what would change, and what that does to messages, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Exit with code 65 if messages would be lost, also in a dry run, or if the broker cannot tell.
    #[arg(long, conflicts_with = "accept_loss")]
    fail_on_loss: bool,
    #[command(flatten)]
    accept_loss: AcceptLoss,
}

impl PolicyBody {
    fn json(&self) -> Result<Value> {
        let definition = settings_object(self.definition.as_deref(), &self.keys)?;
        if definition.is_empty() {
            return Err(Failure::usage("a policy needs a definition")
                .next_step("--key delivery-limit=5, or --definition '{\"max-length\": 1000}'"));
        }
        let mut body = json!({ "pattern": self.pattern,
            "definition": definition,
            "priority": self.priority,
            "apply-to": self.apply_to, });
        if let Some(is_additive) = self.additive {
            body["additive"] = is_additive.into();
        }
        Ok(body)
    }
}

/// Returns the policy that the broker would have after a `PUT` of `body`, to compare it with its own.
fn resulting_policy(client: &Client, path: &str, body: &Value) -> Value {
    // The preview reports an error of this request.
    let is_stored_additive = || {
        client
            .get(path)
            .is_ok_and(|stored| stored["additive"] == true)
    };
    let mut policy = body.clone();
    match (body["additive"].as_bool(), policy.as_object_mut()) {
        (None, Some(fields)) if is_stored_additive() => {
            fields.insert("additive".to_owned(), true.into());
        }
        (Some(false), Some(fields)) if !is_stored_additive() => {
            fields.remove("additive");
        }
        _ => {}
    }
    policy
}

/// The request that declares an object.
enum Declaration<'a> {
    /// A binding, which the `bind` command creates.
    Bind(&'a Bind),
    /// A `PUT` of `body` to `path`. `what` names the object in messages.
    Put {
        what: String,
        path: String,
        body: Value,
    },
}

impl DeclareTarget {
    /// Builds the request that declares this object in `vhost`.
    fn request(&self, vhost: &str) -> Result<Declaration<'_>> {
        let (what, path, body) = match self {
            Self::Binding(bind) => return Ok(Declaration::Bind(bind)),
            Self::Queue {
                named,
                kind,
                durable,
                auto_delete,
                node,
                arguments,
            } => {
                let mut arguments = arguments.object()?;
                if let Some(kind) = kind {
                    arguments.insert("x-queue-type".into(), json!(kind));
                }
                let name = named.get();
                let mut body =
                    json!({"durable": durable, "auto_delete": auto_delete, "arguments": arguments});
                if let Some(node) = node {
                    body["node"] = json!(node);
                }
                (
                    format!("queue '{name}'"),
                    api_path(["queues", vhost, name]),
                    body,
                )
            }
            Self::Exchange {
                named,
                kind,
                durable,
                auto_delete,
                internal,
                arguments,
            } => {
                let name = named.get();
                let body = json!({
                    "type": kind, "durable": durable, "auto_delete": auto_delete,
                    "internal": internal, "arguments": arguments.object()?,
                });
                let path = api_path(["exchanges", vhost, exchange_in_path(name)]);
                (format!("exchange '{name}'"), path, body)
            }
            Self::Vhost {
                named,
                description,
                tags,
                default_queue_type,
                tracing,
            } => {
                let name = named.get();
                let mut body =
                    vhost_body(description.as_deref(), tags, default_queue_type.as_deref());
                if let Some(tracing) = tracing {
                    body["tracing"] = json!(tracing);
                }
                (
                    format!("virtual host '{name}'"),
                    api_path(["vhosts", name]),
                    body,
                )
            }
            Self::User {
                named,
                secret,
                password_hash,
                hashing_algorithm,
                tags,
            } => {
                let name = named.get();
                let mut body = user_body(secret.as_deref(), password_hash.as_deref(), tags)?;
                if let Some(algorithm) = hashing_algorithm {
                    body["hashing_algorithm"] = json!(algorithm);
                }
                (format!("user '{name}'"), api_path(["users", name]), body)
            }
            Self::Permissions {
                user,
                configure,
                write,
                read,
            } => {
                let body = json!({"configure": configure, "write": write, "read": read});
                let path = api_path(["permissions", vhost, user]);
                (
                    format!("permissions of user '{user}' in vhost '{vhost}'"),
                    path,
                    body,
                )
            }
            Self::TopicPermissions {
                user,
                exchange,
                write,
                read,
            } => {
                let body = json!({"exchange": exchange, "write": write, "read": read});
                let path = api_path(["topic-permissions", vhost, user]);
                (
                    format!("topic permissions of user '{user}' in vhost '{vhost}'"),
                    path,
                    body,
                )
            }
            Self::Policy(policy) => {
                let name = policy.named.get();
                let path = api_path(["policies", vhost, name]);
                (format!("policy '{name}'"), path, policy.json()?)
            }
            Self::OperatorPolicy(policy) => {
                let name = policy.named.get();
                let path = api_path(["operator-policies", vhost, name]);
                (format!("operator policy '{name}'"), path, policy.json()?)
            }
            Self::Shovel(shovel) => {
                let name = shovel.named.get();
                let path = api_path(["parameters", SHOVEL_COMPONENT, vhost, name]);
                let body = json!({"value": shovel.value(vhost)?});
                (format!("shovel '{name}'"), path, body)
            }
            Self::FederationUpstream(upstream) => {
                let name = upstream.named.get();
                let path = api_path(["parameters", UPSTREAM_COMPONENT, vhost, name]);
                let body = json!({"value": upstream.value()?});
                (format!("federation upstream '{name}'"), path, body)
            }
            Self::Parameter {
                component,
                name,
                value,
            } => {
                let value: Value = serde_json::from_str(value)?;
                let path = api_path(["parameters", component, vhost, name]);
                (format!("parameter '{name}'"), path, json!({"value": value}))
            }
            Self::GlobalParameter { name, value } => {
                let value: Value = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
                let path = api_path(["global-parameters", name]);
                (
                    format!("global parameter '{name}'"),
                    path,
                    json!({"value": value}),
                )
            }
            Self::VhostLimit { name, value } => {
                let value = limit_value(name, value)?;
                let path = api_path(["vhost-limits", vhost, name]);
                (
                    format!("limit '{name}' of vhost '{vhost}'"),
                    path,
                    json!({"value": value}),
                )
            }
            Self::UserLimit { user, name, value } => {
                let value = limit_value(name, value)?;
                let path = api_path(["user-limits", user, name]);
                (
                    format!("limit '{name}' of user '{user}'"),
                    path,
                    json!({"value": value}),
                )
            }
        };
        Ok(Declaration::Put { what, path, body })
    }
}

/// The limits whose value is a number of bytes.
const SIZE_LIMITS: [&str; 4] = [
    "max-disk",
    "max-memory",
    "max-message-size",
    "max-publish-bytes-rate",
];

/// Parses the value of the limit `name`: an integer or, for a number of bytes, a size with a unit.
fn limit_value(name: &str, text: &str) -> Result<i64> {
    if let Ok(number) = text.parse::<i64>() {
        return Ok(number);
    }
    let invalid = || Failure::usage(format!("'{text}' is not a valid value for limit '{name}'"));
    if !SIZE_LIMITS.contains(&name) {
        return Err(invalid().why("expected a whole number, or -1 for no limit"));
    }
    let size = text
        .parse::<ByteSize>()
        .map_err(|error| invalid().why(error.to_string()))?;
    i64::try_from(size.as_bytes()).map_err(|_| invalid().why("the size is too large"))
}

/// Returns the fields of a virtual host that were given.
fn vhost_body(
    description: Option<&str>,
    tags: &[String],
    default_queue_type: Option<&str>,
) -> Value {
    let mut body = json!({});
    if let Some(description) = description {
        body["description"] = json!(description);
    }
    if !tags.is_empty() {
        body["tags"] = json!(tags);
    }
    if let Some(kind) = default_queue_type {
        body["default_queue_type"] = json!(kind);
    }
    body
}

/// Returns the fields of a user, who needs either a password or its hash.
fn user_body(secret: Option<&str>, password_hash: Option<&str>, tags: &[String]) -> Result<Value> {
    let mut body = json!({"tags": tags});
    match (secret, password_hash) {
        (Some(secret), _) => body["password"] = json!(read_secret(secret)?),
        (None, Some(hash)) => body["password_hash"] = json!(hash),
        (None, None) => {
            return Err(Failure::usage("a user needs a password").next_step(
                "use --secret PASSWORD, --secret - (reads standard input) or \
                             --password-hash HASH",
            ));
        }
    }
    Ok(body)
}

impl Declare {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let vhost = context.vhost();
        let (what, path, body) = match self.what.request(vhost)? {
            Declaration::Bind(bind) => return bind.bind(context),
            Declaration::Put { what, path, body } => (what, path, body),
        };
        let client = context.client()?;
        let action = format!("declare {what}");
        let failed = |error: ClientError| {
            consent::refusal(&error, &action)
                .unwrap_or_else(|| Failure::from(error).while_doing(&action))
        };
        if body["additive"] == true {
            policy::require_additive_policies(context)?;
        }
        let (is_unchanged, details) = match &self.what {
            // The broker refuses a declaration that differs from the existing object.
            DeclareTarget::Queue { .. } | DeclareTarget::Exchange { .. } => (true, Vec::new()),
            DeclareTarget::Policy(own) | DeclareTarget::OperatorPolicy(own)
                if !context.quiet() || own.dry_run || own.fail_on_loss =>
            {
                let wanted = resulting_policy(client, &path, &body);
                let change = policy::Change::preview(client, &path, &wanted).map_err(failed)?;
                let is_loss = match change.is_loss {
                    Err(error) if own.dry_run || own.fail_on_loss => return Err(failed(error)),
                    other => other.unwrap_or_default(),
                };
                if own.fail_on_loss && is_loss {
                    let text = format!("{what} would lose messages; nothing was changed");
                    return Err(Failure::new(EX_DATAERR, text)
                        .why_each(change.details)
                        .next_step(
                            "correct the policy, or replace --fail-on-loss by --accept-loss",
                        ));
                }
                if own.dry_run {
                    let outcome = if change.is_unchanged {
                        "is up to date"
                    } else {
                        "would be set"
                    };
                    let details = change.details.iter().map(|line| format!("  {line}\n"));
                    let text = format!("{what} {outcome}; nothing was changed\n")
                        + &String::from_iter(details);
                    let result = json!({"is_unchanged": change.is_unchanged, "is_loss": is_loss, "details": change.details});
                    return context.print_result(&result, || text);
                }
                (change.is_unchanged, change.details)
            }
            _ => (false, Vec::new()),
        };
        let path = match &self.what {
            DeclareTarget::Policy(policy) | DeclareTarget::OperatorPolicy(policy) => {
                policy.accept_loss.add_to(context, &path)
            }
            _ => path,
        };
        let outcome = match (client.put(&path, &body).map_err(failed)?, is_unchanged) {
            (true, _) => "created",
            (false, true) => "up to date",
            (false, false) => "updated",
        };
        context.print_status(format!("{what}: {outcome}"));
        for line in details {
            context.print_status(format!("  {line}"));
        }
        Ok(())
    }
}
