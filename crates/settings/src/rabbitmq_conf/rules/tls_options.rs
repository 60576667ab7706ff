//! The options below each prefix of a TLS listener, such as `ssl_options`.

use super::{Rule, Table};
use crate::rabbitmq_conf::values;

pub(super) const RULES: Table = &[
    ("certfile", Rule::Path("tls.certificate")),
    ("keyfile", Rule::Path("tls.private_key")),
    ("password", Rule::Value("tls.key_password", values::secret)),
    ("cacertfile", Rule::Path("tls.client_authorities")),
    ("depth", Rule::Value("tls.chain_depth_max", values::plain)),
    (
        "verify fail_if_no_peer_cert",
        Rule::Combined("tls.client_certificates", "optional or required"),
    ),
    (
        "crl_check crl_sources.* crl_sources.*.path",
        Rule::Combined(
            "tls.revocation_lists",
            "an error if the lists would have to be downloaded",
        ),
    ),
    (
        "versions.*",
        Rule::Combined("tls.minimum_version", "versions before 1.2 are unsupported"),
    ),
    (
        "ciphers.*",
        Rule::Combined("tls.cipher_suites", "an error if none of them is available"),
    ),
    (
        "crl_sources.*.timeout",
        Rule::Unsupported("", "revocation lists are not downloaded"),
    ),
    (
        "reuse_sessions",
        Rule::Unsupported("true", "TLS sessions can be resumed"),
    ),
    (
        "honor_cipher_order honor_ecc_order",
        Rule::Irrelevant("every available cipher suite and curve is considered safe"),
    ),
    (
        "client_renegotiation secure_renegotiate",
        Rule::Irrelevant("connections are never renegotiated"),
    ),
    (
        "dh dhfile",
        Rule::Irrelevant("only elliptic curve key exchange is used"),
    ),
    (
        "log_alert log_level bypass_pem_cache",
        Rule::Irrelevant("it configures Erlang's TLS library"),
    ),
];
