//! The command line grammar of `sluicectl`: its commands and global options.
//!
//! In this crate, doc comments on clap arguments and subcommands are the help text.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use serde_json::{Map, Value};

use crate::commands::{
    audit, bind, close, cluster, completions, context, declare, definitions, delete, dev, disk,
    doctor, events, health, list, man_pages, messages, policy, publisher, purge, queue, redrive,
    route, show, status, top, wait,
};
use crate::failure::{Failure, Result};
use crate::output::{Format, TableStyle};

/// Manage a SluiceMQ broker through its HTTP API.
///
/// The common commands of rabbitmqctl, rabbitmq-diagnostics and rabbitmqadmin also work, with
/// hyphens or underscores: `sluicectl list_queues name messages`.
#[derive(Debug, Parser)]
#[command(name = "sluicectl", version = env!("BUILD_VERSION"), propagate_version = true)]
#[command(after_help = after_help())]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) shared: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Returns the text that follows the options in `sluicectl --help`.
fn after_help() -> String {
    format!(
        "The object can also come before the command: `sluicectl queues list`.\n\n{}",
        crate::rabbitmqctl::help::summary()
    )
}

/// Options that every command accepts.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalOptions {
    /// Saved context to use instead of the current one [env: SLUICECTL_CONTEXT].
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// URL of the HTTP API [env: SLUICECTL_URL].
    #[arg(long, global = true)]
    pub(crate) url: Option<String>,
    /// Host of the HTTP API, as an alternative to --url.
    #[arg(short = 'H', long, global = true, conflicts_with = "url")]
    pub(crate) host: Option<String>,
    /// Port of the HTTP API, as an alternative to --url.
    #[arg(short = 'P', long, global = true, conflicts_with = "url")]
    pub(crate) port: Option<u16>,
    /// User to log in as [env: SLUICECTL_USER].
    #[arg(short = 'u', long, global = true, alias = "username")]
    pub(crate) user: Option<String>,
    /// Password to log in with [env: SLUICECTL_PASSWORD].
    #[arg(long, global = true, id = "login_password", value_name = "PASSWORD")]
    pub(crate) password: Option<String>,
    /// OAuth 2 access token to log in with, instead of a password [env: SLUICECTL_ACCESS_TOKEN].
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(crate) access_token: Option<String>,
    /// Virtual host. Defaults to /, except that lists show all virtual hosts.
    #[arg(short = 'p', long, global = true)]
    pub(crate) vhost: Option<String>,
    /// CA certificates (PEM) used to verify the broker's certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate (PEM) to present to the broker.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_key_file: Option<PathBuf>,
    /// Do not verify the broker's TLS certificate.
    #[arg(long, global = true)]
    pub(crate) insecure: bool,
    /// Seconds to wait for a response.
    #[arg(long, global = true, value_name = "SECONDS")]
    pub(crate) timeout: Option<f64>,
    /// Output format.
    #[arg(short, long, global = true, value_enum)]
    pub(crate) output: Option<Format>,
    /// Comma-separated fields to show; use dots for nested fields.
    #[arg(long, global = true, value_delimiter = ',', value_name = "FIELDS")]
    pub(crate) columns: Vec<String>,
    /// Print only results, without progress or status messages.
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// Borders of lists; only `rabbitmqadmin` has this option.
    #[arg(skip)]
    pub(crate) table_style: Option<TableStyle>,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show an overview of the broker and its current problems.
    Status(status::Status),
    /// List queues, exchanges, connections or other objects.
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Show all fields of one object.
    Show(show::Show),
    /// Create or update a queue, exchange, user, policy or other object.
    #[command(visible_aliases = ["create", "add", "set"])]
    Declare(declare::Declare),
    /// Delete a queue, exchange, user, policy or other object.
    #[command(visible_aliases = ["remove", "rm", "clear"])]
    Delete(delete::Delete),
    /// Bind a queue or an exchange to an exchange.
    Bind(bind::Bind),
    /// Remove a binding.
    Unbind(bind::Bind),
    /// Remove all ready messages from a queue.
    Purge(purge::Purge),
    /// Publish a message.
    Publish(messages::Publish),
    /// Fetch messages from a queue and, by default, requeue them.
    Get(messages::Get),
    /// Consume messages, removing them from the queue.
    Consume(messages::Consume),
    /// Show messages without delivering them or changing their delivery count.
    Peek(messages::Peek),
    /// Move messages to another queue or exchange.
    Move(redrive::Move),
    /// Send dead-lettered messages back to where they came from.
    Redrive(redrive::Redrive),
    /// Show which queues a message would be routed to, and why.
    Route(route::Route),
    /// Diagnose, pause or resume a queue, or manage a stream's named offsets.
    #[command(subcommand)]
    Queue(queue::Queue),
    /// Check, compare and apply policy files.
    #[command(subcommand)]
    Policy(policy::Policy),
    /// Diagnose a publisher.
    #[command(subcommand)]
    Publisher(publisher::Publisher),
    /// Show, restart, pause or resume a shovel.
    #[command(subcommand, alias = "shovels")]
    Shovel(crate::commands::shovel::ShovelCommand),
    /// Show or restart federation links.
    #[command(subcommand)]
    Federation(crate::commands::federation::Federation),
    /// Close client connections.
    #[command(subcommand)]
    Close(close::Close),
    /// Export, import and compare definitions.
    #[command(subcommand)]
    Definitions(definitions::Definitions),
    /// Move definitions and messages from a running RabbitMQ to this broker.
    Migrate(Box<crate::commands::migrate::Migrate>),
    /// Save a consistent copy of the running node or cluster, with its messages.
    Backup(crate::commands::backup::Backup),
    /// List, add and remove cluster nodes.
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Show the busiest queues, refreshing continuously.
    Top(top::Top),
    /// Show disk usage and the messages that prevent space from being reclaimed.
    Disk(disk::Disk),
    /// Wait until a condition is met.
    #[command(subcommand)]
    Wait(wait::Wait),
    /// Stream broker events as they happen.
    Events(events::Events),
    /// Show who changed, purged or closed what, and failed logins, newest first.
    Audit(audit::Audit),
    /// Check the broker for problems and list them, most severe first.
    Doctor(doctor::Doctor),
    /// Run a health check.
    Health(health::HealthCheck),
    /// Diagnose logins.
    #[command(subcommand)]
    Auth(crate::commands::auth::Auth),
    /// Show the current user.
    Whoami,
    /// Manage saved connection settings (contexts).
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Run local brokers for development and testing.
    #[command(subcommand)]
    Dev(dev::Dev),
    /// Print a shell completion script.
    Completions(completions::Completions),
    /// Write the manual pages to a directory.
    ManPages(man_pages::ManPages),
}

