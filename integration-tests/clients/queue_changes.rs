//! Additive policies, overrides and changed arguments, as an operator uses them.

use std::time::Duration;

use integration_tests::request::queue_declare;
use integration_tests::{QueueSpec, expect_after, expect_soon};
use serde_json::{Value, json};

use crate::policy_files::Fixture;

const FILE: &str = "
version: 2
vhosts:
  /:
    queues:
      - {name: orders, type: quorum}
      - {name: dead, type: quorum}
    policies:
      - {name: base, pattern: ^orders$, definition: {delivery-limit: 5, max-length: 10, message-ttl: 1h}}
      - {name: capacities, pattern: '', apply_to: queues, additive: true, definition: {capacity: 1MiB, message-ttl: null}}
";
const ORDERS: &str = "/api/queues/%2F/orders";

fn definition(fixture: &Fixture) -> Value {
    fixture.broker.http().get(ORDERS)["effective_policy_definition"].clone()
}

fn with_ttl(ms: i64) -> QueueSpec {
    QueueSpec::quorum("orders").argument("x-message-ttl", ms)
}

#[test]
fn an_override_keeps_the_other_keys_and_is_drift_until_a_file_has_it() {
    let mut fixture = Fixture::start(FILE, true);
    fixture.sluicectl(0, "queue override orders capacity=2GiB");
    fixture.broker.kill9();
    fixture.broker.restart();
    let expected = json!({"capacity": 2_u64 << 30, "delivery-limit": 5, "max-length": 10});
    assert_eq!(definition(&fixture), expected);
    assert_eq!(
        fixture.broker.http().get(ORDERS)["effective_policy_sources"],
        json!({"capacity": "policy override:orders:capacity", "delivery-limit": "policy base", "max-length": "policy base"})
    );
    let (why, _) = fixture.sluicectl(0, "policy why orders");
    assert!(why.contains("the policy capacities unsets it"), "{why}");
    fixture.expect_problem("files-drift", "override:orders:capacity");

    let (drift, _) = fixture.sluicectl(65, "policy drift p.yaml");
    let (_, entry) = drift
        .split_once("`policies`: ")
        .expect("The entry is shown.");
    fixture.write("p.yaml", &format!("{FILE}      - {entry}"));
    let kept = || {
        fixture
            .broker
            .http()
            .status("/api/policies/%2F/orders:capacity")
    };
    expect_soon("the file's policy", &200, kept);
    fixture.sluicectl(0, "queue end-override orders capacity");
    fixture.expect_problem("files-drift", "");
    assert_eq!(definition(&fixture), expected);
    fixture.sluicectl(0, "queue override orders capacity=5");
    assert_eq!(definition(&fixture)["capacity"], 5);
}

#[test]
fn an_override_ends_at_its_time_unless_that_destroys_messages() {
    let fixture = Fixture::start(FILE, true);
    fixture.sluicectl(0, "queue override orders max-length=100");
    fixture.fill("orders", 30);
    let (_, refusal) = fixture.sluicectl(65, "queue end-override orders max-length");
    assert!(refusal.contains("drops 20 of 30 messages"), "{refusal}");
    fixture.sluicectl(0, "queue override orders max-length=100 --for 1ms");
    let overdue = || fixture.broker.http().problems("override-overdue").len();
    expect_after(Duration::from_secs(6), "the problem", &1, overdue);
    assert_eq!(fixture.broker.channel().take_all("orders").len(), 30);
    let limit = || definition(&fixture)["max-length"].clone();
    expect_after(Duration::from_secs(10), "the limit", &json!(10), limit);
}

