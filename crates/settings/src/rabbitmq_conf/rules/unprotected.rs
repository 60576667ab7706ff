//! Keys that ask for a protection which the broker lacks.

use super::{Rule, Table};
use crate::rabbitmq_conf::listeners::{AMQPS, METRICS};

pub(super) const RULES: Table = &[
    (
        "management.restrictions.operator_policy_changes.disabled \
         management.restrictions.quorum_queue_replica_operations.disabled",
        Rule::Unprotected(
            "false",
            &[],
            "administrators can make these changes over HTTP",
        ),
    ),
    (
        "credential_validator.validation_backend",
        Rule::Unprotected(
            "rabbit_credential_validator_accept_everything",
            &[],
            "new passwords are not validated",
        ),
    ),
    (
        "definitions.import_backend",
        Rule::Unprotected(
            "local_filesystem rabbit_definitions_import_local_filesystem",
            &[],
            "definitions are imported only from local files, so the default user is created \
             instead",
        ),
    ),
    (
        "ssl_options",
        Rule::Unprotected("none", &[AMQPS], "TLS options must be set one by one"),
    ),
    (
        "trust_store.**",
        Rule::Unprotected(
            "",
            &[AMQPS],
            "client certificates are verified only against CA certificates",
        ),
    ),
    (
        "prometheus.ssl.**",
        Rule::Unprotected("", &[METRICS], "metrics are served only without TLS"),
    ),
];
