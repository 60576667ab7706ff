//! Calls every route of the OpenAPI document with every tag, for an own and a foreign vhost.
//!
//! Besides comparing the answers with what the document declares, the tests state for themselves
//! which routes need no login, and what a user must never see or change.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker::SessionOptions;
use broker_core::{UserName, VhostName};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

use crate::support::{NODE, TestServer};
use crate::test_broker;

/// The names of the two vhosts. Each is also the name of every object in its vhost.
const OWN: &str = "own";
const FOREIGN: &str = "xenia";
/// Part of the passwords, patterns, arguments and messages of the foreign vhost.
const SECRET: &str = "qz7secret";
const POSITION: &str = "sluicemq_shovel_position.s.1";
const USER: &str = "tenant";

const WITHOUT_LOGIN: [&str; 13] = [
    "/api/auth/operator-key-file",
    "/api/health/checks/below-node-connection-limit",
    "/api/health/checks/is-in-service",
    "/api/health/checks/reached-target-cluster-size",
    "/api/health/checks/ready-to-serve-clients",
    "/api/login",
    "/api/login/oauth2/authorize",
    "/api/login/oauth2/logout",
    "/api/login/oauth2/refresh",
    "/api/login/oauth2/token",
    "/api/login/options",
    "/api/openapi.json",
    "/api/version",
];

/// The only routes that answer a monitoring user about a vhost in which it has no permissions.
const MONITORED: [&str; 7] = [
    "/api/consumers/{vhost}",
    "/api/federation-links/{vhost}",
    "/api/federation-links/{vhost}/state/down",
    "/api/incidents/{vhost}",
    "/api/incidents/{vhost}/{queue}",
    "/api/shovels/{vhost}",
    "/api/vhost-limits/{vhost}",
];

/// One request to a route.
#[derive(Debug)]
struct Call {
    method: String,
    route: String,
    path: String,
    is_foreign: bool,
    /// The tag that the document declares.
    tag: String,
    /// The fields of the body, if the route refuses all others.
    fields: Option<Vec<Value>>,
}

impl Call {
    /// Returns whether the request concerns something that only an administrator may touch,
    /// although the route serves policymakers.
    fn is_reserved(&self) -> bool {
        let is_under = |prefix: &str| self.path.starts_with(prefix);
        let is_bound = is_under("/api/parameters/vhost-limits/")
            || is_under("/api/parameters/operator_policy/")
            || is_under("/api/global-parameters/cluster_name");
        is_under("/api/global-parameters/sluicemq_") || (is_bound && self.method != "GET")
    }
}

/// Returns the paths of a route, with each combination of values for its parameters.
fn paths_of(route: &str, vhost: &str) -> Vec<String> {
    let mut paths = vec![String::new()];
    for segment in route.split('/').skip(1) {
        let values = match segment {
            "{component}" => vec!["shovel", "vhost-limits", "operator_policy"],
            "{name}" => vec![vhost, "limits", "cluster_name", POSITION],
            "{limit}" => vec!["max-queues"],
            "{kind}" => vec!["q"],
            "{node}" => vec![NODE],
            "{user}" => vec!["other"],
            _ if segment.starts_with('{') => vec![vhost],
            _ => vec![segment],
        };
        let mut longer = Vec::new();
        for path in &paths {
            longer.extend(values.iter().map(|value| format!("{path}/{value}")));
        }
        paths = longer;
    }
    paths
}

/// Returns the calls of all operations: first those that read, and last those that delete.
async fn calls(server: &TestServer) -> Vec<Call> {
    let document = server.nobody().get("/api/openapi.json").await.json();
    let mut calls: Vec<Call> = Vec::new();
    for (route, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let Some(tag) = operation["x-access"]["tag"].as_str() else {
                panic!("{method} {route} has no entry in the access table");
            };
            for vhost in [FOREIGN, OWN] {
                if vhost == FOREIGN && !route.contains("{vhost}") {
                    continue;
                }
                calls.extend(paths_of(route, vhost).into_iter().map(|path| Call {
                    method: method.to_uppercase(),
                    route: route.clone(),
                    path,
                    is_foreign: vhost == FOREIGN,
                    tag: tag.to_owned(),
                    fields: operation["x-options"]["fields"].as_array().cloned(),
                }));
            }
        }
    }
    assert!(calls.len() > 300, "{}", calls.len());
    calls.sort_by_key(|call| (call.method != "GET", call.method == "DELETE"));
    calls
}

