//! Validates `auth.backends` and the sections of the back ends that it names.

use broker_core::pattern::Pattern;

use super::Violations;
use crate::key_path::KeyPath;
use crate::scalar::TimeSpan;
use crate::sections::{AuthLdap, Settings};

const BACKENDS: [&str; 4] = ["internal", "oauth2", "ldap", "http"];

const CACHE_ENTRIES_MAX: u32 = 1_000_000;

pub(super) fn check(settings: &Settings, violations: &mut Violations) {
    let auth = &settings.auth;
    let is_known = |name: &str| BACKENDS.contains(&name);
    let are_known = auth
        .chain()
        .all(|(first, second)| is_known(first) && second.is_none_or(is_known));
    violations.require(
        are_known && !auth.backends.is_empty(),
        "auth.backends",
        format!(
            "list one or more of {}; write a pair such as ldap+internal to authenticate with the \
             first and authorize with the second",
            BACKENDS.join(", ")
        ),
    );
    violations.require(
        (1..=CACHE_ENTRIES_MAX).contains(&settings.auth_cache.max_entries),
        "auth_cache.max_entries",
        format!("it must be from 1 to {CACHE_ENTRIES_MAX}"),
    );
    if auth.uses("http") {
        http(settings, violations);
    }
    if auth.uses("ldap") {
        ldap(settings, violations);
    }
}

fn timeout(timeout: TimeSpan, key: &'static str, violations: &mut Violations) {
    let rule = "it must be greater than 0; the default is 5s";
    violations.require(timeout.as_ms() > 0, key, rule);
}

/// Requires that both of two keys are set, or neither.
fn together(keys: [(&'static str, bool); 2], violations: &mut Violations) {
    let [(first, has_first), (second, has_second)] = keys;
    let unset = if has_first { second } else { first };
    let rule = format!("set both {first} and {second}, or neither");
    violations.require(has_first == has_second, unset, rule);
}

fn http(settings: &Settings, violations: &mut Violations) {
    let http = &settings.auth_http;
    let authorizes = settings.auth.authorizes_with("http");
    for (key, url, is_needed) in [
        ("auth_http.user_url", &http.user_url, true),
        ("auth_http.vhost_url", &http.vhost_url, authorizes),
        ("auth_http.resource_url", &http.resource_url, authorizes),
    ] {
        let rule = "auth.backends needs it, so set it to an http:// or https:// URL";
        violations.require(url.is_some() || !is_needed, key, rule);
    }
    timeout(http.timeout, "auth_http.timeout", violations);
    let client_files = [
        ("auth_http.certificate", http.certificate.is_some()),
        ("auth_http.private_key", http.private_key.is_some()),
    ];
    together(client_files, violations);
}

fn ldap(settings: &Settings, violations: &mut Violations) {
    let ldap = &settings.auth_ldap;
    violations.require(
        !ldap.servers.is_empty() && ldap.servers.iter().all(|url| is_ldap_url(url)),
        "auth_ldap.servers",
        "list one or more servers, each as ldaps://HOST[:PORT] or ldap://HOST[:PORT]",
    );
    timeout(ldap.timeout, "auth_ldap.timeout", violations);
    let has_any = |pattern: &str, names: &[&str]| names.iter().any(|name| pattern.contains(*name));
    violations.require(
        has_any(&ldap.user_dn_pattern, &["${username}", "${ad_user}"]),
        "auth_ldap.user_dn_pattern",
        "it must contain ${username} or ${ad_user}",
    );
    violations.require(
        has_any(
            &ldap.member_filter,
            &["${user_dn}", "${username}", "${ad_user}"],
        ),
        "auth_ldap.member_filter",
        "it must contain ${user_dn}, ${username} or ${ad_user}",
    );
    let is_name_part = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    let attribute = ldap.lookup_attribute.as_deref();
    violations.require(
        attribute.is_none_or(|name| !name.is_empty() && name.chars().all(is_name_part)),
        "auth_ldap.lookup_attribute",
        "it must be the name of an attribute, such as uid",
    );
    let password = ldap.bind_password.as_ref();
    let has_password = password.is_some_and(|password| !password.reveal().is_empty());
    for pair in [
        [
            ("auth_ldap.lookup_attribute", attribute.is_some()),
            ("auth_ldap.lookup_base", ldap.lookup_base.is_some()),
        ],
        [
            ("auth_ldap.bind_dn", ldap.bind_dn.is_some()),
            ("auth_ldap.bind_password", has_password),
        ],
        [
            ("auth_ldap.certificate", ldap.certificate.is_some()),
            ("auth_ldap.private_key", ldap.private_key.is_some()),
        ],
    ] {
        together(pair, violations);
    }
    violations.require(
        !ldap.groups.is_empty() || !settings.auth.authorizes_with("ldap"),
        "auth_ldap.groups",
        "no LDAP user would have any permission; list groups, or write ldap+internal in \
         auth.backends to use the permissions that the broker stores",
    );
    groups(ldap, violations);
}

fn is_ldap_url(url: &str) -> bool {
    let address = url
        .strip_prefix("ldaps://")
        .or_else(|| url.strip_prefix("ldap://"));
    let Some(address) = address.map(|address| address.trim_end_matches('/')) else {
        return false;
    };
    let host = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) => return false,
        None => address,
    };
    let is_host_part = |letter: char| letter.is_ascii_alphanumeric() || "-_.:[]".contains(letter);
    !host.is_empty() && host.chars().all(is_host_part)
}

