//! The command line: one struct per group of flags, and the checks for conflicting flags.
//!
//! Doc comments on clap arguments and subcommands are the help text.

mod load;
mod target;

use amqp_client::Endpoint;
use clap::{Args, Parser, Subcommand};

pub(crate) use load::{Churn, LoadOptions, OptionError, STREAM_OFFSET};
pub(crate) use target::{BrokerOptions, Target};

/// Load generator for AMQP 0-9-1 brokers. Measures throughput, latency, message loss and the
/// broker's resource usage.
#[derive(Debug, Parser)]
#[command(name = "sluicemq-perf", version, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one workload against a broker and measure it.
    Run(Box<RunOptions>),
    /// Run the same workloads against several brokers in turn and compare the results.
    Compare(CompareOptions),
    /// Publish, consume, requeue and disconnect at random, and account for every message.
    Soak(SoakOptions),
    /// Compare a broker's disk usage with the size of its live messages while some stay
    /// unacknowledged.
    Disk(DiskOptions),
    /// Measure how long a new consumer of a stream waits for its first message.
    Seek(SeekOptions),
    /// List the built-in scenarios of `compare`.
    Scenarios,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RunOptions {
    /// Broker URI. Repeat it for several nodes; connections are spread across them round-robin.
    #[arg(
        long = "uri",
        value_name = "URI",
        default_value = "amqp://127.0.0.1:5672"
    )]
    pub(crate) uris: Vec<Endpoint>,
    #[command(flatten)]
    pub(crate) broker: BrokerOptions,
    #[command(flatten)]
    pub(crate) load: LoadOptions,
    /// Print only the full report, as one JSON object, to standard output.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct CompareOptions {
    /// Built-in scenario, or a file containing flags of `run` (repeatable).
    #[arg(long = "scenario", value_name = "FILE|NAME", required = true)]
    pub(crate) scenarios: Vec<String>,
    /// Broker to test: name=URI, optionally followed by ,pid=N and ,data-dir=DIR (repeatable). The
    /// first is the baseline. For a cluster, add ,uri=URI and ,pid=N for each further node.
    #[arg(long = "target", value_name = "TARGET", required = true)]
    pub(crate) targets: Vec<Target>,
    /// Number of runs per target.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) rounds: u32,
    /// Pause between runs, to let the machine settle.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    pub(crate) pause: f64,
    /// Override the duration of every timed scenario.
    #[arg(long, value_name = "SECONDS")]
    pub(crate) time: Option<f64>,
    #[command(flatten)]
    pub(crate) broker: BrokerOptions,
    /// Print tables in Markdown.
    #[arg(long, conflicts_with = "json")]
    pub(crate) markdown: bool,
    /// Print one JSON object with all results of every round.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct DiskOptions {
    /// Broker to test: name=URI,data-dir=DIR, optionally followed by ,pid=N (repeatable). Only the
    /// first must stay within the bound; the others are shown for comparison.
    #[arg(long = "target", value_name = "TARGET", required = true)]
    pub(crate) targets: Vec<Target>,
    /// Built-in disk scenario, or a file containing flags of `run` (repeatable). Defaults to the
    /// standard disk scenarios.
    #[arg(long = "program", value_name = "NAME|FILE")]
    pub(crate) programs: Vec<String>,
    /// Multiply each program's message count by this factor.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// Disk space allowed for the broker's journal, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 20)]
    pub(crate) journal_bytes: u64,
    /// Disk space allowed for each queue beyond twice the size of its live messages, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20)]
    pub(crate) segment_bytes: u64,
    #[command(flatten)]
    pub(crate) broker: BrokerOptions,
    /// Print only the report, as one JSON object, to standard output.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SeekOptions {
    /// Broker URI.
    #[arg(long, value_name = "URI", default_value = "amqp://127.0.0.1:5672")]
    pub(crate) uri: Endpoint,
    #[command(flatten)]
    pub(crate) broker: BrokerOptions,
    /// The stream, which must have messages. Fill it with `run --consumers 0 --keep`.
    #[arg(long, value_name = "NAME")]
    pub(crate) queue: String,
    /// Number of seeks, each to a random position.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) seeks: u32,
    /// Seek to times instead of offsets, from this one on, in seconds since the epoch.
    #[arg(long, value_name = "SECONDS", requires = "to_time")]
    pub(crate) from_time: Option<u32>,
    /// The latest time to seek to. A message must have arrived after it.
    #[arg(long, value_name = "SECONDS", requires = "from_time")]
    pub(crate) to_time: Option<u32>,
    /// Print only the report, as one JSON object, to standard output.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SoakOptions {
    /// Broker URI. Repeat it for several nodes; clients are spread across them round-robin.
    #[arg(
        long = "uri",
        value_name = "URI",
        default_value = "amqp://127.0.0.1:5672"
    )]
    pub(crate) uris: Vec<Endpoint>,
    #[command(flatten)]
    pub(crate) broker: BrokerOptions,
    /// How long to run before the final drain.
    #[arg(long, value_name = "SECONDS", default_value_t = 60.0)]
    pub(crate) time: f64,
    /// Random seed. Use the seed from an earlier report to repeat that run's choices.
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Number of queues.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) queues: u32,
    /// Queue type: classic or quorum.
    #[arg(long, value_name = "TYPE", default_value = "quorum")]
    pub(crate) queue_type: String,
    /// Number of concurrent producers.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) producers: u32,
    /// Number of concurrent consumers.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) consumers: u32,
    /// Messages per second for each producer.
    #[arg(long, value_name = "N", default_value_t = 500.0)]
    pub(crate) rate: f64,
    /// Print only the report, as one JSON object, to standard output.
    #[arg(long)]
    pub(crate) json: bool,
    /// Do not delete the queues afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Abandon the final drain if no message arrives for this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0)]
    pub(crate) idle: f64,
}
