//! Decides who may read the passwords of a link, and whether an edit keeps them and their author.

use super::link_edit::{LinkEdit, uri_texts};
use super::values::LINK_SECRET;
use super::{
    SCHEME_END, UriSecret, contains_token, is_secret_key, is_uri_key, link_uri, uri_secret,
};
use crate::link_keys::URIS_MAX;
use crate::metadata::{Metadata, MetadataChange, Parameter, ParameterAuthor};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};

/// The endings of the keys that decide where a link sends its arguments and messages.
const ROUTE_KEY_ENDS: [&str; 4] = ["uri", "queue", "exchange", "exchange-key"];

/// Somebody who reads or sets the parameters of links.
#[derive(Clone, Debug)]
pub struct LinkEditor {
    /// The author that is recorded for the links that this user sets.
    pub author: ParameterAuthor,
    /// Whether the user is an administrator now.
    pub is_administrator: bool,
    /// Whether another user would be recorded as the same author.
    pub has_namesakes: bool,
    /// Returns whether the author that a change names may have its link.
    pub is_valid: fn(&Metadata, &MetadataChange) -> bool,
}

impl LinkEditor {
    fn may_read_passwords(&self, link: &Parameter) -> bool {
        let is_author = link.author == self.author && !self.has_namesakes;
        self.is_administrator || (is_author && !link.hides_passwords)
    }

    /// Returns the value of a link, with placeholders for the passwords that this user may not read.
    pub fn view(&self, link: &Parameter) -> PolicyValue {
        if self.may_read_passwords(link) {
            link.value.clone()
        } else {
            hidden_link(&link.value)
        }
    }

    /// Returns the change with which this user sets a link. Placeholders keep the stored passwords.
    ///
    /// An edit that only tunes the link keeps its author, unless that author can no longer run it.
    /// After any other edit, this user is the author.
    ///
    /// # Errors
    /// `PasswordPlaceholder`.
    pub fn set(
        &self,
        metadata: &Metadata,
        component: &str,
        vhost: &VhostName,
        name: &str,
        value: PolicyValue,
    ) -> Result<MetadataChange> {
        let stored = metadata.parameter(component, vhost, name);
        let stored = stored.filter(|link| !link.author.is_file());
        let kept = with_stored_passwords(component, name, &value, stored)?;
        let restored = kept.as_ref().unwrap_or(&value);
        let change = |author: &ParameterAuthor, hides_passwords| MetadataChange::SetParameter {
            component: component.into(),
            vhost: vhost.clone(),
            name: name.into(),
            value: restored.clone(),
            author: author.clone(),
            hides_passwords,
            pauses: false,
        };
        let Some(stored) = stored else {
            return Ok(change(&self.author, false));
        };
        let may_read = self.may_read_passwords(stored);
        let edit = LinkEdit {
            before: &self.view(stored),
            after: if may_read { restored } else { &value },
        };
        if edit.borrows_password(vhost) {
            return Err(placeholder_refusal(component, name));
        }
        if edit.only_tunes() && has_active_author(metadata, stored) {
            let tuned = change(&stored.author, stored.hides_passwords);
            if (self.is_valid)(metadata, &tuned) {
                return Ok(tuned);
            }
        }
        Ok(change(&self.author, kept.is_some() && !may_read))
    }
}

/// Returns whether an import that names no author leaves the link to the one that it has.
pub(crate) fn keeps_author(metadata: &Metadata, link: &Parameter, after: &PolicyValue) -> bool {
    let before = &link.value;
    before == after
        || (LinkEdit { before, after }.only_tunes() && has_active_author(metadata, link))
}

/// Returns whether the link's author is known, and has not lost the link's vhost.
fn has_active_author(metadata: &Metadata, link: &Parameter) -> bool {
    match &link.author {
        ParameterAuthor::User(user) => metadata.permission(user, &link.vhost).is_some(),
        other => !other.is_unknown(),
    }
}

fn placeholder_refusal(component: &str, name: &str) -> Refusal {
    Refusal::PasswordPlaceholder {
        what: format!("{component} '{name}'").into(),
    }
}

/// Checks that the value of a link has no placeholder.
///
/// # Errors
/// `PasswordPlaceholder`.
pub fn check_no_placeholder(component: &str, name: &str, value: &PolicyValue) -> Result<()> {
    with_stored_passwords(component, name, value, None).map(drop)
}

/// Returns the value with the stored passwords for its placeholders, or `None` if it has none.
pub(crate) fn with_stored_passwords(
    component: &str,
    name: &str,
    value: &PolicyValue,
    stored: Option<&Parameter>,
) -> Result<Option<PolicyValue>> {
    let has_any = match value {
        PolicyValue::Map(entries) => entries.iter().any(|(key, own)| has_placeholder(key, own)),
        other => has_placeholder("", other),
    };
    if !has_any {
        return Ok(None);
    }
    match stored.and_then(|stored| restored_link(value, &stored.value)) {
        Some(restored) => Ok(Some(restored)),
        None => Err(placeholder_refusal(component, name)),
    }
}

fn hidden_link(value: &PolicyValue) -> PolicyValue {
    let PolicyValue::Map(entries) = value else {
        return hidden_setting("", value);
    };
    let entries = entries.iter().map(|(key, own)| {
        let shown = if is_uri_key(key) {
            hidden_uris(key, own)
        } else {
            hidden_setting(key, own)
        };
        (key.clone(), shown)
    });
    PolicyValue::Map(entries.collect())
}

