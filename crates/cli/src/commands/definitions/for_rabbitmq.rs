//! Removes SluiceMQ's extensions from exported definitions. RabbitMQ refuses a whole file for one
//! policy key or limit that it does not know. The lists are those of RabbitMQ 4.3.

use serde_json::Value;

/// The keys of both policies and operator policies.
const OPERATOR_KEYS: &[&str] = &[
    "delayed-retry-max",
    "delayed-retry-min",
    "delayed-retry-type",
    "delivery-limit",
    "expires",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "overflow",
    "queue-version",
    "target-group-size",
];
/// The further keys of policies. Those of federation are left out with the links.
const POLICY_KEYS: &[&str] = &[
    "alternate-exchange",
    "consumer-disconnected-timeout",
    "consumer-timeout",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
    "initial-cluster-size",
    "max-age",
    "queue-leader-locator",
    "queue-mode",
    "stream-filter-size-bytes",
    "stream-max-segment-size-bytes",
];

/// The fields that RabbitMQ would ignore, each with what it holds.
const IGNORED_FIELDS: [(&str, &str); 3] = [
    ("sluicemq_defaults", "the defaults"),
    ("sluicemq_earlier_arguments", "the earlier arguments"),
    ("sluicemq_paused", "the pause"),
];

/// Removes what RabbitMQ would refuse, and returns a description of each omission.
pub(super) fn remove_extensions(definitions: &mut Value) -> Vec<String> {
    let mut omissions = Vec::new();
    // The export of one vhost has its limits at the top level.
    for key in remove_keys(definitions.get_mut("limits"), "vhost") {
        omissions.push(format!("{key} of the vhost"));
    }
    remove_ignored_fields(definitions, "the vhost", &mut omissions);
    for (list, noun) in [
        ("vhosts", "vhost"),
        ("users", "user"),
        ("policies", "policy"),
        ("parameters", "parameter"),
        ("queues", "queue"),
    ] {
        if let Some(items) = definitions.get_mut(list).and_then(Value::as_array_mut) {
            items.retain_mut(|item| reduce(item, noun, &mut omissions));
        }
    }
    omissions
}

/// Removes the extensions of one object, and returns whether the object stays.
fn reduce(item: &mut Value, noun: &str, omissions: &mut Vec<String>) -> bool {
    let kind = item["component"].as_str().unwrap_or(noun).to_owned();
    let mut title = format!("{kind} {}", item["name"]);
    if let Some(vhost) = item.get("vhost") {
        title.push_str(&format!(" in vhost {vhost}"));
    }
    // RabbitMQ would apply it in place of the other policies, and their keys would be lost.
    if item["additive"] == true {
        omissions.push(format!(
            "{title}, which is additive; copy its keys into the other policies"
        ));
        return false;
    }
    let (pointer, may_be_empty) = match kind.as_str() {
        "vhost" | "user" => ("/limits", true),
        "queue" => ("/arguments", true),
        "policy" => ("/definition", false),
        "operator_policy" => ("/value/definition", false),
        "vhost-limits" => ("/value", false),
        // A link needs a plugin there, and could lose messages without its own keys.
        _ => {
            omissions.push(title);
            return false;
        }
    };
    remove_ignored_fields(item, &title, omissions);
    for key in remove_keys(item.pointer_mut(pointer), &kind) {
        omissions.push(format!("{key} of {title}"));
    }
    let rest = item.pointer(pointer).and_then(Value::as_object);
    let stays = may_be_empty || rest.is_none_or(|keys| !keys.is_empty());
    if !stays {
        omissions.push(format!("{title}, which has no other keys"));
    }
    stays
}

/// Removes SluiceMQ's fields from an object, and names those that stand for a setting of their own.
fn remove_ignored_fields(item: &mut Value, title: &str, omissions: &mut Vec<String>) {
    let Some(fields) = item.as_object_mut() else {
        return;
    };
    for (field, what) in IGNORED_FIELDS {
        if fields.contains_key(field) {
            omissions.push(format!("{what} of {title}"));
        }
    }
    fields.retain(|field, _| !field.starts_with("sluicemq_"));
}

/// Removes the keys that RabbitMQ refuses in this kind of object, and returns them.
fn remove_keys(keys: Option<&mut Value>, kind: &str) -> Vec<String> {
    let mut removed = Vec::new();
    if let Some(keys) = keys.and_then(Value::as_object_mut) {
        keys.retain(|key, value| {
            // Without the key, the queue would drop its oldest messages at its length limit.
            if matches!(key.as_str(), "overflow" | "x-overflow")
                && matches!(value.as_str(), Some("flow-control" | "flow-to-disk"))
            {
                removed.push(format!("{key} {value} (now reject-publish)"));
                *value = Value::from("reject-publish");
            }
            let stays = is_accepted(kind, key);
            if !stays {
                removed.push(key.clone());
            }
            stays
        });
    }
    removed
}

fn is_accepted(kind: &str, key: &str) -> bool {
    match kind {
        "vhost" | "vhost-limits" => matches!(key, "max-connections" | "max-queues"),
        "user" => matches!(key, "max-connections" | "max-channels"),
        "operator_policy" => OPERATOR_KEYS.contains(&key),
        "policy" => OPERATOR_KEYS.contains(&key) || POLICY_KEYS.contains(&key),
        // It ignores the arguments that it does not know.
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extensions_are_removed_and_named() {
        let mut definitions = json!({
            "users": [{"name": "u", "limits": {"max-queues": 1}}],
            "policies": [
                {"name": "a", "vhost": "/", "definition": {"capacity": 1, "max-age": "1D"}},
                {"name": "b", "definition": {"capacity": 1}}],
            "parameters": [
                {"component": "shovel", "name": "s", "value": {}},
                {"component": "vhost-limits", "name": "limits", "value": {"max-queues": 1}}],
            "queues": [{"name": "q", "arguments": {"x-overflow": "flow-control", "x-own": 1},
                "sluicemq_paused": true, "sluicemq_paused_until_ms": 1}],
        });
        let omissions = [
            r#"max-queues of user "u""#,
            r#"capacity of policy "a" in vhost "/""#,
            r#"capacity of policy "b""#,
            r#"policy "b", which has no other keys"#,
            r#"shovel "s""#,
            r#"the pause of queue "q""#,
            r#"x-overflow "flow-control" (now reject-publish) of queue "q""#,
        ];
        assert_eq!(remove_extensions(&mut definitions), omissions);
        let rest = json!({
            "users": [{"name": "u", "limits": {}}],
            "policies": [{"name": "a", "vhost": "/", "definition": {"max-age": "1D"}}],
            "parameters": [
                {"component": "vhost-limits", "name": "limits", "value": {"max-queues": 1}}],
            "queues": [{"name": "q", "arguments": {"x-overflow": "reject-publish", "x-own": 1}}],
        });
        assert_eq!(definitions, rest);
    }
}
