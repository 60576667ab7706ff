//! The conversion of classic queues to quorum queues, as an operator asks for it.

use integration_tests::{Channel, ConsumerSpec, Delivery, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::policy_files::Fixture;

const CONVERSION: &str = "/api/queues/%2F/orders/conversion";

/// Returns a broker without files, whose classic queues have five messages each.
fn with_queues(names: &[&str]) -> Fixture {
    let fixture = Fixture::start("version: 2", false);
    for name in names {
        fixture.broker.channel().declare(&QueueSpec::durable(name));
        fixture.fill(name, 5);
    }
    fixture
}

fn queue(fixture: &Fixture, name: &str) -> Value {
    fixture
        .broker
        .http()
        .get(&format!("/api/queues/%2F/{name}"))
}

#[track_caller]
fn expect_type(fixture: &Fixture, name: &str, kind: &str) {
    expect_soon("the type", &json!([kind, null]), || {
        let queue = queue(fixture, name);
        json!([queue["type"], queue["conversion"]])
    });
}

#[track_caller]
fn expect_text(text: &str, part: &str) {
    assert!(text.contains(part), "expected {part:?} in:\n{text}");
}

/// Declares a queue whose switch waits, because its single active consumer holds a delivery.
fn hold_delivery(fixture: &Fixture, name: &str) -> (Channel, Delivery) {
    let worker = fixture.broker.channel();
    worker.declare(&QueueSpec::durable(name).argument("x-single-active-consumer", true));
    fixture.fill(name, 2);
    worker.prefetch(1);
    worker.consume(&ConsumerSpec::of(name));
    let held = worker.expect_delivery();
    (worker, held)
}

#[test]
fn the_plan_comes_first_and_a_loss_needs_consent() {
    let fixture = with_queues(&["orders"]);
    let http = fixture.broker.http();
    let policy = json!({"pattern": "^orders$", "apply-to": "quorum_queues", "definition": {"max-length": 2}});
    http.put("/api/policies/%2F/short", &policy);
    let (plan, _) = fixture.sluicectl(0, "queue convert orders --dry-run");
    for part in [
        "convert queue 'orders': dry run, nothing was changed",
        "queue 'orders': type classic -> quorum",
        "The policy 'short' begins to apply.",
        "LOSS: queue 'orders' in vhost '/' ",
    ] {
        expect_text(&plan, part);
    }
    let (_, refusal) = fixture.sluicectl(65, "queue convert orders");
    expect_text(&refusal, "--accept-loss=");
    expect_type(&fixture, "orders", "classic");
    assert_eq!(fixture.broker.channel().ready("orders"), 5);

    let (_, progress) = fixture.sluicectl(0, "queue convert orders --accept-loss");
    expect_text(&progress, "queue 'orders': converted");
    assert_eq!(queue(&fixture, "orders")["type"], "quorum");
    fixture.broker.channel().expect_ready("orders", 2);
    let audit = || http.get("/api/audit").to_string();
    expect_text(&audit(), "queue.conversion.requested");
    expect_soon("the record of the switch", &true, || {
        audit().contains("queue.converted")
    });
    fixture.sluicectl(65, "queue convert orders --cancel");
}

#[test]
fn a_pattern_converts_what_it_can_and_gives_the_reasons_for_the_rest() {
    let names = ["a.1", "a.2", "a.3", "a.4", "a.5"];
    let fixture = with_queues(&[&names[..], &["b"]].concat());
    let client = fixture.broker.channel();
    client.declare(&QueueSpec::transient("a.private").exclusive());
    client.declare(&QueueSpec::quorum("a.quorum"));
    expect_text(
        &fixture.sluicectl(65, "queue convert a.private").1,
        "exclusive",
    );
    fixture.sluicectl(65, "queue convert missing");
    fixture.sluicectl(65, "queue convert --pattern (");
    fixture.sluicectl(64, "queue convert b --pattern b");

    let (plan, errors) = fixture.sluicectl(65, "queue convert --pattern ^a");
    expect_text(&plan, "queues 'a.1', 'a.2', 'a.3', 'a.4', 'a.5': type");
    expect_text(&errors, "failed to convert 1 of 6 queues");
    expect_text(&errors, "exclusive");
    for name in names {
        assert_eq!(queue(&fixture, name)["type"], "quorum");
        assert_eq!(client.take_all(name), ["0", "1", "2", "3", "4"]);
    }
    expect_type(&fixture, "b", "classic");
    let (again, _) = fixture.sluicectl(0, r"queue convert --pattern ^a\.\d");
    expect_text(&again, "nothing to convert");
}

#[test]
fn a_cancelled_conversion_leaves_the_classic_queue_and_fails_the_command_that_follows_it() {
    let fixture = with_queues(&[]);
    let (worker, held) = hold_delivery(&fixture, "orders");
    let http = fixture.broker.http();
    let follower = fixture.spawn_sluicectl("queue convert orders");
    expect_soon("the copy", &json!(2), || {
        http.get("/api/conversions/%2F")[0]["copied"].clone()
    });
    assert!(queue(&fixture, "orders")["conversion"].is_string());
    let (_, cancelled) = fixture.sluicectl(0, "queue convert --cancel --pattern ^o");
    expect_text(&cancelled, "queue 'orders': conversion cancelled");
    let output = follower.wait_with_output().expect("sluicectl ends");
    assert_eq!(output.status.code(), Some(69), "{output:?}");
    expect_text(&String::from_utf8_lossy(&output.stderr), "was cancelled");
    expect_type(&fixture, "orders", "classic");
    worker.ack(&held);
    assert_eq!(worker.expect_delivery().text(), "1");
}

#[test]
fn a_conversion_needs_the_permissions_for_the_queue_and_for_its_effect() {
    let fixture = with_queues(&["orders", "others"]);
    let http = fixture.broker.http();
    let grant = |configure: &str, write: &str, read: &str| {
        http.add_user("worker", "secret", configure, write, read);
        let user = json!({"password": "secret", "tags": "management"});
        http.put("/api/users/worker", &user);
    };
    let send = |verb: &str, path: &str, body: Value| {
        let request = http.request(verb, path).as_user("worker", "secret");
        request.json(&body).send()
    };
    let policy = json!({"pattern": "", "apply-to": "quorum_queues", "definition": {"dead-letter-exchange": "amq.fanout"}});
    http.put("/api/policies/%2F/dead", &policy);
    for (configure, write, read) in [("^$", ".*", ".*"), (".*", "^$", ".*"), (".*", ".*", "^$")] {
        grant(configure, write, read);
        for query in ["", "?dry_run=true"] {
            send("PUT", &format!("{CONVERSION}{query}"), json!({})).expect_status(401);
        }
        let report = send("POST", "/api/conversions/%2F", json!({"pattern": "^o"})).json();
        assert_eq!(report["queues"], json!([]), "{report}");
        assert_eq!(report["refused"][1]["name"], "others", "{report}");
    }
    expect_type(&fixture, "orders", "classic");

    grant("^orders$", ".*", ".*");
    send("DELETE", "/api/queues/%2F/others/conversion", json!({})).expect_status(401);
    send("POST", "/api/conversions/%2F", json!({"pattern": "^o"})).expect_status(200);
    expect_type(&fixture, "orders", "quorum");
    expect_type(&fixture, "others", "classic");
}

fn file(entry: &str) -> String {
    format!("{{version: 2, vhosts: {{/: {{queues: [{{name: orders, {entry}}}]}}}}}}")
}

#[test]
fn a_clients_file_converts_a_queue_only_if_it_asks() {
    let fixture = with_queues(&["orders"]);
    fixture.write("p.yaml", &file("type: quorum"));
    let (drift, _) = fixture.sluicectl(65, "policy drift p.yaml");
    expect_text(&drift, "`change_type: true`");
    fixture.write("p.yaml", &file("type: quorum, change_arguments: true"));
    let (_, error) = fixture.sluicectl(65, "policy apply p.yaml");
    expect_text(&error, "`change_type: true`");
    fixture.write("p.yaml", &file("type: stream, change_type: true"));
    let (_, error) = fixture.sluicectl(65, "policy apply p.yaml");
    expect_text(&error, "add `type: quorum`");

    let entry =
        "type: quorum, change_type: true, change_arguments: true, arguments: {x-max-length: 9}";
    fixture.write("p.yaml", &file(entry));
    let (plan, _) = fixture.sluicectl(0, "policy plan p.yaml");
    expect_text(&plan, "x-queue-type");
    expect_text(&plan, "becomes a quorum queue");
    expect_type(&fixture, "orders", "classic");
    fixture.sluicectl(0, "policy apply p.yaml");
    expect_type(&fixture, "orders", "quorum");
    assert_eq!(queue(&fixture, "orders")["arguments"]["x-max-length"], 9);
    fixture.broker.channel().expect_ready("orders", 5);
    fixture.sluicectl(0, "policy drift p.yaml");
}

#[test]
fn the_brokers_file_converts_a_queue_and_is_drift_until_then() {
    let fixture = Fixture::start(&file("type: classic"), true);
    fixture.fill("orders", 5);
    fixture.write("p.yaml", &file("type: quorum"));
    fixture.expect_problem("files-drift", "change_type");
    expect_type(&fixture, "orders", "classic");
    fixture.write("p.yaml", &file("type: quorum, change_type: true"));
    expect_type(&fixture, "orders", "quorum");
    fixture.expect_problem("files-drift", "");
    fixture.broker.channel().expect_ready("orders", 5);
}
