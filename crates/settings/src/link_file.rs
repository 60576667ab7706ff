//! Reads the YAML files that declare shovels and federation upstreams.
//!
//! This module knows the layout of a file, and the caller knows the keys of an entry. Errors never
//! quote a value, because URIs contain passwords.

use std::path::Path;

use broker_core::names::NAME_BYTES_MAX;
use broker_core::parameter_error::ParameterError;
use broker_core::policy_value::PolicyValue;
use broker_core::value_checks::check_depth;
use broker_core::{VhostName, link_keys};
use serde_yaml::Value;

use crate::error::{Diagnostic, Problem, SettingsError};
use crate::key_path::KeyPath;
use crate::layer::LayerSource;
use crate::load::read_text;
use crate::plain_terms::link_error_text;
use crate::policy_files::to_policy_value;
use crate::yaml::{self, LocateTarget};

/// The endings of the keys whose value is the path of a secret.
const FILE_KEYS: [&str; 2] = ["uri-file", "password-file"];

/// What a file declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFile {
    /// Shovels.
    Shovels,
    /// Federation upstreams.
    Upstreams,
}

impl LinkFile {
    /// Returns the file's only key.
    pub fn key(self) -> &'static str {
        match self {
            Self::Shovels => "shovels",
            Self::Upstreams => "upstreams",
        }
    }

    /// Returns the component of the runtime parameters that store its entries.
    pub fn component(self) -> &'static str {
        match self {
            Self::Shovels => link_keys::SHOVEL,
            Self::Upstreams => link_keys::UPSTREAM,
        }
    }

    pub(crate) fn link_keys(self) -> &'static [&'static str] {
        match self {
            Self::Shovels => link_keys::SHOVEL_KEYS,
            Self::Upstreams => link_keys::UPSTREAM_KEYS,
        }
    }
}

/// An entry of a file.
#[derive(Clone, PartialEq)]
pub struct DeclaredLink {
    /// Its vhost.
    pub vhost: VhostName,
    /// Its name.
    pub name: String,
    /// Its other keys. The paths of secrets are absolute.
    pub value: PolicyValue,
}

/// Reads a file. `check` returns the errors in the keys of one entry. Returns `None` for a
/// [blank file](crate::BlankFile).
///
/// # Errors
/// The errors of the file, up to a limit, each with the position of its entry.
pub fn load_links(
    kind: LinkFile,
    path: &Path,
    check: impl Fn(&DeclaredLink) -> Vec<ParameterError>,
) -> Result<Option<Vec<DeclaredLink>>, SettingsError> {
    let mut errors = Vec::new();
    let Some(text) = read_text(path, &mut errors) else {
        return Err(SettingsError { errors });
    };
    let tree = yaml::read(&text);
    let source = LayerSource::File {
        path: path.to_owned(),
        text,
    };
    let tree = tree.map_err(|error| SettingsError {
        errors: vec![Diagnostic {
            origin: source.origin(error.position),
            key: error.key,
            problem: error.problem,
        }],
    })?;
    if tree.is_null() {
        return Ok(None);
    }
    let (links, problems) = read_links(kind, &tree, path, &check);
    for (at, why) in problems.into_iter().take(yaml::ERRORS_MAX) {
        errors.push(Diagnostic {
            origin: source.origin_of(&at, LocateTarget::Value),
            key: (!at.steps().is_empty()).then(|| at.to_string()),
            problem: Problem::Refused { why },
        });
    }
    if errors.is_empty() {
        Ok(Some(links))
    } else {
        Err(SettingsError { errors })
    }
}

