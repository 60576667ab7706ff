//! Tests of importing and exporting definitions in RabbitMQ's format.

mod authors;
mod batches;
mod earlier_shovels;
mod round_trip;

use serde_json::{Value as Json, json};

use super::*;
use crate::ids::{ConnectionId, NodeId};
use crate::metadata::{ClusterDefaults, Metadata, MetadataChange};
use crate::settings::QueueKind;

fn exporter() -> ExporterInfo {
    ExporterInfo {
        rabbitmq_version: "4.3.6".into(),
        product_name: "P".into(),
        product_version: "0".into(),
        cluster_name: "c".into(),
    }
}

fn import(metadata: &mut Metadata, json: Json) -> Result<(), String> {
    let definitions: Definitions = serde_json::from_value(json).map_err(|e| e.to_string())?;
    let changes = definitions.changes(metadata).map_err(|r| r.to_string())?;
    apply_all(metadata, changes)
}

fn apply_all(metadata: &mut Metadata, changes: Vec<MetadataChange>) -> Result<(), String> {
    for change in changes {
        metadata
            .apply(&change)
            .map_err(|refusal| format!("{refusal} in {change:?}"))?;
    }
    Ok(())
}

fn export(metadata: &Metadata) -> Json {
    serde_json::to_value(Definitions::of_cluster(metadata, &exporter())).unwrap()
}

fn full_definitions() -> Json {
    json!({
        "rabbit_version": "4.3.6",
        "users": [
            {"name": "guest", "password_hash": "aGFzaA==", "hashing_algorithm": "rabbit_password_hashing_sha512",
             "tags": ["administrator"], "limits": {"max-channels": 5}},
            {"name": "old", "password_hash": "", "tags": "monitoring, policymaker"}
        ],
        "vhosts": [
            {"name": "/", "limits": [], "metadata": {"description": "main", "tags": ["t"], "default_queue_type": "quorum"}},
            {"name": "old", "description": "as it was", "tags": "x,y", "default_queue_type": "undefined"}
        ],
        "permissions": [{"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ""}],
        "topic_permissions": [{"user": "guest", "vhost": "/", "exchange": "amq.topic", "write": "^a", "read": ".*"}],
        "parameters": [
            {"value": {"max-connections": -1, "max-queues": 50}, "vhost": "/", "component": "vhost-limits", "name": "limits"},
            {"value": {"pattern": "^q", "definition": {"max-length": 9}, "priority": 1, "apply-to": "queues"},
             "vhost": "/", "component": "operator_policy", "name": "ops"},
            {"value": {"uri": "amqp://"}, "vhost": "/", "component": "federation-upstream", "name": "up"}
        ],
        "global_parameters": [{"name": "cluster_name", "value": "c"}, {"name": "n", "value": {"deep": [1, 2.5, null]}}],
        "policies": [{"vhost": "/", "name": "p", "pattern": "^q", "apply-to": "all",
                      "definition": {"max-length": 10, "overflow": "reject-publish"}, "priority": 3}],
        "exchanges": [{"name": "e", "vhost": "/", "type": "topic", "durable": true, "auto_delete": false,
                       "internal": false, "arguments": {"alternate-exchange": "ae"}},
                      {"name": "dlx", "vhost": "/", "type": "headers", "durable": true, "auto_delete": false,
                       "internal": true, "arguments": {}}],
        "queues": [{"name": "q", "vhost": "/", "durable": true, "type": "classic", "auto_delete": false,
                    "arguments": {"x-max-length": 5, "x-dead-letter-exchange": "dlx"}},
                   {"name": "qq", "vhost": "/", "durable": true, "auto_delete": false,
                    "arguments": {"x-queue-type": "quorum", "x-delivery-limit": 3}}],
        "bindings": [{"source": "e", "vhost": "/", "destination": "q", "destination_type": "queue",
                      "routing_key": "a.#", "arguments": {"k": 1}},
                     {"source": "e", "vhost": "/", "destination": "dlx", "destination_type": "exchange",
                      "routing_key": "x", "arguments": {"x-match": "any", "n": 7, "s": "7", "b": true}}]
    })
}

#[test]
fn imported_definitions_are_exported_again() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    import(&mut metadata, full_definitions()).unwrap();
    let out = export(&metadata);
    assert_eq!(out["users"][0], full_definitions()["users"][0]);
    assert_eq!(
        out["users"][1],
        json!({"name": "old", "password_hash": "", "hashing_algorithm": "rabbit_password_hashing_sha256",
               "tags": ["monitoring", "policymaker"], "limits": {}})
    );
    assert_eq!(
        out["vhosts"],
        json!([
            {"name": "/", "limits": {"max-connections": -1, "max-queues": 50},
             "metadata": {"description": "main", "tags": ["t"], "default_queue_type": "quorum"}},
            {"name": "old", "limits": {}, "metadata": {"description": "as it was", "tags": ["x", "y"]}}
        ])
    );
    for section in [
        "permissions",
        "topic_permissions",
        "global_parameters",
        "policies",
        "bindings",
    ] {
        assert_eq!(out[section], full_definitions()[section], "{section}");
    }
    let exchanges = full_definitions()["exchanges"]
        .as_array()
        .unwrap()
        .iter()
        .rev()
        .cloned()
        .collect();
    assert_eq!(out["exchanges"], Json::Array(exchanges));
    let parameters = out["parameters"].as_array().unwrap();
    assert_eq!(parameters.len(), 3);
    for parameter in full_definitions()["parameters"].as_array().unwrap() {
        assert!(parameters.contains(parameter), "{parameter}");
    }
    assert_eq!(
        out["queues"],
        json!([
            {"name": "q", "vhost": "/", "durable": true, "type": "classic", "auto_delete": false,
             "arguments": {"x-max-length": 5, "x-dead-letter-exchange": "dlx", "x-queue-type": "classic"}},
            {"name": "qq", "vhost": "/", "durable": true, "type": "quorum", "auto_delete": false,
             "arguments": {"x-queue-type": "quorum", "x-delivery-limit": 3}}
        ])
    );
}

#[test]
fn a_second_import_changes_nothing() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    import(&mut metadata, full_definitions()).unwrap();
    let first = export(&metadata);
    import(&mut metadata, first.clone()).unwrap();
    assert_eq!(export(&metadata), first);
    let mut fresh = Metadata::new(ClusterDefaults::default());
    import(&mut fresh, first.clone()).unwrap();
    assert_eq!(export(&fresh), first);
}

