//! Compares two definitions documents.

use std::collections::BTreeMap;

use serde_json::Value;

/// The lists in a definitions document, each with the fields that identify an item.
pub const LISTS: [(&str, &[&str]); 11] = [
    ("vhosts", &["name"]),
    ("users", &["name"]),
    ("permissions", &["vhost", "user"]),
    ("topic_permissions", &["vhost", "user", "exchange"]),
    ("parameters", &["vhost", "component", "name"]),
    ("global_parameters", &["name"]),
    ("policies", &["vhost", "name"]),
    ("operator_policies", &["vhost", "name"]),
    ("exchanges", &["vhost", "name"]),
    ("queues", &["vhost", "name"]),
    (
        "bindings",
        &[
            "vhost",
            "source",
            "destination_type",
            "destination",
            "routing_key",
            "arguments",
        ],
    ),
];

/// Formats a field that identifies an item; `None` if the item lacks it.
pub type FieldFormat = fn(Option<&Value>) -> String;

/// An item that differs between two documents.
#[derive(Debug, PartialEq)]
pub struct Difference {
    /// `+` if only the new document has it, `~` if its fields differ, `-` if only the current one
    /// has it.
    pub sign: char,
    /// One of [`LISTS`].
    pub list: &'static str,
    /// The fields that identify it, separated by spaces.
    pub item: String,
    /// Each field that differs, with its current and its new value.
    pub fields: Vec<(String, Value, Value)>,
}

/// Returns the items that differ. Lists and fields that the new document omits are not compared.
pub fn differences(current: &Value, new: &Value, format: FieldFormat) -> Vec<Difference> {
    let mut found = Vec::new();
    for (list, keys) in LISTS {
        if !new[list].is_array() {
            continue;
        }
        let mut add = |sign: char, item: String, fields: Vec<(String, Value, Value)>| {
            found.push(Difference {
                sign,
                list,
                item,
                fields,
            });
        };
        let mut left = by_key(&current[list], keys, format);
        for (item, new) in by_key(&new[list], keys, format) {
            match left.remove(&item).map(|old| changed_fields(old, new)) {
                None => add('+', item, Vec::new()),
                Some(fields) if fields.is_empty() => {}
                Some(fields) => add('~', item, fields),
            }
        }
        for item in left.into_keys() {
            add('-', item, Vec::new());
        }
    }
    found
}

fn by_key<'a>(items: &'a Value, keys: &[&str], format: FieldFormat) -> BTreeMap<String, &'a Value> {
    let name = |item: &Value| {
        let parts: Vec<_> = keys.iter().map(|key| format(item.get(key))).collect();
        parts.join(" ").trim_end().to_owned()
    };
    let items = items.as_array().into_iter().flatten();
    items.map(|item| (name(item), item)).collect()
}

/// Returns the fields of the new item that have another value in the current one.
fn changed_fields(current: &Value, new: &Value) -> Vec<(String, Value, Value)> {
    let fields = new.as_object().into_iter().flatten();
    fields
        .filter(|(key, new)| current.get(key.as_str()) != Some(*new))
        .map(|(key, new)| {
            let old = current.get(key.as_str()).cloned().unwrap_or_default();
            (key.clone(), old, new.clone())
        })
        .collect()
}
