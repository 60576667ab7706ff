//! An export reproduces its broker, whatever clients and links have declared there.

use std::collections::BTreeMap;

use broker_core::definitions::Definitions;
use broker_core::metadata::FileOwner;
use broker_core::{Metadata, MetadataChange, VhostName};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::*;

const SECRETS: [&str; 3] = ["hunter2", "swordfish", "letmein"];

fn uri() -> impl Strategy<Value = String> {
    let forms = vec![
        "amqp://mq",
        "amqp://u:SECRET@mq",
        "amqp://u:SECRET@mq?heartbeat=5",
        "amqps://mq?password=SECRET",
    ];
    (select(forms), select(SECRETS.to_vec())).prop_map(|(form, own)| form.replace("SECRET", own))
}

fn queue() -> impl Strategy<Value = Value> {
    let arguments = vec![
        json!({}),
        json!({"x-queue-type": "quorum", "x-delivery-limit": 3}),
        json!({"x-queue-master-locator": "client-local"}),
        json!({"x-queue-master-locator": "min-masters"}),
        json!({"x-message-ttl": 60_000, "x-own": 1}),
        json!({"x-max-priority": 5, "x-queue-mode": "lazy"}),
        json!({"x-dead-letter-exchange": "x0"}),
        json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q0"}),
        json!({"x-internal-purpose": "federation"}),
    ];
    (select(arguments), any::<bool>(), any::<bool>()).prop_map(|(arguments, durable, auto_delete)| {
        let is_classic = arguments["x-queue-type"].is_null();
        json!({"arguments": arguments, "durable": durable || !is_classic, "auto_delete": auto_delete && is_classic})
    })
}

fn exchange() -> impl Strategy<Value = Value> {
    select(vec![
        json!({"type": "topic", "durable": true}),
        json!({"type": "fanout", "durable": false, "arguments": {"alternate-exchange": "later"}}),
        json!({"type": "fanout", "internal": true, "arguments": {"x-internal-purpose": "federation"}}),
    ])
}

fn policy() -> impl Strategy<Value = Value> {
    let definitions = vec![
        json!({"dead-letter-exchange": "later", "expires": 2_592_000_000_u64}),
        json!({"capacity": 1 << 30}),
        json!({"federation-upstream": "elsewhere"}),
    ];
    select(definitions).prop_map(|own| json!({"pattern": "^q", "definition": own}))
}

fn shovel() -> impl Strategy<Value = Value> {
    (vec(uri(), 1..3), uri()).prop_map(|(sources, target)| {
        let value =
            json!({"src-uri": sources, "src-queue": "q0", "dest-uri": target, "dest-queue": "q1"});
        json!({"component": "shovel", "value": value})
    })
}

/// Returns the definitions of two vhosts, whose objects have the same names.
fn definitions() -> impl Strategy<Value = Definitions> {
    let vhost = (
        vec(queue(), 0..4),
        vec(exchange(), 0..3),
        vec(policy(), 0..3),
        vec(shovel(), 0..2),
    );
    vec(vhost, 2).prop_map(|vhosts| {
        let mut lists: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for (vhost, (queues, exchanges, policies, shovels)) in ["a", "b"].into_iter().zip(vhosts) {
            lists.entry("vhosts").or_default().push(json!({"name": vhost}));
            let bindings = (0..queues.len().min(exchanges.len())).map(|at| {
                json!({"source": format!("x{at}"), "destination": format!("q{at}"), "destination_type": "queue"})
            });
            let all = [("bindings", ""), ("queues", "q"), ("exchanges", "x"), ("policies", "p"), ("parameters", "s")];
            let items = [bindings.collect(), queues, exchanges, policies, shovels];
            for ((list, prefix), items) in all.into_iter().zip(items) {
                for (at, mut item) in items.into_iter().enumerate() {
                    (item["vhost"], item["name"]) = (json!(vhost), json!(format!("{prefix}{at}")));
                    lists.entry(list).or_default().push(item);
                }
            }
        }
        serde_json::from_value(json!(lists)).unwrap()
    })
}

fn export(metadata: &Metadata) -> String {
    let definitions = Definitions::of_cluster(metadata, &Default::default());
    export_policy_file(definitions, Vec::new(), &VhostName::new("/"), true)
        .unwrap()
        .text
}

#[test]
fn an_invalid_password_hash_is_left_out_with_one_warning() {
    let user = json!({"name": "app", "password_hash": "AAAA", "tags": ""});
    let definitions: Definitions = serde_json::from_value(json!({"users": [user]})).unwrap();
    let file = export_policy_file(definitions, Vec::new(), &VhostName::new("/"), true).unwrap();
    assert!(!file.text.contains("AAAA"), "{}", file.text);
    let warnings = file.warnings.iter();
    let about_hashes = warnings.filter(|text| text.contains("password hash"));
    assert_eq!(about_hashes.count(), 1, "{:?}", file.warnings);
}

/// Checks that no variable stands for two secrets.
fn check_variables(source: &Metadata, copy: &Metadata) {
    let mut values: BTreeMap<String, String> = BTreeMap::new();
    for link in source.vhosts().flat_map(|own| own.parameters()) {
        let copy = &copy
            .parameter(&link.component, &link.vhost, &link.name)
            .unwrap()
            .value;
        for end in ["src", "dest"] {
            let of = |value: &PolicyValue, key| {
                value
                    .get(&format!("{end}-{key}"))
                    .map(secrets::texts)
                    .unwrap_or_default()
            };
            let uris = of(&link.value, "uri");
            let whole = of(copy, "uri-env").into_iter().zip(uris.clone());
            let passwords = of(copy, "password-env").into_iter().cycle().zip(&uris);
            let password_of = |uri: &String| {
                SECRETS
                    .into_iter()
                    .find(|own| uri.contains(own))
                    .unwrap()
                    .to_owned()
            };
            for (name, secret) in whole.chain(passwords.map(|(name, uri)| (name, password_of(uri))))
            {
                assert_eq!(
                    *values.entry(name).or_insert_with(|| secret.clone()),
                    secret
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_export_reproduces_its_broker(definitions in definitions()) {
        let mut source = Metadata::with_all_features();
        let changes = definitions.changes(&source).unwrap();
        for change in &changes {
            source.apply(change).unwrap();
        }
        let text = export(&source);
        prop_assert!(!SECRETS.iter().any(|own| text.contains(own)), "{text}");
        prop_assert!(!text.contains("internal"), "{text}");

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("export.yaml");
        std::fs::write(&path, &text).unwrap();
        let state = check_policies(&path, &|_, _| Vec::new(), QueueKind::Classic).unwrap().state;
        let plan = |metadata| state.plan(metadata, FileOwner::Client, |_, _| unreachable!()).unwrap();
        let empty = Metadata::with_all_features();
        let mut copy = empty.clone();
        copy.apply(&plan(&empty).change.unwrap()).unwrap();
        let drift = plan(&copy);
        prop_assert!(drift.change.is_none() && drift.kept.is_empty(), "{:?}", drift.kept);
        prop_assert_eq!(&export(&copy), &text);
        check_variables(&source, &copy);

        let of_source = plan(&source);
        prop_assert!(of_source.kept.is_empty(), "{:?}", of_source.kept);
        prop_assert!(of_source.objects.iter().all(|own| own.object.kind == "parameter"));

        let mut redeclared = copy.clone();
        for change in &changes {
            if matches!(change, MetadataChange::DeclareQueue(_) | MetadataChange::DeclareExchange { .. }) {
                prop_assert_eq!(redeclared.apply(change).err(), None, "{}", text);
            }
        }
    }
}
