//! No option of a request that changes something is ignored, except unknown ones on RabbitMQ's routes.

use std::collections::BTreeSet;

use integration_tests::http::{Answer, Http};
use integration_tests::{BrokerProcess, QueueSpec, own_broker};
use serde_json::{Value, json};

const QUEUE: &str = "/api/queues/%2F/q";

/// Returns a broker with three messages in the queue `q`, and the empty queue `other`.
fn broker_with_messages() -> BrokerProcess {
    let broker = BrokerProcess::start_with(&[]);
    let http = broker.http();
    let channel = broker.channel();
    channel.declare(&QueueSpec::durable("q"));
    channel.declare(&QueueSpec::durable("other"));
    http.put(
        &format!("{QUEUE}/overrides/message-ttl"),
        &json!({"value": 86_400_000}),
    );
    channel.put_all("q", ["a", "b", "c"]);
    channel.expect_ready("q", 3);
    broker
}

/// Returns what a request that changes nothing leaves as it is.
fn state(broker: &BrokerProcess) -> (u64, [Value; 2]) {
    let http = broker.http();
    let lists = ["/api/definitions", "/api/audit"].map(|path| http.get(path));
    (broker.channel().ready("q"), lists)
}

/// Returns the method, the route and the `x-options` of each operation that has them.
fn strict_operations(http: &Http) -> Vec<(String, String, Value)> {
    let document = http.get("/api/openapi.json");
    let mut found = Vec::new();
    for (route, operations) in document["paths"].as_object().expect("There are paths.") {
        for (method, operation) in operations.as_object().expect("There are methods.") {
            if let Some(options) = operation.get("x-options") {
                found.push((method.to_uppercase(), route.clone(), options.clone()));
            }
        }
    }
    found
}

fn path_of(route: &str) -> String {
    let segments = route.split('/').map(|segment| match segment {
        "{vhost}" => "%2F",
        _ if segment.starts_with('{') => "q",
        _ => segment,
    });
    Vec::from_iter(segments).join("/")
}

fn takes(options: &Value, flag: &str) -> bool {
    let flags = options["flags"].as_array().expect("The flags are a list.");
    flags.contains(&json!(flag))
}

/// Sends `body` with the option, once for each way to write one of `words` or `values`.
fn spellings(
    http: &Http,
    (verb, path, body): (&str, &str, &Value),
    option: &str,
    words: &[&str],
    values: &[Value],
) -> Vec<Answer> {
    let mut answers = Vec::new();
    for word in words {
        answers.push(http.send(verb, &format!("{path}?{option}={word}"), Some(body)));
    }
    let texts = words.iter().map(|word| json!(word));
    for value in texts.chain(values.iter().cloned()) {
        let mut body = body.clone();
        body[option] = value;
        answers.push(http.send(verb, path, Some(&body)));
    }
    answers
}

const TRUE: [&str; 6] = ["true", "True", "TRUE", "1", "yes", "on"];
const FALSE: [&str; 6] = ["false", "False", "FALSE", "0", "no", "off"];

