//! Reads responses as untyped JSON, in which a field that is missing or has another type is empty.
//!
//! This is for the responses that differ between RabbitMQ and SluiceMQ, and for
//! those that are printed with all their fields.

use serde_json::Value;

/// Returns a string field.
pub(crate) fn string<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// Returns the elements of a list field.
pub(crate) fn items<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    elements(&object[field])
}

/// Returns the listeners of the node that has sent an overview, which lists those of all nodes.
pub(crate) fn own_listeners(overview: &Value) -> impl Iterator<Item = &Value> {
    let all = items(overview, "listeners").iter();
    all.filter(move |listener| listener["node"] == overview["node"])
}

pub(crate) fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn into_elements(list: Value) -> Vec<Value> {
    match list {
        Value::Array(elements) => elements,
        _ => Vec::new(),
    }
}
