//! Scenarios: named workloads for `compare` and `disk`. Each is a list of the flags of `run`,
//! either built in or read from a file.
//!
//! A file may span several lines, have `#` comments, and quote words with `'` or `"`. One flag
//! exists only in scenarios: `--tls` selects the target's `amqps:` addresses.

use amqp_client::ClientOptions;
use clap::Parser;

use crate::options::{LoadOptions, OptionError, Target};
use crate::phases::MonitoredBroker;
use crate::run::RunSpec;

/// The longest scenario file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) flags: String,
    pub(crate) load: LoadOptions,
    needs_tls: bool,
}

/// A built-in scenario.
pub(crate) struct BuiltIn {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    flags: &'static str,
}

const fn built_in(name: &'static str, about: &'static str, flags: &'static str) -> BuiltIn {
    BuiltIn { name, about, flags }
}

/// The flags of `app`, followed by `$more`.
macro_rules! app_flags {
    ($more:literal) => {
        concat!(
            "--exchange sluicemq-perf-app --exchange-type topic --routing-key app.events \
             --key-per-queue --queue-type quorum --queues 20 --producers 4 --confirm-window 200 \
             --persistent --size 200..4000 --random-bytes --vary key,message-id,timestamp,trace \
             --consumers 4 --prefetch 100 --ack-every 1 --time 10",
            $more
        )
    };
}

