//! Looks up the documentation, default and environment variable of a key.
//!
//! The documentation comes from the comments in `config/broker.yaml`. That file is compiled into
//! the program, so the text always matches the running version.

use crate::key_path::KeyPath;
use crate::keys::{KeyLookup, Keys};
use crate::layer;

const REFERENCE: &str = include_str!("../../../config/broker.yaml");

/// The documentation of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The full path.
    pub key: String,
    /// The lines of the key's comment in the reference file.
    pub description: Vec<String>,
    /// The default on one line; `None` for a section.
    pub default: Option<String>,
    /// The environment variable that sets it; `None` for a section.
    pub variable: Option<String>,
}

/// Returns the full paths of all keys, section by section.
pub fn key_names() -> Vec<String> {
    Keys::new().all()
}

/// Returns the documentation of a key, or of each key of a section.
///
/// # Errors
/// The key does not exist. The error holds the most similar existing key, if there is one.
pub fn explain(wanted: &str) -> Result<Vec<Explanation>, Option<String>> {
    let keys = Keys::new();
    let path = KeyPath::dotted(wanted);
    match keys.look_up(&path) {
        KeyLookup::Key(_) => Ok(vec![explain_key(&keys, wanted)]),
        KeyLookup::Section => {
            let below = keys.keys_in(&path);
            Ok(below.iter().map(|key| explain_key(&keys, key)).collect())
        }
        KeyLookup::Unknown => Err(keys.nearest(wanted, &KeyPath::default())),
    }
}

fn explain_key(keys: &Keys, key: &str) -> Explanation {
    let path = KeyPath::dotted(key);
    Explanation {
        key: key.to_owned(),
        description: reference_comment(key),
        default: keys
            .default(&path)
            .map(|value| layer::format_for_log(&path, value)),
        variable: Some(format!(
            "{}{}",
            crate::VARIABLE_PREFIX,
            key.to_ascii_uppercase().replace('.', "__")
        )),
    }
}

/// Returns the comment above the key, or above the group of keys that it belongs to. A key inside
/// an entry, such as `flow.users.NAME.channel_flow`, gets the comment of the key that holds the
/// entries.
fn reference_comment(key: &str) -> Vec<String> {
    let mut words = key.split('.');
    let (Some(section), Some(name)) = (words.next(), words.next()) else {
        return Vec::new();
    };
    let mut lines = REFERENCE
        .lines()
        .skip_while(|line| line.strip_suffix(':') != Some(section))
        .skip(1)
        .take_while(|line| line.is_empty() || line.starts_with(' '));
    let mut comment: Vec<String> = Vec::new();
    let mut after_key = false;
    for line in &mut lines {
        let line = line.trim();
        if let Some(words) = line.strip_prefix('#') {
            if after_key {
                comment.clear();
                after_key = false;
            }
            comment.push(words.trim_prefix(' ').to_owned());
        } else if let Some((found, _)) = line.split_once(':') {
            if found == name {
                return comment;
            }
            after_key = true;
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_explained() {
        for key in Keys::new().all() {
            let explained = explain(&key).expect("the key exists");
            assert!(
                !explained[0].description.is_empty(),
                "{key} has no description"
            );
        }
    }

    #[test]
    fn explain_shows_the_default_and_the_variable() {
        let [found] = &explain("limits.heartbeat").expect("the key exists")[..] else {
            panic!("one key")
        };
        assert_eq!(found.default.as_deref(), Some("1m"));
        let variable = found.variable.as_deref();
        assert_eq!(variable, Some("SLUICEMQ__LIMITS__HEARTBEAT"));
        assert!(
            found.description[0].starts_with("Heartbeat period"),
            "{found:?}"
        );
    }

    #[test]
    fn keys_of_entries_are_explained_with_the_key_that_has_them() {
        let [found] = &explain("flow.users").expect("the key exists")[..] else {
            panic!("one key")
        };
        assert_eq!(found.default.as_deref(), Some("{}"));
        let [channel_flow, _] = &explain("flow.users.batch").expect("a name's keys")[..] else {
            panic!("two keys")
        };
        assert_eq!(channel_flow.key, "flow.users.batch.channel_flow");
        assert_eq!(channel_flow.description, found.description);
    }

    #[test]
    fn explain_suggests_the_nearest_key() {
        assert_eq!(
            explain("limits.hartbeat"),
            Err(Some("limits.heartbeat".to_owned()))
        );
    }
}
