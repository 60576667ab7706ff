//! Merges layers with the `config` crate, and finds the keys that differ from their defaults.

use config::{Config, ConfigError, Map, ValueKind};
use serde_yaml::Value;

use crate::error::{ConfigOrigin, Diagnostic, Problem, SettingsError};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, winning_source};
use crate::sections::Settings;
use crate::yaml::LocateTarget;

/// A key whose value differs from its default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedKey {
    /// The key's full path.
    pub key: String,
    /// The value on one line. Secrets are hidden.
    pub value: String,
    /// The source that set it last.
    pub origin: ConfigOrigin,
}

/// Returns the effective settings: each key has the value of the last layer that sets it.
pub(crate) fn merge_layers(layers: &[Layer]) -> Result<Settings, SettingsError> {
    let stack = layers.iter().fold(Config::builder(), |stack, layer| {
        stack.add_source(TreeSource(layer.tree.clone()))
    });
    stack
        .build()
        .and_then(Config::try_deserialize)
        .map_err(|error| {
            // Not expected: each layer alone deserialized as `Settings`, so the merged tree does
            // too.
            let problem = Problem::MergeFailed {
                why: error.to_string(),
            };
            SettingsError {
                errors: vec![Diagnostic {
                    origin: ConfigOrigin::Default,
                    key: None,
                    problem,
                }],
            }
        })
}

/// Adapts a YAML tree to the `config` crate's `Source` trait.
#[derive(Clone, Debug)]
struct TreeSource(Value);

impl config::Source for TreeSource {
    fn clone_into_box(&self) -> Box<dyn config::Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, config::Value>, ConfigError> {
        Ok(entries(&self.0))
    }
}

fn entries(tree: &Value) -> Map<String, config::Value> {
    let pairs = tree.as_mapping().into_iter().flatten();
    pairs
        .filter_map(|(key, value)| Some((key.as_str()?.to_owned(), to_config_value(value))))
        .collect()
}

fn to_config_value(value: &Value) -> config::Value {
    let kind = match value {
        Value::Null => ValueKind::Nil,
        Value::Bool(b) => ValueKind::Boolean(*b),
        Value::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(signed), _) => ValueKind::I64(signed),
            (None, Some(unsigned)) => ValueKind::U64(unsigned),
            (None, None) => ValueKind::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        Value::String(text) => ValueKind::String(text.clone()),
        Value::Sequence(items) => ValueKind::Array(items.iter().map(to_config_value).collect()),
        Value::Mapping(_) => ValueKind::Table(entries(value)),
        Value::Tagged(tagged) => return to_config_value(&tagged.value),
    };
    config::Value::new(None, kind)
}

/// Returns the keys whose value is not the default, each with the source that set it.
pub(crate) fn changed_keys(keys: &Keys, layers: &[Layer], settings: &Settings) -> Vec<ChangedKey> {
    let Ok(tree) = serde_yaml::to_value(settings) else {
        return Vec::new();
    };
    let differs = |path: &KeyPath| path.value(&tree) != path.value(keys.defaults());
    let paths = keys.all().into_iter().map(|key| KeyPath::dotted(&key));
    paths
        .filter(differs)
        .map(|path| ChangedKey {
            value: layer::format_for_log(&path, path.value(&tree).unwrap_or(&Value::Null)),
            origin: winning_source(layers, &path).origin_of(&path, LocateTarget::Value),
            key: path.to_string(),
        })
        .collect()
}

/// Returns the full paths of the keys whose values differ between two settings.
pub fn differing_keys(one: &Settings, other: &Settings) -> Vec<String> {
    let keys = Keys::new();
    let trees = [one, other].map(serde_yaml::to_value);
    let [Ok(one), Ok(other)] = trees else {
        return Vec::new();
    };
    let differs = |key: &String| {
        let path = KeyPath::dotted(key);
        path.value(&one) != path.value(&other)
    };
    keys.all().into_iter().filter(differs).collect()
}