#[test]
fn sections_come_in_rabbitmqs_order() {
    let metadata = Metadata::new(ClusterDefaults::default());
    let text = serde_json::to_string(&Definitions::of_cluster(&metadata, &exporter())).unwrap();
    let order = [
        "rabbit_version",
        "rabbitmq_version",
        "product_name",
        "product_version",
        "rabbitmq_definition_format",
        "original_cluster_name",
        "explanation",
        "permissions",
        "exchanges",
        "vhosts",
        "users",
        "global_parameters",
        "parameters",
        "policies",
        "topic_permissions",
        "queues",
        "bindings",
    ];
    let places: Vec<usize> = order
        .iter()
        .map(|key| text.find(&format!("\"{key}\":")).expect(key))
        .collect();
    assert!(places.is_sorted(), "{text}");
}

#[test]
fn one_vhost_names_no_vhost_and_no_user_and_goes_into_another() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    import(&mut metadata, full_definitions()).unwrap();
    let main = VhostName::new("/");
    let definitions = Definitions::of_vhost(&metadata, &main, &exporter()).unwrap();
    let json = serde_json::to_value(&definitions).unwrap();
    for section in [
        "users",
        "vhosts",
        "permissions",
        "topic_permissions",
        "global_parameters",
    ] {
        assert!(json.get(section).is_none(), "{section}");
    }
    for section in ["queues", "exchanges", "bindings", "policies", "parameters"] {
        let elements = json[section].as_array().unwrap();
        assert!(
            !elements.is_empty()
                && elements
                    .iter()
                    .all(|element| element.get("vhost").is_none())
        );
    }
    assert_eq!(json["rabbitmq_definition_format"], "single_virtual_host");
    assert_eq!(json["original_vhost_name"], "/");
    assert_eq!(json["metadata"]["default_queue_type"], "quorum");

    let other = VhostName::new("old");
    let read: Definitions = serde_json::from_value(json.clone()).unwrap();
    for _ in 0..2 {
        let changes = read.changes_in(&metadata, &other).unwrap();
        apply_all(&mut metadata, changes).unwrap();
    }
    let back = Definitions::of_vhost(&metadata, &other, &exporter()).unwrap();
    let back = serde_json::to_value(&back).unwrap();
    for section in ["queues", "exchanges", "bindings", "policies", "parameters"] {
        assert_eq!(back[section], json[section], "{section}");
    }
}

