//! Decides whether an edit of a link changes what its ends read and write.

use super::{is_uri_key, link_uri};
use crate::link_keys::URIS_MAX;
use crate::names::VhostName;
use crate::policy_value::PolicyValue;

/// The keys that only tune a link. Every other key may change which messages go where.
const TUNING_KEYS: [&str; 24] = [
    "ack-mode",
    "add-forward-headers",
    "add-timestamp-header",
    "bind-nowait",
    "channel-use-mode",
    "consumer-tag",
    "delete-after",
    "delivery-limit",
    "dest-add-forward-headers",
    "dest-add-timestamp-header",
    "dest-mandatory",
    "expires",
    "keep-when-finished",
    "max-hops",
    "message-ttl",
    "prefetch-count",
    "queue-type",
    "reconnect-delay",
    "resource-cleanup-mode",
    "src-consumer-name",
    "src-delete-after",
    "src-delete-after-duration",
    "src-delivery-limit",
    "src-prefetch-count",
];

/// An end of a link. The keys of an upstream, and of a member of a set, describe only a source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Source,
    Destination,
}

impl End {
    /// Returns `None` for a key that only tunes the link.
    fn of_key(key: &str) -> Option<Self> {
        if TUNING_KEYS.contains(&key) {
            None
        } else if key.starts_with("dest-") || key == "publish-properties" {
            Some(Self::Destination)
        } else {
            Some(Self::Source)
        }
    }

    /// Returns the URIs of this end, and its other keys in the order of their names.
    fn of(self, link: &PolicyValue) -> (Vec<&str>, Vec<(&str, &PolicyValue)>) {
        let keys = link.by_key().into_iter();
        let keys = keys.filter(|(key, _)| Self::of_key(key) == Some(self));
        let (uris, others): (Vec<_>, Vec<_>) = keys.partition(|(key, _)| is_uri_key(key));
        let uris = uris.into_iter().flat_map(|(_, value)| uri_texts(value));
        (uris.collect(), others)
    }
}

/// Returns the texts of a URI or of a list of them.
pub(super) fn uri_texts(value: &PolicyValue) -> Vec<&str> {
    match value {
        PolicyValue::List(items) => items.iter().filter_map(PolicyValue::as_text).collect(),
        single => Vec::from_iter(single.as_text()),
    }
}

/// The value of a link before and after an edit.
///
/// Both are what the editor can read, with placeholders for everything else, so no answer confirms
/// the guess of a password.
#[derive(Clone, Copy)]
pub(super) struct LinkEdit<'a> {
    pub(super) before: &'a PolicyValue,
    pub(super) after: &'a PolicyValue,
}

impl LinkEdit<'_> {
    /// Returns whether the link still moves the same messages with the same logins and passwords.
    pub(super) fn only_tunes(self) -> bool {
        if let (PolicyValue::List(before), PolicyValue::List(after)) = (self.before, self.after) {
            let mut members = before.iter().zip(after);
            return before.len() == after.len()
                && members.all(|(before, after)| LinkEdit { before, after }.only_tunes());
        }
        [End::Source, End::Destination].into_iter().all(|end| {
            let (before, after) = (end.of(self.before).0, end.of(self.after).0);
            let is_known = |uri: &&str| link_uri::has_known_passwords(uri, &before);
            self.keeps_names(end) && self.keeps_logins(end) && after.iter().all(is_known)
        })
    }

    /// Returns whether a hidden password would let the editor read or write more than before.
    ///
    /// An end that keeps one must keep its names. The other end may move only away from the link's
    /// own vhost, where policies let a policymaker redirect messages anyway.
    pub(super) fn borrows_password(self, vhost: &VhostName) -> bool {
        let has_placeholder = |end: End| {
            let (uris, _) = end.of(self.after);
            uris.into_iter().any(link_uri::has_placeholder)
        };
        let stays = |end: End| self.keeps_names(end) && self.keeps_logins(end);
        let was_at_home = |end: End| {
            let (uris, _) = end.of(self.before);
            uris.into_iter().all(|uri| link_uri::is_local(uri, vhost))
        };
        let has = |key: &str| self.after.by_key().contains_key(key);
        // Otherwise a message from another source chooses its own exchange or key.
        let has_fixed_target =
            has("dest-queue") || (has("dest-exchange") && has("dest-exchange-key"));
        let (source, destination) = (End::Source, End::Destination);
        let may_read = self.keeps_names(source) && (stays(destination) || was_at_home(destination));
        let may_write = self.keeps_names(destination)
            && (stays(source) || (was_at_home(source) && has_fixed_target));
        (has_placeholder(source) && !may_read) || (has_placeholder(destination) && !may_write)
    }

    fn keeps_names(self, end: End) -> bool {
        let (before, after) = (end.of(self.before).1, end.of(self.after).1);
        let mut pairs = before.iter().zip(&after);
        before.len() == after.len()
            && pairs.all(|(old, new)| old.0 == new.0 && old.1.is_equivalent(new.1))
    }

    fn keeps_logins(self, end: End) -> bool {
        let (before, after) = (end.of(self.before).0, end.of(self.after).0);
        let is_known = |uri: &&str| before.iter().any(|old| link_uri::is_same_login(uri, old));
        after.len() <= URIS_MAX && after.iter().all(is_known)
    }
}