pub(crate) const BUILT_IN: &[BuiltIn] = &[
    built_in(
        "autoack-16",
        "transient 16 B messages, auto-ack, no confirms, classic queue",
        "--size 16 --ack-every 0 --write-batch 64 --time 10",
    ),
    built_in(
        "autoack-1k",
        "transient 1 KiB messages, auto-ack, no confirms, classic queue",
        "--size 1024 --ack-every 0 --write-batch 16 --time 10",
    ),
    built_in(
        "confirm-16",
        "persistent 16 B messages, one publish per write, confirm window 1,000, one ack \
         per message, durable classic queue",
        "--size 16 --persistent --confirm-window 1000 --ack-every 1 --prefetch 1000 --time 10",
    ),
    built_in(
        "confirm-1k",
        "persistent 1 KiB messages, one publish per write, confirm window 1,000, one ack \
         per message, durable classic queue",
        "--size 1024 --persistent --confirm-window 1000 --ack-every 1 --prefetch 1000 --time 10",
    ),
    built_in(
        "quorum-confirm-16",
        "16 B messages from a batching client, confirm window 2,000, one ack per 100 \
         messages, quorum queue",
        "--queue-type quorum --size 16 --persistent --confirm-window 2000 --write-batch 64 \
         --ack-every 100 --prefetch 2000 --time 10",
    ),
    built_in(
        "quorum-confirm-1k",
        "1 KiB messages, confirm window 1,000, one ack per message, quorum queue",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1000 --write-batch 16 \
         --ack-every 1 --prefetch 1000 --time 10",
    ),
    built_in(
        "quorum-confirm-1k-single",
        "quorum-confirm-1k with one publish per write",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1000 --ack-every 1 \
         --prefetch 1000 --time 10",
    ),
    built_in(
        "confirm-window-1",
        "1 KiB messages, each waits for its confirm, quorum queue",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1 --time 10",
    ),
    built_in(
        "confirm-window-100",
        "1 KiB messages, confirm window 100, quorum queue",
        "--queue-type quorum --size 1024 --persistent --confirm-window 100 --time 10",
    ),
    built_in(
        "confirm-window-1000",
        "1 KiB messages, confirm window 1,000, quorum queue",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1000 --time 10",
    ),
    built_in(
        "fanout-10",
        "1 KiB messages to ten durable classic queues through a fanout exchange, confirm \
         window 1,000",
        "--exchange sluicemq-perf-fanout --exchange-type fanout --queues 10 --consumers 10 \
         --consumers-per-connection 10 --size 1024 --persistent --confirm-window 1000 \
         --write-batch 16 --ack-every 10 --prefetch 1000 --time 10",
    ),
    built_in(
        "fanout-1",
        "fanout-10 with one queue",
        "--exchange sluicemq-perf-fanout --exchange-type fanout --size 1024 --persistent \
         --confirm-window 1000 --write-batch 16 --ack-every 10 --prefetch 1000 --time 10",
    ),
    built_in(
        "many-queues-1000",
        "1,000 durable classic queues with a producer and a consumer each, 1 KiB messages, \
         confirm window 10",
        "--queues 1000 --producers 1000 --producers-per-connection 100 --consumers 1000 \
         --consumers-per-connection 100 --size 1024 --persistent --confirm-window 10 \
         --write-batch 16 --ack-every 1 --prefetch 100 --time 10",
    ),
    built_in(
        "many-clients-1000",
        "the clients of many-queues-1000 on one queue",
        "--producers 1000 --producers-per-connection 100 --consumers 1000 \
         --consumers-per-connection 100 --size 1024 --persistent --confirm-window 10 \
         --write-batch 16 --ack-every 1 --prefetch 100 --time 10",
    ),
    built_in(
        "backlog",
        "a million 100 B messages are published with confirms, then drained, quorum queue",
        "--queue-type quorum --size 100 --persistent --confirm-window 2000 --write-batch 64 \
         --ack-every 100 --prefetch 2000 --messages 1000000 --consume-after 1000000 --drain 600",
    ),
    built_in(
        "stream-confirm-1k",
        "1 KiB messages, confirm window 1,000, a stream without consumers that keeps 1 GB",
        "--queue-type stream --queue-args {\"x-max-length-bytes\":1000000000} --size 1024 \
         --persistent --confirm-window 1000 --write-batch 16 --consumers 0 --time 10",
    ),
    built_in(
        "stream-replay-10",
        "200,000 messages of 1 KiB are published to a stream, then 10 consumers each read them all",
        "--queue-type stream --size 1024 --persistent --confirm-window 1000 --write-batch 16 \
         --consumers 10 --stream-offset first --ack-every 100 --prefetch 1000 --messages 200000 \
         --consume-after 200000 --drain 600",
    ),
    built_in(
        "latency-5k",
        "5,000 messages of 1 KiB per second with confirms, quorum queue: end-to-end latency",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1000 --rate 5000 \
         --ack-every 1 --prefetch 1000 --time 15",
    ),
    built_in(
        "requeue",
        "every second delivery is requeued once, 100 B messages, durable classic queue",
        "--size 100 --persistent --confirm-window 1000 --write-batch 16 --ack-every 1 \
         --requeue-every 2 --prefetch 200 --time 10",
    ),
    built_in(
        "disk-stuck-200",
        "20 million messages of 100 B pass through one quorum queue, 200 of them are \
         never acknowledged",
        "--queue-type quorum --size 100 --persistent --confirm-window 20000 --write-batch 64 \
         --ack-every 100 --prefetch 0 --stuck-every 100000 --messages 20000000 --drain 60",
    ),
    built_in(
        "disk-stuck-depth",
        "a quorum queue always holds 100,000 messages of 100 B, 1 in 100,000 is never \
         acknowledged",
        // A consumer of a quorum queue can hold at most 65,535 unacknowledged messages.
        "--queue-type quorum --consumers 2 --size 100 --persistent --confirm-window 20000 \
         --write-batch 64 --ack-every 100 --prefetch 65535 --stuck-every 100000 --lag 50000 \
         --messages 10000000 --drain 60",
    ),
    built_in(
        "disk-stuck-each",
        "5 million messages of 100 B pass through 1,000 quorum queues, the first in each \
         is never acknowledged",
        "--queue-type quorum --queues 1000 --producers 10 --consumers 1000 \
         --consumers-per-connection 100 --size 100 --persistent --confirm-window 2000 \
         --write-batch 64 --ack-every 10 --prefetch 0 --stuck-every 1000000000 \
         --messages 5000000 --drain 60",
    ),
    built_in(
        "disk-returns",
        "4,000 messages of 100 B are requeued repeatedly for a minute, quorum queue",
        "--queue-type quorum --queue-args {\"x-delivery-limit\":-1,\"x-isolate-poison-messages\":false} \
         --size 100 --persistent \
         --confirm-window 1000 --requeue-every 1 --requeue-again --prefetch 1000 \
         --messages 4000 --drain 60",
    ),
    built_in(
        "disk-fanout",
        "3 million messages of 100 B fan out to ten quorum queues; one consumer is \
         limited to 2,000 per second",
        "--queue-type quorum --exchange sluicemq-perf-fanout --exchange-type fanout --queues 10 \
         --consumers 10 --consumers-per-connection 1 --consume-rate 2000 --slow-consumers 1 \
         --size 100 --persistent --confirm-window 5000 --write-batch 64 --ack-every 100 \
         --prefetch 1000 --messages 3000000 --drain 5",
    ),
    built_in(
        "connect-churn",
        "a connection and a channel are opened and closed, four at a time",
        "--churn connect --producers 4 --time 10",
    ),
    built_in(
        "declare-churn",
        "a durable classic queue is declared and deleted, four at a time",
        "--churn declare --producers 4 --time 10",
    ),
    built_in(
        "app",
        "4 publishers, a topic exchange, 20 quorum queues and 4 consumers; every message has its \
         own routing key, id, timestamp, trace header and size",
        app_flags!(""),
    ),
    built_in(
        "prefetch-1",
        "20 consumers with prefetch 1 drain 30,000 messages of 1 KiB, quorum queue",
        "--queue-type quorum --size 1024 --persistent --confirm-window 1000 --write-batch 16 \
         --consumers 20 --prefetch 1 --ack-every 1 --messages 30000 --consume-after 30000 \
         --drain 120",
    ),
    built_in(
        "publishers-50",
        "50 publishers that each wait for their confirm, 1 KiB messages, quorum queue",
        "--queue-type quorum --size 1024 --persistent --producers 50 --confirm-window 1 --time 10",
    ),
    built_in(
        "get-poll",
        "one consumer drains 30,000 messages of 1 KiB with basic.get, durable classic queue",
        "--size 1024 --persistent --confirm-window 1000 --write-batch 16 --poll --ack-every 1 \
         --messages 30000 --consume-after 30000 --drain 120",
    ),
    built_in(
        "tx-10",
        "transactions of 10 messages of 1 KiB, quorum queue",
        "--queue-type quorum --size 1024 --persistent --tx 10 --time 10",
    ),
    built_in("app-tls", "app over TLS", app_flags!(" --tls")),
    built_in(
        "connect-churn-tls",
        "connect-churn with a full TLS handshake for each connection",
        "--churn connect --producers 4 --time 10 --tls",
    ),
];

