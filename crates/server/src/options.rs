//! The command line. Options that configure the broker are passed to `settings` as sources.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use settings::{Assignment, Sources};

/// SluiceMQ, an AMQP 0-9-1 message broker. Without options, it starts with the default
/// configuration and stores its data in ./data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Parser)]
#[command(name = "sluicemq", version = env!("BUILD_VERSION"), disable_help_subcommand = true)]
pub(crate) struct Options {
    /// Command to run instead of starting the broker.
    #[command(subcommand)]
    pub(crate) task: Option<Task>,

    /// Configuration file (YAML). Files matching conf.d/*.yaml next to it are also read.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) config: Option<PathBuf>,

    /// RabbitMQ's rabbitmq.conf, or the directory that contains it and conf.d/*.conf. All other
    /// configuration sources override it.
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) rabbitmq_conf: Option<PathBuf>,

    /// Directory for all durable data (sets node.data_dir).
    #[arg(long, value_name = "DIR", global = true)]
    pub(crate) data_dir: Option<String>,

    /// Start this node as the only member of its cluster, after a majority of the nodes is
    /// permanently lost. Data that only the other nodes had is lost, and they can rejoin only with
    /// empty data directories. Confirm with the value ACCEPT-LOSS.
    #[arg(long, value_name = "ACCEPT-LOSS", value_parser = ["ACCEPT-LOSS"])]
    pub(crate) forget_others: Option<String>,

    /// Set a configuration key, for example --set listeners.amqp=127.0.0.1:5673. Can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", global = true)]
    pub(crate) assignments: Vec<String>,
}

/// What the program can do besides serving.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Task {
    /// Validate the configuration, policy and definitions files, and list the settings that differ
    /// from the defaults.
    CheckConfig,
    /// Describe a configuration key or section, with its default and configured values.
    Explain {
        /// A key such as limits.heartbeat, or a section such as limits. Default: all keys.
        key: Option<String>,
    },
    /// Check the data directory of a stopped node for damage and list its contents, without
    /// changing it.
    CheckData {
        /// The data directory.
        dir: PathBuf,
        /// Save the readable messages to this directory: one file per queue, one JSON object per
        /// line.
        #[arg(long, value_name = "OUTPUT_DIR")]
        salvage: Option<PathBuf>,
    },
    /// Make a stopped standalone node the first node of the configured cluster, keeping its
    /// definitions and messages. This cannot be undone.
    ConvertToCluster,
    /// Fill the empty data directory of a stopped node from an archive of `sluicectl backup`.
    Restore {
        /// The archive, or - for standard input.
        backup: PathBuf,
        /// Restore the whole cluster, with a new cluster id; run it on every node. Use a new LABEL
        /// each time the same backup is restored. Without this option, the node rejoins its cluster.
        #[arg(long, value_name = "LABEL", num_args = 0..=1, require_equals = true, default_missing_value = "")]
        new_cluster: Option<String>,
        /// Let shovels and federation links to other brokers start. Without this option they are
        /// paused, so that a copy takes no messages from the original.
        #[arg(long)]
        resume_links: bool,
        /// Restore what is readable of a damaged archive, and list the rest, as accept-loss does.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Print the completion script for a shell.
    Completions {
        /// The shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory.
    ManPages {
        /// Directory for the pages; created if it does not exist.
        dir: PathBuf,
    },
    /// Allow a stopped node to start again after data files were lost or damaged. Messages that
    /// cannot be read are lost; check-data shows which queues are affected.
    AcceptLoss {
        /// The data directory.
        dir: PathBuf,
    },
}

impl Options {
    /// Returns the sources of the settings: these options and the process's environment.
    pub(crate) fn sources(&self) -> Sources {
        let data_dir = self.data_dir.iter().map(|dir| Assignment::Named {
            option: "--data-dir",
            key: "node.data_dir",
            value: dir.clone(),
        });
        let set = self.assignments.iter().cloned().map(Assignment::Set);
        Sources {
            rabbitmq_conf: self.rabbitmq_conf.clone(),
            file: self.config.clone(),
            variables: std::env::vars_os().collect(),
            // A dedicated option is more specific than `--set`, so it comes last and wins.
            assignments: set.chain(data_dir).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(arguments: &[&str]) -> Result<Options, clap::Error> {
        Options::try_parse_from([&["sluicemq"], arguments].concat())
    }

    #[test]
    fn every_option_may_be_left_out() {
        assert_eq!(
            parsed(&[]).expect("nothing is required"),
            Options::default()
        );
    }

    #[test]
    fn set_may_be_repeated_and_keeps_its_order() {
        let options = parsed(&["--set", "a=1", "--set=b=2", "--set", "a=3"]).expect("valid");
        assert_eq!(options.assignments, ["a=1", "b=2", "a=3"]);
    }

    #[test]
    fn the_data_dir_option_overrides_set() {
        let options = parsed(&["--data-dir", "here", "--set", "node.data_dir=there"]);
        let sources = options.expect("valid").sources();
        let settings = settings::load(&sources).expect("no errors").settings;
        assert_eq!(settings.node.data_dir, PathBuf::from("here"));
    }

    #[test]
    fn unknown_options_and_arguments_are_refused() {
        for arguments in [&["--bogus"][..], &["serve"], &["--set"], &["--config"]] {
            let error = parsed(arguments).expect_err("refused");
            assert!(error.use_stderr(), "{arguments:?}: {error}");
        }
    }

    #[test]
    fn the_version_is_printed_without_starting() {
        let error = parsed(&["--version"]).expect_err("ends early");
        assert!(!error.use_stderr());
        assert_eq!(
            error.to_string(),
            format!("sluicemq {}\n", env!("BUILD_VERSION"))
        );
    }
}
