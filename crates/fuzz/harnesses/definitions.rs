//! Fuzz harness for definitions: from JSON to changes, which are applied to empty metadata.

use broker_core::definitions::{Definitions, ExporterInfo};
use broker_core::metadata::ClusterDefaults;
use broker_core::{Metadata, MetadataChange, VhostName, value_checks};
use serde_json::{Value, json};

/// Runs one input. Returns whether all of it was imported.
pub(crate) fn run(input: &[u8]) -> bool {
    let parsed =
        serde_json::from_slice::<Value>(input).and_then(serde_json::from_value::<Definitions>);
    let Ok(mut definitions) = parsed else {
        return false;
    };
    definitions.hash_passwords(|_, _| ("aGFzaA==".into(), "rabbit_password_hashing_sha256".into()));
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let changes = definitions.changes(&metadata);
    let is_imported = changes.is_ok_and(|changes| apply(&mut metadata, &changes));
    // The import into one vhost takes other paths, and meets the objects of the first import.
    if let Ok(changes) = definitions.changes_in(&metadata, &VhostName::new("/")) {
        apply(&mut metadata, &changes);
    }
    let exported = Definitions::of_cluster(&metadata, &ExporterInfo::default());
    serde_json::to_vec(&exported).expect("what was imported can be exported");
    is_imported
}

/// Returns whether every change was applied.
fn apply(metadata: &mut Metadata, changes: &[MetadataChange]) -> bool {
    let mut applied = 0;
    for change in changes
        .iter()
        .filter(|change| value_checks::check_change(change).is_ok())
    {
        let logged = serde_json::to_vec(change).expect("a change can be logged");
        let replayed: MetadataChange =
            serde_json::from_slice(&logged).expect("a logged change can be read");
        let is_allowed = metadata.check(change).is_ok();
        assert_eq!(metadata.apply(&replayed).is_ok(), is_allowed, "{change:?}");
        applied += usize::from(is_allowed);
    }
    applied == changes.len()
}

/// Returns valid inputs that together have every section.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let access = json!({
        "rabbit_version": "4.3.6",
        "users": [{"name": "u", "password": "p", "tags": ["administrator"], "limits": {"max-channels": 5}}],
        "vhosts": [{"name": "/", "metadata": {"tags": ["t"], "default_queue_type": "quorum"}}],
        "permissions": [{"user": "u", "vhost": "/", "configure": "^(a|b)+$", "write": ".*", "read": ""}],
        "topic_permissions": [{"user": "u", "vhost": "/", "exchange": "amq.topic", "write": "^a", "read": ".*"}],
        "global_parameters": [{"name": "n", "value": {"list": [1, 2.5, null]}}]
    });
    let policies = json!({
        "vhosts": [{"name": "/"}],
        "parameters": [
            {"vhost": "/", "component": "vhost-limits", "name": "limits", "value": {"max-queues": 50}},
            {"vhost": "/", "component": "operator_policy", "name": "o", "value":
                {"pattern": "^q", "definition": {"max-length": 9}, "priority": 1, "apply-to": "queues"}}
        ],
        "policies": [{"vhost": "/", "name": "p", "pattern": "^q", "apply-to": "all", "priority": 3,
            "definition": {"message-ttl": 1000, "overflow": "reject-publish"}}],
        "queues": [{"vhost": "/", "name": "q"}]
    });
    let topology = json!({
        "vhosts": [{"name": "/"}],
        "exchanges": [
            {"vhost": "/", "name": "t", "type": "topic", "arguments": {"alternate-exchange": "h"}},
            {"vhost": "/", "name": "h", "type": "headers"}
        ],
        "queues": [{"vhost": "/", "name": "q", "arguments":
            {"x-queue-type": "quorum", "x-max-length": 10, "x-dead-letter-exchange": "t"}}],
        "bindings": [
            {"vhost": "/", "source": "t", "destination": "h", "destination_type": "exchange", "routing_key": "a.*.#"},
            {"vhost": "/", "source": "h", "destination": "q", "destination_type": "queue",
                "arguments": {"x-match": "any", "k": [1, {"n": true}]}}
        ]
    });
    [access, policies, topology]
        .map(|seed| seed.to_string().into_bytes())
        .into()
}
