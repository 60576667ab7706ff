//! The class of every known key of `rabbitmq.conf`.
//!
//! `docs/reference/rabbitmq-settings.md` shows these tables. After a change, regenerate it with
//! `REGENERATE_DOCS=1 cargo test -p sluicemq-settings key_table`.

mod auth_backends;
mod general;
mod irrelevant;
mod oauth2;
mod tls_options;
mod unprotected;
mod unsupported;

use super::protection::Protected;
use super::syntax::key_matches;
use super::tls::SCOPES;
use super::values::Converted;

/// Patterns of keys, separated by spaces, with their rule. The first match applies.
pub(super) type Table = &'static [(&'static str, Rule)];

/// The tables of keys, in the order in which they are searched and documented.
pub(super) const KEYS: &[Table] = &[
    general::RULES,
    auth_backends::RULES,
    unprotected::RULES,
    oauth2::RULES,
    unsupported::RULES,
    irrelevant::RULES,
    unprotected::UNKNOWN,
];

/// The table of the options below each prefix of [`SCOPES`].
pub(super) const TLS_OPTIONS: Table = tls_options::RULES;

/// What is done with a key. The harmless values of an unsupported key, separated by spaces, are
/// those that ask for what the broker does anyway.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The converted value sets this key.
    Value(&'static str, fn(&str) -> Converted),
    /// The value is a path and sets this key.
    Path(&'static str),
    /// Together with other entries, it sets this key. The note is for the documentation.
    Combined(&'static str, &'static str),
    /// It makes no difference, for this reason.
    Irrelevant(&'static str),
    /// It is ignored with a warning: the harmless values, and the consequence.
    Unsupported(&'static str, &'static str),
    /// It is for logins, TLS, listeners or definitions, and cannot be ignored: the harmless values,
    /// what it protects, and the consequence.
    Unprotected(&'static str, Protected, &'static str),
}

/// Returns the rule of a key; `None` if the key is unknown.
pub(super) fn rule_for(segments: &[String]) -> Option<Rule> {
    let found = KEYS.iter().find_map(|table| first_match(table, segments));
    found.or_else(|| tls_rule(segments))
}

fn first_match(rules: &[(&str, Rule)], segments: &[String]) -> Option<Rule> {
    let applies = |patterns: &str| patterns.split(' ').any(|one| key_matches(one, segments));
    let found = rules.iter().find(|(patterns, _)| applies(patterns));
    found.map(|(_, rule)| *rule)
}

fn tls_rule(segments: &[String]) -> Option<Rule> {
    for scope in &SCOPES {
        for prefix in scope.prefixes {
            if !key_matches(&format!("{prefix}.**"), segments) {
                continue;
            }
            let option = &segments[prefix.split('.').count()..];
            return Some(match first_match(TLS_OPTIONS, option) {
                Some(Rule::Value(key, convert)) => Rule::Value(scope.key(key), convert),
                Some(Rule::Path(key)) => Rule::Path(scope.key(key)),
                Some(Rule::Combined(key, note)) => Rule::Combined(scope.key(key), note),
                Some(rule) => rule,
                None => Rule::Unprotected("", scope.protects, "this TLS option is not enforced"),
            });
        }
    }
    None
}