fn groups(ldap: &AuthLdap, violations: &mut Violations) {
    let list = KeyPath::dotted("auth_ldap.groups");
    for (index, group) in ldap.groups.iter().enumerate() {
        let mut violate =
            |key: &str, rule: String| violations.add(list.item(index).child(key), rule);
        if !group.dn.contains('=') {
            let rule = "set it to the group's DN, such as \"cn=ops,ou=groups,dc=example,dc=com\"";
            violate("dn", rule.to_owned());
        }
        for (key, pattern) in [
            ("configure", &group.configure),
            ("write", &group.write),
            ("read", &group.read),
        ] {
            if let Err(why) = Pattern::compile_permission(pattern) {
                violate(key, format!("it must be a regular expression: {why}"));
            } else if !pattern.is_empty() && group.vhosts.is_empty() {
                violate(key, "list the group's vhosts, or \"*\" for all".to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violated_keys(yaml: &str) -> Vec<String> {
        let settings: Settings = serde_yaml::from_str(yaml).expect("valid types");
        let mut violations = Violations::default();
        check(&settings, &mut violations);
        let paths = violations
            .0
            .iter()
            .map(|violation| violation.path.to_string());
        paths.collect()
    }

    #[test]
    fn a_back_end_needs_the_settings_of_its_role() {
        let http = "auth_http: {user_url: 'http://localhost/user'}";
        let ldap = "auth_ldap: {servers: ['ldaps://localhost']}";
        let cases: [(&str, &str, &[&str]); 7] = [
            ("kerberos", "", &["auth.backends"]),
            ("", "", &["auth.backends"]),
            ("http+internal", http, &[]),
            (
                "http",
                http,
                &["auth_http.vhost_url", "auth_http.resource_url"],
            ),
            ("ldap+internal", ldap, &[]),
            ("ldap+internal", "", &["auth_ldap.servers"]),
            ("ldap", ldap, &["auth_ldap.groups"]),
        ];
        for (backends, section, keys) in cases {
            let yaml = format!("auth: {{backends: [{backends}]}}\n{section}");
            assert_eq!(violated_keys(&yaml), keys, "{yaml}");
        }
    }

    #[test]
    fn an_ldap_server_is_a_host_with_an_optional_port() {
        for url in ["ldap://a", "ldaps://a.b:636/", "ldap://[::1]"] {
            assert!(is_ldap_url(url), "{url}");
        }
        for url in ["a", "ldap://", "ldap://a:x", "ldapi://a", "ldap://a/dc=b"] {
            assert!(!is_ldap_url(url), "{url}");
        }
    }
}
