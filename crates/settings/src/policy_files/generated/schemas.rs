//! Describes policy files and `broker.yaml` as JSON Schemas, for editors. They check keys and the types of
//! values. References and the rules between keys are left to the broker.

use std::collections::BTreeSet;

use broker_core::consequences::LOSS_CAUSES;
use broker_core::exchange::ExchangeKind;
use broker_core::metadata::{BYTE_LIMITS, USER_LIMITS, VHOST_LIMITS};
use broker_core::permission::USER_TAGS;
use broker_core::policy::PolicyScope;
use broker_core::setting_table::{self, Setting, Unit, Values};
use broker_core::settings::{QueueKind, RETRY_MULTIPLIER_MAX};
use serde_json::{Map, Value, json};

use crate::key_path::KeyPath;
use crate::keys::{KeyLookup, Keys};
use crate::link_file::LinkFile;
use crate::policy_files::{objects, policies, reader};

const DRAFT: &str = "http://json-schema.org/draft-07/schema#";

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/definitions/{name}")})
}

/// Describes a map with only these keys. Like a list, it may be left empty.
fn map<'a>(keys: impl IntoIterator<Item = &'a str>, of: impl Fn(&str) -> Value) -> Value {
    let properties = Map::from_iter(keys.into_iter().map(|key| (key.to_owned(), of(key))));
    json!({"type": ["object", "null"], "additionalProperties": false, "properties": properties})
}

fn list(keys: &[&str], required: &[&str], of: impl Fn(&str) -> Value) -> Value {
    let mut item = map(keys.iter().copied(), of);
    (item["type"], item["required"]) = (json!("object"), json!(required));
    json!({"type": ["array", "null"], "items": item})
}

fn described(mut schema: Value, description: &str) -> Value {
    if schema.get("$ref").is_some() {
        schema = json!({"allOf": [schema]});
    }
    schema["description"] = json!(description);
    schema
}

fn values(values: Values, unit: Option<Unit>, version: u8) -> Value {
    match (values, unit) {
        (_, Some(Unit::Bytes)) => reference("size"),
        (_, Some(Unit::Milliseconds)) => reference(&format!("duration{version}")),
        (Values::Integer { min, max }, _) => {
            let bounds = [("minimum", min), ("maximum", max)].into_iter();
            let bounds = bounds.filter_map(|(key, own)| Some((key.to_owned(), json!(own?))));
            Value::Object(
                bounds
                    .chain([("type".to_owned(), json!("integer"))])
                    .collect(),
            )
        }
        (Values::Multiplier, _) => {
            json!({"type": "number", "minimum": 1, "maximum": RETRY_MULTIPLIER_MAX})
        }
        (Values::Bool, _) => json!({"type": "boolean"}),
        (Values::Text, _) => json!({"type": "string"}),
        (Values::HeaderName, _) => json!({"type": "string", "minLength": 1, "maxLength": 255}),
        (Values::Age, _) => json!({"type": "string", "pattern": "^([0-9]+[YM]|([0-9]+[Ddhms])+)$"}),
        (Values::Choice { words, retired }, _) => json!({"enum": ([words, retired].concat())}),
    }
}

fn policy_key(key: &str, version: u8) -> Value {
    let setting: &Setting = setting_table::find(key).expect("a policy key");
    described(
        values(setting.values, setting.unit, version),
        setting.description,
    )
}

fn queue_argument(name: &str, version: u8) -> Value {
    let setting = setting_table::find_argument(name).expect("an argument");
    described(
        values(setting.argument_values(), setting.unit, version),
        setting.description,
    )
}

fn limits(names: &[&str]) -> Value {
    map(names.iter().copied(), |name| {
        let integer = json!({"type": "integer"});
        if BYTE_LIMITS.contains(&name) {
            json!({"anyOf": [integer, reference("size")]})
        } else {
            integer
        }
    })
}

/// Describes the keys that mean the same in every kind of entry.
fn common(key: &str) -> Value {
    match key {
        "durable"
        | "auto_delete"
        | "internal"
        | "delete"
        | "drop_waiting"
        | "prune"
        | "adopt"
        | "additive"
        | "change_arguments"
        | "change_type"
        | "external"
        | "protected_from_deletion" => {
            json!({"type": "boolean"})
        }
        "arguments" => json!({"type": ["object", "null"]}),
        "default_queue_type" => json!({"enum": (QueueKind::ALL.map(QueueKind::name))}),
        "tags" => json!({"type": "array", "items": {"type": "string"}}),
        _ => json!({"type": "string"}),
    }
}

