//! Saves a backup of the running node or cluster to a file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;
use management_api::text::version;
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::output::cell;
use crate::{progress, terminal};

/// The size of the tar header before `backup.json`, which is the first file of an archive.
const TAR_HEADER_BYTES: usize = 512;
/// How much of an archive's start is kept for reading `backup.json`.
const HEAD_BYTES: usize = 64 << 10;
/// Precedes the cause, within the last `TAIL_BYTES` that a node sends of a failed backup.
const FAILURE_MARK: &str = "\0BACKUP FAILED\0";
const TAIL_BYTES: usize = 1 << 10;

/// An archive that was received completely.
struct Downloaded {
    bytes: u64,
    /// The version of the node that made it.
    version: Option<String>,
}

/// Save a consistent copy of the running node or cluster, with all definitions and durable
/// messages. `sluicemq restore` reads it.
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// The tar archive to create, or - for standard output.
    file: PathBuf,
    /// Leave out cluster nodes that are down, and their classic queues.
    #[arg(long)]
    skip_unreachable: bool,
}

impl Backup {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        if self.file == Path::new("-") {
            if io::stdout().is_terminal() {
                let failure = Failure::usage("a backup cannot be written to a terminal");
                return Err(failure.next_step("sluicectl backup FILE"));
            }
            // A part of an archive is useless, so a closed pipe is a failure too.
            let mut output = terminal::stdout().map_err(|error| self.cannot_write(&error))?;
            return self.download(context, &mut output).map(|_| ());
        }
        if self.file.exists() {
            let failure = Failure::usage(format!("{} already exists", self.file.display()));
            return Err(
                failure.next_step("choose another file name; a backup never overwrites a file")
            );
        }
        // The final name appears only when the archive is complete.
        let mut partial = self.file.clone().into_os_string();
        partial.push(format!(".partial-{}", std::process::id()));
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial);
        let mut file = file.map_err(|error| self.cannot_write(&error))?;
        let saved = self.download(context, &mut file).and_then(|downloaded| {
            let published = publish(&file, Path::new(&partial), &self.file);
            published.map_err(|error| self.cannot_write(&error))?;
            Ok(downloaded)
        });
        // Ignore a failed cleanup, so that the original error is reported.
        let saved = saved.inspect_err(|_| drop(fs::remove_file(&partial)))?;
        let (size, path) = (HumanBytes(saved.bytes), self.file.display());
        context.print_status(format!("saved a backup of {size} to {path}"));
        if let Some(version) = saved.version {
            context.print_status(format!("the backup was made by SluiceMQ {version}"));
        }
        Ok(())
    }

    fn download(&self, context: &CommandContext, output: &mut dyn Write) -> Result<Downloaded> {
        let path = format!("/api/backup?skip_unreachable={}", self.skip_unreachable);
        let (total_bytes, mut archive) = context.streaming_client()?.download(&path)?;
        let bar = progress::bytes(total_bytes, "backup", context.quiet());
        let mut buffer = vec![0; 1 << 20];
        let (mut head, mut tail) = (Vec::new(), Vec::new());
        while bar.position() < total_bytes {
            let read = match archive.read(&mut buffer) {
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                read => read,
            };
            let read = read.map_err(|error| incomplete(&tail, &error))?;
            tail.extend_from_slice(&buffer[read.saturating_sub(TAIL_BYTES)..read]);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
            let written = output.write_all(&buffer[..read]);
            written.map_err(|error| self.cannot_write(&error))?;
            head.extend_from_slice(&buffer[..read.min(HEAD_BYTES - head.len())]);
            bar.inc(read as u64);
        }
        bar.finish_and_clear();
        output.flush().map_err(|error| self.cannot_write(&error))?;
        Ok(Downloaded {
            bytes: total_bytes,
            version: version_in(&head),
        })
    }

    fn cannot_write(&self, error: &io::Error) -> Failure {
        if self.file == Path::new("-") {
            return Failure::cannot_write(terminal::STDOUT_NAME, error);
        }
        Failure::cannot_write(self.file.display(), error)
    }
}

/// Explains a transfer that ended early, with the cause in its last bytes if the node sent one.
fn incomplete(tail: &[u8], error: &io::Error) -> Failure {
    let failure = Failure::new(EX_UNAVAILABLE, "the backup ended before it was complete");
    match String::from_utf8_lossy(tail).rsplit_once(FAILURE_MARK) {
        Some((_, why)) => failure.why(why.replace(char::is_control, " ")),
        None => failure
            .why(error.to_string())
            .next_step("see the node's log, then run the backup again"),
    }
}

/// Returns the version that the start of an archive records.
fn version_in(head: &[u8]) -> Option<String> {
    let json = serde_json::Deserializer::from_slice(head.get(TAR_HEADER_BYTES..)?);
    let description = json.into_iter::<Value>().next()?.ok()?;
    let field = |key: &str| description.get(key).map(|value| cell(Some(value)));
    Some(version(&field("release")?, field("commit").as_deref()))
}

/// Makes the file durable under its final name.
fn publish(file: &File, partial: &Path, name: &Path) -> io::Result<()> {
    file.sync_all()?;
    fs::rename(partial, name)?;
    let dir = name.parent().filter(|dir| !dir.is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_read_from_the_first_file() {
        let version = |json: &str| {
            let padding = "\0".repeat(TAR_HEADER_BYTES);
            version_in(format!("{padding}{json}{padding}").as_bytes())
        };
        let current = version(r#"{"release": "0.3.0", "commit": "0123abcd"}"#);
        assert_eq!(current.as_deref(), Some("0.3.0 (0123abcd)"));
        assert_eq!(version(r#"{"release": "0.5.0"}"#).as_deref(), Some("0.5.0"));
        assert_eq!(version(r#"{"release": "#), None);
        assert_eq!(version_in(b"short"), None);
    }
}
