//! Policy files, as the broker reads them and as `sluicectl` applies them.

mod policymakers;
mod sets;

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use integration_tests::programs::built;
use integration_tests::{
    BrokerProcess, Properties, Publication, QueueSpec, expect_after, expect_soon,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The last check for problems may be a second old.
const FOUND_AFTER: Duration = Duration::from_secs(1);

/// A broker, and a directory with `p.yaml`.
pub(crate) struct Fixture {
    pub(crate) broker: BrokerProcess,
    dir: TempDir,
}

impl Fixture {
    pub(crate) fn start(text: &str, is_read_by_broker: bool) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("secret"), "first\n").expect("written");
        fs::write(dir.path().join("p.yaml"), text).expect("written");
        let path = format!("policies.path={}", dir.path().join("p.yaml").display());
        let settings = Vec::from_iter(is_read_by_broker.then_some(path.as_str()));
        Self {
            broker: BrokerProcess::start_with(&settings),
            dir,
        }
    }

    /// Starts a broker that reads every file of the directory.
    fn reading(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            fs::write(dir.path().join(name), text).expect("written");
        }
        let path = format!("policies.path={}", dir.path().display());
        let broker = BrokerProcess::start_with(&[path.as_str()]);
        Self { broker, dir }
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let new = self.dir.path().join("new");
        fs::write(&new, text).expect("written");
        fs::rename(new, self.dir.path().join(name)).expect("renamed");
    }

    /// Runs `sluicectl`, checks its exit code, and returns its output and its errors.
    #[track_caller]
    pub(crate) fn sluicectl(&self, code: i32, arguments: &str) -> (String, String) {
        self.sluicectl_as("guest", code, arguments)
    }

    /// Starts `sluicectl`, and does not wait for it.
    pub(crate) fn spawn_sluicectl(&self, arguments: &str) -> Child {
        let mut command = self.command("guest", arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("sluicectl runs")
    }

    fn command(&self, user: &str, arguments: &str) -> Command {
        let address = self.broker.management().expect("an address");
        let url = format!("http://{address}");
        let mut command = Command::new(built("sluicectl"));
        command
            .current_dir(&self.dir)
            .envs([("SLUICECTL_USER", user), ("SLUICECTL_PASSWORD", user)])
            .args(["--url", &url])
            .args(arguments.split(' '));
        command
    }

    /// Like `sluicectl`, as a user whose password is its name.
    #[track_caller]
    fn sluicectl_as(&self, user: &str, code: i32, arguments: &str) -> (String, String) {
        let output = self.command(user, arguments).output();
        let output = output.expect("sluicectl runs");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        let (out, err) = (text(output.stdout), text(output.stderr));
        assert_eq!(output.status.code(), Some(code), "{arguments}: {out}{err}");
        (out, err)
    }

    /// Waits until there is a problem of this kind with this text, or none if the text is empty.
    #[track_caller]
    pub(crate) fn expect_problem(&self, kind: &str, text: &str) -> Value {
        let problems = || Value::from(self.broker.http().problems(kind));
        expect_after(FOUND_AFTER, kind, &Ok(()), || match problems() {
            found
                if found.to_string().contains(text) && (found == json!([])) == text.is_empty() =>
            {
                Ok(())
            }
            found => Err(found),
        });
        problems()[0].clone()
    }

    fn can_log_in(&self, user: &str, password: &str) -> bool {
        let request = self.broker.http().request("GET", "/api/whoami");
        request.as_user(user, password).send().status == 200
    }

    fn has_queue(&self, name: &str) -> bool {
        self.broker
            .http()
            .status(&format!("/api/queues/%2F/{name}"))
            == 200
    }

    pub(crate) fn fill(&self, queue: &str, count: u64) {
        let channel = self.broker.channel();
        channel.put_all(queue, (0..count).map(|nth| nth.to_string()));
        channel.expect_ready(queue, count);
    }
}

fn file(queues: &[&str], definition: Value) -> Value {
    let queues = Vec::from_iter(
        queues
            .iter()
            .map(|name| json!({"name": name, "type": "quorum"})),
    );
    let policy = json!({"name": "p", "pattern": "^orders$", "definition": definition});
    json!({"version": 2, "prune": true, "vhosts": {"/": {"queues": queues, "policies": [policy]}}})
}

