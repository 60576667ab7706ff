//! Help texts for the commands that are compatible with RabbitMQ's tools.

use crate::failure::Result;
use crate::terminal::print;

use super::table::{self, Command, TOPICS};
use super::{is_rabbitmqctl_verb, unknown_command};

/// The column at which the lists of names in the main help wrap.
const WIDTH: usize = 100;

const OPTIONS: &str = "\
Common options:
      --url URL            URL of the HTTP API [env: SLUICECTL_URL]
  -u, --user USER          User to log in as [env: SLUICECTL_USER]
      --password PASSWORD  Password to log in with [env: SLUICECTL_PASSWORD]
      --context NAME       Saved context to use [env: SLUICECTL_CONTEXT]
  -n, --node NAME@HOST     Node to use; without a URL, its HTTP API is at HOST:15672
  -t, --timeout SECONDS    Seconds to wait for a response
      --formatter FORMAT   Format of lists: table, pretty_table, json, json_stream or csv
  -q, --quiet              Do not print informational messages
  -s, --silent             Do not print informational messages or table headers
  -l, --longnames          No effect: nodes are addressed by URL, not by Erlang node name
      --erlang-cookie TEXT No effect: commands log in over HTTP
";

/// Prints the help of one command, or lists all commands if none is given.
pub(super) fn show(command: Option<&str>) -> Result<()> {
    let Some(command) = command else {
        print(&overview());
        return Ok(());
    };
    let Command {
        name, usage, about, ..
    } = table::find(command).ok_or_else(|| unknown_command(command))?;
    // Under the name `sluicectl`, the remaining verbs mean something else or do not exist.
    let program = if is_rabbitmqctl_verb(name) {
        "sluicectl"
    } else {
        "rabbitmqctl"
    };
    let usage = format!("{program} {name} {usage}");
    let usage = usage.trim_end();
    print(&format!("{about}\n\nUsage: {usage}\n\n{OPTIONS}"));
    Ok(())
}

/// Returns every command with its description.
pub(crate) fn overview() -> String {
    let mut text = String::from("Commands compatible with RabbitMQ's command line tools.\n");
    for &(topic, commands) in TOPICS {
        text.push_str(&format!("\n{topic}:\n"));
        for Command { name, about, .. } in commands {
            text.push_str(&format!("  {name:<33}  {about}\n"));
        }
    }
    text.push_str("\nRun `help COMMAND` to see a command's arguments.\n");
    text
}

/// Returns the names of the commands by topic, for `sluicectl help all`.
pub(crate) fn summary() -> String {
    let mut text = String::from("RabbitMQ-compatible commands (see `sluicectl help COMMAND`):");
    for &(topic, commands) in TOPICS {
        text.push_str(&format!("\n  {topic}:"));
        let mut column = WIDTH;
        let names = commands.iter().map(|command| command.name);
        for name in names.filter(|name| is_rabbitmqctl_verb(name)) {
            if column + 1 + name.len() > WIDTH {
                text.push_str("\n   ");
                column = 3;
            }
            text.push(' ');
            text.push_str(name);
            column += 1 + name.len();
        }
    }
    text
}
