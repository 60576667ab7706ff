//! Tests of the switch `compatibility.rabbitmq`.

use super::*;

fn with_file(text: &str, assignments: &[&str]) -> LoadedSettings {
    let dir = ConfigDir::new().with("broker.yaml", text);
    let sources = Sources {
        file: Some(dir.path("broker.yaml")),
        assignments: assignments.iter().copied().map(set).collect(),
        ..Sources::default()
    };
    load(&sources).expect("valid settings")
}

#[test]
fn the_switch_changes_the_defaults_and_is_named_as_their_origin() {
    assert_eq!(rabbitmq_differences(&Settings::default()).len(), 6);
    let loaded = with_file("compatibility: {rabbitmq: true}", &[]);
    assert!(rabbitmq_differences(&loaded.settings).is_empty());
    let changed: Vec<String> = loaded
        .changed
        .iter()
        .filter(|changed| changed.origin == ConfigOrigin::Compatibility)
        .map(|changed| format!("{} = {}", changed.key, changed.value))
        .collect();
    assert_eq!(
        changed,
        [
            "quorum.consumer_timeout_action = cancel",
            "quorum.consumer_timeout_in_classic_queues = false",
            "quorum.delayed_retry_in_classic_queues = false",
            "quorum.delivery_limit_counts = failures",
            "quorum.delivery_limit_cycles = drop",
            "quorum.isolate_poison_messages = false",
        ]
    );
}

#[test]
fn a_single_key_overrides_the_switch_even_from_a_lower_source() {
    let file = "quorum: {consumer_timeout_action: close}";
    let loaded = with_file(file, &["compatibility.rabbitmq=true"]);
    let differences = rabbitmq_differences(&loaded.settings);
    let keys: Vec<&str> = differences.iter().map(|found| found.key).collect();
    assert_eq!(keys, ["quorum.consumer_timeout_action"]);
}

#[test]
fn a_later_source_turns_the_switch_off() {
    let file = "compatibility: {rabbitmq: true}";
    let loaded = with_file(file, &["compatibility.rabbitmq=false"]);
    assert_eq!(loaded.settings, Settings::default());
}
