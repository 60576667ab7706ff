//! An export and its import give the same broker.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::{exporter, import, report_of, texts};
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::definitions::{Definitions, ExporterInfo, ImportPlan, ImportProgress, unknown_fields};
use crate::metadata::{Metadata, MetadataChange, QueueDeleteReason};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;
use crate::refusal::Refusal;

const END_MS: u64 = 9_000_000_000_000;

fn apply(metadata: &mut Metadata, change: Json) {
    let change: MetadataChange = serde_json::from_value(change).unwrap();
    metadata.apply(&change).unwrap();
}

fn vhost() -> VhostName {
    VhostName::new("v")
}

fn definitions(json: Json) -> Definitions {
    serde_json::from_value(json).unwrap()
}

/// Returns a broker that uses every feature. The vhost and `ann` are over their `max-queues`.
fn full_broker() -> Metadata {
    let mut metadata = Metadata::with_all_features();
    let link = |component: &str, name: &str| {
        json!({"vhost": "v", "component": component, "name": name, "value": {"uri": "amqp://"},
            "sluicemq_author": {"user": "ann"}, "sluicemq_hides_passwords": true})
    };
    let objects = json!({
        "users": [{"name": "ann", "password_hash": "mxx77xpPNUcHip9Rkx2YWMghHezjJyfwZGCBtJvAaBV9z0vA", "tags": ["policymaker"]}],
        "vhosts": [{"name": "v", "metadata": {"description": "d", "tags": ["t"],
            "default_queue_type": "quorum", "protected_from_deletion": true}}],
        "permissions": [{"user": "ann", "vhost": "v", "configure": "c", "write": "w", "read": "r"}],
        "topic_permissions": [{"user": "ann", "vhost": "v", "exchange": "e", "write": "w", "read": "r"}],
        "global_parameters": [{"name": "n", "value": "text"}],
        "policies": [
            {"vhost": "v", "name": "plain", "pattern": ".", "priority": 2, "definition": {"max-length": 9}},
            {"vhost": "v", "name": "override", "pattern": "^changed$", "additive": true,
                "until_ms": END_MS, "definition": {"max-length": 99}},
        ],
        "parameters": [
            link("shovel", "paused"), link("shovel", "running"), link("federation-upstream", "up"),
            {"vhost": "v", "component": "operator_policy", "name": "cap",
                "value": {"pattern": ".", "definition": {"max-length": 999}}},
        ],
        "exchanges": [{"vhost": "v", "name": "e", "type": "topic", "auto_delete": true,
            "internal": true, "arguments": {"alternate-exchange": "amq.fanout"}}],
        "queues": [
            {"vhost": "v", "name": "changed", "arguments": {"x-message-ttl": 1}},
            {"vhost": "v", "name": "temporary", "auto_delete": true},
            {"vhost": "v", "name": "stream", "arguments": {"x-queue-type": "stream"}},
        ],
        "bindings": [
            {"vhost": "v", "source": "e", "destination": "changed", "destination_type": "queue",
                "routing_key": "k", "arguments": {"a": 1}},
            {"vhost": "v", "source": "amq.topic", "destination": "e", "destination_type": "exchange"},
        ],
    });
    import(&mut metadata, objects).unwrap();
    let of_ann = json!({"queues": [{"vhost": "v", "name": "a"}, {"vhost": "v", "name": "b"}]});
    for mut change in definitions(of_ann).changes(&metadata).unwrap() {
        if let MetadataChange::DeclareQueue(declaration) = &mut change {
            declaration.user = Some("ann".into());
        }
        metadata.apply(&change).unwrap();
    }
    let longer_ttl = MetadataChange::SetQueueArguments {
        vhost: vhost(),
        queue: "changed".into(),
        arguments: PolicyValue::Map(vec![("x-message-ttl".into(), PolicyValue::Integer(2))])
            .to_table(),
    };
    let default_queue = MetadataChange::create_default_dead_letter_queue(vhost());
    for change in [longer_ttl, default_queue] {
        metadata.apply(&change).unwrap();
    }
    for (queue, until_ms) in [("a", Some(END_MS)), (DEFAULT_DEAD_LETTER_QUEUE, None)] {
        let id = metadata.vhost(&vhost()).unwrap().queue(queue).unwrap().id;
        let pause = MetadataChange::SetQueuePaused {
            queue: id,
            paused: true,
            until_ms,
        };
        metadata.apply(&pause).unwrap();
    }
    for change in [
        json!({"change": "set_parameter_paused", "vhost": "v", "component": "shovel",
            "name": "paused", "paused": true}),
        json!({"change": "set_parameter_paused", "vhost": "v", "component": "federation-upstream",
            "name": "up", "paused": true, "cause": "restore"}),
        json!({"change": "trace_vhost", "vhost": "v", "tracing": true}),
        json!({"change": "set_vhost_defaults", "vhost": "v", "definition": {"message-ttl": 5000}}),
        json!({"change": "set_vhost_limits", "vhost": "v", "limits": {"max-queues": 1, "max-memory": 9}}),
        json!({"change": "set_user_limits", "user": "ann", "limits": {"max-queues": 1}}),
    ] {
        apply(&mut metadata, change);
    }
    metadata
}