/// Returns a broker with the two vhosts, and with [`USER`], who has permissions only in [`OWN`].
async fn server_with(tags: &str) -> TestServer {
    let server = TestServer::start().await;
    let admin = server.admin();
    for (vhost, text) in [(OWN, "plain"), (FOREIGN, SECRET)] {
        let policy = json!({"pattern": text, "definition": {"max-length": 9}});
        let definitions = json!({
            "vhosts": [{"name": vhost, "limits": {"max-queues": 99}}],
            "queues": [{"vhost": vhost, "name": vhost}],
            "exchanges": [{"vhost": vhost, "name": vhost, "type": "fanout", "arguments": {"a": text}}],
            "bindings": [{"vhost": vhost, "source": vhost, "destination": vhost,
                          "destination_type": "queue", "routing_key": text}],
            "policies": [{"vhost": vhost, "name": vhost, "pattern": text,
                          "definition": {"max-length": 9}}],
            "parameters": [
                {"vhost": vhost, "component": "operator_policy", "name": vhost, "value": policy},
                {"vhost": vhost, "component": "shovel", "name": vhost, "value": {
                    "src-uri": format!("amqp://?password={text}"), "src-queue": text,
                    "dest-uri": "amqp://", "dest-queue": "out",
                }},
            ],
        });
        admin
            .expect_post(204, "/api/definitions", definitions)
            .await;
        let message = json!({"properties": {}, "routing_key": "", "payload": text,
                             "payload_encoding": "string"});
        let path = format!("/api/exchanges/{vhost}/{vhost}/publish");
        admin.expect_post(200, &path, message).await;
    }
    let definitions = json!({
        "users": [{"name": USER, "password": "pw", "tags": tags}, {"name": "other"}],
        "permissions": [{"user": USER, "vhost": OWN, "configure": ".*", "write": ".*", "read": ".*"}],
        "global_parameters": [
            {"name": "cluster_name", "value": "cluster"},
            {"name": POSITION, "value": {"uri": SECRET}},
        ],
    });
    admin
        .expect_post(204, "/api/definitions", definitions)
        .await;
    server
}

fn connect(server: &TestServer, user: &str, vhost: &str) -> broker::Session {
    let options = SessionOptions {
        user: UserName::new(user),
        vhost: VhostName::new(vhost),
        ..test_broker::session_options(40_000)
    };
    server.broker.open_session(options).expect("a session")
}

/// Returns what only an administrator may change.
async fn protected_state(server: &TestServer) -> Vec<String> {
    let mut state = Vec::new();
    let foreign = format!("definitions/{FOREIGN}");
    for path in [
        foreign.as_str(),
        "cluster-name",
        "global-parameters/sluicemq_shovel_position.s.1",
        "operator-policies",
        "permissions",
        "topic-permissions",
        "user-limits",
        "users",
        "vhost-limits",
    ] {
        let answer = server.admin().get(&format!("/api/{path}")).await;
        state.push(answer.expect_status(200).text);
    }
    state
}

/// Sends a request as [`USER`]. Returns the status and the unread rest of the answer.
async fn open(server: &TestServer, method: &str, path: &str) -> (u16, Lines<BufReader<TcpStream>>) {
    let credentials = BASE64_STANDARD.encode(format!("{USER}:pw"));
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: test\r\nauthorization: Basic {credentials}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(server.api).await.expect("a connection");
    let sent = stream.write_all(request.as_bytes()).await;
    sent.expect("a sent request");
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next_line().await.expect("a line").expect("no end");
    let status = first.split(' ').nth(1).expect("a status");
    (status.parse().expect("a number"), lines)
}

/// Returns the status and the text of the answer to [`USER`].
async fn send(server: &TestServer, call: &Call) -> (u16, String) {
    // One never ends, and the other is not text.
    if call.route == "/api/events" || call.route == "/api/backup" {
        return (
            open(server, &call.method, &call.path).await.0,
            String::new(),
        );
    }
    let policy = json!({"pattern": "changed", "definition": {"max-length": 1}});
    let value = if call.path.contains("/parameters/vhost-limits/") {
        json!({"max-queues": 1})
    } else if call.path.contains("/parameters/") {
        policy
    } else {
        json!(1)
    };
    // Most routes that change something accept this body.
    let mut body = json!({
        "value": value, "name": "changed", "pattern": "changed", "definition": {"max-length": 1},
        "password": "changed", "tags": "", "configure": "", "write": "", "read": "",
        "durable": true, "count": 1, "ackmode": "ack_requeue_true", "encoding": "auto",
    });
    if let (Some(fields), Some(body)) = (&call.fields, body.as_object_mut()) {
        body.retain(|name, _| fields.contains(&json!(name)));
    }
    let client = server.user(USER, "pw");
    let answer = client
        .send(&call.method, &call.path, &body.to_string())
        .await;
    (answer.status, answer.text)
}

fn has_tag(tags: &str, required: &str) -> bool {
    match required {
        "none" => true,
        "management" => !tags.is_empty(),
        _ => tags == "administrator" || required.split("_or_").any(|tag| tags.contains(tag)),
    }
}

