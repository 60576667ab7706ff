//! Notes on OAuth 2 settings of a `rabbitmq.conf` that are applied, but act differently here.
//!
//! They are not findings, because nothing in the configuration shows that they have been attended
//! to.

use crate::load::LoadedSettings;
use crate::rabbitmq_conf::{ConfLine, ConfOutcome};

/// Returns what to check at the identity provider before its users move over from RabbitMQ.
pub fn login_notes(loaded: &LoadedSettings) -> Vec<String> {
    let settings = &loaded.settings;
    let is_applied = |line: &&ConfLine| matches!(line.outcome, ConfOutcome::Applied(_));
    let mut notes = Vec::new();
    for line in loaded.rabbitmq_conf.iter().filter(is_applied) {
        let name = line.name.as_str();
        if name.starts_with("auth_oauth2.")
            && name.ends_with(".issuer")
            && settings.auth.uses("oauth2")
        {
            notes.push(format!(
                "tokens must name {name} as their `iss`, which RabbitMQ does not check; if they \
                 name another issuer, add it to the provider's accepted_issuers in broker.yaml"
            ));
        } else if name == "management.oauth_enabled" && settings.management_oauth2.enabled {
            notes.push(
                "the web UI's redirect URI ends in /index.html, and not in RabbitMQ's \
                 /js/oidc-oauth/login-callback.html; register it at the provider"
                    .to_owned(),
            );
        }
    }
    notes
}
