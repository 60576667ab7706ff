//! Which shovels keep unroutable messages after an upgrade or an import.

use serde_json::{Value as Json, json};

use super::{export, report_of};
use crate::metadata::{Feature, Metadata, MetadataChange};
use crate::names::VhostName;
use crate::policy_value::PolicyValue;

fn definitions(name: &str, version: &str) -> Json {
    json!({"product_version": version, "vhosts": [{"name": "v"}], "parameters": [
        {"vhost": "v", "component": "shovel", "name": name, "value": {"src-exchange": "x"}}]})
}

fn keeps(metadata: &Metadata, name: &str) -> bool {
    let shovel = metadata
        .parameter("shovel", &VhostName::new("v"), name)
        .unwrap();
    metadata.keeps_unroutable(shovel)
        || shovel.value.get("dest-mandatory") == Some(&PolicyValue::Bool(true))
}

/// Upgrades a broker that has logged these changes and the shovel `s`, with a restart at each step.
fn upgraded(logged: &[MetadataChange]) -> Metadata {
    let mut metadata = Metadata::default();
    for change in logged {
        metadata.apply(change).unwrap();
    }
    report_of(&mut metadata, definitions("s", ""));
    let kept = keeps(&metadata, "s");
    for change in metadata.due_upgrades() {
        metadata.apply(&change).unwrap();
        metadata = serde_json::from_str(&serde_json::to_string(&metadata).unwrap()).unwrap();
        assert_eq!(keeps(&metadata, "s"), kept);
    }
    metadata
}

#[test]
fn a_shovel_of_0_2_0_keeps_its_default_when_it_is_set_again_or_exported() {
    let mut metadata = upgraded(&[MetadataChange::UpgradeRules]);
    for name in ["s", "new"] {
        report_of(&mut metadata, definitions(name, ""));
    }
    let exported = export(&metadata);
    for mut target in [metadata, Metadata::default()] {
        assert!(report_of(&mut target, exported.clone()).changed.is_empty());
        assert!(keeps(&target, "s") && !keeps(&target, "new"));
    }
}

#[test]
fn a_shovel_of_0_3_0_or_of_a_new_cluster_is_not_marked() {
    let feature = Feature::MessageAccounting;
    let logged = [
        MetadataChange::UpgradeRules,
        MetadataChange::EnableFeature { feature },
    ];
    assert!(!keeps(&upgraded(&logged), "s"));
    assert!(!keeps(&upgraded(&[]), "s"));
}

#[test]
fn an_import_goes_by_the_version_of_the_export() {
    for (version, is_kept) in [("0.1.0", true), ("0.3.0", false), ("4.3.6", false)] {
        let mut metadata = Metadata::default();
        report_of(&mut metadata, definitions("s", version));
        assert_eq!(keeps(&metadata, "s"), is_kept, "{version}");
    }
}