fn limited(max_length: u64) -> String {
    file(&["orders"], json!({"max-length": max_length})).to_string()
}

const SHOP: &str = "
version: 2
prune: true
users:
  - {name: admin, password_file: secret, tags: [administrator]}
vhosts:
  shop:
    default_queue_type: quorum
    limits: {max-queues: 10}
    permissions: [{user: admin, configure: '.*', write: '.*', read: '.*'}]
    exchanges: [{name: orders, type: topic}]
    queues: [{name: new, arguments: {x-message-ttl: 1h}}, {name: copy, type: classic}]
    bindings: [{source: orders, queue: new, routing_key: 'new.#'}]
    policies: [{name: p, pattern: new, definition: {capacity: 1MiB}}]
    defaults: {hold-timeout: 30s}
    shovels: [{name: s, src-uri: 'amqp:///shop', src-queue: new, dest-uri: 'amqp:///shop', dest-queue: copy}]
";

#[test]
fn a_new_broker_is_set_up_from_one_file_and_follows_its_password_file() {
    let mut fixture = Fixture::start(SHOP, true);
    assert!(fixture.can_log_in("admin", "first") && !fixture.can_log_in("guest", "guest"));
    let http = fixture.broker.http();
    let as_admin = |verb, path| http.request(verb, path).as_user("admin", "first");
    let message = json!({"properties": {}, "routing_key": "new.a", "payload": "m", "payload_encoding": "string"});
    as_admin("POST", "/api/exchanges/shop/orders/publish")
        .json(&message)
        .send()
        .expect_status(200);
    expect_soon("the shovelled message", &json!(1), || {
        as_admin("GET", "/api/queues/shop/copy").send().json()["messages"].clone()
    });
    let queue = as_admin("GET", "/api/queues/shop/new").send().json();
    assert_eq!(
        [
            &queue["type"],
            &queue["policy"],
            &queue["arguments"]["x-message-ttl"]
        ],
        [&json!("quorum"), &json!("p"), &json!(3_600_000)]
    );
    as_admin("DELETE", "/api/parameters/shovel/shop/s")
        .send()
        .expect_status(400);

    fixture.write("secret", "second");
    expect_soon("the new password", &true, || {
        fixture.can_log_in("admin", "second")
    });
    fixture.broker.kill9();
    fixture.broker.restart();
    assert!(fixture.can_log_in("admin", "second") && !fixture.can_log_in("guest", "guest"));
}

#[test]
fn a_lower_limit_waits_for_consent_and_each_consent_counts_once() {
    let fixture = Fixture::start(&limited(100), true);
    let channel = fixture.broker.channel();
    for round in 0..2 {
        channel.purge("orders");
        fixture.fill("orders", 10);
        fixture.write("p.yaml", &limited(4));
        let problem = fixture.expect_problem(
            "files-await-consent",
            "drops 6 of 10 messages (max-length 4)",
        );
        assert_eq!(channel.ready("orders"), 10, "round {round}");
        assert_eq!(fixture.broker.metric("sluicemq_policy_files_in_force"), 0);
        let (plan, advice) = fixture.sluicectl(65, "policy plan p.yaml --fail-on-loss");
        assert!(
            plan.contains("LOSS: queue 'orders' in vhost '/' drops 6 of 10"),
            "{plan}"
        );
        assert!(advice.contains("accept_loss"), "{advice}");
        fixture.sluicectl(65, "policy accept 000000000000");
        let command = problem["next"]
            .as_str()
            .and_then(|next| next.split("`sluicectl ").nth(1));
        fixture.sluicectl(0, command.expect("a command").trim_end_matches('`'));
        channel.expect_ready("orders", 4);
        fixture.expect_problem("files-await-consent", "");
        fixture.write("p.yaml", &limited(100));
        fixture.broker.http().ok("POST", "/api/reload", None);
    }
}

