//! `sluicemq check-data`: reports the contents of a data directory and any damage.
//!
//! The command reads no settings and starts no broker. `broker::check_data` does the checking, and
//! this module formats the report.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use broker::{CheckError, DataReport};
use management_api::text::counted;

use crate::failure::EXIT_USAGE;

/// Exit code when something is damaged.
const EXIT_DAMAGED: u8 = 1;

pub(crate) fn run(dir: &Path, salvage: Option<&Path>) -> ExitCode {
    match broker::check_data(dir, salvage) {
        Ok(report) => {
            // If standard output is closed, there is nowhere to report that.
            let _ = std::io::stdout().write_all(format_report(&report).as_bytes());
            if report.is_intact() {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(EXIT_DAMAGED)
            }
        }
        Err(error) => {
            eprintln!("sluicemq: {error}; {}", next_step(&error));
            ExitCode::from(EXIT_USAGE)
        }
    }
}

fn next_step(error: &CheckError) -> &'static str {
    match error {
        CheckError::Storage(broker::StorageError::Locked { .. }) => "stop that broker first",
        CheckError::Storage(_) => "specify a broker's data directory (its node.data_dir)",
        CheckError::Write { .. } => "specify an empty directory that this user can write to",
    }
}

fn format_report(report: &DataReport) -> String {
    let checked = &report.checked;
    let contents = segment_contents(checked.items, report.stream_blocks);
    let mut lines = vec![format!(
        "{} with {}, {} with {contents}, {}, {}",
        counted(checked.journal_files, "journal file"),
        counted(checked.records, "record"),
        counted(checked.segments, "segment"),
        counted(checked.checkpoints, "checkpoint"),
        counted(checked.bytes, "byte")
    )];
    if !report.metadata_readable {
        lines.push("the metadata is unreadable, so queues are listed by number only".to_owned());
    }
    for found in &report.queues {
        let name = found.name.as_deref().unwrap_or("(name unknown)");
        let number = found.queue.0;
        let messages = counted(found.messages, "live message");
        let bytes = counted(found.bytes, "byte");
        let saved = found.saved_to.as_ref();
        let saved = saved.map_or_else(String::new, |path| format!(", saved to {}", path.display()));
        lines.push(format!("queue {number} {name}: {messages}, {bytes}{saved}"));
    }
    for damage in &checked.damage {
        lines.push(format!(
            "DAMAGED {} from offset {} to {}: {}",
            damage.path.display(),
            damage.offset,
            damage.until,
            damage.what
        ));
    }
    for problem in &report.problems {
        lines.push(format!("DAMAGED {problem}"));
    }
    if report.is_intact() {
        if !checked.has_manifest {
            lines.push(
                "an earlier release wrote this directory: missing files cannot be detected"
                    .to_owned(),
            );
        }
        lines.push("nothing is damaged".to_owned());
    }
    lines.join("\n") + "\n"
}

/// Describes the items in segments, each of which is a message or a block of a stream.
fn segment_contents(items: u64, stream_blocks: u64) -> String {
    let messages = counted(items.saturating_sub(stream_blocks), "message");
    match stream_blocks {
        0 => messages,
        _ => format!("{messages} and {}", counted(stream_blocks, "stream block")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocks_of_streams_are_not_counted_as_messages() {
        assert_eq!(segment_contents(5, 0), "5 messages");
        assert_eq!(segment_contents(5, 4), "1 message and 4 stream blocks");
    }
}
