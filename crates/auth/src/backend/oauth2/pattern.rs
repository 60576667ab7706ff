//! The patterns in scopes: `*` is the only wildcard, and `{NAME}` stands for a claim or the vhost.
//!
//! A pattern is parsed first, and values are inserted afterwards as plain text. A `*`, `/`, `%` or
//! brace in a value therefore has no meaning.

use std::borrow::Cow;

use broker_core::names::has_wildcard_word;
use percent_encoding::percent_decode_str;

use super::claims::Claims;

/// The size limit of a pattern with its claims inserted. Names have at most 255 bytes.
const PATTERN_BYTES_MAX: usize = 1024;

const VHOST_VARIABLE: &str = "vhost";

/// The text between two wildcards, split at the places where the vhost's name is inserted.
#[derive(Debug)]
struct Literal(Vec<String>);

impl Literal {
    fn text(&self, vhost: &str) -> Cow<'_, str> {
        match self.0.as_slice() {
            [only] => Cow::Borrowed(only),
            parts => Cow::Owned(parts.join(vhost)),
        }
    }
}

/// A pattern that matches whole names.
#[derive(Debug)]
pub(super) struct Pattern {
    literals: Vec<Literal>,
    /// Whether a claim in it would be a wildcard in a binding key.
    has_wildcard_claim: bool,
}

impl Pattern {
    /// Parses a pattern, and inserts the claims that it names.
    pub(super) fn parse(text: &str, claims: &Claims) -> Result<Self, &'static str> {
        let (mut bytes, mut has_wildcard_claim) = (text.len(), false);
        check_size(bytes)?;
        let mut on_claim = |value: &str| {
            has_wildcard_claim |= has_wildcard_word(value);
            bytes += value.len();
            check_size(bytes)
        };
        let literals = text
            .split('*')
            .map(|text| parse_literal(text, claims, &mut on_claim));
        let literals = literals.collect::<Result<_, _>>()?;
        Ok(Self {
            literals,
            has_wildcard_claim,
        })
    }

    /// Returns whether a value in the pattern would act as a wildcard in a binding key of this vhost.
    pub(super) fn inserts_wildcard(&self, vhost: &str) -> bool {
        let names_vhost = self.literals.iter().any(|literal| literal.0.len() > 1);
        self.has_wildcard_claim || (names_vhost && has_wildcard_word(vhost))
    }

    /// Returns whether the pattern matches a name in this vhost.
    pub(super) fn matches(&self, name: &str, vhost: &str) -> bool {
        let Some((first, others)) = self.literals.split_first() else {
            return false;
        };
        let Some(mut rest) = name.strip_prefix(&*first.text(vhost)) else {
            return false;
        };
        let Some((last, middle)) = others.split_last() else {
            return rest.is_empty();
        };
        // The earliest match leaves the most for later literals, so there is no backtracking.
        for literal in middle {
            match rest.split_once(&*literal.text(vhost)) {
                Some((_, after)) => rest = after,
                None => return false,
            }
        }
        rest.ends_with(&*last.text(vhost))
    }

    /// Returns the pattern for operators, decoded and with its claims. An asterisk that is not a
    /// wildcard is written `%2A`.
    pub(super) fn describe(&self) -> String {
        let literals = self.literals.iter();
        let texts = literals.map(|literal| literal.text("{vhost}").replace('*', "%2A"));
        texts.collect::<Vec<_>>().join("*")
    }
}

fn check_size(bytes: usize) -> Result<(), &'static str> {
    if bytes > PATTERN_BYTES_MAX {
        Err("a pattern is longer than 1024 bytes")
    } else {
        Ok(())
    }
}