#[test]
fn exclusive_queues_are_not_exported() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    import(&mut metadata, json!({"vhosts": [{"name": "/"}]})).unwrap();
    let declare = MetadataChange::DeclareQueue(crate::metadata::QueueDeclaration {
        vhost: "/".into(),
        queue: "mine".into(),
        server_named: false,
        durable: false,
        exclusive: true,
        auto_delete: false,
        arguments: amqp::Table::new(),
        connection: Some(ConnectionId(1)),
        user: None,
        node: NodeId(0),
        groups: 1,
        group: None,
    });
    let bind = MetadataChange::Bind {
        vhost: "/".into(),
        source: "amq.topic".into(),
        destination: crate::metadata::Destination::Queue("mine".into()),
        key: "k".into(),
        arguments: amqp::Table::new(),
        connection: Some(ConnectionId(1)),
    };
    apply_all(&mut metadata, vec![declare, bind]).unwrap();
    let out = export(&metadata);
    assert_eq!(
        (&out["queues"], &out["bindings"], &out["exchanges"]),
        (&json!([]), &json!([]), &json!([]))
    );
}

#[test]
fn existing_queues_and_exchanges_are_left_as_they_are() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    import(&mut metadata, full_definitions()).unwrap();
    let other = json!({
        "queues": [{"name": "q", "vhost": "/", "durable": false, "auto_delete": true, "arguments": {"x-max-length": 7}}],
        "exchanges": [{"name": "e", "vhost": "/", "type": "fanout", "durable": false}]
    });
    let before = export(&metadata);
    import(&mut metadata, other).unwrap();
    assert_eq!(export(&metadata), before);
}

#[test]
fn elements_of_a_missing_vhost_stop_the_import() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let text = "Please create virtual host \"nope\" prior to importing definitions.";
    for element in [
        json!({"queues": [{"name": "q", "vhost": "nope", "durable": true}]}),
        json!({"policies": [{"vhost": "nope", "name": "p", "pattern": ".*", "definition": {"max-length": 1}}]}),
        json!({"permissions": [{"user": "u", "vhost": "nope", "configure": "", "write": "", "read": ""}]}),
        json!({"bindings": [{"source": "e", "vhost": "nope", "destination": "q", "destination_type": "queue"}]}),
    ] {
        assert_eq!(import(&mut metadata, element), Err(text.into()));
    }
    let into = Definitions::default().changes_in(&metadata, &"nope".into());
    assert_eq!(
        into.map_err(|refusal| refusal.to_string()),
        Err(text.into())
    );
}

#[test]
fn a_vhost_may_default_to_streams() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let vhost = json!({"vhosts": [{"name": "v", "metadata": {"default_queue_type": "stream"}}]});
    assert_eq!(import(&mut metadata, vhost), Ok(()));
    let made = metadata.vhost(&"v".into()).unwrap();
    assert_eq!(made.record().default_queue_type, Some(QueueKind::Stream));
}

#[test]
fn a_vhost_that_names_a_type_gives_it_to_queues_whose_arguments_do_not() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let vhost = json!({"vhosts": [{"name": "v", "default_queue_type": "quorum"}]});
    assert_eq!(import(&mut metadata, vhost), Ok(()));
    let queue = |name: &str, arguments: Json| json!({"name": name, "vhost": "v", "durable": true, "type": "classic", "arguments": arguments});
    let queues = [
        queue("field", json!({})),
        queue("argument", json!({"x-queue-type": "classic"})),
    ];
    assert_eq!(import(&mut metadata, json!({"queues": queues})), Ok(()));
    let vhost = metadata.vhost(&"v".into()).unwrap();
    let kind = |name| vhost.queue(name).unwrap().kind;
    assert_eq!(kind("field"), QueueKind::Quorum);
    assert_eq!(kind("argument"), QueueKind::Classic);
}