/// An error from loading a scenario.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    #[error(
        "no scenario or file named {0:?}; run `sluicemq-perf scenarios` to list the built-in \
         scenarios"
    )]
    Unknown(String),
    #[error("scenario file {path}: {source}")]
    Unreadable {
        path: String,
        source: std::io::Error,
    },
    #[error("scenario file {0} is longer than {FILE_BYTES_MAX} bytes")]
    TooLong(String),
    #[error("scenario {name}: unterminated quote")]
    OpenQuote { name: String },
    #[error("scenario {name}: {reason}")]
    Flags { name: String, reason: String },
    #[error("scenario {name}: {source}")]
    Options { name: String, source: OptionError },
    #[error("scenario {0} would never end: add --messages or --time")]
    Endless(String),
    #[error("scenario {name} needs TLS: add ,uri=amqps://HOST:PORT to target {target}")]
    NoTlsAddress { name: String, target: String },
}

#[derive(Parser)]
#[command(name = "scenario", no_binary_name = true, disable_help_flag = true)]
struct ScenarioFlags {
    #[command(flatten)]
    load: LoadOptions,
    #[arg(long)]
    tls: bool,
}

impl Scenario {
    /// Checks that every target has an address for this scenario, as `run_spec` requires.
    ///
    /// # Errors
    /// The scenario needs TLS, and a target has no `amqps:` address.
    pub(crate) fn check_targets(&self, targets: &[Target]) -> Result<(), ScenarioError> {
        for target in targets {
            if target.endpoints(self.needs_tls).is_empty() {
                return Err(ScenarioError::NoTlsAddress {
                    name: self.name.clone(),
                    target: target.name.clone(),
                });
            }
        }
        Ok(())
    }

