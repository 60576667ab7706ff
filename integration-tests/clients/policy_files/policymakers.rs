//! The files of a policymaker do only what that user could do with single requests.

use integration_tests::http::Answer;

use super::*;

const TEAM: &str = "team";

/// Starts a broker in which `team` may use the names that begin with `t.` in `/`. The set `theirs` has
/// the queue `classified` in the vhost `other`.
fn start() -> Fixture {
    let theirs = "{name: theirs, vhosts: {other: {queues: [{name: classified}]}}}";
    let fixture = Fixture::start(theirs, false);
    fixture.sluicectl(0, "policy apply p.yaml");
    let http = fixture.broker.http();
    http.put(
        "/api/users/team",
        &json!({"password": TEAM, "tags": "policymaker"}),
    );
    let patterns = json!({"configure": "^t\\.", "write": "^t\\.", "read": "^t\\."});
    http.put("/api/permissions/%2F/team", &patterns);
    fixture
}

/// Checks that `plan` and `apply` refuse a file, and reveal nothing. Returns the refusal.
#[track_caller]
fn refusal(fixture: &Fixture, text: &str) -> String {
    let definitions = || fixture.broker.http().get("/api/definitions");
    let before = definitions();
    fixture.write("t.yaml", text);
    let [_, refusal] = ["plan", "apply"].map(|command| {
        let (out, err) = fixture.sluicectl_as(TEAM, 65, &format!("policy {command} t.yaml"));
        assert!(
            out.is_empty() && err.contains("access refused"),
            "{text}: {out}{err}"
        );
        assert!(!err.contains("classified"), "{text}: {err}");
        err
    });
    assert_eq!(definitions(), before, "{text}");
    refusal
}

fn post(fixture: &Fixture, route: &str, body: &Value) -> Answer {
    let request = fixture
        .broker
        .http()
        .request("POST", &format!("/api/policy-files/{route}"));
    request.as_user(TEAM, TEAM).json(body).send()
}

#[test]
fn a_file_without_a_version_or_a_name_is_applied() {
    let fixture = start();
    let policy =
        "vhosts: {/: {policies: [{name: p, pattern: q, definition: {message-ttl: 60000}}]}}";
    fixture.write("t.yaml", policy);
    fixture.sluicectl_as(TEAM, 65, "policy drift t.yaml");
    fixture.sluicectl_as(TEAM, 0, "policy apply t.yaml");
    fixture.sluicectl_as(TEAM, 0, "policy drift t.yaml");
    let stored = fixture.broker.http().get("/api/policies/%2F/p");
    assert_eq!(stored["definition"]["message-ttl"], 60_000);
}

#[test]
fn whatever_needs_more_permissions_is_refused() {
    let fixture = start();
    let http = fixture.broker.http();
    http.put("/api/queues/%2F/foreign", &json!({"durable": true}));
    // Only an import can set a topic permission for an exchange that does not exist yet.
    let keys =
        json!({"vhost": "/", "user": TEAM, "exchange": "t.new", "write": "^mine", "read": "^mine"});
    http.post("/api/definitions", &json!({"topic_permissions": [keys]}));
    for contents in [
        "description: text",
        "limits: {max-queues: -1}",
        "defaults: {max-length: 1}",
        "permissions: [{user: team, configure: '.*'}]",
        "operator_policies: [{name: p, pattern: '', definition: {max-length: 1}}]",
        "queues: [{name: foreign}]",
        "exchanges: [{name: foreign, type: fanout}]",
        "queues: [{name: t.q, arguments: {x-dead-letter-exchange: amq.fanout}}]",
        "queues: [{name: t.q}], bindings: [{source: amq.topic, queue: t.q}]",
        "exchanges: [{name: t.new, type: topic}], queues: [{name: t.q}], \
         bindings: [{source: t.new, queue: t.q, routing_key: theirs}]",
    ] {
        refusal(
            &fixture,
            &format!("{{name: mine, adopt: true, vhosts: {{/: {{{contents}}}}}}}"),
        );
    }
    for text in [
        "users: [{name: team, tags: [administrator]}]",
        "accept_loss: [{vhost: other, queue: q, delete: true}]",
        "{name: theirs, prune: true}",
        "{name: mine, adopt_from: [theirs]}",
    ] {
        refusal(&fixture, text);
    }
    let [existing, missing] = ["other", "absent"]
        .map(|vhost| refusal(&fixture, &format!("vhosts: {{{vhost}: {{}}}}")).replace(vhost, ""));
    assert_eq!(existing, missing);
}

#[test]
fn a_request_can_have_no_more_than_a_file() {
    let fixture = start();
    let policy =
        json!({"vhost": "other", "name": "p", "pattern": "", "definition": {"max-length": 0}});
    let limits = json!({"vhost": "/", "component": "vhost-limits", "name": "limits", "value": {}});
    for definitions in [
        json!({"policies": [policy]}),
        json!({"parameters": [limits]}),
        json!({"global_parameters": [{"name": "sluicemq_file_revisions.policies", "value": ""}]}),
    ] {
        for route in ["plan", "apply"] {
            post(
                &fixture,
                route,
                &json!({"objects": {"definitions": definitions}}),
            )
            .expect_status(401);
        }
    }
    post(&fixture, "plan?owner=broker", &json!({})).expect_status(401);
}

#[test]
fn pruning_neither_shows_nor_removes_what_needs_an_administrator() {
    let fixture = start();
    let of_administrator = "
users: [{name: classified, tags: []}]
vhosts:
  /: {permissions: [{user: classified}], queues: [{name: foreign}]}
  elsewhere: {queues: [{name: classified}]}
";
    fixture.write("t.yaml", of_administrator);
    fixture.sluicectl(0, "policy apply t.yaml");
    refusal(&fixture, "{prune: true, vhosts: {/: {}}}");
    fixture.broker.channel().delete("foreign");
    let (out, _) = fixture.sluicectl_as(TEAM, 0, "policy apply t.yaml --accept-loss");
    assert!(!out.contains("classified"), "{out}");
    assert_eq!(
        fixture
            .broker
            .http()
            .status("/api/permissions/%2F/classified"),
        200
    );
}

#[test]
fn a_link_runs_as_its_policymaker_who_cannot_guess_the_password_of_another() {
    let fixture = start();
    let http = fixture.broker.http();
    let upstream = |name: &str, value: Value| {
        let link = json!({"vhost": "/", "component": "federation-upstream", "name": name,
                          "value": value, "sluicemq_author": "operator"});
        json!({"objects": {"name": "mine", "definitions": {"parameters": [link]}}})
    };
    post(
        &fixture,
        "apply",
        &upstream("mine", json!({"uri": "amqp://"})),
    )
    .expect_status(200);
    let exported = http.get("/api/definitions");
    assert_eq!(exported["parameters"][0]["sluicemq_author"]["user"], TEAM);

    let local = json!({"uri": "amqp://"});
    http.add_upstream("local", &local);
    let plan = post(&fixture, "plan", &upstream("local", local)).expect_status(200);
    assert!(plan.text.contains("gets another author"), "{}", plan.text);

    // No policy uses this upstream, so nothing connects to it.
    let value = json!({"uri": "amqp://app:hunter2@localhost"});
    http.put(
        "/api/parameters/federation-upstream/%2F/theirs",
        &json!({"value": value}),
    );
    post(&fixture, "plan", &upstream("theirs", value)).expect_status(401);
}
