//! Removes credentials from URIs before they are printed.

use serde_json::Value;

/// Returns a URI without its user name, password and query. The query can hold a key's password.
pub(crate) fn uri(uri: &str) -> String {
    let (scheme, rest) = uri.split_at(uri.find("://").map_or(0, |at| at + 3));
    // A password that was not percent-encoded can contain any delimiter.
    let address = match rest.rsplit_once('@') {
        // The last `@` may be in the query.
        Some((before, _)) if before.contains('?') => "(hidden)",
        Some((_, address)) => address,
        None => rest,
    };
    let address = address.split('?').next().unwrap_or_default();
    format!("{scheme}{address}")
}

/// Applies [`uri`] to each URI in a text.
pub(crate) fn text(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.contains("://") {
        true => uri(word),
        false => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Applies [`uri`] to each URI in a JSON value.
pub(crate) fn value(json: &mut Value) {
    match json {
        Value::String(string) if string.contains("://") => *string = uri(string),
        Value::Array(items) => items.iter_mut().for_each(value),
        Value::Object(fields) => fields.values_mut().for_each(value),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_form_of_a_password_is_left() {
        assert_eq!(uri("amqps://u:a@/b@mq/v?password=c"), "amqps://mq/v");
        assert_eq!(uri("amqps://mq?password=a@b"), "amqps://(hidden)");
        assert_eq!(uri("u:secret@mq"), "mq");
        assert_eq!(text("bad amqp://u:p@mq URI"), "bad amqp://mq URI");
        let mut upstream = json!({"value": {"uri": ["amqp://u:p@a", "amqp://b"], "max-hops": 1}});
        value(&mut upstream);
        assert_eq!(
            upstream,
            json!({"value": {"uri": ["amqp://a", "amqp://b"], "max-hops": 1}})
        );
    }
}