fn remove(object: &mut Json, fields: &[&str]) {
    let object = object.as_object_mut().unwrap();
    object.retain(|field, _| !fields.contains(&field.as_str()));
}

/// Returns the stored form of the metadata, without the fields that an export must not have.
fn configuration(metadata: &Metadata) -> Json {
    let mut stored = serde_json::to_value(metadata).unwrap();
    remove(&mut stored, &["next_queue", "next_binding", "version"]);
    remove(
        &mut stored,
        &["defaults", "roster", "upgraded_rules", "features", "epochs"],
    );
    for vhost in stored["vhosts"].as_array_mut().unwrap() {
        for exchange in vhost["exchanges"].as_array_mut().unwrap() {
            remove(exchange, &["delay_store", "declared_by"]);
        }
        let queues = vhost["queues"].as_array_mut().unwrap();
        queues.sort_by_key(|queue| queue["name"].to_string());
        for queue in queues {
            remove(queue, &["id", "group", "home", "exclusive_owner"]);
        }
        let bindings = vhost["bindings"].as_array_mut().unwrap();
        for numbered in bindings.iter_mut() {
            *numbered = numbered[1].take();
        }
        bindings.sort_by_key(Json::to_string);
    }
    stored
}

/// Records for each field whether any object has a value in it that is not empty.
fn find_used_fields(value: &Json, path: &str, used: &mut BTreeMap<String, bool>) {
    let is_free_form = ["arguments", "value", "limits", "defaults", "definition"]
        .iter()
        .any(|field| path.ends_with(field));
    match value {
        Json::Object(fields) if !is_free_form && !fields.is_empty() => {
            for (field, value) in fields {
                find_used_fields(value, &format!("{path}.{field}"), used);
            }
        }
        Json::Array(items) if !is_free_form && !items.is_empty() => {
            for item in items {
                find_used_fields(item, path, used);
            }
        }
        _ => {
            let empty = [
                json!(null),
                json!(false),
                json!(0),
                json!(""),
                json!([]),
                json!({}),
            ];
            *used.entry(path.to_owned()).or_default() |= !empty.contains(value);
        }
    }
}

/// Returns an export as it is read back from its file.
fn exported(metadata: &Metadata, only_vhost: Option<&VhostName>) -> Definitions {
    let exporter = ExporterInfo {
        product_name: "SluiceMQ".into(),
        ..exporter()
    };
    let definitions = match only_vhost {
        Some(vhost) => Definitions::of_vhost(metadata, vhost, &exporter).unwrap(),
        None => Definitions::of_cluster(metadata, &exporter),
    };
    let text = serde_json::to_string(&definitions).unwrap();
    let unknown = unknown_fields(&serde_json::from_str(&text).unwrap());
    assert!(unknown.is_empty(), "{unknown:?}");
    serde_json::from_str(&text).unwrap()
}

/// Applies a plan as a replay of the log would, and checks that no paused link runs at any step.
fn run(plan: ImportPlan, metadata: &mut Metadata) {
    let mut progress = ImportProgress::new(plan.report);
    for change in &plan.changes {
        let logged = serde_json::to_string(change).unwrap();
        let change: MetadataChange = serde_json::from_str(&logged).unwrap();
        progress.simulate(&change, metadata).unwrap();
        for link in metadata.vhosts().flat_map(|vhost| vhost.parameters()) {
            assert_eq!(link.paused, &*link.name != "running", "{change:?}");
        }
    }
    let report = progress.into_report();
    assert!(
        report.skipped.is_empty() && report.warnings.is_empty(),
        "{report:?}"
    );
}

/// A new field of the metadata fails here until `full_broker` sets it or `configuration` removes it.
#[test]
fn the_full_broker_uses_every_stored_field() {
    let mut used = BTreeMap::new();
    find_used_fields(&configuration(&full_broker()), "", &mut used);
    used.retain(|_, is_used| !*is_used);
    assert!(used.is_empty(), "{used:?}");
}

#[test]
fn an_export_gives_the_same_broker_also_when_it_is_imported_twice() {
    let source = full_broker();
    let export = exported(&source, None);
    let mut copy = Metadata::with_all_features();
    for _ in 0..2 {
        run(export.plan_import(&copy).unwrap(), &mut copy);
        assert_eq!(configuration(&copy), configuration(&source));
    }
}

