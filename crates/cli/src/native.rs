//! The native grammar of `sluicectl`: parses a command line and runs its command.
//!
//! The commands that describe the grammar itself are submodules. The others are in `commands`.

mod completions;
mod help;
mod man_pages;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};

use crate::arguments::GlobalOptions;
use crate::command_context::CommandContext;
use crate::commands::{
    audit, auth, backup, bind, close, cluster, context, declare, definitions, delete, dev, discard,
    disk, doctor, events, federation, find, health, list, messages, migrate, policy, publisher,
    purge, queue, redrive, route, scrub, shovel, show, status, top, wait,
};
use crate::failure::Result;
use crate::output::Format;
use crate::terminal;

/// Manage a SluiceMQ broker through its HTTP API.
///
/// The common commands of rabbitmqctl, rabbitmq-diagnostics and rabbitmqadmin also work, with
/// hyphens or underscores: `sluicectl list_queues name messages`.
#[derive(Debug, Parser)]
#[command(name = "sluicectl", version = env!("BUILD_VERSION"), propagate_version = true)]
#[command(after_help = after_help())]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Returns the text that follows the options in `sluicectl help all`.
fn after_help() -> String {
    format!(
        "The object can also come before the command: `sluicectl queues list`.\n\n{}",
        crate::rabbitmqctl::help::summary()
    )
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
    /// Find a message by an id or a header, or see what became of it.
    Find(find::Find),
    /// Move messages to another queue or exchange.
    Move(redrive::Move),
    /// Send dead-lettered messages back to where they came from, higher priorities first.
    Redrive(redrive::Redrive),
    /// Remove chosen messages for good, including scheduled and delayed ones.
    Discard(discard::Discard),
    /// Show which queues a message would be routed to, and why.
    Route(route::Route),
    /// Diagnose, change, pause, resume or retry a queue, or manage a stream's named offsets.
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
    Shovel(shovel::ShovelCommand),
    /// Show or restart federation links.
    #[command(subcommand)]
    Federation(federation::Federation),
    /// Close client connections.
    #[command(subcommand)]
    Close(close::Close),
    /// Export, import and compare definitions.
    #[command(subcommand)]
    Definitions(definitions::Definitions),
    /// Move definitions and messages from a running RabbitMQ to this broker.
    Migrate(Box<migrate::Migrate>),
    /// Save a consistent copy of the running node or cluster, with its messages.
    Backup(backup::Backup),
    /// Verify the stored data of all nodes, and repair what is damaged.
    #[command(subcommand)]
    Scrub(scrub::Scrub),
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
    Auth(auth::Auth),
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

/// Runs a native command.
pub(crate) fn execute(arguments: Arguments) -> Result<()> {
    let Arguments {
        mut global,
        command,
    } = arguments;
    match &command {
        // These three commands need neither a broker nor the contexts file.
        Command::Completions(completions) => return completions.run(),
        Command::ManPages(pages) => return pages.run(),
        Command::Dev(dev) => return dev.run(),
        Command::Migrate(migrate) if migrate.json => global.output = Some(Format::Json),
        _ => {}
    }
    let context = &CommandContext::new(global)?;
    match command {
        Command::Status(status) => status.run(context),
        Command::List(list) => list.run(context),
        Command::Show(show) => show.run(context),
        Command::Declare(declare) => declare.run(context),
        Command::Delete(delete) => delete.run(context),
        Command::Bind(bind) => bind.bind(context),
        Command::Unbind(bind) => bind.unbind(context),
        Command::Purge(purge) => purge.run(context),
        Command::Publish(publish) => publish.run(context),
        Command::Get(get) => get.run(context),
        Command::Consume(consume) => consume.run(context),
        Command::Peek(peek) => peek.run(context),
        Command::Find(find) => find.run(context),
        Command::Move(moved) => moved.run(context),
        Command::Redrive(redrive) => redrive.run(context),
        Command::Discard(discard) => discard.run(context),
        Command::Route(route) => route.run(context),
        Command::Queue(queue) => queue.run(context),
        Command::Policy(policy) => policy.run(context),
        Command::Publisher(publisher) => publisher.run(context),
        Command::Shovel(shovel) => shovel.run(context),
        Command::Federation(federation) => federation.run(context),
        Command::Close(close) => close.run(context),
        Command::Definitions(definitions) => definitions.run(context),
        Command::Migrate(migrate) => migrate.run(context),
        Command::Backup(backup) => backup.run(context),
        Command::Scrub(scrub) => scrub.run(context),
        Command::Cluster(cluster) => cluster.run(context),
        Command::Top(top) => top.run(context),
        Command::Disk(disk) => disk.run(context),
        Command::Wait(wait) => wait.run(context),
        Command::Events(events) => events.run(context),
        Command::Audit(audit) => audit.run(context),
        Command::Doctor(doctor) => doctor.run(context),
        Command::Health(check) => check.run(context),
        Command::Auth(auth) => auth.run(context),
        Command::Whoami => status::whoami(context),
        Command::Context(command) => command.run(context),
        Command::Completions(completions) => completions.run(),
        Command::ManPages(pages) => pages.run(),
        Command::Dev(dev) => dev.run(),
    }
}

/// Parses a command line. Exits after printing the help or a usage error.
pub(crate) fn parse(words: Vec<String>) -> Arguments {
    Arguments::try_parse_from(&words).unwrap_or_else(|error| {
        let command = help::command_of(&words);
        let text = match (error.kind(), &command[..]) {
            (
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
                [] | ["help"],
            ) => help::overview(),
            (_, ["help", "all"]) => {
                print_and_exit(&Arguments::command().render_long_help().to_string(), false)
            }
            (_, ["help", "rabbitmqctl"]) => {
                print_and_exit(&crate::rabbitmqctl::help::overview(), false)
            }
            (ErrorKind::InvalidSubcommand, [word, ..]) if let Some(meant) = help::guess(word) => {
                format!("error: there is no command '{word}'. Did you mean {meant}?\n")
            }
            _ if error.use_stderr() => {
                // If printing fails, there is nowhere to report it.
                let _ = error.print();
                String::new()
            }
            _ => {
                // clap prints the help itself, in colour if that suits the terminal.
                if terminal::is_writable() {
                    terminal::write_with(|| error.print());
                }
                String::new()
            }
        };
        print_and_exit(&text, error.use_stderr())
    })
}

fn print_and_exit(text: &str, is_error: bool) -> ! {
    if is_error {
        terminal::write_stderr(text);
        std::process::exit(crate::failure::EX_USAGE.into())
    }
    terminal::print(text);
    std::process::exit(terminal::conclude(Ok(())).into())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use clap::Command as Grammar;

    use super::*;

    /// Asserts that no argument has the id of a global option, because one value would set both.
    fn check(command: &Grammar, global: &HashSet<String>) {
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            assert!(!global.contains(id), "{} {id}", command.get_name());
        }
        for inner in command.get_subcommands() {
            check(inner, global);
        }
    }

    #[test]
    fn no_argument_has_the_id_of_a_global_option() {
        let grammar = Arguments::command();
        let global = grammar
            .get_arguments()
            .map(|argument| argument.get_id().to_string());
        let global: HashSet<String> = global.collect();
        grammar.clone().debug_assert();
        for command in grammar.get_subcommands() {
            check(command, &global);
        }
    }
}
