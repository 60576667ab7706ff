//! The options that the `server` crate passes to the HTTP API.

pub(crate) mod reload;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::HashingAlgorithm;
use auth::backend::oauth2::BrowserLogin;

use self::reload::ReloadHandle;

/// Plugins that RabbitMQ's tools look for. Their features are built into this broker.
pub const REPORTED_PLUGINS: [&str; 3] = [
    "rabbitmq_management",
    "rabbitmq_management_agent",
    "rabbitmq_prometheus",
];

/// The node's identity and the settings of its HTTP listeners.
#[derive(Clone, Debug)]
pub struct ManagementOptions {
    /// Name of the node.
    pub node: String,
    /// The product name to report.
    pub product_name: String,
    /// The product version to report.
    pub product_version: String,
    /// The commit that the program was built from, if it is known.
    pub commit: Option<String>,
    /// The RabbitMQ version that the broker is compatible with.
    pub rabbitmq_version: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Configuration files that were read.
    pub config_files: Vec<PathBuf>,
    /// The enabled SASL mechanisms.
    pub auth_mechanisms: Vec<String>,
    /// The effective settings, shown to operators. Secrets must already be masked.
    pub settings: serde_json::Value,
    /// The maximum number of concurrent connections per HTTP listener.
    pub connections_max: usize,
    /// How long the response to a failed login is delayed, once an address has failed several
    /// times.
    pub login_failure_delay: Duration,
    /// The algorithm with which new passwords are stored.
    pub hashing_algorithm: HashingAlgorithm,
    /// The cluster name until an operator sets another. Defaults to the node name.
    pub cluster_name: Option<String>,
    /// The names and values that describe the node.
    pub node_tags: BTreeMap<String, String>,
    /// The number of nodes that the cluster should have; 0 for any.
    pub target_cluster_size: usize,
    /// The prefix of every path of the HTTP API; empty for none.
    pub path_prefix: String,
    /// Whether `/metrics` reports each queue, channel and exchange separately.
    pub metrics_per_object: bool,
    /// The handle for reloading the configuration and policy files.
    pub reload: Option<ReloadHandle>,
    /// Other origins whose pages may use the API.
    pub cors: CorsOptions,
    /// The OAuth 2 providers at which users of the web UI can log in.
    pub single_sign_on: SingleSignOn,
    /// Whether metrics need a user with the tag `monitoring`. Health probes never need one.
    pub metrics_need_login: bool,
    /// The addresses to which metrics show tenants' names without a login.
    pub metrics_trusted_addresses: Vec<RangeInclusive<IpAddr>>,
    /// Warnings about settings that the node does not apply, for `sluicectl doctor`.
    pub configuration_findings: Vec<String>,
    /// The keys of the values that the Helm chart was given and does not know.
    pub unknown_chart_values: Vec<String>,
}

/// Cross-origin resource sharing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorsOptions {
    /// Origins such as `https://example.org`; `*` allows every origin.
    pub allow_origins: Vec<String>,
    /// How long a browser may cache the response to a preflight request.
    pub max_age_s: Option<u64>,
}

/// Login to the web UI at OAuth 2 providers.
#[derive(Clone, Debug, Default)]
pub struct SingleSignOn {
    /// One login for each resource server that is offered.
    pub logins: Vec<Arc<BrowserLogin>>,
    /// Whether the login page has no form for a user name and a password.
    pub hides_login_form: bool,
    /// Whether the HTTP API accepts only bearer tokens and the operator key.
    pub refuses_passwords: bool,
}

/// The RabbitMQ release whose HTTP API this crate implements.
const RABBITMQ_VERSION: &str = "4.4.0";

/// The default connection limit per HTTP listener. Each connection costs a socket and some tens of
/// KiB.
const CONNECTIONS_MAX: usize = 1_024;

impl ManagementOptions {
    /// Returns the default options for a node with this name.
    pub fn new(node: impl Into<String>) -> Self {
        let localhost = IpAddr::from(Ipv4Addr::LOCALHOST);
        Self {
            node: node.into(),
            product_name: "SluiceMQ".into(),
            product_version: env!("CARGO_PKG_VERSION").into(),
            commit: None,
            rabbitmq_version: RABBITMQ_VERSION.into(),
            data_dir: PathBuf::new(),
            config_files: Vec::new(),
            auth_mechanisms: Vec::new(),
            settings: serde_json::json!({}),
            connections_max: CONNECTIONS_MAX,
            login_failure_delay: Duration::from_secs(3),
            hashing_algorithm: HashingAlgorithm::default(),
            cluster_name: None,
            node_tags: BTreeMap::new(),
            target_cluster_size: 0,
            path_prefix: String::new(),
            metrics_per_object: false,
            reload: None,
            cors: CorsOptions::default(),
            single_sign_on: SingleSignOn::default(),
            metrics_need_login: false,
            metrics_trusted_addresses: vec![localhost..=localhost],
            configuration_findings: Vec::new(),
            unknown_chart_values: Vec::new(),
        }
    }
}

/// An open listener of the node, for any protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerInfo {
    /// `amqp`, `amqp/ssl`, `clustering`, `http`, `https`, `http/prometheus`.
    pub protocol: &'static str,
    /// The bound address.
    pub address: SocketAddr,
}
