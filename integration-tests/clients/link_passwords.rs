//! Who reads the password of a link, and what happens when a hidden one is put back.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use integration_tests::http::{Answer, shovel_parameter};
use integration_tests::{BrokerProcess, expect_soon, own_broker, programs};
use serde_json::{Value, json};

const SECRET: &str = "s3cret";
const PLACEHOLDER: &str = "********";
const WARNING: &str = "x-sluicemq-warning";
const SHOVEL: &str = "/api/parameters/shovel/%2F/s";

/// Adds a policymaker who has its name as its password.
fn add_policymaker(broker: &BrokerProcess, name: &str) {
    let api = broker.http();
    api.add_user(name, name, ".*", ".*", ".*");
    let user = json!({"password": name, "tags": "policymaker,monitoring"});
    api.put(&format!("/api/users/{name}"), &user);
}

fn get_as(broker: &BrokerProcess, user: &str, path: &str) -> Answer {
    let request = broker.http().request("GET", path);
    request.as_user(user, user).send()
}

fn put_as(broker: &BrokerProcess, user: &str, path: &str, body: &Value) -> Answer {
    let request = broker.http().request("PUT", path);
    request.as_user(user, user).json(body).send()
}

fn reads(broker: &BrokerProcess, user: &str) -> bool {
    let answer = get_as(broker, user, SHOVEL).expect_status(200);
    answer.text.contains(SECRET)
}

fn author(broker: &BrokerProcess) -> Value {
    let mut exported = broker.http().get("/api/definitions");
    exported["parameters"][0]["sluicemq_author"]["user"].take()
}

#[track_caller]
fn expect_running_from(broker: &BrokerProcess, queue: &str) {
    expect_soon("the shovel", &json!(["running", queue]), || {
        let status = broker.http().shovel_status();
        json!([status["state"], status["src_queue"]])
    });
}

/// Starts a broker on which `ann` has defined a shovel, and the shovel's source. Also returns its URI.
fn start() -> (BrokerProcess, BrokerProcess, String) {
    let (broker, source) = (BrokerProcess::start(), BrokerProcess::start());
    source.http().add_user("mover", SECRET, ".*", ".*", ".*");
    add_policymaker(&broker, "ann");
    add_policymaker(&broker, "bob");
    let uri = format!("amqp://mover:{SECRET}@{}", source.address());
    let shovel = shovel_parameter(&json!({"src-uri": uri}));
    put_as(&broker, "ann", SHOVEL, &shovel).expect_status(201);
    expect_running_from(&broker, "in");
    (broker, source, uri)
}

#[test]
fn only_administrators_and_the_author_read_a_password() {
    own_broker(|| {
        let (broker, _source, uri) = start();
        let api = broker.http();
        let with_key = format!("{uri}?password={SECRET}");
        api.add_upstream("up", &json!({"uri": [uri, with_key]}));
        api.add_policy("out", &json!({"federation-upstream": "up"}));
        expect_soon("the federation link", &json!("running"), || {
            api.get("/api/federation-links")[0]["status"].clone()
        });
        for (path, status) in [
            ("parameters", 200),
            ("parameters?columns=value.uri,value.src-uri", 200),
            ("parameters/shovel", 200),
            ("parameters/federation-upstream/%2F", 200),
            ("parameters/federation-upstream/%2F/up", 200),
            ("shovels", 200),
            ("shovels/vhost/%2F/s", 200),
            ("federation-links", 200),
            ("problems", 200),
            ("definitions", 401),
            ("definitions/%2F", 401),
        ] {
            let answer = get_as(&broker, "bob", &format!("/api/{path}")).expect_status(status);
            assert!(!answer.text.contains(SECRET), "{path}: {}", answer.text);
        }
        let readers = ["guest", "ann", "bob"].map(|user| reads(&broker, user));
        assert_eq!(readers, [true, true, false]);

        api.remove_user("ann");
        add_policymaker(&broker, "ann");
        assert!(!reads(&broker, "ann"));
    });
}

