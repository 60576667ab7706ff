//! `sluicectl dev`: runs a local cluster for development and testing.
//!
//! Each node is a `sluicemq` child process, controlled only through its options and its `ready`
//! line. A watchdog shell waits for a pipe from this process to close. It then stops the nodes and
//! removes their temporary directory, so they are cleaned up however this process ends.

use std::io::{self, BufRead, BufReader, PipeReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Sender};

use clap::{Args, Subcommand};
use management_api::new_secret;

use crate::failure::{EX_SOFTWARE, EX_UNAVAILABLE, Failure, Result};
use crate::terminal::{print, print_error, write_error, write_stderr};

/// The most nodes in a development cluster.
const NODES_MAX: u16 = 9;
const PROGRAM: &str = "sluicemq";
/// The watchdog script. Its arguments are a directory, which may be empty, and process ids. When
/// its standard input closes, it sends SIGTERM to the processes, reads their output until the last
/// one has exited, and removes the directory.
const WATCHDOG_SCRIPT: &str = r#"
    dir=$1; shift
    read -r _; kill -TERM "$@"
    while read -r _; do :; done <&1
    [ -z "$dir" ] || rm -rf -- "$dir"
"#;

/// Run local brokers for development and testing.
#[derive(Debug, Subcommand)]
pub(crate) enum Dev {
    /// Run a local cluster until this command is stopped.
    Cluster(DevCluster),
}

/// Run a local cluster until this command is stopped.
#[derive(Args, Debug)]
pub(crate) struct DevCluster {
    /// Number of nodes.
    #[arg(default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// Directory for the nodes' data, kept between runs. By default the nodes start empty in a
    /// temporary directory.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// AMQP port of the first node; the others use the following ports. Defaults to free ports.
    #[arg(long, value_name = "PORT")]
    amqp_port: Option<u16>,
    /// Additional configuration setting for every node (repeatable).
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl Dev {
    pub(crate) fn run(&self) -> Result<()> {
        let Dev::Cluster(cluster) = self;
        cluster.run()
    }
}

/// An event from a node's process, with the node's number.
enum NodeEvent {
    Ready(u16, String),
    Exited(u16, ExitStatus),
}

impl DevCluster {
    fn run(&self) -> Result<()> {
        if let Some(first) = self.amqp_port
            && first.checked_add(self.nodes - 1).is_none()
        {
            let what = format!("{} ports from {first} on exceed port 65535", self.nodes);
            return Err(Failure::usage(what).next_step("choose a lower --amqp-port"));
        }
        let dir = match &self.data_dir {
            Some(dir) => dir.clone(),
            None => std::env::temp_dir().join(format!("sluicemq-cluster-{}", std::process::id())),
        };
        let addresses = free_addresses(self.nodes)?;
        let members: Vec<String> = (1..)
            .zip(&addresses)
            .map(|(n, at)| format!("{n}@{at}"))
            .collect();
        // A new cluster secret for each run.
        let secret = new_secret();
        let (events, received) = mpsc::channel();
        let no_pipe =
            |error| Failure::new(EX_SOFTWARE, format!("failed to create a pipe: {error}"));
        let (output, written) = io::pipe().map_err(no_pipe)?;
        let mut children = Vec::new();
        for (number, address) in (1..).zip(&addresses) {
            let mut command = self.command(number, &dir.join(format!("node{number}")));
            command
                .arg("--set")
                .arg(format!("listeners.cluster={address}"));
            command.env("SLUICEMQ__CLUSTER__NODES", members.join(","));
            command.env("SLUICEMQ__CLUSTER__SECRET", &secret);
            command.stdout(written.try_clone().map_err(no_pipe)?);
            let child = command.spawn().map_err(|error| {
                Failure::new(
                    EX_UNAVAILABLE,
                    format!("failed to start {PROGRAM}: {error}"),
                )
                .next_step(format!(
                    "put {PROGRAM} in the same directory as sluicectl, or on the PATH"
                ))
            })?;
            children.push((number, child));
        }
        drop(written);
        let ids: Vec<u32> = children.iter().map(|(_, child)| child.id()).collect();
        let temporary = self.data_dir.is_none().then_some(dir.as_path());
        // Keep the handle until the end. The watchdog acts when its standard input closes, which
        // happens on `wait` or when this process exits.
        let mut watchdog = spawn_watchdog(&ids, output, temporary)?;
        for (number, mut child) in children {
            let events = events.clone();
            std::thread::spawn(move || {
                if let Some(stderr) = child.stderr.take() {
                    forward_log(number, stderr, &events);
                }
                if let Ok(status) = child.wait() {
                    // The receiver is gone only when the command is ending.
                    let _ = events.send(NodeEvent::Exited(number, status));
                }
            });
        }
        drop(events);
        for event in received {
            match event {
                NodeEvent::Ready(number, line) => {
                    print(&format!("{}\n", format_urls(number, &line)))
                }
                NodeEvent::Exited(number, status) => {
                    print_error(&format!("node {number} exited: {status}"))
                }
            }
            if write_error().is_some() {
                break;
            }
        }
        // This stops any node that still runs. If the cleanup fails, a leftover directory is harmless.
        let _ = watchdog.wait();
        Ok(())
    }