fn policy_list(definition: &str) -> Value {
    list(
        &policies::POLICY_KEYS,
        &["name", "pattern", "definition"],
        |key| match key {
            "apply_to" | "apply-to" => {
                json!({"enum": ["all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges"]})
            }
            "priority" => json!({"type": "number"}),
            "definition" => reference(definition),
            _ => common(key),
        },
    )
}

fn links(kind: LinkFile, version: u8) -> Value {
    list(&objects::link_keys(kind), &["name"], |key| match key {
        "name" | "external" => common(key),
        _ if objects::LINK_DURATIONS.iter().any(|(own, _)| *own == key) => {
            reference(&format!("duration{version}"))
        }
        _ => json!({}),
    })
}

fn vhost_key(key: &str, version: u8) -> Value {
    match key {
        "policies" => {
            let mut list = policy_list("any_map");
            let definition = |name: &str| json!({"properties": {"definition": reference(&format!("{name}{version}"))}});
            list["items"]["if"] =
                json!({"required": ["additive"], "properties": {"additive": {"const": true}}});
            list["items"]["then"] = definition("additive_definition");
            list["items"]["else"] = definition("definition");
            list
        }
        "operator_policies" | "operator-policies" => {
            policy_list(&format!("operator_definition{version}"))
        }
        "defaults" => reference(&format!("definition{version}")),
        "limits" => limits(&VHOST_LIMITS),
        "permissions" => list(&objects::PERMISSION_KEYS, &["user"], common),
        "topic_permissions" => list(
            &objects::TOPIC_PERMISSION_KEYS,
            &["user", "exchange"],
            common,
        ),
        "exchanges" => {
            let mut all = list(&objects::EXCHANGE_KEYS, &["name"], |key| match key {
                "type" => json!({"enum": (ExchangeKind::ALL.map(ExchangeKind::name))}),
                _ => common(key),
            });
            all["items"]["anyOf"] = json!([{"required": ["type"]}, {"required": ["external"]}]);
            all
        }
        "queues" => list(&objects::QUEUE_KEYS, &["name"], |key| match key {
            "type" => common("default_queue_type"),
            "arguments" => map(objects::queue_argument_names(), |name| {
                queue_argument(name, version)
            }),
            _ => common(key),
        }),
        "bindings" => list(&objects::BINDING_KEYS, &["source"], common),
        "shovels" => links(LinkFile::Shovels, version),
        "upstreams" => links(LinkFile::Upstreams, version),
        _ => common(key),
    }
}

fn set_name() -> Value {
    json!({"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$"})
}

fn file(version: u8) -> Value {
    let vhost_keys = reader::VHOST_KEYS
        .into_iter()
        .chain(["operator-policies"])
        .chain(objects::VHOST_KEYS);
    let vhost = map(vhost_keys, |key| vhost_key(key, version));
    map(
        reader::TOP_KEYS.into_iter().chain(objects::TOP_KEYS),
        |key| match key {
            "version" => json!({"const": version}),
            "name" => set_name(),
            "adopt_from" => json!({"type": "array", "items": set_name()}),
            "vhosts" => json!({"type": ["object", "null"], "additionalProperties": vhost}),
            "users" => list(&objects::USER_KEYS, &["name"], |key| match key {
                "password_hash" => {
                    json!({"type": "string", "pattern": "^([A-Za-z0-9+/=\\s]{28,})?$"})
                }
                "hashing_algorithm" => json!({"enum": objects::HASHING_ALGORITHMS}),
                "tags" => {
                    json!({"type": "array", "items": {"type": "string", "examples": USER_TAGS}})
                }
                "limits" => limits(&USER_LIMITS),
                _ => common(key),
            }),
            "accept_loss" => list(
                &[&objects::LOSS_KEYS[..], &LOSS_CAUSES.map(|own| own.key)].concat(),
                &[],
                |key| {
                    if objects::LOSS_KEYS.contains(&key) {
                        common(key)
                    } else {
                        policy_key(key, version)
                    }
                },
            ),
            _ => common(key),
        },
    )
}

