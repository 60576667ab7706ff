//! The keys of shovels and federation upstreams. `bridge` reads their values; this list lets a policy
//! file be checked without it.

/// The runtime parameter component of shovels.
pub const SHOVEL: &str = "shovel";
/// The runtime parameter component of federation upstreams.
pub const UPSTREAM: &str = "federation-upstream";

/// The most URIs for one end of a link.
pub const URIS_MAX: usize = 100;

/// The keys of a shovel in a file.
pub const SHOVEL_KEYS: &[&str] = &[
    "src-protocol",
    "src-uri",
    "src-uri-file",
    "src-uri-env",
    "src-password-file",
    "src-password-env",
    "src-queue",
    "src-queue-args",
    "src-exchange",
    "src-exchange-key",
    "src-predeclared",
    "src-address",
    "dest-protocol",
    "dest-uri",
    "dest-uri-file",
    "dest-uri-env",
    "dest-password-file",
    "dest-password-env",
    "dest-queue",
    "dest-queue-args",
    "dest-exchange",
    "dest-exchange-key",
    "dest-predeclared",
    "dest-address",
    "src-prefetch-count",
    "src-delivery-limit",
    "src-consumer-name",
    "src-consumer-args",
    "src-delete-after",
    "src-delete-after-duration",
    "dest-keep-route",
    "dest-mandatory",
    "dest-publish-properties",
    "dest-add-forward-headers",
    "dest-add-timestamp-header",
    "dest-application-properties",
    "dest-message-annotations",
    "dest-properties",
    "ack-mode",
    "reconnect-delay",
    "keep-when-finished",
    "prefetch-count",
    "delete-after",
    "publish-properties",
    "add-forward-headers",
    "add-timestamp-header",
    "internal",
    "internal_owner",
];

/// The keys of an upstream in a file.
pub const UPSTREAM_KEYS: &[&str] = &[
    "uri",
    "uri-file",
    "uri-env",
    "password-file",
    "password-env",
    "keep-route",
    "queue",
    "exchange",
    "consumer-tag",
    "expires",
    "max-hops",
    "message-ttl",
    "prefetch-count",
    "ack-mode",
    "reconnect-delay",
    "trust-user-id",
    "bind-nowait",
    "queue-type",
    "resource-cleanup-mode",
    "channel-use-mode",
    "delivery-limit",
];
