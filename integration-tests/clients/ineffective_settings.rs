//! Settings that are not in effect are problems.

use integration_tests::{BrokerProcess, SettingsFile, expect_soon};
use serde_json::{Value, json};

#[track_caller]
fn expect_causes(broker: &BrokerProcess, kind: &str, causes: &[&str]) {
    expect_soon(kind, &json!(causes), || {
        let problems = broker.http().problems(kind);
        Value::from_iter(problems.iter().map(|own| own["cause"].clone()))
    });
}

#[test]
fn changed_keys_and_definitions_are_listed_until_the_restart() {
    let file = SettingsFile::new("definitions: {path: d.json}");
    file.write_beside("d.json", r#"{"vhosts": [{"name": "a"}]}"#);
    let mut broker = file.start_broker(&[]);
    file.write("definitions: {path: d.json}\nnode: {product: Other}");
    file.write_beside("d.json", r#"{"vhosts": [{"name": "b"}]}"#);
    broker.http().ok("POST", "/api/reload", None);
    expect_causes(
        &broker,
        "restart-needed",
        &["node.product, definitions.path"],
    );
    broker.kill9();
    broker.restart();
    broker.http().ok("POST", "/api/reload", None);
    assert_eq!(
        broker.http().get("/api/reload")["restart_needed"],
        json!([])
    );
    assert_eq!(broker.http().status("/api/vhosts/b"), 200);
}

#[test]
fn unknown_chart_values_are_one_problem() {
    let arguments = "-rabbit helm_values.image.tga unknown helm_values.replicaCont unknown";
    let broker = BrokerProcess::start_with_env(&[], &[("RABBITMQ_SERVER_START_ARGS", arguments)]);
    expect_causes(&broker, "unknown-chart-values", &["image.tga, replicaCont"]);
    let diagnosis = broker.http().get("/api/diagnosis").to_string();
    assert!(
        diagnosis.contains("image.tga") && !diagnosis.contains("helm_values"),
        "{diagnosis}"
    );
}
