//! Finds the fields of definitions that an import ignores. RabbitMQ ignores them too, so they are only
//! warnings, but a misspelled one would otherwise go unnoticed.

use super::parse_tags;
use super::report::{ImportNote, ImportedObject};
use crate::permission::intended_tag;
use crate::policy_value::PolicyValue;
use crate::spelling::nearest_word;

/// The most warnings for one document.
const NOTES_MAX: usize = 20;

/// The fields of the top level that are not lists of objects.
const HEADER: [&str; 13] = [
    "rabbit_version",
    "rabbitmq_version",
    "product_name",
    "product_version",
    "rabbitmq_definition_format",
    "original_cluster_name",
    "original_vhost_name",
    "explanation",
    "description",
    "metadata",
    "limits",
    "tracing",
    "sluicemq_defaults",
];

/// The fields of each list's entries, including those that only some releases of RabbitMQ export.
const LISTS: [(&str, &[&str]); 10] = [
    (
        "users",
        &[
            "name",
            "password",
            "password_hash",
            "hashing_algorithm",
            "tags",
            "limits",
        ],
    ),
    (
        "vhosts",
        &[
            "name",
            "limits",
            "metadata",
            "description",
            "tags",
            "default_queue_type",
            "tracing",
            "sluicemq_defaults",
        ],
    ),
    (
        "permissions",
        &["user", "vhost", "configure", "write", "read"],
    ),
    (
        "topic_permissions",
        &["user", "vhost", "exchange", "write", "read"],
    ),
    ("global_parameters", &["name", "value"]),
    (
        "parameters",
        &[
            "name",
            "vhost",
            "component",
            "value",
            "sluicemq_author",
            "sluicemq_hides_passwords",
            "sluicemq_keeps_unroutable",
            "sluicemq_paused",
            "sluicemq_pause_cause",
        ],
    ),
    (
        "policies",
        &[
            "name",
            "vhost",
            "pattern",
            "apply-to",
            "definition",
            "priority",
            "additive",
            "until_ms",
        ],
    ),
    (
        "queues",
        &[
            "name",
            "vhost",
            "type",
            "durable",
            "auto_delete",
            "arguments",
            "sluicemq_earlier_arguments",
            "sluicemq_declared_by",
            "sluicemq_paused",
            "sluicemq_paused_until_ms",
        ],
    ),
    (
        "exchanges",
        &[
            "name",
            "vhost",
            "type",
            "durable",
            "auto_delete",
            "internal",
            "arguments",
        ],
    ),
    (
        "bindings",
        &[
            "source",
            "vhost",
            "destination",
            "destination_type",
            "routing_key",
            "arguments",
        ],
    ),
];

/// Returns a warning for each unknown field of a definitions document, and for each misspelled tag.
pub fn unknown_fields(document: &PolicyValue) -> Vec<ImportNote> {
    let known = HEADER.into_iter().chain(LISTS.map(|(name, _)| name));
    let of_header = unknown_in(document, known, "").into_iter();
    let of_lists = LISTS.into_iter().flat_map(|(list, fields)| {
        let entries = match document.get(list) {
            Some(PolicyValue::List(entries)) => entries.as_slice(),
            _ => &[],
        };
        entries.iter().enumerate().flat_map(move |(nth, entry)| {
            let place = format!("{list}[{nth}].");
            let mut notes = unknown_in(entry, fields.iter().copied(), &place);
            let tags = entry.get("tags").filter(|_| list == "users");
            for tag in tags.map(parse_tags).unwrap_or_default() {
                notes.extend(intended_tag(&tag).map(|nearest| {
                    let reason =
                        format!("the tag {tag:?} grants nothing; did you mean `{nearest}`?");
                    note(format!("{place}tags"), reason)
                }));
            }
            notes
        })
    });
    of_header.chain(of_lists).take(NOTES_MAX).collect()
}

fn unknown_in<'a>(
    map: &PolicyValue,
    known: impl Iterator<Item = &'a str> + Clone,
    place: &str,
) -> Vec<ImportNote> {
    let PolicyValue::Map(entries) = map else {
        return Vec::new();
    };
    let unknown = entries
        .iter()
        .filter(|(field, _)| !known.clone().any(|own| own == &**field));
    let notes = unknown.take(NOTES_MAX).map(|(field, _)| {
        let reason = match nearest_word(field, known.clone()) {
            Some(nearest) => format!("it is unknown, and ignored; did you mean `{nearest}`?"),
            None => "it is unknown, and ignored".to_owned(),
        };
        note(format!("{place}{field}"), reason)
    });
    notes.collect()
}

fn note(field: String, reason: String) -> ImportNote {
    ImportNote {
        object: ImportedObject::new("field", None, field),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(json: &str) -> Vec<String> {
        let notes = unknown_fields(&serde_json::from_str(json).unwrap());
        notes.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn misspelled_fields_and_tags_are_named_without_their_values() {
        let json = r#"{"bindigs": [], "bindings": [{"source": "x"}, {"routing-key": "k"}],
            "users": [{"name": "u", "password_file": "secret", "tags": "adminstrator,team"}]}"#;
        assert_eq!(
            notes(json),
            [
                r#"field "bindigs": it is unknown, and ignored; did you mean `bindings`?"#,
                r#"field "users[0].password_file": it is unknown, and ignored; did you mean `password_hash`?"#,
                r#"field "users[0].tags": the tag "adminstrator" grants nothing; did you mean `administrator`?"#,
                r#"field "bindings[1].routing-key": it is unknown, and ignored; did you mean `routing_key`?"#,
            ]
        );
    }
}
