//! What the data and the backups of earlier releases mean to this one.

use broker_core::Metadata;
use management_api::text::version;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// Returns the version that made a backup, given what its `backup.json` records. Release 0.2.0
/// recorded `0.1.0`, and release 0.1.0 could not make backups.
pub(crate) fn backup_version(release: &str, commit: Option<&str>) -> String {
    version(if release == "0.1.0" { "0.2.0" } else { release }, commit)
}

/// Returns whether a broker that remembers no user may have had some. Releases before 0.3.0 did not
/// record that all were deleted, and their data is recognized by its virtual hosts.
pub(crate) fn may_have_had_users(metadata: &Metadata) -> bool {
    metadata.vhosts().next().is_some()
}

/// Reads the revisions that a cluster has applied. Release 0.4.0 recorded no parts.
pub(crate) fn read_history<T: DeserializeOwned>(text: &str) -> Option<T> {
    read_with_defaults(
        text,
        ["parts", "retired", "replaced"].map(|key| (key, json!([]))),
    )
}

/// Reads the revision of a node. Release 0.4.0 did not record what the node has had, so that counts as
/// all the revisions that its cluster has `applied`.
pub(crate) fn read_node_revision<T: DeserializeOwned>(
    text: &str,
    applied: &[impl Serialize],
) -> Option<T> {
    read_with_defaults(
        text,
        [("parts", json!(applied)), ("was_stale", json!(false))],
    )
}

fn read_with_defaults<T: DeserializeOwned>(
    text: &str,
    defaults: impl IntoIterator<Item = (&'static str, Value)>,
) -> Option<T> {
    let mut fields: Map<String, Value> = serde_json::from_str(text).ok()?;
    for (key, value) in defaults {
        fields.entry(key).or_insert(value);
    }
    serde_json::from_value(Value::Object(fields)).ok()
}