#[test]
fn every_own_change_refuses_an_unknown_option_and_an_unreadable_value() {
    own_broker(|| {
        let broker = broker_with_messages();
        let (http, before) = (broker.http(), state(&broker));
        let operations = strict_operations(&http);
        assert!(operations.len() >= 26, "{operations:?}");
        for (verb, route, options) in operations {
            let path = path_of(&route);
            let refuse = |query: &str, body: &str, name: &str| {
                let request = http.request(&verb, &format!("{path}?{query}"));
                let answer = request.octets(body).send();
                let is_named = answer.text.contains(&format!("'{name}'"));
                assert!(
                    answer.status == 400 && is_named,
                    "{verb} {path}?{query} {body}: {answer:?}"
                );
            };
            for name in ["dry_run", "accept_loss", "dryrun", "dry-run", "DRY_RUN"] {
                refuse(name, "", name);
                refuse(&format!("{name}=maybe"), "", name);
                refuse("", &format!(r#"{{"{name}": null}}"#), name);
                let (query, body) = (format!("{name}=true"), format!(r#"{{"{name}": false}}"#));
                refuse(&query, &body, name);
                refuse(&format!("{query}&{name}=false"), "", name);
                refuse("", &format!(r#"{{"{name}": true, "{name}": false}}"#), name);
                if !takes(&options, name) {
                    refuse(&query, "", name);
                    refuse("", &body, name);
                }
            }
        }
        assert_eq!(state(&broker), before);
    });
}

#[test]
fn a_dry_run_changes_nothing_in_any_spelling() {
    own_broker(|| {
        let broker = broker_with_messages();
        let http = broker.http();
        let arguments = json!({"x-delayed-type": "direct"});
        let delayed = json!({"type": "x-delayed-message", "durable": true, "arguments": arguments});
        http.put("/api/exchanges/%2F/q", &delayed);
        let bounded = json!({"arguments": {"x-max-length": 100}});
        http.put(&format!("{QUEUE}/arguments"), &bounded);
        let classic = json!({"durable": true, "arguments": {"x-queue-type": "classic"}});
        http.put("/api/queues/%2F/classic", &classic);
        let before = state(&broker);
        let to = json!({"to": {"queue": "other"}});
        let shorter = json!({"arguments": {"x-max-length": 1}, "accept_loss": true});
        let cases = [
            ("POST", "queues/%2F/q/move", to.clone()),
            ("POST", "queues/%2F/q/redrive", to),
            ("POST", "queues/%2F/q/discard", json!({"limit": 3})),
            (
                "POST",
                "exchanges/%2F/q/delayed/discard",
                json!({"limit": 3}),
            ),
            ("PUT", "queues/%2F/q/arguments", shorter),
            ("DELETE", "queues/%2F/q/earlier-arguments", json!({})),
            (
                "PUT",
                "queues/%2F/q/overrides/max-length-bytes",
                json!({"value": 1, "accept_loss": true}),
            ),
            ("DELETE", "queues/%2F/q/overrides/message-ttl", json!({})),
            ("PUT", "queues/%2F/classic/conversion", json!({})),
            ("POST", "conversions/%2F", json!({"pattern": "classic"})),
        ];
        let mut declared = strict_operations(&http);
        declared.retain(|(_, _, options)| takes(options, "dry_run"));
        assert_eq!(declared.len(), cases.len(), "{declared:?}");
        let mut reported = BTreeSet::new();
        for (verb, path, body) in &cases {
            let path = format!("/api/{path}");
            let values = [json!(true), json!(1)];
            for answer in spellings(
                &http,
                (*verb, path.as_str(), body),
                "dry_run",
                &TRUE,
                &values,
            ) {
                let answer = answer.expect_status(200);
                reported.extend(answer.body["dry_run"].as_bool());
            }
            assert_eq!(state(&broker), before, "{verb} {path}");
        }
        assert_eq!(reported, BTreeSet::from([true]));
        assert_eq!(http.get("/api/conversions/%2F"), json!([]));
        http.post(&format!("{QUEUE}/discard?dry_run=No"), &json!({"limit": 1}));
        broker.channel().expect_ready("q", 2);
    });
}

#[test]
fn a_loss_needs_consent_in_any_spelling() {
    own_broker(|| {
        let broker = broker_with_messages();
        let (http, before) = (broker.http(), state(&broker));
        let path = format!("{QUEUE}/overrides/max-length");
        let mut body = json!({"value": 1});
        let values = [json!(false), json!(0)];
        for answer in spellings(
            &http,
            ("PUT", path.as_str(), &body),
            "accept_loss",
            &FALSE,
            &values,
        ) {
            assert_eq!(answer.status, 412, "{answer:?}");
        }
        assert_eq!(state(&broker), before);
        http.put(&format!("{path}?accept_loss=True"), &json!({"value": 2}));
        broker.channel().expect_ready("q", 2);
        body["accept_loss"] = json!("yes");
        http.put(&path, &body);
        broker.channel().expect_ready("q", 1);
    });
}

#[test]
fn the_routes_of_rabbitmq_refuse_a_dry_run() {
    own_broker(|| {
        let broker = broker_with_messages();
        let (http, before) = (broker.http(), state(&broker));
        let policy = json!({"pattern": "^q$", "definition": {"max-length": 1}});
        let message = json!({
            "properties": {}, "routing_key": "q", "payload": "d", "payload_encoding": "string",
        });
        let get = json!({"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"});
        let cases = [
            ("DELETE", "queues/%2F/q", json!({})),
            ("DELETE", "queues/%2F/q/contents", json!({})),
            ("POST", "queues/%2F/q/get", get),
            ("PUT", "vhosts/new", json!({})),
            ("PUT", "policies/%2F/p", policy),
            ("DELETE", "policies/%2F/p", json!({})),
            ("POST", "exchanges/%2F/amq.default/publish", message),
            ("POST", "definitions", json!({"vhosts": [{"name": "new"}]})),
        ];
        for (verb, path, body) in &cases {
            let path = format!("/api/{path}");
            let request = (*verb, path.as_str(), body);
            for answer in spellings(
                &http,
                request,
                "dry_run",
                &["true", "1", ""],
                &[json!(true)],
            ) {
                assert!(
                    answer.status == 400 && answer.text.contains("has no dry run"),
                    "{verb} {path}: {answer:?}"
                );
            }
        }
        assert_eq!(state(&broker), before);
        let body = json!({"dry_run": false});
        http.ok("DELETE", &format!("{QUEUE}?dry_run=false"), Some(&body));
        assert_eq!(http.status(QUEUE), 404);
    });
}

#[test]
fn the_routes_of_rabbitmq_ignore_unknown_options() {
    own_broker(|| {
        let broker = BrokerProcess::start_with(&[]);
        let http = broker.http();
        let body = json!({"durable": true, "vhost": "/", "mode": "delete"});
        http.put(&format!("{QUEUE}?colour=red"), &body);
        let unreadable = http.send("DELETE", &format!("{QUEUE}?accept_loss=maybe"), None);
        assert_eq!((unreadable.status, http.status(QUEUE)), (400, 200));
        http.ok(
            "DELETE",
            &format!("{QUEUE}?colour=red&accept_loss=On"),
            Some(&body),
        );
        assert_eq!(http.status(QUEUE), 404);
    });
}