/// Every RabbitMQ export contains such objects.
#[test]
fn predeclared_and_reserved_names_are_skipped_with_their_bindings() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let binding = |source: &str, destination: &str| {
        json!({"source": source, "vhost": "/", "destination": destination, "destination_type": "queue",
               "routing_key": "k", "arguments": {}})
    };
    let exchange = |name: &str, kind: &str| {
        json!({"name": name, "vhost": "/", "type": kind, "durable": true, "auto_delete": false,
               "internal": true, "arguments": {}})
    };
    let queue = |name: &str| json!({"name": name, "vhost": "/", "durable": true, "arguments": {}});
    let exported = json!({
        "vhosts": [{"name": "/"}],
        "exchanges": [exchange("amq.rabbitmq.log", "topic"), exchange("", "direct"), exchange("e", "fanout")],
        "queues": [queue("q"), queue("amq.gen-1")],
        "bindings": [binding("", "q"), binding("amq.rabbitmq.log", "q"), binding("amq.topic", "q"),
                     binding("e", "amq.gen-1"), binding("e", "q")],
    });
    for _ in 0..2 {
        assert_eq!(import(&mut metadata, exported.clone()), Ok(()));
        let out = export(&metadata);
        let names = |section: &str, key: &str| -> Vec<String> {
            let all = out[section].as_array().unwrap().iter();
            all.map(|one| one[key].as_str().unwrap().to_owned())
                .collect()
        };
        assert_eq!(names("exchanges", "name"), ["e"]);
        assert_eq!(names("queues", "name"), ["q"]);
        assert_eq!(names("bindings", "source"), ["amq.topic", "e"]);
    }
}

#[test]
fn users_of_old_releases_have_the_hash_of_those() {
    let algorithm = |version: &str| {
        let mut metadata = Metadata::new(ClusterDefaults::default());
        let user = json!({"name": "u", "password_hash": "c2FsdA==", "tags": ""});
        import(
            &mut metadata,
            json!({"rabbit_version": version, "users": [user]}),
        )
        .unwrap();
        export(&metadata)["users"][0]["hashing_algorithm"].clone()
    };
    assert_eq!(algorithm("3.5.7"), "rabbit_password_hashing_md5");
    assert_eq!(algorithm("3.6.0"), "rabbit_password_hashing_sha256");
    assert_eq!(algorithm("4.3.6"), "rabbit_password_hashing_sha256");
}

#[test]
fn tags_come_as_a_list_or_with_commas() {
    let tags = |term| parse_tags(&term).join("|");
    assert_eq!(tags(PolicyValue::text("a, b,,c")), "a|b|c");
    assert_eq!(tags(PolicyValue::List(vec!["a".into(), "b".into()])), "a|b");
    assert_eq!(tags(PolicyValue::text("")), "");
    assert_eq!(tags(PolicyValue::Null), "");
}

/// Imports as the broker does, and returns the report.
fn report_of(metadata: &mut Metadata, json: Json) -> ImportReport {
    let definitions: Definitions = serde_json::from_value(json).unwrap();
    let plan = definitions.plan_import(metadata).unwrap();
    let mut progress = ImportProgress::new(plan.report);
    for change in &plan.changes {
        progress.simulate(change, metadata).unwrap();
    }
    progress.into_report()
}

fn texts(items: &[impl ToString]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

#[test]
fn retired_keys_are_dropped_and_a_policy_left_empty_is_skipped() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let mixed = json!({"ha-mode": "exactly", "ha-params": 2, "max-length": 9});
    let report = report_of(
        &mut metadata,
        json!({
            "vhosts": [{"name": "v"}],
            "policies": [
                {"vhost": "v", "name": "mixed", "pattern": "", "definition": mixed},
                {"vhost": "v", "name": "old", "pattern": "", "definition": {"queue-master-locator": "random"}},
            ],
            "parameters": [{"vhost": "v", "component": "operator_policy", "name": "op",
                "value": {"pattern": "", "definition": mixed}}],
            "queues": [{"vhost": "v", "name": "q", "arguments": {"x-queue-master-locator": "random"}}],
        }),
    );
    assert_eq!(
        texts(&report.warnings),
        [
            r#"policy "mixed" in vhost "v": dropped keys that RabbitMQ 4 has retired: ha-mode, ha-params"#,
            r#"operator policy "op" in vhost "v": dropped keys that RabbitMQ 4 has retired: ha-mode, ha-params"#,
            r#"queue "q" in vhost "v": dropped arguments that RabbitMQ 4 has retired: x-queue-master-locator"#,
        ]
    );
    assert_eq!(
        texts(&report.skipped),
        [
            r#"policy "old" in vhost "v": it has only keys that RabbitMQ 4 has retired: queue-master-locator"#
        ]
    );
    let stored = export(&metadata);
    assert_eq!(
        stored["policies"][0]["definition"],
        json!({"max-length": 9})
    );
    assert_eq!(stored["policies"][1], Json::Null);
    assert_eq!(
        stored["queues"][0]["arguments"],
        json!({"x-queue-type": "classic"})
    );
}