    /// Returns the specification of one run against a target. `suffix` must be unique to the run. It
    /// is appended to the queue and exchange names, so that leftovers of earlier runs are not
    /// reused.
    pub(crate) fn run_spec(
        &self,
        target: &Target,
        client: ClientOptions,
        threads: u32,
        suffix: u64,
    ) -> RunSpec {
        let mut load = self.load.clone();
        load.queue = format!("{}-{suffix:016x}", load.queue);
        load.exchange = load
            .exchange
            .map(|exchange| format!("{exchange}-{suffix:016x}"));
        RunSpec {
            endpoints: target.endpoints(self.needs_tls),
            client,
            monitored: MonitoredBroker {
                pids: target.pids.clone(),
                data_dir: target.data_dir.clone(),
            },
            load,
            flags: self.flags.clone(),
            threads,
        }
    }

    /// Returns the built-in scenario with this name, or else reads the file.
    ///
    /// # Errors
    /// The scenario does not exist, cannot be read, is invalid or would never end.
    pub(crate) fn find(name_or_file: &str) -> Result<Self, ScenarioError> {
        if let Some(found) = BUILT_IN.iter().find(|known| known.name == name_or_file) {
            return Self::parse(found.name, found.about, found.flags);
        }
        let path = std::path::Path::new(name_or_file);
        let Ok(metadata) = path.metadata() else {
            return Err(ScenarioError::Unknown(name_or_file.to_owned()));
        };
        if metadata.len() > FILE_BYTES_MAX {
            return Err(ScenarioError::TooLong(name_or_file.to_owned()));
        }
        let text = std::fs::read_to_string(path).map_err(|source| ScenarioError::Unreadable {
            path: name_or_file.to_owned(),
            source,
        })?;
        let name = path
            .file_stem()
            .map_or_else(String::new, |stem| stem.to_string_lossy().into_owned());
        Self::parse(&name, &first_comment(&text), &text)
    }

    /// Overrides the duration, if the scenario has one.
    pub(crate) fn with_duration(mut self, seconds: Option<f64>) -> Self {
        if let (Some(seconds), Some(before)) = (seconds, self.load.time) {
            self.load.time = Some(seconds);
            let (was, is) = (format!("--time {before}"), format!("--time {seconds}"));
            self.flags = self.flags.replace(&was, &is);
        }
        self
    }

    /// Multiplies the scenario's message count and duration by `factor`.
    pub(crate) fn scaled(mut self, factor: f64) -> Self {
        let load = &mut self.load;
        load.messages = load
            .messages
            .map(|messages| ((messages as f64 * factor) as u64).max(1));
        load.time = load.time.map(|seconds| seconds * factor);
        if factor != 1.0 {
            self.flags = format!("{} [scaled by {factor}]", self.flags);
        }
        self
    }

    fn parse(name: &str, about: &str, text: &str) -> Result<Self, ScenarioError> {
        let name = name.to_owned();
        let words = words(text).ok_or_else(|| ScenarioError::OpenQuote { name: name.clone() })?;
        let flags = ScenarioFlags::try_parse_from(&words).map_err(|error| {
            let reason = error.to_string();
            ScenarioError::Flags {
                name: name.clone(),
                reason: reason.trim_start_matches("error: ").trim_end().to_owned(),
            }
        })?;
        let load = flags.load;
        load.check().map_err(|source| ScenarioError::Options {
            name: name.clone(),
            source,
        })?;
        if load.messages.is_none() && load.time.is_none() {
            return Err(ScenarioError::Endless(name));
        }
        Ok(Self {
            name,
            about: about.to_owned(),
            flags: words.join(" "),
            load,
            needs_tls: flags.tls,
        })
    }
}

fn first_comment(text: &str) -> String {
    let comment = text.lines().find_map(|line| line.trim().strip_prefix('#'));
    comment.unwrap_or_default().trim().to_owned()
}