#[test]
fn the_export_of_one_vhost_gives_the_same_vhost() {
    let source = full_broker();
    let mut copy = Metadata::with_all_features();
    let access = json!({
        "vhosts": [{"name": "v"}],
        "users": [{"name": "ann", "limits": {"max-queues": 1}}],
        "permissions": [{"user": "ann", "vhost": "v", "configure": "", "write": "", "read": ""}],
    });
    import(&mut copy, access).unwrap();
    let plan = exported(&source, Some(&vhost())).plan_in(&copy, &vhost());
    run(plan.unwrap(), &mut copy);
    assert_eq!(
        configuration(&copy)["vhosts"],
        configuration(&source)["vhosts"]
    );
}

#[test]
fn a_deleted_queue_returns_to_a_vhost_that_is_over_its_limit() {
    let mut metadata = full_broker();
    let (export, before) = (exported(&metadata, None), configuration(&metadata));
    let queue = metadata.vhost(&vhost()).unwrap().queue("a").unwrap().id;
    let why = QueueDeleteReason::Deleted;
    let removal = MetadataChange::RemoveQueue { queue, why };
    metadata.apply(&removal).unwrap();
    run(export.plan_import(&metadata).unwrap(), &mut metadata);
    assert_eq!(configuration(&metadata), before);
}

#[test]
fn neither_a_policy_file_nor_an_import_without_the_limit_exceeds_it() {
    let metadata = full_broker();
    let queues = json!([{"vhost": "v", "name": "new", "sluicemq_declared_by": "ann"}]);
    let with_limit =
        json!({"vhosts": [{"name": "v", "limits": {"max-queues": 1}}], "queues": queues});
    for plan in [
        definitions(with_limit).plan(&metadata),
        definitions(json!({"queues": queues})).plan_import(&metadata),
    ] {
        let declaration = plan.unwrap().changes.pop().unwrap();
        let checked = metadata.check(&declaration);
        assert!(
            matches!(checked, Err(Refusal::VhostQueueLimit { .. })),
            "{checked:?}"
        );
    }
}

#[test]
fn a_file_of_rabbitmq_keeps_what_it_cannot_say() {
    let mut metadata = full_broker();
    let before = configuration(&metadata);
    let of_rabbitmq = json!({
        "product_name": "RabbitMQ",
        "vhosts": [{"name": "v", "metadata": {"description": "d", "tags": ["t"], "default_queue_type": "quorum"}}],
        "policies": [{"vhost": "v", "name": "override", "pattern": "^changed$", "definition": {"max-length": 99}}],
        "parameters": [{"vhost": "v", "component": "shovel", "name": "paused", "value": {"uri": "amqp://"}}],
        "queues": [{"vhost": "v", "name": "a"}],
    });
    report_of(&mut metadata, of_rabbitmq);
    let of_vhost = json!({"product_name": "RabbitMQ", "metadata": {"description": "other"}});
    let plan = definitions(of_vhost).plan_in(&metadata, &vhost());
    run(plan.unwrap(), &mut metadata);
    assert_eq!(configuration(&metadata), before);
}

#[test]
fn existing_links_and_queues_are_paused_and_resumed() {
    let mut metadata = full_broker();
    let with_pause = |paused: bool| {
        json!({
            "parameters": [{"vhost": "v", "component": "shovel", "name": "running",
                "value": {"uri": "amqp://"}, "sluicemq_paused": paused}],
            "queues": [{"vhost": "v", "name": "b", "sluicemq_paused": paused}],
        })
    };
    let pauses = [
        r#"queue pause "b" in vhost "v""#,
        r#"link pause "shovel/running" in vhost "v""#,
    ];
    let before = configuration(&metadata);
    assert_eq!(
        texts(&report_of(&mut metadata, with_pause(true)).created),
        pauses
    );
    assert_eq!(
        texts(&report_of(&mut metadata, with_pause(false)).changed),
        pauses
    );
    assert_eq!(configuration(&metadata), before);
}

#[test]
fn a_policy_and_a_pause_that_have_ended_are_skipped() {
    let export = exported(&full_broker(), None);
    let plan = export.plan_import(&Metadata::with_all_features()).unwrap();
    let mut progress = ImportProgress::new(plan.report);
    for change in &plan.changes {
        assert!(!progress.skip_if_ended(change, END_MS - 1));
        progress.skip_if_ended(change, END_MS);
    }
    assert_eq!(
        texts(&progress.into_report().skipped),
        [
            r#"policy "override" in vhost "v": its end time has passed"#,
            r#"queue pause "a" in vhost "v": its end time has passed"#,
        ]
    );
}