    fn command(&self, number: u16, data_dir: &Path) -> Command {
        let amqp = self.amqp_port.map_or(0, |first| first + (number - 1));
        let mut command = Command::new(program());
        command.arg("--data-dir").arg(data_dir);
        let defaults = [
            format!("cluster.node={number}"),
            format!("listeners.amqp=127.0.0.1:{amqp}"),
            "listeners.management=127.0.0.1:0".to_owned(),
            "listeners.metrics=127.0.0.1:0".to_owned(),
            // The nodes' startup logs would bury the lines with their addresses.
            "log.level=warn".to_owned(),
        ];
        for setting in defaults.iter().chain(&self.settings) {
            command.arg("--set").arg(setting);
        }
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        command
    }
}

/// Returns the `sluicemq` beside this executable, or else the one on the `PATH`.
fn program() -> PathBuf {
    let beside = std::env::current_exe().ok();
    let beside = beside.map(|own| own.with_file_name(PROGRAM));
    beside
        .filter(|path| path.exists())
        .unwrap_or_else(|| PROGRAM.into())
}

/// Returns free loopback addresses. All are bound at the same time, so that they are distinct.
fn free_addresses(count: u16) -> Result<Vec<String>> {
    let bound = (0..count).map(|_| TcpListener::bind("127.0.0.1:0"));
    let bound: io::Result<Vec<TcpListener>> = bound.collect();
    let addresses = bound.and_then(|bound| {
        let addresses = bound.iter().map(|listener| listener.local_addr());
        addresses.collect::<io::Result<Vec<_>>>()
    });
    let addresses = addresses.map_err(|error| {
        Failure::new(EX_SOFTWARE, format!("failed to find a free port: {error}"))
    })?;
    Ok(addresses.iter().map(ToString::to_string).collect())
}

/// Starts the watchdog in its own process group, so that Ctrl-C does not kill it. `output` is the
/// pipe that the processes write to. Its end-of-file shows that they have exited, even if no
/// process reaps them.
fn spawn_watchdog(processes: &[u32], output: PipeReader, dir: Option<&Path>) -> Result<Child> {
    Command::new("sh")
        .args(["-c", WATCHDOG_SCRIPT, "watch"])
        .arg(dir.unwrap_or(Path::new("")))
        .args(processes.iter().map(ToString::to_string))
        .stdin(Stdio::piped())
        .stdout(output)
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| Failure::new(EX_SOFTWARE, format!("failed to start sh: {error}")))
}

/// Forwards a node's log to standard error, and sends an event when the node is ready.
fn forward_log(number: u16, stderr: ChildStderr, events: &Sender<NodeEvent>) {
    for line in BufReader::new(stderr)
        .lines()
        .map_while(std::result::Result::ok)
    {
        match line.strip_prefix("ready ") {
            Some(ready) => {
                // The receiver is gone only when the command is ending.
                let _ = events.send(NodeEvent::Ready(number, ready.to_owned()));
            }
            None => write_stderr(&format!("node {number}: {line}\n")),
        }
    }
}

/// Formats a `ready` line as the URLs for AMQP clients and for `sluicectl`.
fn format_urls(number: u16, ready: &str) -> String {
    let address = |name: &str| {
        let words = ready.split_whitespace();
        let named = words.filter_map(|word| word.split_once('='));
        named
            .filter(|(key, _)| *key == name)
            .map(|(_, at)| at)
            .next()
    };
    let amqp = address("amqp").unwrap_or("off");
    let management = address("management").unwrap_or("off");
    format!("amqp://guest:guest@{amqp}  # node {number}, sluicectl --url http://{management}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_line_becomes_an_address_for_clients() {
        let line = "amqp=127.0.0.1:4001 management=127.0.0.1:4002 metrics=off";
        assert_eq!(
            format_urls(2, line),
            "amqp://guest:guest@127.0.0.1:4001  # node 2, sluicectl --url http://127.0.0.1:4002"
        );
    }

    #[test]
    fn free_addresses_are_distinct() {
        let mut addresses = free_addresses(9).unwrap();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 9);
    }
}
