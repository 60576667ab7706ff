//! The options of each route of the HTTP API, except for `GET`. `option_check` enforces this table,
//! and refuses every request to a route that has no entry.

use crate::http::flags::{ACCEPT_LOSS, DRY_RUN, Flag, SKIP_UNREACHABLE};
use crate::http::raw_body::{DEFAULT_BYTES_MAX, LARGE_BYTES_MAX, LOGIN_BYTES_MAX};

/// What a request may have in its query and at the top level of its body.
#[derive(Clone, Copy)]
pub(super) struct Options {
    /// Whether the route changes something. If it does and lacks the flag, it refuses a dry run.
    pub(super) is_change: bool,
    /// Whether anything but `flags` and `fields` is refused.
    pub(super) is_strict: bool,
    pub(super) flags: &'static [Flag],
    /// The other fields of the body. The handler checks their values.
    pub(super) fields: &'static [&'static str],
    /// The limit of a body that the check reads.
    pub(super) body_bytes_max: usize,
    /// Whether the handler of a `PUT` or `POST` chooses the limit of the body, which is then checked
    /// only when the handler reads it.
    pub(super) has_handler_limit: bool,
    pub(super) consent: ConsentRule,
}

/// How a route treats a change that loses messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsentRule {
    /// It has no preview, and so does not take `consent`.
    NoPreview,
    /// The change needs `consent` or `accept_loss`.
    Required,
    /// RabbitMQ has the route, so the change is made unless the query has `consent` or `accept_loss=false`.
    /// The body is RabbitMQ's, and has no options.
    OnRequest,
}

/// Returns the options of a method of a route. `path` is the route's pattern below `/api`.
pub(super) fn options_of(path: &str, method: &str) -> Option<Options> {
    let mut entries = TABLE.iter();
    let &(_, _, options) = entries.find(|(listed, methods, _)| {
        *listed == path && methods.split(' ').any(|listed| listed == method)
    })?;
    Some(options)
}

