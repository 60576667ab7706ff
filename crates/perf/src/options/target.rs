//! Options for the broker under test: how to connect, and which process and directory to measure.

use std::path::PathBuf;
use std::str::FromStr;

use amqp_client::{ClientOptions, Endpoint, TlsClientOptions, UriError};
use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct BrokerOptions {
    /// Process ID of the broker, to measure its CPU, memory, system calls and fsyncs (fsyncs
    /// require root). Repeat it for several nodes; their figures are added up.
    #[arg(long = "pid", value_name = "PID")]
    pub(crate) pids: Vec<u32>,
    /// Data directory of the broker, to measure its size.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Heartbeat interval; 0 disables heartbeats.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub(crate) heartbeat: u16,
    /// CA certificates (PEM) used to verify the broker for amqps:// URIs; defaults to the system's.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Do not verify the broker's TLS certificate.
    #[arg(long)]
    pub(crate) tls_insecure: bool,
    /// Client certificate chain (PEM), for brokers that require one.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Number of threads for this tool, which may compete with the broker for CPU.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub(crate) threads: u32,
}

impl BrokerOptions {
    pub(crate) fn client(&self) -> ClientOptions {
        let identity = self.tls_cert.clone().zip(self.tls_key.clone());
        ClientOptions {
            tls: TlsClientOptions {
                authorities: self.tls_ca.clone(),
                insecure: self.tls_insecure,
                identity,
                ..TlsClientOptions::default()
            },
            heartbeat_seconds: self.heartbeat,
            ..ClientOptions::new("sluicemq-perf")
        }
    }
}

/// One of the brokers of a comparison: a single node or a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// Never empty.
    endpoints: Vec<Endpoint>,
    pub(crate) pids: Vec<u32>,
    pub(crate) data_dir: Option<PathBuf>,
}

impl Target {
    /// Returns the addresses that a scenario connects to: the `amqps:` ones if it needs TLS, and
    /// otherwise those with the scheme of the first.
    pub(crate) fn endpoints(&self, needs_tls: bool) -> Vec<Endpoint> {
        let tls = needs_tls || self.endpoints.first().is_some_and(|first| first.tls);
        let matching = self.endpoints.iter().filter(|endpoint| endpoint.tls == tls);
        matching.cloned().collect()
    }
}

/// An invalid `--target`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TargetError {
    #[error(
        "invalid target {0:?}: expected name=amqp://host:port, optionally followed by ,uri=URI \
         or ,pid=N or ,data-dir=DIR"
    )]
    Shape(String),
    #[error(transparent)]
    Uri(#[from] UriError),
    #[error("invalid process ID {0:?}")]
    Pid(String),
    #[error("unknown target option {0:?}: expected uri, pid or data-dir")]
    Option(String),
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let shape = || TargetError::Shape(text.to_owned());
        let mut parts = text.split(',');
        let (name, uri) = parts
            .next()
            .and_then(|part| part.split_once('='))
            .ok_or_else(shape)?;
        if name.is_empty() || name.contains("://") {
            return Err(shape());
        }
        let mut target = Self {
            name: name.to_owned(),
            endpoints: vec![uri.parse()?],
            pids: Vec::new(),
            data_dir: None,
        };
        for part in parts {
            match part.split_once('=') {
                Some(("pid", pid)) => {
                    let pid = pid.parse().map_err(|_| TargetError::Pid(pid.to_owned()))?;
                    target.pids.push(pid);
                }
                Some(("uri", uri)) => target.endpoints.push(uri.parse()?),
                Some(("data-dir", dir)) => target.data_dir = Some(dir.into()),
                _ => return Err(TargetError::Option(part.to_owned())),
            }
        }
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn parse(text: &str) -> Result<Target, TargetError> {
        text.parse()
    }

    #[test]
    fn a_target_is_a_name_an_address_and_what_to_watch() {
        let target = parse("ours=amqp://h:1/v,pid=7,data-dir=d/e").unwrap();
        assert_eq!(target.name, "ours");
        assert_eq!(target.endpoints[0].to_string(), "amqp://h:1/v");
        assert_eq!(target.pids, [7]);
        assert_eq!(target.data_dir, Some("d/e".into()));
        assert!(parse("a=amqp://h").unwrap().pids.is_empty());
    }

    #[test]
    fn each_bad_part_of_a_target_is_named() {
        let shape = TargetError::Shape("amqp://h".to_owned());
        assert_eq!(parse("amqp://h"), Err(shape));
        assert_matches!(parse("a=http://h"), Err(TargetError::Uri(_)));
        let pid = TargetError::Pid("x".to_owned());
        assert_eq!(parse("a=amqp://h,pid=x"), Err(pid));
        let option = TargetError::Option("colour=red".to_owned());
        assert_eq!(parse("a=amqp://h,colour=red"), Err(option));
    }

    #[test]
    fn a_cluster_has_several_addresses_and_processes() {
        let ports = |target: &Target, needs_tls| -> Vec<u16> {
            let endpoints = target.endpoints(needs_tls);
            endpoints.iter().map(|endpoint| endpoint.port).collect()
        };
        let cluster = parse("a=amqp://h:1,pid=7,uri=amqps://h:3,uri=amqp://h:2,pid=8").unwrap();
        assert_eq!(cluster.pids, [7, 8]);
        assert_eq!(ports(&cluster, false), [1, 2]);
        assert_eq!(ports(&cluster, true), [3]);
        assert_eq!(ports(&parse("a=amqps://h:3").unwrap(), false), [3]);
    }
}
