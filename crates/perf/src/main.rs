//! `sluicemq-perf`: a load generator for SluiceMQ and any other AMQP 0-9-1 broker.
//!
//! | Part | Modules, in reading order |
//! |---|---|
//! | Command line | `options`, `uri`, `arguments`, `scenario` |
//! | One connection | `client`, `driver`, `roles`, `control` |
//! | One message | `body`, `variation`, `pacing`, `confirms`, `verify` |
//! | One run | `plan`, `topology`, `workers`, `phases`, `churn`, `run` |
//! | Many runs | `compare`, `disk`, `soak`, `seek` |
//! | Results | `stats`, `process`, `fsync_count`, `host`, `progress`, `report` |
//!
//! The tool depends only on the wire protocol (`amqp`) and not on SluiceMQ's internals, so it
//! measures every broker in the same way.

mod arguments;
mod body;
mod churn;
mod clock;
mod compare;
mod confirms;
mod control;
mod disk;
mod driver;
mod fsync_count;
mod host;
mod interrupt;
mod options;
mod pacing;
mod phases;
mod plan;
mod process;
mod progress;
mod random;
mod report;
mod roles;
mod run;
mod scenario;
mod seek;
mod soak;
mod stats;
mod topology;
mod variation;
mod verify;
mod workers;

use std::process::ExitCode;

use clap::Parser;

use interrupt::Interrupt;
use options::{Cli, Command, CompareOptions, DiskOptions, RunOptions, SeekOptions, SoakOptions};
use phases::MonitoredBroker;
use progress::Progress;
use run::RunSpec;

/// A check failed: for example, messages were lost, duplicated, reordered or corrupted.
const EXIT_FINDINGS: u8 = 1;
/// The workload could not start, or was aborted.
const EXIT_ERROR: u8 = 2;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let outcome = match cli.command {
        Command::Run(options) => in_runtime(options.broker.threads, run_command(*options)),
        Command::Compare(options) => in_runtime(options.broker.threads, compare_command(options)),
        Command::Disk(options) => in_runtime(options.broker.threads, disk_command(options)),
        Command::Soak(options) => in_runtime(options.broker.threads, soak_command(options)),
        Command::Seek(options) => in_runtime(options.broker.threads, seek_command(options)),
        Command::Scenarios => {
            for known in scenario::BUILT_IN {
                println!("{:<20} {}", known.name, known.about);
            }
            Ok(ExitCode::SUCCESS)
        }
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("sluicemq-perf: {error}");
        ExitCode::from(EXIT_ERROR)
    })
}

/// Runs a command on a Tokio runtime with the requested number of threads.
fn in_runtime(
    threads: u32,
    command: impl Future<Output = anyhow::Result<ExitCode>>,
) -> anyhow::Result<ExitCode> {
    let mut builder = if threads == 1 {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    let runtime = builder
        .worker_threads(threads as usize)
        .enable_all()
        .build()?;
    runtime.block_on(command)
}

async fn run_command(options: RunOptions) -> anyhow::Result<ExitCode> {
    let spec = RunSpec {
        endpoints: options.uris,
        client: options.broker.client(),
        monitored: MonitoredBroker {
            pids: options.broker.pids.clone(),
            data_dir: options.broker.data_dir.clone(),
        },
        flags: flags(),
        threads: options.broker.threads,
        load: options.load,
    };
    let mut progress = Progress::to_stderr();
    let report = run::run(&spec, &mut Interrupt::listen(), &mut progress).await?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print!("{}", report::run_text(&report));
    }
    if let Some(fault) = &report.fault {
        eprintln!("sluicemq-perf: {fault}");
        return Ok(ExitCode::from(EXIT_ERROR));
    }
    if spec.load.verify && (report.has_findings() || !report.verified) {
        eprintln!("sluicemq-perf: --verify failed");
        return Ok(ExitCode::from(EXIT_FINDINGS));
    }
    Ok(ExitCode::SUCCESS)
}

async fn compare_command(options: CompareOptions) -> anyhow::Result<ExitCode> {
    let mut progress = Progress::to_stderr();
    let comparison = compare::compare(&options, &mut Interrupt::listen(), &mut progress).await?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&comparison)?);
    } else if options.markdown {
        print!("{}", compare::markdown(&comparison));
    } else {
        print!("{}", compare::plain(&comparison));
    }
    if comparison.has_failures() {
        eprintln!("sluicemq-perf: some rounds failed");
        return Ok(ExitCode::from(EXIT_FINDINGS));
    }
    Ok(ExitCode::SUCCESS)
}

async fn disk_command(options: DiskOptions) -> anyhow::Result<ExitCode> {
    let mut progress = Progress::to_stderr();
    let records = disk::measure(&options, &mut Interrupt::listen(), &mut progress).await?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&records)?);
    } else {
        for record in &records {
            print!("{}", record.text());
        }
    }
    if records.iter().any(|record| record.failure.is_some()) {
        eprintln!("sluicemq-perf: some programs were aborted by an error");
        return Ok(ExitCode::from(EXIT_ERROR));
    }
    if records.iter().any(disk::DiskRecord::violates_bound) {
        eprintln!("sluicemq-perf: disk usage exceeded its bound or could not be measured");
        return Ok(ExitCode::from(EXIT_FINDINGS));
    }
    Ok(ExitCode::SUCCESS)
}

async fn soak_command(options: SoakOptions) -> anyhow::Result<ExitCode> {
    let mut progress = Progress::to_stderr();
    let report = soak::soak(&options, &mut Interrupt::listen(), &mut progress).await?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print!("{}", report.text());
    }
    if !report.is_clean() {
        eprintln!("sluicemq-perf: the broker violated its delivery guarantees");
        return Ok(ExitCode::from(EXIT_FINDINGS));
    }
    Ok(ExitCode::SUCCESS)
}

async fn seek_command(options: SeekOptions) -> anyhow::Result<ExitCode> {
    let report = seek::measure(&options).await?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print!("{}", report.text());
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the command line for the report, with the credentials removed from URIs.
fn flags() -> String {
    let words: Vec<String> = std::env::args().skip(1).map(without_password).collect();
    words.join(" ")
}

fn without_password(word: String) -> String {
    let (flag, value) = match word.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") => (format!("{flag}="), value),
        _ => (String::new(), word.as_str()),
    };
    match value.parse::<amqp_client::Endpoint>() {
        Ok(endpoint) => format!("{flag}{endpoint}"),
        Err(_not_an_address) => word,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_has_no_contradictions() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn passwords_do_not_get_into_the_report() {
        let hidden = |word: &str| without_password(word.to_owned());
        assert_eq!(hidden("amqp://u:secret@h/v"), "amqp://h:5672/v");
        assert_eq!(hidden("--uri=amqp://u:secret@h"), "--uri=amqp://h:5672");
        assert_eq!(hidden("--queue=a=b"), "--queue=a=b");
        assert_eq!(hidden("--json"), "--json");
    }
}
