//! Keys for logins, TLS, listeners and definitions that the broker does not apply.

use super::{Rule, Table};
use crate::rabbitmq_conf::protection::{HTTP, LDAP, OAUTH2, Protected};

pub(super) const RULES: Table = &[
    (
        "default_users.** default_username default_password default_user.** default_pass.**",
        Rule::Unprotected(
            "",
            Protected::Broker,
            "this login is not created; set `default_user` and `default_pass`, or use a \
             definitions file",
        ),
    ),
    (
        "management.restrictions.operator_policy_changes.disabled \
         management.restrictions.quorum_queue_replica_operations.disabled",
        Rule::Unprotected(
            "false",
            Protected::Broker,
            "administrators can make these changes over HTTP",
        ),
    ),
    (
        "credential_validator.validation_backend",
        Rule::Unprotected(
            "rabbit_credential_validator_accept_everything",
            Protected::Broker,
            "new passwords are not validated",
        ),
    ),
    (
        "definitions.import_backend",
        Rule::Unprotected(
            "local_filesystem rabbit_definitions_import_local_filesystem",
            Protected::Broker,
            "definitions are imported only from local files, so the default user is created \
             instead",
        ),
    ),
    (
        "ssl_options",
        Rule::Unprotected("none", Protected::Tls, "TLS options must be set one by one"),
    ),
    (
        "trust_store.**",
        Rule::Unprotected(
            "",
            Protected::Tls,
            "client certificates are verified only against CA certificates",
        ),
    ),
    (
        "management.listeners.** prometheus.listeners.**",
        Rule::Unprotected(
            "",
            Protected::Broker,
            "further HTTP listeners are not opened; choose one address each with `management.tcp.*`, \
             `management.ssl.*` and `prometheus.tcp.*`",
        ),
    ),
    (
        "prometheus.ssl.**",
        Rule::Unprotected(
            "",
            Protected::Metrics,
            "metrics are served only without TLS",
        ),
    ),
];

const UNKNOWN_TO_BACKEND: &str = "this key of a back end is unknown";

/// The keys of these subjects that no other table has, such as misspelt ones.
pub(super) const UNKNOWN: Table = &[
    (
        "listeners.** definitions.** auth_backends auth_backends.** auth_cache.** auth_mechanisms \
         default_permissions default_permissions.** default_user_tags",
        Rule::Unprotected(
            "",
            Protected::Broker,
            "this key for logins, listeners or definitions is unknown",
        ),
    ),
    (
        "auth_http.**",
        Rule::Unprotected("", HTTP, UNKNOWN_TO_BACKEND),
    ),
    (
        "auth_ldap.**",
        Rule::Unprotected("", LDAP, UNKNOWN_TO_BACKEND),
    ),
    (
        "auth_oauth2.** management.oauth* management.oauth*.**",
        Rule::Unprotected("", OAUTH2, UNKNOWN_TO_BACKEND),
    ),
];