#[test]
fn an_edit_keeps_a_hidden_password_and_never_shows_it() {
    own_broker(|| {
        let (mut broker, _source, uri) = start();
        let mut shovel = get_as(&broker, "bob", SHOVEL).json();
        assert_eq!(shovel["value"]["src-uri"], uri.replace(SECRET, PLACEHOLDER));
        shovel["value"]["reconnect-delay"] = json!(2);
        let tuned = put_as(&broker, "bob", SHOVEL, &shovel).expect_status(204);
        assert_eq!(tuned.header(WARNING), None);
        assert_eq!(author(&broker), "ann");
        assert!(!reads(&broker, "bob") && reads(&broker, "ann"));

        shovel["value"]["dest-queue"] = json!("second");
        let moved = put_as(&broker, "bob", SHOVEL, &shovel).expect_status(204);
        assert!(
            moved
                .header(WARNING)
                .is_some_and(|own| own.contains("author"))
        );
        assert_eq!(author(&broker), "bob");
        // Being the author now gives no more right to the password.
        shovel["value"]["src-queue"] = json!("salaries");
        let refused = put_as(&broker, "bob", SHOVEL, &shovel).expect_status(400);
        assert!(
            refused.text.contains("type the password"),
            "{}",
            refused.text
        );

        broker.terminate();
        broker.restart();
        expect_running_from(&broker, "in");
        assert!(!reads(&broker, "bob") && !reads(&broker, "ann"));
        assert_eq!(broker.http().get(SHOVEL)["value"]["src-uri"], uri);

        let exported = broker.http().get("/api/definitions");
        let copy = BrokerProcess::start();
        copy.http().post("/api/definitions", &exported);
        assert!(reads(&copy, "guest") && !reads(&copy, "bob"));

        let typed = shovel_parameter(&json!({"src-uri": uri}));
        put_as(&broker, "bob", SHOVEL, &typed).expect_status(204);
        assert!(reads(&broker, "bob"));
    });
}

#[test]
fn a_placeholder_for_another_login_or_link_is_refused() {
    own_broker(|| {
        let (broker, source, uri) = start();
        let (api, hidden) = (broker.http(), uri.replace(SECRET, PLACEHOLDER));
        let stored = api.get(SHOVEL);
        let elsewhere = broker.address().to_string();
        for (name, edited) in [
            (
                "s",
                hidden.replace(&source.address().to_string(), &elsewhere),
            ),
            ("s", hidden.replace("127.0.0.1", "localhost")),
            ("s", hidden.replace("mover", "other")),
            ("s", format!("{hidden}/other")),
            ("new", hidden.clone()),
        ] {
            let shovel = shovel_parameter(&json!({"src-uri": edited}));
            let path = format!("/api/parameters/shovel/%2F/{name}");
            let definitions = json!({"parameters": [
                {"vhost": "/", "component": "shovel", "name": name, "value": shovel["value"]},
            ]});
            for answer in [
                put_as(&broker, "bob", &path, &shovel),
                api.send("POST", "/api/definitions", Some(&definitions)),
            ] {
                let text = answer.expect_status(400).text;
                assert!(text.contains("type the password"), "{edited}: {text}");
            }
        }
        assert_eq!(api.get("/api/parameters/shovel"), json!([stored]));

        let mut shown = get_as(&broker, "bob", SHOVEL).json();
        shown["value"]["src-queue"] = json!("imported");
        api.post("/api/definitions", &json!({"parameters": [shown]}));
        expect_running_from(&broker, "imported");
        assert_eq!(api.get(SHOVEL)["value"]["src-uri"], uri);
    });
}

#[test]
fn a_tuned_shovel_outlives_its_editor() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        add_policymaker(&broker, "bob");
        broker.http().add_shovel("s", &json!({}));
        let tuned = shovel_parameter(&json!({"src-prefetch-count": 5}));
        put_as(&broker, "bob", SHOVEL, &tuned).expect_status(204);
        broker.http().remove_user("bob");
        assert_eq!(author(&broker), "guest");
        expect_running_from(&broker, "in");
        broker.channel().put("in", "one");
        broker.channel().expect_ready("out", 1);
    });
}

#[test]
fn only_its_owner_can_read_an_export() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let api = broker.management().expect("The HTTP API is on.");
        let export = |file: &str| {
            let output = Command::new(programs::built("sluicectl"))
                .env_clear()
                .env("SLUICECTL_URL", format!("http://{api}"))
                .args(["definitions", "export", file])
                .stdin(Stdio::null())
                .output()
                .expect("sluicectl starts.");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).expect("Text.")
        };
        let directory = tempfile::tempdir().expect("A temporary directory.");
        let [new, old] = ["new.json", "old.json"].map(|name| directory.path().join(name));
        fs::write(&old, "x".repeat(1 << 20)).expect("It is writable.");
        fs::set_permissions(&old, Permissions::from_mode(0o666)).expect("It is ours.");
        for file in [new, old] {
            export(&file.display().to_string());
            let found = file.metadata().expect("It exists.");
            assert_eq!(found.permissions().mode() & 0o777, 0o600);
            let text = fs::read_to_string(&file).expect("It is readable.");
            let definitions: Value = serde_json::from_str(&text).expect("It is JSON.");
            assert_eq!(definitions["users"][0]["name"], "guest");
        }
        assert!(export("/dev/stdout").contains("password_hash"));
    });
}