#[test]
fn the_report_distinguishes_created_changed_unchanged_and_skipped() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let definitions = |length: u32| {
        json!({
            "vhosts": [{"name": "v", "limits": []}],
            "policies": [{"vhost": "v", "name": "p", "pattern": "", "definition": {"max-length": length}}],
            "queues": [{"vhost": "v", "name": "q", "arguments": {"x-max-length": length}}],
            "bindings": [{"vhost": "v", "source": "amq.topic", "destination": "q",
                "destination_type": "queue", "routing_key": "k"}],
        })
    };
    let first = report_of(&mut metadata, definitions(1));
    assert_eq!(
        texts(&first.created),
        [
            r#"vhost "v""#,
            r#"policy "p" in vhost "v""#,
            r#"queue "q" in vhost "v""#,
            r#"binding "amq.topic -> queue q, key 'k'" in vhost "v""#,
        ]
    );
    let unchanged = ImportReport {
        unchanged: 4,
        ..ImportReport::default()
    };
    assert_eq!(report_of(&mut metadata, definitions(1)), unchanged);

    let other = report_of(&mut metadata, definitions(2));
    assert_eq!(texts(&other.changed), [r#"policy "p" in vhost "v""#]);
    let skipped = texts(&other.skipped).join("\n");
    assert!(
        skipped.starts_with(r#"queue "q" in vhost "v": it exists with other"#),
        "{skipped}"
    );
    assert!(!other.is_incomplete, "RabbitMQ also keeps the queue");
}

#[test]
fn streams_shovels_and_federation_are_imported_without_a_warning() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let report = report_of(
        &mut metadata,
        json!({
            "vhosts": [{"name": "v", "metadata": {"default_queue_type": "stream"}}],
            "policies": [
                {"vhost": "v", "name": "f", "pattern": "", "definition": {"federation-upstream": "u"}},
                {"vhost": "v", "name": "r", "pattern": "", "priority": 1, "apply-to": "streams", "definition": {"max-age": "1D"}},
            ],
            "parameters": [
                {"vhost": "v", "component": "shovel", "name": "s", "value": {}},
                {"vhost": "v", "component": "federation-upstream", "name": "u", "value": {}},
            ],
            "queues": [{"vhost": "v", "name": "log", "type": "stream", "durable": true}, {"vhost": "v", "name": "amq.gen-1"}],
            "bindings": [{"vhost": "v", "source": "amq.topic", "destination": "log", "destination_type": "queue"}],
        }),
    );
    let names = |notes: &[ImportNote]| -> Vec<String> {
        notes.iter().map(|note| note.object.name.clone()).collect()
    };
    assert!(report.warnings.is_empty());
    assert_eq!(names(&report.skipped), ["amq.gen-1"]);
    let log = metadata.vhost(&"v".into()).unwrap().queue("log").unwrap();
    assert_eq!(log.kind, QueueKind::Stream);
    assert_eq!(log.settings.max_age_ms, Some(86_400_000));
}

#[test]
fn limits_are_set_before_the_queues_and_shovels_after_the_bindings() {
    let mut metadata = Metadata::new(ClusterDefaults::default());
    let report = report_of(
        &mut metadata,
        json!({
            "vhosts": [{"name": "v"}],
            "parameters": [
                {"vhost": "v", "component": "shovel", "name": "s", "value": {}},
                {"vhost": "v", "component": "vhost-limits", "name": "limits", "value": {"max-queues": 1}},
            ],
            "queues": [{"vhost": "v", "name": "q", "durable": true}],
            "bindings": [{"vhost": "v", "source": "amq.topic", "destination": "q", "destination_type": "queue"}],
        }),
    );
    let kinds: Vec<&str> = report.created.iter().map(|object| object.kind).collect();
    assert_eq!(
        kinds,
        ["vhost", "vhost_limits", "queue", "binding", "parameter"]
    );
}