fn read_links(
    kind: LinkFile,
    tree: &Value,
    file: &Path,
    check: &impl Fn(&DeclaredLink) -> Vec<ParameterError>,
) -> (Vec<DeclaredLink>, Vec<(KeyPath, String)>) {
    let key = kind.key();
    let Some(items) = list_of(tree, key) else {
        let why = format!("the file must have one key, `{key}`, with a list of {key}");
        return (Vec::new(), vec![(KeyPath::default(), why)]);
    };
    let mut links: Vec<DeclaredLink> = Vec::new();
    let mut problems = Vec::new();
    for (nth, item) in items.iter().enumerate() {
        let found = match read_link(item, file) {
            Ok(link) => {
                let refused = check(&link);
                let mut found: Vec<String> = refused.iter().map(link_error_text).collect();
                let mut earlier = links.iter();
                if earlier.any(|other| other.vhost == link.vhost && other.name == link.name) {
                    let name = &link.name;
                    found.push(format!("{name:?} is defined twice; keep one of them"));
                }
                links.push(link);
                found
            }
            Err(why) => vec![why],
        };
        let at = KeyPath::dotted(key).item(nth);
        problems.extend(found.into_iter().map(|why| (at.clone(), why)));
    }
    (links, problems)
}

fn list_of<'a>(tree: &'a Value, key: &str) -> Option<&'a [Value]> {
    let list = match tree {
        Value::Mapping(keys) if keys.is_empty() => return Some(&[]),
        Value::Mapping(keys) if keys.len() == 1 => keys.get(key)?,
        _ => return None,
    };
    match list {
        Value::Null => Some(&[]),
        Value::Sequence(items) => Some(items),
        _ => None,
    }
}

pub(crate) fn read_link(item: &Value, file: &Path) -> Result<DeclaredLink, String> {
    let PolicyValue::Map(mut entries) = to_policy_value(item) else {
        return Err("an entry must be a map; begin it with `- name: …`".to_owned());
    };
    let name = take_name(&mut entries, "name")?.ok_or("an entry needs `name`; add it")?;
    let vhost = take_name(&mut entries, "vhost")?;
    for (key, value) in &mut entries {
        let is_path = FILE_KEYS.iter().any(|ending| key.ends_with(ending));
        if let Some(secret) = value.as_text().filter(|_| is_path) {
            let beside = file.with_file_name("").join(secret);
            let absolute = std::path::absolute(&beside).unwrap_or(beside);
            *value = PolicyValue::text(absolute.to_string_lossy());
        }
    }
    let value = PolicyValue::Map(entries);
    check_depth(value.depth(), "the entry").map_err(|refusal| refusal.to_string())?;
    Ok(DeclaredLink {
        vhost: VhostName::new(vhost.as_deref().unwrap_or("/")),
        name,
        value,
    })
}

/// Removes a key and returns its value, which must be a valid name.
fn take_name(
    entries: &mut Vec<(Box<str>, PolicyValue)>,
    key: &str,
) -> Result<Option<String>, String> {
    let Some(at) = entries.iter().position(|(name, _)| &**name == key) else {
        return Ok(None);
    };
    match entries.remove(at).1 {
        PolicyValue::Text(text) if (1..=NAME_BYTES_MAX).contains(&text.len()) => {
            Ok(Some(text.into_string()))
        }
        _ => Err(format!("`{key}` must be a string of 1 to 255 bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (Vec<DeclaredLink>, Vec<String>) {
        let tree: Value = serde_yaml::from_str(text).unwrap();
        let no_problems = |_: &DeclaredLink| Vec::new();
        let (shovels, problems) = read_links(
            LinkFile::Shovels,
            &tree,
            Path::new("/etc/shovels.yaml"),
            &no_problems,
        );
        (shovels, problems.into_iter().map(|(_, why)| why).collect())
    }

    #[test]
    fn vhost_has_a_default_and_secret_paths_are_relative_to_the_file() {
        let (shovels, problems) = read("shovels: [{name: s, src-password-file: secret}]");
        assert_eq!(problems, [""; 0]);
        assert_eq!(shovels[0].vhost.as_str(), "/");
        let path = shovels[0].value.get("src-password-file");
        assert_eq!(path, Some(&PolicyValue::text("/etc/secret")));
        assert_eq!(shovels[0].value.get("name"), None);
    }

    #[test]
    fn a_wrong_layout_is_explained() {
        for (text, expected) in [
            ("shovel: []", "one key"),
            ("shovels: [amqp]", "must be a map"),
            ("shovels: [{src-queue: q}]", "needs `name`"),
            ("shovels: [{name: 1}]", "must be a string"),
            ("shovels: [{name: s}, {name: s, vhost: /}]", "twice"),
        ] {
            assert!(read(text).1.concat().contains(expected), "{text}");
        }
    }
}