#[test]
fn an_override_without_effect_is_refused() {
    let fixture = Fixture::start(FILE, true);
    fixture.sluicectl(0, "queue set-arguments orders -a x-max-length=5");
    fixture.sluicectl(0, "declare operator-policy ceiling -k capacity=5MiB");
    for (setting, words) in [
        ("max-length=7", "its argument wins"),
        ("capacity=1GiB", "the operator policy ceiling wins"),
        ("max-age=1D", "does not support"),
        ("capacty=1", "not recognised"),
        ("x-message-ttl=1m", "the key message-ttl"),
    ] {
        let (_, refusal) = fixture.sluicectl(65, &format!("queue override orders {setting}"));
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_refused_declaration_is_a_problem_whose_command_makes_the_change() {
    let fixture = Fixture::start("version: 2", false);
    fixture
        .broker
        .channel()
        .declare(&with_ttl(600_000).argument("x-max-length", 50));
    fixture.fill("orders", 3);
    let refusal = fixture
        .broker
        .channel()
        .refused(&queue_declare(&with_ttl(900_000)));
    assert!(
        refusal
            .text
            .starts_with("PRECONDITION_FAILED - inequivalent arg 'x-"),
        "{refusal:?}"
    );
    let problem =
        fixture.expect_problem("declaration-refused", "client '127.0.0.1' of user 'guest'");
    let next = problem["next"].as_str().expect("There is a next step.");
    let command = next.split('`').nth(1).expect("It has a command.");
    fixture.sluicectl(
        0,
        &command.replace('\'', "").replace(" --dry-run", "")["sluicectl ".len()..],
    );
    fixture.expect_problem("declaration-refused", "");
    let channel = fixture.broker.channel();
    channel.declare(&with_ttl(900_000));
    assert_eq!(channel.ready("orders"), 3);
    let (audit, _) = fixture.sluicectl(0, "audit");
    assert!(audit.contains("queue.arguments.changed"), "{audit}");

    fixture.broker.channel().refused(&queue_declare(
        &QueueSpec::durable("orders").argument("x-queue-type", "stream"),
    ));
    fixture.expect_problem("declaration-refused", "sluicectl move");
}

#[test]
fn a_change_of_arguments_needs_consent_and_the_configure_permission() {
    let fixture = Fixture::start("version: 2", false);
    fixture
        .broker
        .channel()
        .declare(&QueueSpec::quorum("orders"));
    fixture.fill("orders", 5);
    let http = fixture.broker.http();
    http.add_user("worker", "secret", "^$", ".*", ".*");
    http.put(
        "/api/users/worker",
        &json!({"password": "secret", "tags": "management"}),
    );
    for (verb, route, body) in [
        ("PUT", "arguments", json!({"arguments": {}})),
        ("DELETE", "earlier-arguments", json!({})),
        ("PUT", "overrides/capacity", json!({"value": 1})),
    ] {
        let request = http
            .request(verb, &format!("{ORDERS}/{route}"))
            .as_user("worker", "secret");
        request.json(&body).send().expect_status(401);
    }
    let change = "queue set-arguments orders -a x-max-length=2";
    let (plan, _) = fixture.sluicectl(0, &format!("{change} --dry-run"));
    assert!(
        plan.contains("LOSS: queue 'orders' in vhost '/' drops 3 of 5"),
        "{plan}"
    );
    fixture.sluicectl(65, change);
    assert_eq!(fixture.broker.channel().ready("orders"), 5);
    fixture.sluicectl(0, &format!("{change} --accept-loss"));
    fixture.broker.channel().expect_ready("orders", 2);
}

#[test]
fn a_file_changes_arguments_only_if_it_asks_and_exports_keep_everything() {
    let file = |ttl: &str, more: &str| {
        let queue =
            format!("{{name: orders, type: quorum, arguments: {{x-message-ttl: {ttl}}}{more}}}");
        FILE.replace("{name: orders, type: quorum}", &queue)
    };
    let fixture = Fixture::start(&file("10m", ""), true);
    fixture.write("p.yaml", &file("15m", ""));
    fixture.expect_problem("files-drift", "x-message-ttl");
    fixture.write("p.yaml", &file("15m", ", change_arguments: true"));
    let ttl = || fixture.broker.http().get(ORDERS)["arguments"]["x-message-ttl"].clone();
    expect_soon("the argument", &json!(900_000), ttl);
    fixture.expect_problem("files-drift", "");

    let (definitions, warning) = fixture.sluicectl(0, "definitions export");
    assert!(warning.contains("capacities is additive"), "{warning}");
    let copy = Fixture::start(&definitions, false);
    copy.sluicectl(0, "definitions import p.yaml");
    for ms in [600_000, 900_000] {
        copy.broker.channel().declare(&with_ttl(ms));
    }
    assert_eq!(definition(&copy), definition(&fixture));

    let copy = Fixture::start(&fixture.sluicectl(0, "policy export").0, false);
    copy.sluicectl(0, "policy apply p.yaml");
    assert_eq!(definition(&copy), definition(&fixture));
    let (for_rabbitmq, _) = fixture.sluicectl(0, "definitions export --for-rabbitmq");
    assert!(!for_rabbitmq.contains("capacities") && !for_rabbitmq.contains("earlier"));
}
