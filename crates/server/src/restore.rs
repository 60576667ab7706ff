//! `sluicemq restore`: fills an empty data directory from an archive of `sluicectl backup`.

use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::Path;

use broker::RestoreAs;
use broker_core::metadata::Parameter;
use settings::Sources;

use crate::failure::Failure;
use crate::migrate::backup_version;
use crate::{accept_loss, wiring};

pub(crate) fn run(
    sources: &Sources,
    backup: &Path,
    new_cluster: Option<&str>,
    resumes_links: bool,
    accepts_loss: bool,
) -> Result<(), Failure> {
    let settings = settings::load(sources)?.settings;
    let node = settings.cluster.node;
    let (role, next) = match new_cluster {
        _ if settings.cluster.nodes.is_empty() => (RestoreAs::Standalone, "start the node"),
        None => (
            RestoreAs::Member(node),
            "start the node while all other nodes run; it votes once it has caught up",
        ),
        Some(label) => (
            RestoreAs::NewCluster {
                node,
                label: label.to_owned(),
            },
            "restore the other nodes with the same options, then start all of them",
        ),
    };
    let input: Box<dyn Read> = if backup == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(
            File::open(backup).map_err(|error| Failure::BackupUnreadable {
                path: backup.to_path_buf(),
                error,
            })?,
        )
    };
    let data_dir = wiring::broker_options(&settings).data_dir;
    let input = BufReader::with_capacity(1 << 20, input);
    let restored = match broker::restore_with(input, &data_dir, &role, resumes_links, accepts_loss)
    {
        Ok(restored) => restored,
        Err(why) => return Err(Failure::Restore { data_dir, why }),
    };
    let queues = restored.report.queues.iter();
    let messages: u64 = queues.map(|queue| queue.messages).sum();
    let version = backup_version(&restored.release, restored.commit.as_deref());
    let paused = paused_links(&restored.parameters);
    let accepted = restored
        .accepted
        .as_ref()
        .map_or_else(String::new, accept_loss::summary);
    // The operation has succeeded, so a failure to print is ignored.
    let _ = writeln!(
        std::io::stdout(),
        "{accepted}restored and verified {} (messages: {messages}); {next}\n\
         {paused}the backup was made by SluiceMQ {version}",
        data_dir.display()
    );
    Ok(())
}

/// Returns the lines that list the links which the first start pauses, and say how to resume them.
fn paused_links(parameters: &[Parameter]) -> String {
    let mut lines = String::new();
    for parameter in parameters {
        if bridge::is_paused_by_restore(parameter) {
            let (component, name, vhost) =
                (&parameter.component, &parameter.name, &parameter.vhost);
            lines.push_str(&format!("paused {component} '{name}' in vhost '{vhost}'\n"));
        }
    }
    if !lines.is_empty() {
        lines.push_str(
            "these links connect to other brokers; if the original no longer runs, start them with \
             `sluicectl shovel resume` and `sluicectl federation restart`, or restore with \
             --resume-links\n",
        );
    }
    lines
}
