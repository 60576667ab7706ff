//! The `key=value` commands of `rabbitmqadmin` version 1.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{RunOutput, TestServer};

fn start_server() -> TestServer {
    let server = TestServer::start();
    let link = server.dir().join("rabbitmqadmin");
    std::os::unix::fs::symlink(integration_tests::programs::built("sluicectl"), link)
        .expect("a link");
    server
}

fn admin(server: &TestServer, line: &str) -> RunOutput {
    let mut command = Command::new(server.dir().join("rabbitmqadmin"));
    command
        .args(line.split(' '))
        .env_clear()
        .env("SLUICECTL_URL", format!("http://{}", server.api))
        .current_dir(server.dir());
    RunOutput::of(command.output().expect("the program"))
}

fn shown(server: &TestServer, line: &str) -> Value {
    let text = admin(server, &format!("{line} -o json")).ok();
    serde_json::from_str(&text).expect("valid JSON")
}

#[test]
fn objects_are_declared_and_deleted() {
    let server = start_server();
    for line in [
        "declare vhost name=v tracing=true",
        "declare user name=u password=-p tags= hashing_algorithm=rabbit_password_hashing_sha512",
        "declare permission vhost=v user=u configure=^a write=.* read=",
        "declare vhost_limit value=1 vhost=v name=max-connections",
        r#"declare parameter component=federation-upstream name=up value={"uri":"amqp://"}"#,
        "declare exchange name=e type=topic auto_delete=false internal=false arguments={}",
        "declare exchange name=i type=topic internal=true durable=true",
        r#"declare policy name=p pattern=^e definition={"alternate-exchange":"i"}"#,
    ] {
        admin(&server, line).ok();
    }
    assert_eq!(shown(&server, "show vhost v")["tracing"], true);
    let algorithm = &shown(&server, "show user u")["hashing_algorithm"];
    assert_eq!(algorithm, "rabbit_password_hashing_sha512");
    assert_eq!(shown(&server, "show exchange e")["internal"], false);
    assert_eq!(shown(&server, "show exchange i")["internal"], true);
    assert_eq!(shown(&server, "show policy p")["apply-to"], "all");
    let permissions = shown(&server, "-V v list permissions user configure read");
    let granted = json!({"user": "u", "configure": "^a", "read": ""});
    assert!(permissions.as_array().expect("a list").contains(&granted));
    for line in [
        "delete permission vhost=v user=u",
        "delete vhost_limit vhost=v name=max-connections",
        "delete parameter name=up component=federation-upstream",
    ] {
        admin(&server, line).ok();
    }
    admin(&server, "declare exchange name=x internal=maybe").fails_with(64);
    admin(&server, "close connection name=none").fails_with(65);
}

#[test]
fn messages_are_routed_fetched_and_listed() {
    let server = start_server();
    for line in [
        "declare queue name=q queue_type=quorum node=rabbit@test",
        r#"declare binding source=amq.direct destination=q routing_key=k arguments={"a":1}"#,
        "publish exchange=amq.direct routing_key=k payload=aGVsbG8= payload_encoding=base64",
        "delete binding source=amq.direct destination_type=queue destination=q \
         properties_key=k~Ajat_Q",
        "export definitions.json",
        "import definitions.json",
        "show overview",
    ] {
        admin(&server, line).ok();
    }
    let queues = shown(&server, "list queues name type");
    assert_eq!(queues, json!([{"name": "q", "type": "quorum"}]));
    assert_eq!(
        shown(&server, "list bindings source"),
        json!([{"source": ""}])
    );
    let get = "get queue=q ackmode=ack_requeue_false encoding=auto";
    assert!(admin(&server, get).ok().contains("hello"));
    assert!(!admin(&server, get).ok().contains("hello"));
}

#[test]
fn a_policy_that_drops_messages_needs_no_consent() {
    let server = start_server();
    server.run("declare queue q").ok();
    server.run("publish -k q body --count 3").ok();
    server
        .run("declare policy p --key max-length=1")
        .fails_with(65);
    let declare = r#"declare policy name=p pattern=^q definition={"max-length":1}"#;
    admin(&server, declare).ok();
    let policy = server.get("/api/policies/%2F/p");
    assert_eq!(policy["definition"], json!({"max-length": 1}));
}
