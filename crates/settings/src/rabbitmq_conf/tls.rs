//! Combines the TLS options of the AMQP listener and of the management listener.

use serde_yaml::Value;

use super::protection::Protected;
use super::report::ConfOutcome;
use super::translation::Translation;

/// The options of one kind of TLS listener.
pub(super) struct TlsScope {
    /// What precedes the options in `rabbitmq.conf`.
    pub(super) prefixes: &'static [&'static str],
    /// What is exposed if an option cannot be enforced.
    pub(super) protects: Protected,
    is_management: bool,
}

pub(super) const SCOPES: [TlsScope; 2] = [
    TlsScope {
        prefixes: &["ssl_options"],
        protects: Protected::Tls,
        is_management: false,
    },
    TlsScope {
        prefixes: &["management.listener.ssl_opts", "management.ssl"],
        protects: Protected::Https,
        is_management: true,
    },
];

const MANAGEMENT_KEYS: [&str; 9] = [
    "management_tls.certificate",
    "management_tls.private_key",
    "management_tls.key_password",
    "management_tls.client_authorities",
    "management_tls.client_certificates",
    "management_tls.revocation_lists",
    "management_tls.chain_depth_max",
    "management_tls.minimum_version",
    "management_tls.cipher_suites",
];

impl TlsScope {
    /// Returns this scope's counterpart of a key of the `tls` section.
    pub(super) fn key(&self, key: &'static str) -> &'static str {
        let counterpart = MANAGEMENT_KEYS.into_iter().find(|own| own.ends_with(key));
        counterpart.filter(|_| self.is_management).unwrap_or(key)
    }

    fn all(&self, conf: &Translation<'_>, option: &str) -> Vec<usize> {
        let prefixes = self.prefixes.iter();
        prefixes
            .flat_map(|prefix| conf.find_all(&format!("{prefix}.{option}")))
            .collect()
    }

    fn unprotected(&self, why: &'static str) -> ConfOutcome {
        let protects = self.protects;
        ConfOutcome::Unprotected { why, protects }
    }
}

pub(super) fn translate(conf: &mut Translation<'_>) {
    for scope in &SCOPES {
        let verifies = client_certificates(conf, scope);
        revocation(conf, scope, verifies);
        versions(conf, scope);
        ciphers(conf, scope);
    }
}

/// Returns whether client certificates are verified.
fn client_certificates(conf: &mut Translation<'_>, scope: &TlsScope) -> bool {
    let required = scope.all(conf, "fail_if_no_peer_cert").pop();
    let required = required.filter(|index| conf.is_true(*index));
    let verify = scope.all(conf, "verify").pop().filter(|index| {
        let verifies = match conf.value(*index) {
            "verify_peer" => Ok(true),
            "verify_none" => Ok(false),
            _ => Err("verify_peer or verify_none"),
        };
        conf.checked(*index, verifies) == Some(true)
    });
    let Some(index) = verify else {
        if let Some(index) = required {
            conf.outcomes[index] =
                ConfOutcome::Unsupported("it has no effect without verify = verify_peer");
        }
        return false;
    };
    let mode = required.map_or("optional", |_| "required");
    conf.set(index, scope.key("tls.client_certificates"), mode.into());
    let name = conf.entries[index].name.replace(".verify", ".cacertfile");
    conf.require(index, scope.key("tls.client_authorities"), &name);
    true
}

fn revocation(conf: &mut Translation<'_>, scope: &TlsScope, verifies: bool) {
    let key = scope.key("tls.revocation_lists");
    let check = scope.all(conf, "crl_check").pop();
    let enabled = check.filter(|index| {
        matches!(conf.value(*index), "peer" | "best_effort") || conf.is_true(*index)
    });
    let Some(index) = enabled.filter(|_| verifies) else {
        for index in check.into_iter().chain(scope.all(conf, "crl_sources.**")) {
            conf.outcomes[index] = ConfOutcome::Irrelevant(
                "revocation is checked only with crl_check and verify = verify_peer",
            );
        }
        return;
    };
    let directories = scope.all(conf, "crl_sources.*.path");
    if let Some(first) = directories.first() {
        let paths: Value = directories.iter().map(|index| conf.path(*index)).collect();
        conf.set(*first, key, paths);
    }
    let why = "revocation lists are not downloaded; name local files in revocation_lists of \
               broker.yaml, or a directory in crl_sources.N.path";
    let unmet = match conf.value(index) {
        "best_effort" => ConfOutcome::Unsupported(why),
        _ => scope.unprotected(why),
    };
    if conf.is_set_later(key) {
        return;
    }
    for source in scope.all(conf, "crl_sources.*") {
        // rabbitmq: a source is `http`, or `dir` with a `path`
        let path = format!("{}.path", conf.entries[source].name);
        let has_path = directories
            .iter()
            .any(|index| conf.entries[*index].name == path);
        if conf.value(source) != "dir" || !has_path {
            conf.outcomes[source] = unmet.clone();
        }
    }
    if directories.is_empty() {
        conf.outcomes[index] = unmet;
    }
}

/// The oldest supported version in the list becomes the minimum.
fn versions(conf: &mut Translation<'_>, scope: &TlsScope) {
    let mut supported = Vec::new();
    for index in scope.all(conf, "versions.*") {
        match conf.value(index) {
            "tlsv1.2" => supported.push(("1.2", index)),
            "tlsv1.3" => supported.push(("1.3", index)),
            "tlsv1.1" | "tlsv1" | "sslv3" => {
                conf.outcomes[index] = ConfOutcome::Unsupported("clients need TLS 1.2 or 1.3");
            }
            _ => {
                conf.checked::<()>(index, Err("tlsv1.2 or tlsv1.3"));
            }
        }
    }
    if let Some((version, index)) = supported.into_iter().min() {
        conf.set(index, scope.key("tls.minimum_version"), version.into());
    }
}

/// Returns whether the TLS library has a suite, given by its standard or OpenSSL name.
fn is_supported_cipher(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let name: String = name
        .split(['_', '-'])
        .filter(|word| !matches!(*word, "TLS" | "TLS13" | "WITH"))
        .collect();
    let cipher = name
        .strip_prefix("ECDHEECDSA")
        .or_else(|| name.strip_prefix("ECDHERSA"));
    matches!(
        cipher.unwrap_or(&name),
        "AES128GCMSHA256" | "AES256GCMSHA384" | "CHACHA20POLY1305" | "CHACHA20POLY1305SHA256"
    )
}

fn ciphers(conf: &mut Translation<'_>, scope: &TlsScope) {
    let (supported, others): (Vec<usize>, Vec<usize>) = scope
        .all(conf, "ciphers.*")
        .into_iter()
        .partition(|index| is_supported_cipher(conf.value(*index)));
    let outcome = match supported.first() {
        Some(first) => {
            let names: Value = supported.iter().map(|index| conf.value(*index)).collect();
            conf.set(*first, scope.key("tls.cipher_suites"), names);
            ConfOutcome::Unsupported("this cipher suite is not available; the others are used")
        }
        None => scope.unprotected(
            "none of the listed cipher suites is available; only ECDHE and TLS 1.3 suites with \
             AES-GCM or ChaCha20 are",
        ),
    };
    for index in others {
        conf.outcomes[index] = outcome.clone();
    }
}
