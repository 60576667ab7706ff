//! Every way of changing a broker finds the same losses, and asks for consent to them in the same way.

use integration_tests::{QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::policy_files::Fixture;

const DROPS: &str = "queue 'orders' in vhost '/' drops 90 of 100 messages (max-length 10)";
const POLICY: &str = "/api/policies/%2F/limit";

fn limit() -> Value {
    json!({"vhost": "/", "name": "limit", "pattern": "^orders$", "definition": {"max-length": 10}})
}

/// Starts a broker whose own file defines the queue `orders`, and fills that.
fn with_orders(messages: u64) -> Fixture {
    let queues = json!([{"name": "orders", "type": "quorum"}]);
    let file = json!({"version": 2, "vhosts": {"/": {"queues": queues}}});
    let fixture = Fixture::start(&file.to_string(), true);
    fixture.fill("orders", messages);
    fixture
}

/// Returns the option that a refusal of `sluicectl` advises.
fn advised_option(refusal: &str) -> &str {
    let mut words = refusal.split_whitespace();
    let option = words.find(|word| word.starts_with("--accept-loss="));
    option.unwrap_or_else(|| panic!("no consent is offered: {refusal}"))
}

fn losses(preview: &Value) -> Value {
    let all = preview["consequences"].as_array().into_iter().flatten();
    Value::from_iter(all.filter(|found| found["is_loss"] == true).cloned())
}

#[test]
fn every_way_of_making_a_change_has_the_same_losses() {
    let fixture = with_orders(100);
    let http = fixture.broker.http();
    let expected = http.post(&format!("{POLICY}/plan"), &limit());
    let (loss, consent) = (&losses(&expected)[0], &expected["consent"]);
    assert_eq!(
        json!([loss["text"], loss["lost_messages"]]),
        json!([DROPS, 90])
    );

    let import = json!({"policies": [limit()]});
    let arguments = json!({"arguments": {"x-queue-type": "quorum", "x-max-length": 10}});
    let value = json!({"value": 10});
    let policy = json!({"name": "limit", "pattern": "^orders$", "definition": {"max-length": 10}});
    let state = json!({"policies": [{"vhost": "/", "scope": "user", "policy": policy}]});
    #[rustfmt::skip]
    let requests = [
        (412, "PUT", "policies/%2F/limit?accept_loss=false", limit()),
        (200, "POST", "operator-policies/%2F/limit/plan", limit()),
        (412, "PUT", "operator-policies/%2F/limit?accept_loss=false", limit()),
        (200, "PUT", "queues/%2F/orders/overrides/max-length?dry_run=true", value.clone()),
        (412, "PUT", "queues/%2F/orders/overrides/max-length", value),
        (200, "PUT", "queues/%2F/orders/arguments?dry_run=true", arguments.clone()),
        (412, "PUT", "queues/%2F/orders/arguments", arguments),
        (200, "POST", "import-plan", import.clone()),
        (200, "POST", "import-plan/%2F", import.clone()),
        (412, "POST", "definitions?accept_loss=false", import.clone()),
        (412, "POST", "definitions/%2F?accept_loss=false", import.clone()),
        (200, "POST", "policy-files/plan?owner=client", state.clone()),
        (412, "POST", "policy-files/apply", state),
    ];
    for (status, verb, path, body) in requests {
        let answer = http.send(verb, &format!("/api/{path}"), Some(&body));
        let preview = answer.expect_status(status).json();
        assert_eq!(losses(&preview), losses(&expected), "{path}");
        assert_eq!(&preview["consent"], consent, "{path}");
    }

    let mut file = json!({"vhosts": {"/": {"policies": [policy]}}});
    fixture.write("import.json", &import.to_string());
    fixture.write("plain.yaml", &file.to_string());
    file["version"] = json!(2);
    fixture.write("strict.yaml", &file.to_string());
    let option = format!("--accept-loss={}", consent.as_str().expect("a consent"));
    for command in [
        "declare policy limit --pattern ^orders$ --key max-length=10",
        "declare policy limit --pattern ^orders$ --key max-length=10 --quiet",
        "declare operator-policy limit --pattern ^orders$ --key max-length=10",
        "queue override orders max-length=10",
        "queue set-arguments orders --arg x-max-length=10",
        "definitions import import.json",
        "policy apply plain.yaml",
        "policy apply strict.yaml",
    ] {
        let (_, refusal) = fixture.sluicectl(65, command);
        assert!(refusal.contains(&format!("LOSS: {DROPS}")), "{refusal}");
        assert_eq!(advised_option(&refusal), option, "{command}");
    }

    fixture.write("p.yaml", &file.to_string());
    fixture.expect_problem("files-await-consent", DROPS);
    assert_eq!(fixture.broker.channel().ready("orders"), 100);
}

#[test]
fn consent_does_not_cover_much_more_than_was_shown() {
    let fixture = with_orders(12);
    let channel = fixture.broker.channel();
    let declare = "declare policy limit --pattern ^orders$ --key max-length=10";
    let (_, first) = fixture.sluicectl(65, declare);
    assert!(first.contains("drops 2 of 12"), "{first}");

    channel.put_all("orders", ["more"; 300]);
    let (_, second) = fixture.sluicectl(65, &format!("{declare} {}", advised_option(&first)));
    assert!(second.contains("drops 302 of 312"), "{second}");
    assert_eq!(channel.ready("orders"), 312);

    fixture.broker.channel().put_all("orders", ["more"; 5]);
    fixture.sluicectl(0, &format!("{declare} {}", advised_option(&second)));
    channel.expect_ready("orders", 10);
}

#[test]
fn the_files_of_a_broker_ask_again_if_much_more_would_go() {
    let fixture = with_orders(12);
    let policy = json!({"name": "limit", "pattern": "^orders$", "definition": {"max-length": 10}});
    let file = json!({"version": 2, "vhosts": {"/": {"policies": [policy]}}});
    fixture.write("p.yaml", &file.to_string());
    let problem = fixture.expect_problem("files-await-consent", "drops 2 of 12");
    let next = problem["next"].as_str().expect("a next step");
    let id = next
        .trim_end_matches('`')
        .rsplit(' ')
        .next()
        .expect("an id");

    let channel = fixture.broker.channel();
    channel.put_all("orders", ["more"; 300]);
    // The broker may have withdrawn the question already.
    let path = format!("/api/policy-files/consent/{id}");
    let answer = fixture.broker.http().send("PUT", &path, None);
    assert!([204, 404].contains(&answer.status), "{answer:?}");
    let problem = fixture.expect_problem("files-await-consent", "drops 302 of 312");
    assert_ne!(problem["next"], next);
    assert_eq!(channel.ready("orders"), 312);
}

#[test]
fn the_requests_of_rabbitmq_need_no_consent() {
    let fixture = with_orders(100);
    let (http, channel) = (fixture.broker.http(), fixture.broker.channel());
    let limited = |length: u64| {
        let mut policy = limit();
        policy["definition"]["max-length"] = json!(length);
        policy
    };
    http.put(POLICY, &limited(50));
    channel.expect_ready("orders", 50);
    http.post("/api/definitions", &json!({"policies": [limited(40)]}));
    channel.expect_ready("orders", 40);
    fixture.sluicectl(0, r#"set_policy limit ^orders$ {"max-length":30}"#);
    channel.expect_ready("orders", 30);
    fixture.write(
        "import.json",
        &json!({"policies": [limited(20)]}).to_string(),
    );
    fixture.sluicectl(0, "import_definitions import.json");
    channel.expect_ready("orders", 20);
}

#[test]
fn a_policy_stays_additive_unless_a_request_says_otherwise() {
    let fixture = with_orders(1);
    let http = fixture.broker.http();
    let until_ms = 9_000_000_000_000_u64;
    let mut additive = limit();
    (additive["additive"], additive["until_ms"]) = (json!(true), json!(until_ms));
    http.put(POLICY, &additive);
    let expect_kept = |length: u64| {
        let stored = http.get(POLICY);
        assert_eq!(
            json!([stored["additive"], stored["until_ms"], stored["definition"]]),
            json!([true, until_ms, {"max-length": length}])
        );
    };
    let mut plain = limit();
    plain["definition"]["max-length"] = json!(11);
    http.put(POLICY, &plain);
    expect_kept(11);
    http.post("/api/definitions", &json!({"policies": [limit()]}));
    expect_kept(10);
    fixture.sluicectl(0, r#"set_policy limit ^orders$ {"max-length":12}"#);
    expect_kept(12);
    let declare = "declare policy limit --pattern ^orders$ --key max-length=13";
    fixture.sluicectl(0, declare);
    expect_kept(13);

    fixture.sluicectl(0, &format!("{declare} --additive=false"));
    let stored = http.get(POLICY);
    assert!(
        stored["additive"] != true && stored["until_ms"].is_null(),
        "{stored}"
    );
}

#[test]
fn displacing_a_dead_letter_exchange_needs_consent_even_for_an_empty_queue() {
    let fixture = Fixture::start("version: 2", false);
    fixture
        .broker
        .channel()
        .declare(&QueueSpec::durable("orders"));
    fixture.sluicectl(
        0,
        "declare policy failures --key dead-letter-exchange=amq.fanout",
    );
    let declare = "declare policy limit --priority 5 --key max-length=10";
    let (_, refusal) = fixture.sluicectl(65, declare);
    let text = "LOSS: queue 'orders' in vhost '/' loses its dead-letter exchange, because policy 'failures'";
    assert!(refusal.contains(text), "{refusal}");
    assert_eq!(fixture.broker.http().status(POLICY), 404);

    fixture.sluicectl(0, &format!("{declare} --additive"));
    fixture.sluicectl(65, &format!("{declare} --additive=false"));
    let option = advised_option(&refusal);
    fixture.sluicectl(0, &format!("{declare} --additive=false {option}"));
}

#[test]
fn deleting_a_policy_needs_consent_if_a_lower_limit_then_applies() {
    let fixture = with_orders(0);
    fixture.broker.http().put(POLICY, &limit());
    fixture.sluicectl(0, "declare policy wide --priority 5 --key max-length=500");
    fixture.fill("orders", 100);
    let (_, refusal) = fixture.sluicectl(65, "delete policy wide");
    assert!(refusal.contains(DROPS), "{refusal}");
    fixture.sluicectl(0, "delete policy wide --accept-loss");
    fixture.broker.channel().expect_ready("orders", 10);
}

/// Starts a broker with messages in the queue `from`, and an empty queue `to` with a length limit.
fn with_target(messages: u64, max_length: i64, overflow: &str) -> Fixture {
    let fixture = Fixture::start("version: 2", false);
    let http = fixture.broker.http();
    let arguments = json!({"x-max-length": max_length, "x-overflow": overflow});
    http.put(
        "/api/queues/%2F/to",
        &json!({"durable": true, "arguments": arguments}),
    );
    http.put("/api/queues/%2F/from", &json!({"durable": true}));
    fixture.fill("from", messages);
    fixture
}

#[test]
fn a_move_that_pushes_messages_out_needs_consent() {
    let fixture = with_target(300, 100, "drop-head");
    let (http, channel) = (fixture.broker.http(), fixture.broker.channel());
    let body = json!({"to": {"queue": "to"}});
    let preview = http.post("/api/queues/%2F/from/move?dry_run=true", &body);
    assert_eq!(losses(&preview)[0]["lost_messages"], 200, "{preview}");
    for verb in ["move", "redrive"] {
        let answer = http.send("POST", &format!("/api/queues/%2F/from/{verb}"), Some(&body));
        let refusal = answer.expect_status(412).json();
        assert_eq!(losses(&refusal), losses(&preview), "{verb}");
        assert_eq!(refusal["consent"], preview["consent"], "{verb}");
    }
    assert_eq!([channel.ready("from"), channel.ready("to")], [300, 0]);

    let consent = preview["consent"].as_str().expect("a consent");
    let report = http.post(
        &format!("/api/queues/%2F/from/move?consent={consent}"),
        &body,
    );
    assert_eq!(report["moved"], 300);
    assert_eq!(losses(&report), losses(&preview));
    channel.expect_ready("to", 100);
}

#[test]
fn a_move_of_many_batches_stops_before_its_first_loss_and_asks_for_all_of_them() {
    let fixture = with_target(2_100, 1_500, "drop-head");
    let channel = fixture.broker.channel();
    let drops = "LOSS: queue 'to' in vhost '/' drops 600 messages";
    let (preview, _) = fixture.sluicectl(0, "move from to --dry-run");
    assert!(preview.contains(drops), "{preview}");

    let (_, refusal) = fixture.sluicectl(65, "move from to");
    assert!(refusal.contains(drops), "{refusal}");
    let kept = || channel.ready("from") + channel.ready("to");
    expect_soon("the messages in both queues", &2_100, kept);

    let (report, _) = fixture.sluicectl(0, &format!("move from to {}", advised_option(&refusal)));
    assert!(report.contains(drops), "{report}");
    channel.expect_ready("from", 0);
    channel.expect_ready("to", 1_500);
}

#[test]
fn a_dry_run_of_a_move_has_the_numbers_of_the_real_one() {
    let fixture = with_target(30, 10, "reject-publish");
    let http = fixture.broker.http();
    let internal = json!({"type": "fanout", "internal": true});
    http.put("/api/exchanges/%2F/inner", &internal);
    for (to, refused) in [
        (json!({"exchange": "amq.direct"}), 30),
        (json!({"exchange": "inner"}), 30),
        (json!({"queue": "to"}), 20),
    ] {
        let [dry, real] = [true, false].map(|is_dry_run| {
            let body = json!({"to": to, "dry_run": is_dry_run});
            let report = http.post("/api/queues/%2F/from/move", &body);
            json!([
                report["matched"],
                report["refused"],
                report["reasons"],
                report["consent"]
            ])
        });
        assert_eq!(dry, real, "{to}");
        assert_eq!(dry[1], refused, "{to}");
    }
}

#[test]
fn an_override_that_has_ended_neither_hides_nor_causes_the_loss_of_an_import() {
    let fixture = with_orders(100);
    let http = fixture.broker.http();
    let ended = |max_length: u64| {
        json!({"vhost": "/", "name": "ended", "pattern": "^orders$", "additive": true,
               "until_ms": 1_000, "definition": {"max-length": max_length}})
    };
    let plan = http.post("/api/import-plan", &json!({"policies": [ended(10)]}));
    assert_eq!(losses(&plan), json!([]));

    let import = json!({"policies": [limit(), ended(1_000)]});
    let answer = http.send("POST", "/api/definitions?accept_loss=false", Some(&import));
    assert_eq!(losses(&answer.expect_status(412).json())[0]["text"], DROPS);
}
