//! Loads the broker's configuration from YAML files, `rabbitmq.conf`, environment variables and
//! options.
//!
//! [`load()`] merges these sources over the built-in defaults. It returns the typed [`Settings`],
//! or every error that it found, each with its position, the key's path and what to do next. This
//! crate does not touch a running broker: `auth` reads the sections of its back ends, and `server`
//! converts the others into the options of each crate.
//!
//! [`load_policy_sets`] reads policy files and validates them with the policy rules of `broker-core`,
//! so that a file can be checked before a broker sees it. No other crate parses YAML.

mod blank_file;
mod compatibility;
mod encoding;
mod error;
mod explain;
mod key_path;
mod keys;
mod layer;
mod link_file;
mod load;
mod login_notes;
mod overlay;
mod parse_error;
mod plain_terms;
mod policy_files;
mod rabbitmq_conf;
mod scalar;
mod scope;
mod sections;
mod service_links;
mod validate;
mod watch;
mod yaml;

pub use blank_file::{BlankFile, FileKind};
pub use broker_core::secrets;
pub use compatibility::{RabbitMqDefault, rabbitmq_differences};
pub use encoding::decode_text;
pub use error::{ConfigOrigin, Diagnostic, Problem, SettingsError, TextPosition};
pub use explain::{Explanation, explain, key_names};
pub use link_file::{DeclaredLink, LinkFile, load_links};
pub use load::{
    Assignment, CONF_D_FILES_MAX, FILE_BYTES_MAX, LoadedSettings, Sources, VARIABLE_PREFIX, load,
    read_structured,
};
pub use login_notes::login_notes;
pub use overlay::{ChangedKey, differing_keys};
pub use parse_error::parse_error_text;
pub use policy_files::{
    Export, LinkCheck, PolicyFiles, PolicySet, check_policies, check_policy_sets,
    export_policy_file, load_policies, load_policy_sets, policy_paths, with_unit,
};
pub use rabbitmq_conf::{
    BUILT_IN_PLUGINS, ConfLine, ConfOutcome, Finding, Protected, key_set_by_rabbitmq_conf,
};
pub use scalar::{
    AddressRange, ByteSize, ClientCertificates, CountLimit, DeadLetterStrategy, DelayedRetry,
    DeliveryLimitCounts, DeliveryLimitCycles, FlowSignalMode, HttpMethod, Listen, ListenerName,
    LogFormat, LoginFrom, PasswordHashing, Port, QueueType, SanType, ScalarError, Secret,
    SizeLimit, TimeSpan, Timeout, TimeoutAction, TlsVersion, Watermark, as_age,
};
pub use scope::{Scope, shared_values};
pub use sections::{
    Audit, Auth, AuthCache, AuthHttp, AuthLdap, AuthLdapGroup, Compatibility, Definitions, Disk,
    Federation, Flow, FlowClient, FlowUser, FlowVhost, Limits, Listeners, Log, Management,
    ManagementTls, Memory, Node, Policies, PolicymakerLinks, ProxyProtocol, Quorum, Settings,
    Shovels, Shutdown, Storage, Tls, VhostLimits,
};
pub use sections::{
    AuthOAuth2, ManagementOAuth2, OAuth2Client, OAuth2Provider, OAuth2ResourceServer,
};
pub use watch::Fingerprint;
pub use yaml::parse_yaml;

#[cfg(test)]
mod tests;
