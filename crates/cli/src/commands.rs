//! The native commands of `sluicectl`, with one module per command or group of commands.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod bind;
pub(crate) mod close;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod context;
pub(crate) mod declare;
pub(crate) mod definitions;
pub(crate) mod delete;
pub(crate) mod dev;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod federation;
pub(crate) mod health;
pub(crate) mod list;
pub(crate) mod man_pages;
pub(crate) mod messages;
pub(crate) mod migrate;
pub(crate) mod policy;
pub(crate) mod publisher;
pub(crate) mod purge;
pub(crate) mod queue;
pub(crate) mod redrive;
pub(crate) mod route;
pub(crate) mod shovel;
pub(crate) mod show;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod wait;
mod watch;

use clap::Parser;

use crate::arguments::{Arguments, Command};
use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::output::Format;

/// Runs a native command.
pub(crate) fn execute(arguments: Arguments) -> Result<()> {
    let Arguments {
        mut shared,
        command,
    } = arguments;
    match &command {
        // These three commands need neither a broker nor the contexts file.
        Command::Completions(completions) => return completions.run(),
        Command::ManPages(pages) => return pages.run(),
        Command::Dev(dev) => return dev.run(),
        Command::Migrate(migrate) if migrate.json => shared.output = Some(Format::Json),
        _ => {}
    }
    let shell = &CommandContext::new(shared)?;
    match command {
        Command::Status(status) => status.run(shell),
        Command::List(list) => list.run(shell),
        Command::Show(show) => show.run(shell),
        Command::Declare(declare) => declare.run(shell),
        Command::Delete(delete) => delete.run(shell),
        Command::Bind(bind) => bind.bind(shell),
        Command::Unbind(bind) => bind.unbind(shell),
        Command::Purge(purge) => purge.run(shell),
        Command::Publish(publish) => publish.run(shell),
        Command::Get(get) => get.run(shell),
        Command::Consume(consume) => consume.run(shell),
        Command::Peek(peek) => peek.run(shell),
        Command::Move(moved) => moved.run(shell),
        Command::Redrive(redrive) => redrive.run(shell),
        Command::Route(route) => route.run(shell),
        Command::Queue(queue) => queue.run(shell),
        Command::Policy(policy) => policy.run(shell),
        Command::Publisher(publisher) => publisher.run(shell),
        Command::Shovel(shovel) => shovel.run(shell),
        Command::Federation(federation) => federation.run(shell),
        Command::Close(close) => close.run(shell),
        Command::Definitions(definitions) => definitions.run(shell),
        Command::Migrate(migrate) => migrate.run(shell),
        Command::Backup(backup) => backup.run(shell),
        Command::Cluster(cluster) => cluster.run(shell),
        Command::Top(top) => top.run(shell),
        Command::Disk(disk) => disk.run(shell),
        Command::Wait(wait) => wait.run(shell),
        Command::Events(events) => events.run(shell),
        Command::Audit(audit) => audit.run(shell),
        Command::Doctor(doctor) => doctor.run(shell),
        Command::Health(check) => check.run(shell),
        Command::Auth(auth) => auth.run(shell),
        Command::Whoami => status::whoami(shell),
        Command::Context(context) => context.run(shell),
        Command::Completions(completions) => completions.run(),
        Command::ManPages(pages) => pages.run(),
        Command::Dev(dev) => dev.run(),
    }
}

/// Parses a command line. Exits after printing the help or a usage error.
pub(crate) fn parse(words: Vec<String>) -> Arguments {
    Arguments::try_parse_from(words).unwrap_or_else(|error| {
        let code = match error.use_stderr() {
            true => crate::failure::EX_USAGE,
            false => 0,
        };
        // If printing fails, there is nowhere to report it.
        let _ = error.print();
        if error.to_string().contains("subcommand 'why'") {
            eprintln!("\nDid you mean `queue why`, `publisher why` or `policy why`?");
        }
        std::process::exit(code.into())
    })
}