/// Parses text without wildcards. `on_claim` sees each inserted value, and may refuse it.
fn parse_literal(
    text: &str,
    claims: &Claims,
    on_claim: &mut impl FnMut(&str) -> Result<(), &'static str>,
) -> Result<Literal, &'static str> {
    let (mut parts, mut part, mut rest) = (Vec::new(), String::new(), text);
    while let Some((before, after)) = rest.split_once('{') {
        part.push_str(&decoded(before)?);
        let (name, behind) = after.split_once('}').unwrap_or_default();
        rest = match claims.text(name).filter(|_| !name.is_empty()) {
            _ if name == VHOST_VARIABLE => {
                parts.push(std::mem::take(&mut part));
                behind
            }
            // `{team}*` would otherwise match every name.
            Some("") => return Err("a claim that it names is empty"),
            Some(value) => {
                on_claim(value)?;
                part.push_str(value);
                behind
            }
            // rabbitmq: braces that name no claim are ordinary text
            None => {
                part.push('{');
                after
            }
        };
    }
    part.push_str(&decoded(rest)?);
    parts.push(part);
    Ok(Literal(parts))
}

fn decoded(text: &str) -> Result<Cow<'_, str>, &'static str> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map_err(|_| "its percent-encoding is not UTF-8")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(pattern: &str, team: &str) -> Result<Pattern, &'static str> {
        let claims = json!({"team": team, "level": 3});
        let claims = claims.as_object().expect("an object").clone();
        Pattern::parse(pattern, &Claims::from(claims))
    }

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, name, matches) in [
            ("*", "", true),
            ("", "a", false),
            ("orders", "orders", true),
            ("orders", "orders.dead", false),
            ("orders", "my-orders", false),
            ("a.b", "axb", false),
            ("a*", "a", true),
            ("a*a", "a", false),
            ("*a*b*", "xaybz", true),
            ("*a*b", "ba", false),
            ("*ab*b", "ab", false),
            ("%2F", "/", true),
            ("%2A", "x", false),
            ("%2A", "*", true),
            ("a+b%", "a+b%", true),
            ("{vhost}.{team}-*", "prod.red-1", true),
            ("{vhost}.{team}-*", "test.red-1", false),
            ("%7Bteam%7D", "{team}", true),
            ("{level}{missing}{", "{level}{missing}{", true),
        ] {
            let parsed = parse(pattern, "red").expect("a pattern");
            assert_eq!(parsed.matches(name, "prod"), matches, "{pattern} {name}");
        }
    }

    #[test]
    fn inserted_values_are_never_syntax() {
        for (team, other) in [("*", "x"), ("%41", "A"), ("{vhost}", "prod"), ("a/b", "a")] {
            let pattern = parse("q-{team}", team).expect("a pattern");
            assert!(pattern.matches(&format!("q-{team}"), "prod"), "{team}");
            assert!(!pattern.matches(&format!("q-{other}"), "prod"), "{team}");
        }
        let pattern = parse("{vhost}", "red").expect("a pattern");
        assert!(!pattern.matches("anything", "*"));
        let pattern = parse("{team}-*", "*").expect("a pattern");
        assert_eq!(pattern.describe(), "%2A-*");
    }

    #[test]
    fn only_a_whole_word_of_a_value_is_a_wildcard() {
        for (pattern, team, vhost, expected) in [
            ("user.{team}", "#", "v", true),
            ("user.{team}.*", "a.*.b", "v", true),
            ("{vhost}.*", "red", "#", true),
            ("user.{team}.*", "a#", "#", false),
            ("user.#", "#", "#", false),
        ] {
            let parsed = parse(pattern, team).expect("a pattern");
            assert_eq!(parsed.inserts_wildcard(vhost), expected, "{pattern} {team}");
        }
    }

    #[test]
    fn empty_claims_and_huge_patterns_grant_nothing() {
        assert!(parse("{team}*", "").is_err());
        assert!(parse(&"{team}".repeat(20), &"x".repeat(100)).is_err());
        assert!(parse(&"*".repeat(2000), "red").is_err());
        assert!(parse("%FF", "red").is_err());
    }
}