/// Returns the options of a route that changes something and that RabbitMQ does not have.
const fn strict(flags: &'static [Flag], fields: &'static [&'static str]) -> Options {
    Options {
        is_change: true,
        is_strict: true,
        flags,
        fields,
        body_bytes_max: DEFAULT_BYTES_MAX,
        has_handler_limit: false,
        consent: ConsentRule::NoPreview,
    }
}

/// Like [`strict`], for a change that may lose messages.
const fn lossy(flags: &'static [Flag], fields: &'static [&'static str]) -> Options {
    Options {
        consent: ConsentRule::Required,
        ..strict(flags, fields)
    }
}

const NONE: Options = strict(&[], &[]);
/// For a route that RabbitMQ has.
// rabbitmq: unknown query parameters and fields are ignored
const RABBITMQ: Options = Options {
    is_strict: false,
    ..NONE
};
/// For a route that RabbitMQ has, and whose body may be large.
const RABBITMQ_LARGE: Options = Options {
    has_handler_limit: true,
    ..RABBITMQ
};
/// For a route that RabbitMQ has, and whose change may lose messages.
const RABBITMQ_LOSSY: Options = Options {
    flags: &[ACCEPT_LOSS],
    consent: ConsentRule::OnRequest,
    ..RABBITMQ_LARGE
};
/// For a preview, a test or a step of a login, where an ignored option does no harm.
const CHANGES_NOTHING: Options = Options {
    is_change: false,
    ..RABBITMQ
};
const LOGIN: Options = Options {
    body_bytes_max: LOGIN_BYTES_MAX,
    has_handler_limit: true,
    ..RABBITMQ
};

/// The flags of a change that returns its plan.
const PLANNED: &[Flag] = &[DRY_RUN, ACCEPT_LOSS];
const DISCARD: Options = strict(
    &[DRY_RUN],
    &["filter", "after", "until", "entries", "limit", "rate"],
);
const MOVE: Options = lossy(
    PLANNED,
    &[
        "to", "address", "filter", "after", "cursor", "tally", "until", "entries", "limit", "rate",
    ],
);
const ALARM_LIMITS: Options = strict(
    &[],
    &[
        "memory_bytes",
        "memory_share",
        "memory_alarm",
        "disk_free_bytes",
        "disk_free_memory_share",
        "disk_alarm",
    ],
);
const POLICY_FILES: Options = Options {
    body_bytes_max: LARGE_BYTES_MAX,
    ..lossy(&[ACCEPT_LOSS], &["policies", "defaults", "objects"])
};

/// The path, the methods, and their options. Ordered by path.
#[rustfmt::skip]
const TABLE: &[(&str, &str, Options)] = &[
    ("/auth/attempts/{node}", "DELETE", RABBITMQ),
    ("/auth/attempts/{node}/source", "DELETE", RABBITMQ),
    ("/auth/cache", "DELETE", NONE),
    ("/auth/hash_password", "POST", CHANGES_NOTHING),
    ("/auth/test", "POST", CHANGES_NOTHING),
    ("/backup", "POST", strict(&[SKIP_UNREACHABLE], &[])),
    ("/bindings/{vhost}/e/{source}/{kind}/{destination}", "POST", RABBITMQ),
    ("/bindings/{vhost}/e/{source}/{kind}/{destination}/{key}", "DELETE", RABBITMQ),
    ("/cluster-name", "PUT", RABBITMQ),
    ("/cluster/groups/{group}/members", "PUT", strict(&[], &["nodes"])),
    ("/cluster/nodes/{node}", "DELETE", lossy(&[ACCEPT_LOSS], &[])),
    ("/cluster/nodes/{node}", "PUT", strict(&[], &["address"])),
    ("/cluster/nodes/{node}/plan", "POST", CHANGES_NOTHING),
    ("/cluster/resize", "PUT", strict(&[], &["nodes"])),
    ("/connections/username/{user}", "DELETE", RABBITMQ),
    ("/connections/{name}", "DELETE", RABBITMQ),
    ("/conversions/{vhost}", "POST", lossy(PLANNED, &["pattern"])),
    ("/definitions", "POST", RABBITMQ_LOSSY),
    ("/definitions/{vhost}", "POST", RABBITMQ_LOSSY),
    ("/exchanges/{vhost}/{exchange}", "PUT DELETE", RABBITMQ),
    ("/exchanges/{vhost}/{exchange}/delayed/discard", "POST", DISCARD),
    ("/exchanges/{vhost}/{exchange}/publish", "POST", RABBITMQ_LARGE),
    ("/exchanges/{vhost}/{exchange}/route", "POST", CHANGES_NOTHING),
    ("/feature-flags/{flag}/enable", "PUT", RABBITMQ),
    ("/federation-links/vhost/{vhost}/{id}/{node}/restart", "DELETE", RABBITMQ),
    ("/global-parameters/{name}", "PUT DELETE", RABBITMQ_LARGE),
    ("/import-plan", "POST", CHANGES_NOTHING),
    ("/import-plan/{vhost}", "POST", CHANGES_NOTHING),
    ("/login", "POST DELETE", LOGIN),
    ("/login/oauth2/authorize", "POST", CHANGES_NOTHING),
    ("/login/oauth2/logout", "POST", CHANGES_NOTHING),
    ("/login/oauth2/refresh", "POST", CHANGES_NOTHING),
    ("/login/oauth2/token", "POST", CHANGES_NOTHING),
    ("/nodes/{node}/actions", "POST", strict(&[], &["action"])),
    ("/nodes/{node}/alarm-limits", "PUT", ALARM_LIMITS),
    ("/operator-policies/{vhost}/{policy}", "PUT DELETE", RABBITMQ_LOSSY),
    ("/operator-policies/{vhost}/{policy}/plan", "POST", CHANGES_NOTHING),
    ("/parameters/{component}/{vhost}/{name}", "PUT DELETE", RABBITMQ_LARGE),
    ("/permissions/{vhost}/{user}", "PUT DELETE", RABBITMQ),
    ("/policies/{vhost}/{policy}", "PUT DELETE", RABBITMQ_LOSSY),
    ("/policies/{vhost}/{policy}/plan", "POST", CHANGES_NOTHING),
    ("/policy-files/apply", "POST", POLICY_FILES),
    ("/policy-files/consent/{id}", "PUT", NONE),
    ("/policy-files/plan", "POST", CHANGES_NOTHING),
    ("/queues/quorum/replicas/on/{node}/grow", "POST", RABBITMQ),
    ("/queues/quorum/replicas/on/{node}/shrink", "DELETE", RABBITMQ),
    ("/queues/quorum/{vhost}/{queue}/leader", "POST", strict(&[], &["node"])),
    ("/queues/quorum/{vhost}/{queue}/replicas/add", "POST", RABBITMQ),
    ("/queues/quorum/{vhost}/{queue}/replicas/delete", "DELETE", RABBITMQ),
    ("/queues/{vhost}/{queue}", "DELETE", Options { flags: &[ACCEPT_LOSS], ..RABBITMQ }),
    ("/queues/{vhost}/{queue}", "PUT", RABBITMQ),
    ("/queues/{vhost}/{queue}/actions", "POST", RABBITMQ),
    ("/queues/{vhost}/{queue}/arguments", "PUT", lossy(PLANNED, &["arguments"])),
    ("/queues/{vhost}/{queue}/contents", "DELETE", RABBITMQ),
    ("/queues/{vhost}/{queue}/conversion", "DELETE", NONE),
    ("/queues/{vhost}/{queue}/conversion", "PUT", lossy(PLANNED, &[])),
    ("/queues/{vhost}/{queue}/discard", "POST", DISCARD),
    ("/queues/{vhost}/{queue}/earlier-arguments", "DELETE", lossy(PLANNED, &[])),
    ("/queues/{vhost}/{queue}/get", "POST", RABBITMQ),
    ("/queues/{vhost}/{queue}/move", "POST", MOVE),
    ("/queues/{vhost}/{queue}/offsets/{name}", "DELETE", NONE),
    ("/queues/{vhost}/{queue}/overrides/{key}", "DELETE", lossy(PLANNED, &[])),
    ("/queues/{vhost}/{queue}/overrides/{key}", "PUT", lossy(PLANNED, &["value", "duration_ms"])),
    ("/queues/{vhost}/{queue}/pause", "PUT", strict(&[], &["duration_ms"])),
    ("/queues/{vhost}/{queue}/redrive", "POST", MOVE),
    ("/queues/{vhost}/{queue}/resume", "PUT", NONE),
    ("/queues/{vhost}/{queue}/retry", "POST", NONE),
    ("/rebalance/queues", "POST", RABBITMQ),
    ("/reload", "POST", NONE),
    ("/reset", "DELETE", RABBITMQ),
    ("/reset/{node}", "DELETE", RABBITMQ),
    ("/scrub", "POST", NONE),
    ("/shovels/vhost/{vhost}/{name}", "DELETE", RABBITMQ),
    ("/shovels/vhost/{vhost}/{name}/pause", "PUT", NONE),
    ("/shovels/vhost/{vhost}/{name}/restart", "DELETE", RABBITMQ),
    ("/shovels/vhost/{vhost}/{name}/resume", "PUT", NONE),
    ("/topic-permissions/{vhost}/{user}", "PUT DELETE", RABBITMQ),
    ("/topic-permissions/{vhost}/{user}/{exchange}", "PUT DELETE", RABBITMQ),
    ("/user-limits/{user}/{limit}", "PUT DELETE", RABBITMQ),
    ("/users/bulk-delete", "POST", RABBITMQ_LARGE),
    ("/users/{user}", "PUT DELETE", RABBITMQ),
    ("/vhost-limits/{vhost}/{limit}", "PUT DELETE", RABBITMQ),
    ("/vhosts/{vhost}", "PUT DELETE", RABBITMQ),
    ("/vhosts/{vhost}/deletion/protection", "POST DELETE", RABBITMQ),
    ("/vhosts/{vhost}/start/{node}", "POST", RABBITMQ),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use broker_core::desired_state::DesiredState;
    use management_api::{AlarmLimits, DiscardRequest, MoveBatch};
    use schemars::schema_for;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_table_has_one_entry_for_each_operation_but_get_and_no_other() {
        let mut served: Vec<String> = Vec::new();
        for (path, operations) in crate::routes::all().into_operations() {
            let changing = operations.iter().filter(|spec| !spec.method.is_safe());
            served.extend(changing.map(|spec| format!("{path} {}", spec.method)));
        }
        let mut listed: Vec<String> = Vec::new();
        for (path, methods, _) in TABLE {
            listed.extend(methods.split(' ').map(|method| format!("{path} {method}")));
        }
        let missing = Vec::from_iter(served.iter().filter(|name| !listed.contains(name)));
        assert!(missing.is_empty(), "add to the table: {missing:?}");
        assert_eq!(
            listed.len(),
            served.len(),
            "an entry is repeated or has no route"
        );
    }

    #[test]
    fn the_fields_are_those_of_the_request_types() {
        let check = |options: Options, object: &Value| {
            let keys = object.as_object().expect("an object").keys();
            let of_type = keys.map(String::as_str).filter(|key| *key != DRY_RUN.name);
            let listed = BTreeSet::from_iter(options.fields.iter().copied());
            assert_eq!(listed, BTreeSet::from_iter(of_type));
        };
        check(MOVE, &json!(schema_for!(MoveBatch))["properties"]);
        check(DISCARD, &json!(schema_for!(DiscardRequest))["properties"]);
        check(ALARM_LIMITS, &json!(schema_for!(AlarmLimits))["properties"]);
        check(POLICY_FILES, &json!(DesiredState::default()));
    }
}