pub(super) fn of_policies() -> Value {
    let with_unit = json!({"type": "string", "pattern": "^([0-9]+ ?(ms|s|m|h|d|D) ?)+$"});
    let bare = json!({"type": ["integer", "string"], "minimum": 0, "pattern": "^[0-9]+$"});
    let mut definitions = json!({
        "size": {"type": ["integer", "string"], "minimum": 0, "pattern": "^[0-9]+(\\.[0-9]+)? ?(B|kB|[KMGT]i?B)?$"},
        "any_map": {"type": "object"},
        "duration1": {"anyOf": [with_unit, bare]},
        "duration2": {"anyOf": [with_unit, {"const": 0}]},
    });
    for version in [1, 2] {
        for (name, scope) in [
            ("definition", PolicyScope::User),
            ("operator_definition", PolicyScope::Operator),
        ] {
            let keys = setting_table::policy_keys(scope).map(|own| own.key);
            definitions[format!("{name}{version}")] = map(keys, |key| policy_key(key, version));
        }
        let keys = setting_table::policy_keys(PolicyScope::User).map(|own| own.key);
        let or_null = |key: &str| json!({"anyOf": [{"type": "null"}, reference(&format!("definition{version}/properties/{key}"))]});
        definitions[format!("additive_definition{version}")] = map(keys, or_null);
    }
    json!({
        "$schema": DRAFT,
        "title": "SluiceMQ policy file",
        "if": {"type": "object", "required": ["version"], "properties": {"version": {"const": 2}}},
        "then": file(2),
        "else": file(1),
        "definitions": definitions,
    })
}

pub(super) fn of_broker() -> Value {
    let mut schema = section(&Keys::new(), &KeyPath::default());
    (schema["$schema"], schema["title"]) = (json!(DRAFT), json!("SluiceMQ configuration"));
    schema
}

fn section(keys: &Keys, path: &KeyPath) -> Value {
    let defaults = keys.default(path).and_then(serde_yaml::Value::as_mapping);
    let names = defaults
        .into_iter()
        .flat_map(|own| own.keys())
        .filter_map(serde_yaml::Value::as_str);
    map(names, |name| {
        let path = path.child(name);
        let KeyLookup::Key(default) = keys.look_up(&path) else {
            return section(keys, &path);
        };
        let mut schema = setting(keys, &path, default);
        if let Some(pattern) = pattern_of(&path) {
            schema["pattern"] = json!(pattern);
        }
        if let (Ok([explained]), 2) = (
            crate::explain(&path.to_string()).as_deref(),
            path.steps().len(),
        ) {
            schema["description"] = json!(explained.description.join("\n"));
        }
        schema
    })
}

/// Returns the pattern of a key's texts, if it takes a choice of words, a duration or a size. The parser
/// shows which by the samples that it accepts.
fn pattern_of(path: &KeyPath) -> Option<String> {
    let dotted = path.to_string();
    let parse = |text: &str| {
        let tree = dotted
            .rsplit('.')
            .fold(json!(text), |inner, key| json!({key: inner}));
        serde_json::from_value::<crate::Settings>(tree).map_err(|error| error.to_string())
    };
    let error = parse("?").err()?;
    let numbers = [
        ("1s", "[0-9]+|([0-9]+ ?(ms|s|m|h|d|D) ?)+"),
        ("1MiB", "[0-9.]+ ?[A-Za-z%]*"),
    ];
    let numbers = numbers
        .into_iter()
        .filter(|(sample, _)| parse(sample).is_ok());
    let mut choices = Vec::from_iter(numbers.map(|(_, pattern)| pattern.to_owned()));
    let words = error.split(|own: char| !own.is_alphanumeric() && !"-_.".contains(own));
    let words = words.chain(["off", "none", "never", "auto", "unlimited", "infinity"]);
    let words = BTreeSet::from_iter(words.filter(|own| !own.is_empty() && parse(own).is_ok()));
    let is_example = |word: &&str| word.starts_with(|own: char| own.is_ascii_digit());
    let is_choice = choices.is_empty();
    let words = words
        .into_iter()
        .filter(|own| is_choice || !is_example(own));
    choices.extend(words.map(|own| own.replace('.', "\\.")));
    if is_choice && (choices.len() < 2 || ["word", "7"].iter().any(|own| parse(own).is_ok())) {
        return None;
    }
    Some(format!("^({})$", choices.join("|")))
}

/// The default shows a key's type. Sizes, durations and limits print as strings, and also take numbers
/// and `off`, which some tools read as `false`.
fn setting(keys: &Keys, path: &KeyPath, default: &serde_yaml::Value) -> Value {
    use serde_yaml::Value as Yaml;
    match (default, keys.has_entries(path)) {
        (Yaml::Sequence(_), true) => {
            json!({"type": ["array", "null"], "items": section(keys, &path.item(0))})
        }
        (_, true) => {
            json!({"type": ["object", "null"], "additionalProperties": section(keys, &path.child("NAME"))})
        }
        (Yaml::Sequence(_), _) => json!({"type": ["array", "null"]}),
        (Yaml::Mapping(_), _) => json!({"type": ["object", "null"]}),
        (Yaml::Bool(_), _) => json!({"type": "boolean"}),
        (Yaml::Number(_), _) => json!({"type": "number"}),
        (Yaml::String(_), _) => json!({"type": ["string", "number", "boolean"]}),
        _ => json!({"type": ["string", "number", "boolean", "array", "null"]}),
    }
}
