//! What the shell tells the HTTP side.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::reload::ReloadDoor;

/// Who the node is, and what it is made of.
#[derive(Clone, Debug)]
pub struct ManagementOptions {
    /// Name of the node.
    pub node: String,
    /// The program.
    pub product_name: String,
    /// Its version.
    pub product_version: String,
    /// The level of RabbitMQ that is spoken.
    pub rabbitmq_version: String,
    /// Where everything durable lies.
    pub data_dir: PathBuf,
    /// Configuration files that were read.
    pub config_files: Vec<PathBuf>,
    /// SASL mechanisms on offer.
    pub auth_mechanisms: Vec<String>,
    /// Settings in effect, for operators; secrets are masked already.
    pub settings: serde_json::Value,
    /// Connections that one HTTP listener serves at a time.
    pub connections_max: usize,
    /// How long the answer to a failed login waits, once an address has failed a few times.
    pub login_failure_delay: Duration,
    /// The cluster's name until an operator gives it another; the node's if unset.
    pub cluster_name: Option<String>,
    /// What stands before every path of the HTTP API; nothing if empty.
    pub path_prefix: String,
    /// Whether `/metrics` tells queues, channels and exchanges apart.
    pub metrics_per_object: bool,
    /// The way to whoever reads the operator's files.
    pub reload: Option<ReloadDoor>,
    /// Other origins whose pages may use the API.
    pub cors: CorsOptions,
    /// Whether metrics need a user with the tag `monitoring`. Health probes never need one.
    pub metrics_need_login: bool,
    /// Problems with the configuration, for `sluicectl doctor`.
    pub configuration_findings: Vec<ConfigurationFinding>,
}

/// Cross-origin resource sharing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorsOptions {
    /// Origins such as `https://example.org`; `*` allows every origin.
    pub allow_origins: Vec<String>,
    /// How long a browser may cache the answer to a preflight request.
    pub max_age_s: Option<u64>,
}

/// A setting that the node does not apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigurationFinding {
    /// Whether the node is less protected than the configuration asks.
    pub is_error: bool,
    /// The setting, the consequence and the next step.
    pub text: String,
}

/// The RabbitMQ release whose API this is.
const RABBITMQ_VERSION: &str = "4.3.6";

/// Connections of one HTTP listener; each costs a socket and some tens of KiB.
const CONNECTIONS_MAX: usize = 1_024;

impl ManagementOptions {
    /// The defaults of a node of this name.
    pub fn new(node: impl Into<String>) -> Self {
        Self {
            node: node.into(),
            product_name: "SluiceMQ".into(),
            product_version: env!("CARGO_PKG_VERSION").into(),
            rabbitmq_version: RABBITMQ_VERSION.into(),
            data_dir: PathBuf::new(),
            config_files: Vec::new(),
            auth_mechanisms: Vec::new(),
            settings: serde_json::json!({}),
            connections_max: CONNECTIONS_MAX,
            login_failure_delay: Duration::from_secs(3),
            cluster_name: None,
            path_prefix: String::new(),
            metrics_per_object: false,
            reload: None,
            cors: CorsOptions::default(),
            metrics_need_login: false,
            configuration_findings: Vec::new(),
        }
    }
}

/// A listener that is open, whoever serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerInfo {
    /// `amqp`, `amqp/ssl`, `clustering`, `http`, `https`, `http/prometheus`.
    pub protocol: &'static str,
    /// Where.
    pub address: SocketAddr,
}