#[test]
fn consent_that_plan_prints_covers_only_its_own_value_also_after_a_restart() {
    let mut fixture = Fixture::start(&limited(100), true);
    fixture.fill("orders", 3);
    let expiring = |time: &str| file(&["orders"], json!({"expires": time}));
    fixture.write("next.yaml", &expiring("7").to_string());
    assert!(
        fixture
            .sluicectl(65, "policy check next.yaml")
            .1
            .contains("unit")
    );
    fixture.write("next.yaml", &expiring("1h").to_string());
    let (_, advice) = fixture.sluicectl(0, "policy plan next.yaml");
    let entry = advice
        .lines()
        .find_map(|line| line.strip_prefix("  - "))
        .expect("an entry");
    let accepting = |time| {
        let mut file = expiring(time);
        file["accept_loss"] = json!([serde_json::from_str::<Value>(entry).expect("JSON")]);
        file.to_string()
    };
    fixture.broker.kill9();
    fixture.write("p.yaml", &accepting("7ms"));
    fixture.broker.restart();
    fixture.expect_problem("files-await-consent", "is deleted after 7 ms with");
    fixture.write("p.yaml", &accepting("1h"));
    fixture.expect_problem("files-await-consent", "");
    fixture.sluicectl(0, "policy drift p.yaml");
    assert!(fixture.has_queue("orders"));
}

#[test]
fn pruning_spares_the_queues_of_clients_and_waits_until_its_own_are_empty() {
    let text = |queues: &[&str]| file(queues, json!({"max-length": 100})).to_string();
    let fixture = Fixture::start(&text(&["orders", "empty", "full"]), true);
    let channel = fixture.broker.channel();
    channel.declare(&QueueSpec::quorum("client"));
    fixture.write("p.yaml", &text(&["orders", "empty", "full", "client"]));
    fixture.broker.http().ok("POST", "/api/reload", None);
    fixture.fill("full", 1);
    fixture.write("p.yaml", &text(&["orders", "added"]));
    fixture.expect_problem(
        "files-await-consent",
        "queue 'full' in vhost '/' is deleted with 1 message",
    );
    let present = || ["added", "empty", "full", "client"].map(|name| fixture.has_queue(name));
    assert_eq!(present(), [false, true, true, true]);
    channel.purge("full");
    expect_after(
        Duration::from_secs(5),
        "the pruned queues",
        &[true, false, false, true],
        present,
    );
}

#[test]
fn drift_is_reported_and_a_reload_repairs_it_without_replacing_a_queue() {
    let fixture = Fixture::start(&limited(100), true);
    let channel = fixture.broker.channel();
    channel.delete("orders");
    fixture.expect_problem("files-drift", "is missing");
    assert!(
        fixture
            .sluicectl(65, "policy drift p.yaml")
            .0
            .contains("+ queue orders in vhost /")
    );
    fixture.broker.http().ok("POST", "/api/reload", None);
    assert!(fixture.has_queue("orders"));
    fixture.expect_problem("files-drift", "");

    channel.delete("orders");
    channel.declare(&QueueSpec::durable("orders"));
    fixture.fill("orders", 1);
    fixture.broker.http().ok("POST", "/api/reload", None);
    fixture.expect_problem("files-drift", "x-queue-type");
    assert_eq!(channel.ready("orders"), 1);
}

