//! Tests of how an import is divided into batches.

use serde_json::json;

use crate::definitions::{Definitions, ImportedObject, Importer, Rehearsal};
use crate::metadata::Metadata;

/// Imports in batches of at most `changes_max` changes, and returns the kinds of objects in each.
fn import(metadata: &mut Metadata, queue: &str, limit: u64, changes_max: u64) -> Vec<String> {
    let policy = |name: &str| json!({"vhost": "v", "name": name, "pattern": "", "definition": {"max-length": limit}});
    let definitions = json!({
        "users": [{"name": "ann", "password_hash": ""}],
        "vhosts": [{"name": "v"}],
        "policies": [policy("a"), policy("b")],
        "queues": [{"vhost": "v", "name": queue, "durable": true}],
        "bindings": [{"vhost": "v", "source": "amq.direct", "destination": queue,
            "destination_type": "queue", "routing_key": "k"}],
        "parameters": [{"vhost": "v", "component": "shovel", "name": queue, "value": {"uri": "amqp://"}}],
    });
    let definitions: Definitions = serde_json::from_value(definitions).unwrap();
    let plan = definitions.plan_import(metadata).unwrap();
    let importer = Importer {
        author: None,
        event_vhost: None,
        now_ms: 0,
    };
    let mut rehearsal = Rehearsal::new(&plan, metadata.clone(), importer).unwrap();
    let mut described = Vec::new();
    for batch in rehearsal.take_batches(changes_max, |_| 1) {
        let mut kinds = Vec::new();
        for change in &batch {
            metadata.apply(change).unwrap();
            kinds.push(ImportedObject::of(change).unwrap().kind);
        }
        described.push(kinds.join(" "));
    }
    described
}

#[test]
fn an_import_is_one_batch_and_a_second_one_is_none() {
    let metadata = &mut Metadata::with_all_features();
    assert_eq!(import(metadata, "q", 5, 7).len(), 1);
    assert_eq!(import(metadata, "q", 5, 7), Vec::<String>::new());
}

#[test]
fn the_policies_of_a_split_import_stay_together() {
    let metadata = &mut Metadata::with_all_features();
    let first = import(metadata, "q", 5, 3);
    assert_eq!(first[..2], ["user vhost", "policy policy queue"]);
    // They now limit a queue that exists.
    let second = import(metadata, "r", 4, 1);
    assert_eq!(second[..3], ["queue", "binding", "policy policy"]);
    assert_eq!(second.len(), 4);
}
