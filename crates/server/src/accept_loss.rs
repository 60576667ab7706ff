//! `sluicemq accept-loss`: lets a node start again after data files were lost or damaged.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use broker::{AcceptLossError, AcceptedLoss, StorageError};

use crate::failure::{EXIT_USAGE, restore_step};

pub(crate) fn run(dir: &Path) -> ExitCode {
    match broker::accept_loss(dir) {
        Ok(accepted) => {
            // The operation has succeeded, so a failure to print is ignored.
            let _ = std::io::stdout().write_all(summary(&accepted).as_bytes());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("sluicemq: {error}; {}", next_step(&error, dir));
            ExitCode::from(EXIT_USAGE)
        }
    }
}

fn next_step(error: &AcceptLossError, dir: &Path) -> String {
    match error {
        AcceptLossError::Storage(StorageError::Locked { .. }) => {
            "stop that broker first".to_owned()
        }
        AcceptLossError::Storage(StorageError::Io { .. }) => {
            "specify a broker's data directory that this user can write to".to_owned()
        }
        AcceptLossError::Storage(_)
        | AcceptLossError::Metadata
        | AcceptLossError::Clustered
        | AcceptLossError::Declaration(_) => restore_step(dir),
    }
}

pub(crate) fn summary(accepted: &AcceptedLoss) -> String {
    if accepted.lost.is_empty() && accepted.corrected.is_empty() {
        return "no files are lost; nothing was changed\n".to_owned();
    }
    let mut lines = Vec::new();
    for path in &accepted.corrected {
        lines.push(format!("corrected a flipped bit: {}", path.display()));
    }
    for lost in &accepted.lost {
        lines.push(format!("accepted: {lost}"));
    }
    for path in &accepted.set_aside {
        lines.push(format!("set aside: {}", path.display()));
    }
    if accepted.is_deferred {
        lines.push(
            "at its next start, this node gives up only what no other node can supply".to_owned(),
        );
    }
    lines.join("\n") + "\n"
}