/// The name of an object, given as a positional argument or with `--name`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ObjectName {
    /// Name of the object.
    #[arg(required_unless_present = "name_option")]
    name: Option<String>,
    #[arg(
        long = "name",
        hide = true,
        conflicts_with = "name",
        value_name = "NAME"
    )]
    name_option: Option<String>,
}

impl ObjectName {
    pub(crate) fn get(&self) -> &str {
        let given = self.name.as_deref().or(self.name_option.as_deref());
        given.unwrap_or_default()
    }
}

/// The optional arguments (`x-` arguments) of a declaration.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DeclaredArguments {
    /// Optional argument (repeatable). The value is parsed as JSON, or else used as a string.
    #[arg(long = "arg", short = 'a', value_name = "KEY=VALUE")]
    args: Vec<String>,
    /// All optional arguments as a JSON object.
    #[arg(long, value_name = "JSON")]
    arguments: Option<String>,
}

impl DeclaredArguments {
    pub(crate) fn object(&self) -> Result<Map<String, Value>> {
        let mut object = match &self.arguments {
            None => Map::new(),
            Some(text) => json_object(text)?,
        };
        for pair in &self.args {
            let (key, value) = key_value(pair)?;
            object.insert(key, value);
        }
        Ok(object)
    }
}

/// Parses a JSON object from the command line.
pub(crate) fn json_object(text: &str) -> Result<Map<String, Value>> {
    let wrong = |why: String| Failure::usage(format!("'{text}' is not a JSON object")).why(why);
    match serde_json::from_str(text) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(wrong("expected {\"key\": value, …}".into())),
        Err(error) => Err(wrong(settings::parse_error_text(error))),
    }
}

/// Parses `key=value`. The value is parsed as JSON, or else used as a string.
pub(crate) fn key_value(pair: &str) -> Result<(String, Value)> {
    let Some((key, value)) = pair.split_once('=') else {
        let what = format!("invalid argument '{pair}'");
        return Err(Failure::usage(what).why("expected KEY=VALUE"));
    };
    let value = serde_json::from_str(value).unwrap_or_else(|_| value.into());
    Ok((key.to_owned(), value))
}

/// Parses an interval in seconds.
pub(crate) fn seconds(text: &str) -> std::result::Result<f64, &'static str> {
    let number = text.parse().ok().filter(|number: &f64| !number.is_nan());
    number.ok_or("expected a number of seconds")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use clap::{Command as Grammar, CommandFactory};

    use super::*;

    /// Asserts that no argument has the id of a global option, because one value would set both.
    fn check(command: &Grammar, shared: &HashSet<String>) {
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            assert!(!shared.contains(id), "{} {id}", command.get_name());
        }
        for inner in command.get_subcommands() {
            check(inner, shared);
        }
    }

    #[test]
    fn no_command_takes_the_name_of_a_shared_option() {
        let grammar = Arguments::command();
        let shared = grammar
            .get_arguments()
            .map(|argument| argument.get_id().to_string());
        let shared: HashSet<String> = shared.collect();
        grammar.clone().debug_assert();
        for command in grammar.get_subcommands() {
            check(command, &shared);
        }
    }
}