fn hidden_uris(key: &str, value: &PolicyValue) -> PolicyValue {
    match value {
        PolicyValue::Text(uri) => PolicyValue::text(link_uri::hidden(uri)),
        PolicyValue::List(items) => {
            PolicyValue::List(items.iter().map(|own| hidden_uris(key, own)).collect())
        }
        other => hidden_setting(key, other),
    }
}

/// Hides the secrets in anything but the link's own URIs, such as a token in a header.
fn hidden_setting(key: &str, value: &PolicyValue) -> PolicyValue {
    match value {
        PolicyValue::Text(text) if is_secret_text(key, text) => PolicyValue::text(LINK_SECRET),
        PolicyValue::List(items) => {
            PolicyValue::List(items.iter().map(|own| hidden_setting(key, own)).collect())
        }
        PolicyValue::Map(entries) => {
            let is_inherited = is_secret_key(key) || is_uri_key(key);
            let entries = entries.iter().map(|(name, own)| {
                let key = if is_inherited { key } else { &**name };
                (name.clone(), hidden_setting(key, own))
            });
            PolicyValue::Map(entries.collect())
        }
        other => other.clone(),
    }
}

fn is_secret_text(key: &str, text: &str) -> bool {
    let is_uri = is_uri_key(key) || text.contains(SCHEME_END);
    is_secret_key(key) || contains_token(text) || (is_uri && uri_secret(text) != UriSecret::None)
}

fn has_placeholder(key: &str, value: &PolicyValue) -> bool {
    match value {
        PolicyValue::Text(uri) if is_uri_key(key) => link_uri::has_placeholder(uri),
        PolicyValue::Text(text) => &**text == LINK_SECRET,
        PolicyValue::List(items) => items.iter().any(|own| has_placeholder(key, own)),
        PolicyValue::Map(entries) => entries.iter().any(|(_, own)| has_placeholder("", own)),
        _ => false,
    }
}

fn restored_link(edited: &PolicyValue, stored: &PolicyValue) -> Option<PolicyValue> {
    let (PolicyValue::Map(entries), PolicyValue::Map(stored_entries)) = (edited, stored) else {
        return restored_setting("", edited, stored);
    };
    let mut restored = Vec::new();
    let mut keeps_setting = false;
    let before = stored.by_key();
    for (key, own) in entries {
        let value = if !has_placeholder(key, own) {
            own.clone()
        } else if is_uri_key(key) {
            restored_uris(own, before.get(&**key)?)?
        } else {
            keeps_setting = true;
            restored_setting(key, own, before.get(&**key)?)?
        };
        restored.push((key.clone(), value));
    }
    let restored = PolicyValue::Map(restored);
    let after = restored.by_key();
    // A header or an argument could be read at another destination.
    let is_rerouted = entries.iter().chain(stored_entries).any(|(key, _)| {
        ROUTE_KEY_ENDS.iter().any(|end| key.ends_with(end))
            && after.get(&**key) != before.get(&**key)
    });
    (!(keeps_setting && is_rerouted)).then_some(restored)
}

fn restored_setting(key: &str, edited: &PolicyValue, stored: &PolicyValue) -> Option<PolicyValue> {
    let is_unchanged = hidden_setting(key, stored).is_equivalent(edited);
    is_unchanged.then(|| stored.clone())
}

/// Restores a URI or a list of them. Each prefers the stored URI at its own position.
fn restored_uris(edited: &PolicyValue, stored: &PolicyValue) -> Option<PolicyValue> {
    let stored = uri_texts(stored);
    let restore = |(index, uri): (usize, &PolicyValue)| -> Option<PolicyValue> {
        let uri = uri.as_text()?;
        if !link_uri::has_placeholder(uri) {
            return Some(PolicyValue::text(uri));
        }
        let candidates = stored.get(index).into_iter().chain(&stored);
        let candidates: Vec<&str> = candidates.copied().collect();
        link_uri::restored(uri, &candidates).map(PolicyValue::text)
    };
    match edited {
        PolicyValue::List(items) if items.len() <= URIS_MAX => {
            let uris: Option<Vec<_>> = items.iter().enumerate().map(restore).collect();
            uris.map(PolicyValue::List)
        }
        single => restore((0, single)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn value(json: Value) -> PolicyValue {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn a_list_of_uris_can_be_reordered_and_extended() {
        let stored = value(json!({"uri": ["amqp://u:one@a", "amqp://u:two@b"]}));
        let edited = json!({"uri": ["amqp://u:********@b", "amqp://c", "amqp://u:********@a"]});
        assert_eq!(
            restored_link(&value(edited), &stored),
            Some(value(
                json!({"uri": ["amqp://u:two@b", "amqp://c", "amqp://u:one@a"]})
            ))
        );
    }

    #[test]
    fn a_secret_header_is_kept_only_on_the_same_route() {
        let shovel = |queue: &str, token: &str| {
            value(json!({
                "dest-queue": queue,
                "dest-publish-properties": {"headers": {"x-token": token}},
            }))
        };
        let stored = shovel("out", "secret");
        assert_eq!(hidden_link(&stored), shovel("out", LINK_SECRET));
        assert_eq!(restored_link(&shovel("own", LINK_SECRET), &stored), None);
        let restored = restored_link(&shovel("out", LINK_SECRET), &stored);
        assert_eq!(restored, Some(stored));
    }
}