/// Calls every route as a user with these tags, who is not an administrator.
async fn check_all_routes(tags: &str) {
    let server = server_with(tags).await;
    let _foreign_client = connect(&server, "guest", FOREIGN);
    let before = protected_state(&server).await;
    let is_monitor = tags.contains("monitoring");
    for call in calls(&server).await {
        let (status, text) = send(&server, &call).await;
        let seen = format!("{call:?}: {status} {text}");
        assert!(!text.contains(SECRET), "{seen}");
        assert!(is_monitor || !text.contains(FOREIGN), "{seen}");
        if !has_tag(tags, &call.tag) || call.is_reserved() {
            assert_eq!(status, 401, "{seen}");
        } else if call.is_foreign {
            let is_monitored = is_monitor && MONITORED.contains(&call.route.as_str());
            assert_eq!(status, if is_monitored { 200 } else { 404 }, "{seen}");
        } else if call.route != "/api/connections/username/{user}" {
            assert!(status != 401 && status != 500, "{seen}");
        }
    }
    assert_eq!(protected_state(&server).await, before);
}

#[tokio::test]
async fn only_the_known_routes_answer_without_a_login() {
    let server = server_with("").await;
    let mut answered = BTreeSet::new();
    for call in calls(&server).await {
        let answer = server.nobody().send(&call.method, &call.path, "").await;
        assert!(!answer.text.contains(FOREIGN), "{call:?}: {answer:?}");
        if answer.status != 401 {
            answered.insert(call.route);
        }
    }
    assert_eq!(answered, BTreeSet::from(WITHOUT_LOGIN.map(str::to_owned)));
    let head = server.nobody().send("HEAD", "/api/users", "").await;
    head.expect_status(401);
}

#[tokio::test]
async fn a_user_without_a_tag_is_refused_everywhere() {
    check_all_routes("").await;
}

#[tokio::test]
async fn a_management_user_stays_within_its_vhost() {
    check_all_routes("management").await;
}

#[tokio::test]
async fn a_policymaker_stays_within_its_vhost_and_its_limits() {
    check_all_routes("policymaker").await;
}

#[tokio::test]
async fn a_monitoring_user_sees_no_secret_of_another_vhost() {
    check_all_routes("monitoring").await;
}

#[tokio::test]
async fn monitoring_and_policymaker_together_allow_no_more_than_each() {
    check_all_routes("monitoring,policymaker").await;
}

#[tokio::test]
async fn an_administrator_lacks_only_the_permissions_that_amqp_requires() {
    let server = server_with("administrator").await;
    for call in calls(&server).await {
        let (status, text) = send(&server, &call).await;
        let lacks_permission = call.is_foreign && text.contains("Access refused.");
        assert!(status != 401 || lacks_permission, "{call:?}: {text}");
    }
}

#[tokio::test]
async fn no_answer_tells_a_foreign_vhost_from_a_missing_one() {
    let server = server_with("policymaker").await;
    let mut compared = 0;
    for mut call in calls(&server).await {
        if call.is_foreign {
            let of_foreign = send(&server, &call).await;
            call.path = call.path.replace(FOREIGN, "missing");
            assert_eq!(send(&server, &call).await, of_foreign, "{call:?}");
            compared += 1;
        }
    }
    assert!(compared > 0);
}

#[tokio::test]
async fn an_encoded_name_needs_the_same_tag_as_the_plain_one() {
    let server = server_with("policymaker").await;
    for path in [
        "/api/parameters/vhost%2Dlimits/own/limits",
        "/api/global-parameters/cluster%5Fname",
    ] {
        let answer = server.user(USER, "pw").delete(path).await;
        answer.expect_refusal(401, "not_authorised", "Not administrator user");
    }
}

#[tokio::test]
async fn events_leave_out_foreign_vhosts_and_the_connections_of_other_users() {
    let server = server_with("management").await;
    let (status, mut lines) = open(&server, "GET", "/api/events").await;
    assert_eq!(status, 200);
    let path = format!("/api/queues/{FOREIGN}/new");
    let declared = server.admin().put(&path, json!({"durable": true})).await;
    declared.expect_status(201);
    let _clients = [connect(&server, "guest", OWN), connect(&server, USER, OWN)];
    let first: Value = loop {
        let line = lines.next_line().await.expect("a line").expect("no end");
        if let Some(data) = line.strip_prefix("data: ") {
            break serde_json::from_str(data).expect("JSON");
        }
    };
    let about = first["about"].as_str().expect("a description");
    assert!(about.ends_with("user=tenant"), "{first}");
}

#[tokio::test]
async fn an_export_can_be_imported_after_the_author_of_a_link_was_deleted() {
    let server = server_with("policymaker").await;
    let admin = server.admin();
    let shovel = json!({"value": {
        "src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out",
    }});
    let path = "/api/parameters/shovel/own/s";
    // A URI without a path means the vhost `/`.
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    admin.create("/api/permissions/%2F/tenant", all).await;
    let defined = server.user(USER, "pw").put(path, shovel).await;
    defined.expect_status(201);
    admin.remove("/api/users/tenant").await;
    let exported = admin.get("/api/definitions").await.json();
    assert!(
        exported
            .to_string()
            .contains(r#""sluicemq_author":{"user":"tenant"}"#)
    );
    admin
        .expect_post(204, "/api/definitions", exported.clone())
        .await;
    assert_eq!(admin.get("/api/definitions").await.json(), exported);
}