/// Splits the text at whitespace outside quotes, and drops comments. Returns `None` if a quote is
/// not closed.
fn words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (Some(_), _) => word.get_or_insert_default().push(letter),
            (None, '\'' | '"') if word.is_none() => {
                quote = Some(letter);
                word = Some(String::new());
            }
            (None, '#') if word.is_none() => {
                letters.by_ref().find(|letter| *letter == '\n');
            }
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            (None, _) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        Scenario::parse("s", "", text)
    }

    #[test]
    fn every_built_in_scenario_can_be_run_and_has_its_own_name() {
        for known in BUILT_IN {
            let found = Scenario::find(known.name);
            let found = found.unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(found.about, known.about);
        }
        let mut names: Vec<&str> = BUILT_IN.iter().map(|known| known.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), BUILT_IN.len());
    }

    #[test]
    fn the_scenarios_that_are_promised_exist() {
        for name in [
            "autoack-16",
            "autoack-1k",
            "confirm-16",
            "confirm-1k",
            "quorum-confirm-1k",
            "quorum-confirm-1k-single",
            "confirm-window-1",
            "confirm-window-100",
            "confirm-window-1000",
            "fanout-10",
            "many-queues-1000",
            "backlog",
            "latency-5k",
            "requeue",
            "connect-churn",
            "declare-churn",
            "app",
            "prefetch-1",
            "publishers-50",
            "get-poll",
            "tx-10",
            "app-tls",
            "connect-churn-tls",
        ] {
            assert!(Scenario::find(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn a_file_may_span_lines_comment_and_quote() {
        let scenario =
            parse("# about\n--size 16   # bytes\n--queue-args '{\"x-max-length\": 5}'\n--time 1\n")
                .unwrap();
        let arguments = scenario.load.queue_args.unwrap();
        assert!(arguments.table.contains_key("x-max-length"));
        assert_eq!(scenario.load.time, Some(1.0));
        assert_eq!(first_comment("\n  # about it\n# more"), "about it");
    }

    #[test]
    fn json_without_blanks_needs_no_quotes() {
        let words = words("--headers {\"a\":\"b\"} ''").unwrap();
        assert_eq!(words, ["--headers", "{\"a\":\"b\"}", ""]);
    }

    #[test]
    fn only_a_scenario_that_lasts_for_a_time_can_last_for_another() {
        let timed = parse("--size 16 --time 10")
            .unwrap()
            .with_duration(Some(2.5));
        assert_eq!(timed.load.time, Some(2.5));
        assert_eq!(timed.flags, "--size 16 --time 2.5");
        let counted = parse("--messages 10").unwrap().with_duration(Some(2.5));
        assert_eq!(counted.load.time, None);
    }

    #[test]
    fn scaled_scenario_is_labelled_and_has_at_least_one_message() {
        let scaled = parse("--messages 10 --time 4").unwrap().scaled(0.25);
        assert_eq!(
            (scaled.load.messages, scaled.load.time),
            (Some(2), Some(1.0))
        );
        assert!(scaled.flags.contains("0.25"), "{}", scaled.flags);
        assert_eq!(
            parse("--messages 1").unwrap().scaled(0.1).load.messages,
            Some(1)
        );
    }

    #[test]
    fn the_programs_of_the_disk_are_scenarios() {
        for name in crate::disk::PROGRAMS {
            assert!(Scenario::find(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn invalid_scenarios_are_named_with_their_error() {
        let error = |text| parse(text).unwrap_err().to_string();
        assert!(error("--size 16").contains("would never end"));
        assert!(error("--time 1 --colour red").contains("--colour"));
        assert!(error("--queue 'a --time 1").contains("quote"));
        assert!(error("--time 1 --rate 0").contains("--rate"));
        let unknown = Scenario::find("no-such-scenario").unwrap_err();
        assert!(unknown.to_string().contains("no-such-scenario"));
    }

    #[test]
    fn app_routes_each_message_to_one_of_twenty_queues() {
        let load = Scenario::find("app").unwrap().load;
        assert_eq!(load.routing_key_for(19), "app.events.20.0000000000000000");
        assert_eq!(load.binding_key_for(19), "app.events.20.*");
        let plan = crate::plan::Plan::of(&load);
        assert_eq!((plan.queues.len(), plan.copies), (20, 1));
        assert_eq!(
            plan.producers.iter().map(Vec::len).collect::<Vec<_>>(),
            [20; 4]
        );
        assert_eq!(
            plan.consumers.iter().map(Vec::len).collect::<Vec<_>>(),
            [5; 4]
        );
    }

    #[test]
    fn a_tls_scenario_needs_a_tls_address() {
        let scenario = Scenario::find("app-tls").unwrap();
        let check = |target: &str| scenario.check_targets(&[target.parse().unwrap()]);
        assert!(check("a=amqp://h,uri=amqps://h").is_ok());
        let refusal = check("a=amqp://h").unwrap_err().to_string();
        assert!(refusal.contains("needs TLS"), "{refusal}");
    }
}