#[test]
fn a_refused_object_keeps_the_whole_change_out_until_it_fits() {
    let fixture = Fixture::start(&limited(100), true);
    let http = fixture.broker.http();
    http.put("/api/vhost-limits/%2F/max-queues", &json!({"value": 2}));
    fixture.write(
        "p.yaml",
        &file(&["orders", "a", "b"], json!({"max-length": 7})).to_string(),
    );
    fixture.expect_problem("reload-failed", r#"queue \"b\""#);
    assert!(!fixture.has_queue("a"));
    assert_eq!(
        http.get("/api/policies/%2F/p")["definition"]["max-length"],
        100
    );
    http.delete("/api/vhost-limits/%2F/max-queues");
    fixture.expect_problem("reload-failed", "");
    assert!(fixture.has_queue("b"));
}

#[test]
fn a_lower_limit_needs_consent_if_it_also_limits_the_dead_letter_queue() {
    let definition = json!({
        "max-length": 4, "dead-letter-exchange": "", "dead-letter-routing-key": "orders.dead",
    });
    let text = file(&["orders", "orders.dead"], definition).to_string();
    let fixture = Fixture::start(&limited(100), false);
    fixture.sluicectl(0, "policy apply p.yaml");
    fixture.fill("orders", 10);
    fixture.write("p.yaml", &text);
    fixture.sluicectl(0, "policy plan p.yaml --fail-on-loss");
    fixture.write("p.yaml", &text.replace("^orders$", "^orders"));
    let (_, refusal) = fixture.sluicectl(65, "policy apply p.yaml");
    assert!(refusal.contains("LOSS: queue 'orders'"), "{refusal}");
    assert_eq!(fixture.broker.channel().ready("orders"), 10);
}

#[test]
fn apply_refuses_a_loss_without_consent() {
    let fixture = Fixture::start(&limited(100), false);
    assert!(
        fixture
            .sluicectl(0, "policy apply p.yaml")
            .0
            .contains("+ queue orders")
    );
    fixture.fill("orders", 10);
    fixture.write("p.yaml", &limited(4));
    assert!(
        fixture
            .sluicectl(65, "policy apply p.yaml")
            .1
            .contains("drops 6 of 10 messages")
    );
    assert_eq!(fixture.broker.channel().ready("orders"), 10);
    fixture.sluicectl(0, "policy apply p.yaml --accept-loss");
    fixture.broker.channel().expect_ready("orders", 4);
    let (_, declared) = fixture.sluicectl(
        0,
        "declare policy p --pattern ^orders$ --key max-length=1 --accept-loss",
    );
    assert!(declared.contains("drops 3 of 4 messages"), "{declared}");
    assert!(
        fixture
            .broker
            .stderr_tail()
            .contains("a changed policy removes the oldest messages")
    );
}

#[test]
fn the_order_of_the_keys_of_a_shovel_is_no_drift() {
    let text = "
version: 2
vhosts:
  /:
    shovels: [{name: s, src-uri: 'amqp://', src-queue: new, dest-uri: 'amqp://', dest-queue: copy}]
";
    let fixture = Fixture::start(text, true);
    fixture.sluicectl(0, "policy drift p.yaml --owner broker");
    fixture.write("next.yaml", &text.replace("copy", "other"));
    let (differences, _) = fixture.sluicectl(65, "policy drift next.yaml --owner broker");
    assert!(differences.contains("dest-queue"), "{differences}");
}

#[test]
fn an_export_sets_up_an_equal_broker() {
    let [source, target] = [SHOP, ""].map(|text| Fixture::start(text, false));
    source.sluicectl(0, "policy apply p.yaml");
    source.sluicectl(0, "policy drift p.yaml");
    let (exported, _) = source.sluicectl(0, "policy export");
    target.write("p.yaml", &exported);
    target.sluicectl(0, "policy apply p.yaml");
    assert_eq!(target.sluicectl(0, "policy export").0, exported);
    assert!(target.can_log_in("admin", "first"));
    source.sluicectl(0, "definitions export d.json");
    assert_eq!(
        source.sluicectl(0, "policy export --from d.json").0,
        exported
    );
}

#[test]
fn written_definitions_have_no_differences_after_their_import_and_unknown_fields_are_warnings() {
    let definitions = json!({
        "users": [{"name": "guest", "password": "guest", "tags": ["administrator"]},
                  {"name": "app", "password": "secret", "tags": "management,monitoring"}],
        "vhosts": [{"name": "/"}, {"name": "shop", "default_queue_type": "quorum", "limits": {"max-queues": 9}}],
        "exchanges": [{"vhost": "shop", "name": "x", "type": "fanout", "durable": true}],
        "queues": [{"vhost": "shop", "name": "q", "durable": true, "arguments": {}}],
        "bindings": [{"vhost": "shop", "source": "x", "destination": "q", "destination_type": "queue", "routing-key": "k"}],
        "parameters": [],
        "permissions": [{"vhost": "/", "user": "guest", "configure": ".*", "write": ".*", "read": ".*"}],
    });
    let text = definitions.to_string();
    let fixture = Fixture::start(&text, false);
    assert!(
        fixture
            .sluicectl(0, "definitions import p.yaml")
            .1
            .contains("did you mean `routing_key`")
    );
    fixture.sluicectl(0, "definitions diff p.yaml");
    fixture.write("p.yaml", &text.replace("secret", "other"));
    let (differences, _) = fixture.sluicectl(65, "definitions diff p.yaml");
    assert!(
        differences.starts_with("~ users app") && !differences.contains("other"),
        "{differences}"
    );
}

#[test]
fn removing_the_last_file_needs_consent_also_after_a_restart() {
    let mut fixture = Fixture::reading(&[("p.yaml", &limited(100))]);
    let channel = fixture.broker.channel();
    let lower = json!({"pattern": "^orders$", "priority": -1, "definition": {"max-length": 4}});
    fixture.broker.http().put("/api/policies/%2F/lower", &lower);
    fixture.fill("orders", 10);
    fs::remove_file(fixture.dir.path().join("p.yaml")).expect("removed");
    fixture.expect_problem("files-await-consent", "drops 6 of 10");
    assert_eq!(channel.ready("orders"), 10);
    drop(channel);

    fixture.broker.kill9();
    fixture.broker.restart();
    let problem = fixture.expect_problem("files-await-consent", "drops 6 of 10");
    let next = problem["next"].as_str().expect("a next step");
    let command = next.split("`sluicectl ").nth(1).expect("a command");
    fixture.sluicectl(0, command.trim_end_matches('`'));
    fixture.broker.channel().expect_ready("orders", 4);
}

#[test]
fn an_export_has_the_links_of_files_or_warns_of_them() {
    let text = "
version: 2
vhosts:
  /:
    upstreams: [{name: open, uri: 'amqp://'}, {name: closed, uri: 'amqp://app:hunter2@localhost'}]
";
    let fixture = Fixture::start(text, true);
    let (exported, warnings) = fixture.sluicectl(0, "policy export");
    assert!(exported.contains("name: open"), "{exported}");
    assert!(
        warnings.contains("federation-upstream/closed"),
        "{warnings}"
    );
    let sent = fixture
        .broker
        .http()
        .get("/api/definitions?file_links=true");
    assert!(!sent.to_string().contains("hunter2"));
}

#[test]
fn an_export_has_the_defaults_of_vhosts() {
    let fixture = Fixture::start(
        "version: 2\nvhosts: {/: {defaults: {hold-timeout: 30s}}}",
        true,
    );
    for command in ["policy export", "policy export --vhost /"] {
        let (exported, _) = fixture.sluicectl(0, command);
        assert!(
            exported.contains("defaults:\n      hold-timeout: 30s"),
            "{exported}"
        );
    }
}

#[test]
fn a_policy_of_a_client_is_drift_while_it_displaces_one_of_the_files() {
    let fixture = Fixture::start(&limited(100), true);
    fixture
        .broker
        .channel()
        .declare(&QueueSpec::quorum("other"));
    let set_priority = |priority: i32| {
        let policy =
            json!({"pattern": "^o", "priority": priority, "definition": {"max-length": 5}});
        fixture
            .broker
            .http()
            .put("/api/policies/%2F/bound", &policy);
    };
    set_priority(1);
    let reason = "queue 'orders' instead of the files' policy 'p'";
    fixture.expect_problem("files-drift", reason);
    let (drift, _) = fixture.sluicectl(65, "policy drift p.yaml");
    assert!(
        drift.contains("! policy bound") && drift.contains(reason),
        "{drift}"
    );
    set_priority(-1);
    fixture.sluicectl(0, "policy drift p.yaml");
    fixture.expect_problem("files-drift", "");
}

#[test]
fn an_entry_of_accept_loss_covers_one_change() {
    let text = |queues: &[&str]| {
        let mut file = file(queues, json!({"max-length": 100}));
        file["accept_loss"] = json!([{"queue": "old", "delete": true}]);
        file.to_string()
    };
    let mut fixture = Fixture::start(&text(&["old"]), true);
    fixture.fill("old", 50);
    fixture.write("p.yaml", &text(&[]));
    expect_soon("the queue", &false, || fixture.has_queue("old"));
    let (risks, _) = fixture.sluicectl(0, "doctor");
    assert!(risks.contains("is spent"), "{risks}");
    fixture.write("p.yaml", &text(&["old"]));
    expect_soon("the queue", &true, || fixture.has_queue("old"));
    fixture.fill("old", 7);
    fixture.broker.terminate();
    fixture.write("p.yaml", &text(&[]));
    fixture.broker.restart();
    fixture.expect_problem("files-await-consent", "queue 'old'");
    let (plan, _) = fixture.sluicectl(65, "policy plan p.yaml --fail-on-loss");
    assert!(plan.contains("LOSS") && plan.contains("is spent"), "{plan}");
    assert!(fixture.has_queue("old"));
}

#[test]
fn a_policy_that_displaces_that_of_a_retry_queue_needs_consent() {
    let mut retrying = file(
        &["orders", "work"],
        json!({"dead-letter-exchange": "", "dead-letter-routing-key": "work"}),
    );
    let fixture = Fixture::start(&retrying.to_string(), true);
    let retry = Publication::to_queue("orders", "retry").with(Properties {
        expiration: Some("600000".into()),
        ..Properties::persistent()
    });
    let channel = fixture.broker.channel();
    channel.publish_at_once(&[retry]);
    channel.expect_ready("orders", 1);

    let declare = "declare policy cap --priority 5 --key capacity=1000000";
    let (preview, _) = fixture.sluicectl(0, &format!("{declare} --dry-run"));
    assert!(
        preview.contains("LOSS") && preview.contains("displaces 'p'"),
        "{preview}"
    );
    fixture.sluicectl(65, &format!("{declare} --fail-on-loss"));
    assert_eq!(fixture.broker.http().status("/api/policies/%2F/cap"), 404);

    let cap =
        json!({"name": "cap", "pattern": "", "priority": 5, "definition": {"capacity": "1GiB"}});
    let policies = &mut retrying["vhosts"]["/"]["policies"];
    *policies = json!([policies[0], cap]);
    fixture.write("p.yaml", &retrying.to_string());
    fixture.expect_problem(
        "files-await-consent",
        "queue 'orders' has no dead-letter exchange",
    );
    let (_, advice) = fixture.sluicectl(65, "policy plan p.yaml --fail-on-loss");
    assert!(advice.contains("drop_waiting"), "{advice}");
    retrying["accept_loss"] = json!([{"queue": "orders", "drop_waiting": true}]);
    fixture.write("p.yaml", &retrying.to_string());
    fixture.expect_problem("files-await-consent", "");
}

#[test]
fn a_skipped_policy_is_a_warning_everywhere_and_changes_no_exit_code_unasked() {
    let mut skipped = file(&[], json!({"delivery-limit": 3}));
    skipped["vhosts"]["/"]["queues"] = json!([{"name": "orders"}]);
    let fixture = Fixture::start(&skipped.to_string(), true);
    for command in [
        "policy check p.yaml",
        "policy plan p.yaml",
        "policy drift p.yaml",
        "doctor",
    ] {
        let (out, err) = fixture.sluicectl(0, command);
        assert!((out + &err).contains("is skipped as a whole"), "{command}");
    }
    for command in ["check", "plan"] {
        fixture.sluicectl(65, &format!("policy {command} p.yaml --fail-on-warning"));
    }
    fixture.write("p.yaml", &limited(1));
    fixture.sluicectl(0, "policy check p.yaml --fail-on-warning");
}

#[test]
fn check_refuses_the_values_of_a_shovel_that_the_broker_refuses() {
    let fixture = Fixture::start(
        &SHOP.replace("'amqp:///shop', dest", "'http://mq', dest"),
        false,
    );
    assert!(
        fixture
            .sluicectl(65, "policy check p.yaml")
            .1
            .contains("not a valid URI")
    );
}

#[test]
fn an_exchange_that_loses_its_last_binding_is_a_warning_and_then_a_problem() {
    let mut bound = file(&["orders"], json!({"max-length": 9}));
    let unbound = bound.to_string();
    bound["vhosts"]["/"]["bindings"] =
        json!([{"source": "amq.topic", "queue": "orders", "routing_key": "#"}]);
    let fixture = Fixture::start(&bound.to_string(), true);
    fixture.write("next.yaml", &unbound);
    let (plan, _) = fixture.sluicectl(0, "policy plan next.yaml");
    assert!(plan.contains("will route nothing"), "{plan}");
    fixture.write("p.yaml", &unbound);
    let channel = fixture.broker.channel();
    expect_after(FOUND_AFTER, "the problems", &1, || {
        channel.publish_at_once(&vec![Publication::new("amq.topic", "key", "m"); 200]);
        fixture.broker.http().problems("publishes-unroutable").len()
    });
}

#[test]
fn removing_an_entry_from_an_export_removes_its_object() {
    let fixture = Fixture::start("", false);
    let former = json!({"password": "secret", "tags": "administrator"});
    fixture.broker.http().put("/api/users/former", &former);
    assert!(!fixture.sluicectl(0, "policy export").0.contains("adopt"));
    let exported = fixture.sluicectl(0, "policy export --adopt").0 + "prune: true\n";
    fixture.write("p.yaml", &exported);
    fixture.sluicectl(0, "policy drift p.yaml");
    assert!(
        fixture
            .sluicectl(0, "policy apply p.yaml")
            .0
            .contains("adopts 4")
    );
    fixture.write("p.yaml", &exported.replace("name: former", "name: present"));
    fixture.sluicectl(65, "policy drift p.yaml");
    fixture.sluicectl(0, "policy apply p.yaml --accept-loss");
    assert!(!fixture.can_log_in("former", "secret"));
}

#[test]
fn a_binding_is_made_when_its_external_exchange_appears() {
    let text = "
version: 2
vhosts:
  /:
    exchanges: [{name: theirs, external: true}]
    queues: [{name: ours}]
    bindings: [{source: theirs, queue: ours}]
";
    let fixture = Fixture::start(text, true);
    assert!(fixture.has_queue("ours"));
    fixture.expect_problem("reload-failed", "waits for the external exchange");
    fixture
        .broker
        .http()
        .put("/api/exchanges/%2F/theirs", &json!({"type": "fanout"}));
    fixture.expect_problem("reload-failed", "");
    fixture.sluicectl(0, "policy drift p.yaml");
}

#[test]
fn a_node_can_start_with_its_last_good_files() {
    let mut fixture = Fixture::start(&limited(100), true);
    fixture.broker.terminate();
    fixture.write("p.yaml", &limited(200).replace("max-length", "max-lenght"));
    fixture.broker.restart();
    let limit = |own: &Fixture| {
        own.broker.http().get("/api/policies/%2F/p")["definition"]["max-length"].clone()
    };
    assert_eq!(limit(&fixture), 100);
    fixture.expect_problem("reload-failed", "max-lenght");
    fixture.write("p.yaml", &limited(200));
    fixture.expect_problem("reload-failed", "");
    assert_eq!(limit(&fixture), 200);

    fixture.broker.terminate();
    fixture.write("p.yaml", "version: 3");
    fixture
        .broker
        .add_settings(["policies.start_with_last_good=false".to_owned()]);
    assert_eq!(fixture.broker.run_second_broker().status.code(), Some(78));
}

#[test]
fn a_typo_stops_only_the_start_of_a_node_without_a_good_revision() {
    let mut fixture = Fixture::start(&limited(100), true);
    fixture.broker.terminate();
    fixture.broker.empty_disk();
    fixture.write("p.yaml", "version: 3");
    assert_eq!(fixture.broker.run_second_broker().status.code(), Some(78));
}

#[test]
fn a_file_without_a_version_needs_consent_to_a_loss_from_both_owners() {
    let text = |max_length: u64| {
        let policy =
            json!({"name": "p", "pattern": "^orders$", "definition": {"max-length": max_length}});
        json!({"vhosts": {"/": {"policies": [policy]}}}).to_string()
    };
    for is_read_by_broker in [true, false] {
        let fixture = Fixture::start(&text(100), is_read_by_broker);
        let channel = fixture.broker.channel();
        channel.declare(&QueueSpec::quorum("orders"));
        fixture.fill("orders", 10);
        fixture.write("p.yaml", &text(1));
        if is_read_by_broker {
            fixture.expect_problem("files-await-consent", "drops 9 of 10");
        } else {
            let (_, refusal) = fixture.sluicectl(65, "policy apply p.yaml");
            assert!(refusal.contains("drops 9 of 10"), "{refusal}");
        }
        assert_eq!(channel.ready("orders"), 10);
    }
}
