//! A tenant with few permissions cannot exhaust a node with a watermark of 128 MiB through objects.

use integration_tests::http::{Answer, Http};
use integration_tests::request::{exchange_declare, queue_bind, queue_declare};
use integration_tests::wire::Table;
use integration_tests::{
    BrokerProcess, Connection, ExchangeSpec, Login, Method, Publication, QueueSpec,
};
use serde_json::{Value, json};

use crate::hostile_memory::{MIB, TIMEOUT, WATERMARK};

/// The tenant's user, password and vhost.
const TEAM: &str = "team";
const LIMIT: &str = "object memory limit";
/// What a vhost may have in large arguments at this watermark.
const LARGE_BYTES_MAX: usize = 32 * MIB;
const PADDING_BYTES: usize = 100_000;

/// A broker in which the policymaker `team` may use the names that begin with `t.` in its vhost.
struct Scene {
    broker: BrokerProcess,
}

impl Scene {
    fn start() -> Self {
        let broker = BrokerProcess::start_with(&["memory.high_watermark=128MiB"]);
        let http = broker.http();
        http.put("/api/vhosts/team", &json!({}));
        let user = json!({"password": TEAM, "tags": "policymaker"});
        http.put("/api/users/team", &user);
        let patterns = json!({"configure": "^t\\.", "write": "^t\\.", "read": "^t\\."});
        http.put("/api/permissions/team/team", &patterns);
        Self { broker }
    }

    fn admin(&self) -> Http {
        self.broker.http().with_timeout(TIMEOUT)
    }

    fn send(&self, verb: &str, path: &str, body: &Value) -> Answer {
        let request = self.admin().request(verb, path);
        request.as_user(TEAM, TEAM).json(body).send()
    }

    fn apply(&self, files: &Value) -> Answer {
        self.send("POST", "/api/policy-files/apply", files)
    }

    fn connect(&self) -> Connection {
        let login = Login {
            vhost: TEAM.to_owned(),
            ..Login::of(TEAM, TEAM)
        };
        Connection::open_as(self.broker.address(), &login)
    }

    /// Declares objects that take so many bytes when they are encoded, and returns how many have passed.
    fn fill(&self, encoded_bytes: usize, declaration: impl Fn(usize) -> Method) -> usize {
        let declarations = (0..LARGE_BYTES_MAX / encoded_bytes + 5).map(declaration);
        let channel = self.connect().channel(1);
        channel.declare_until_refused(declarations, TIMEOUT)
    }

    /// Requests a list from six clients at once. Those that get no turn within its time get 503.
    fn list_at_once(&self, path: &str, rows: usize) {
        let request = self.admin().request("GET", path).as_user(TEAM, TEAM);
        let list = || {
            let answer = request.send();
            assert!([200, 503].contains(&answer.status), "{}", answer.text);
            answer.body.as_array().map(Vec::len)
        };
        std::thread::scope(|scope| {
            let clients = Vec::from_iter((0..6).map(|_| scope.spawn(list)));
            let lengths = clients
                .into_iter()
                .filter_map(|client| client.join().expect("No client panics."));
            let lengths = Vec::from_iter(lengths);
            assert!(!lengths.is_empty() && lengths.iter().all(|len| *len == rows));
        });
    }

    fn queue_count(&self) -> usize {
        let page = self.admin().get("/api/queues/team?page=1&page_size=1");
        page["total_count"].as_u64().expect("A count.") as usize
    }

    /// Checks that the peak is within the documented bound, and that another vhost is served.
    #[track_caller]
    fn expect_unharmed(&self) {
        let peak = self.broker.peak_bytes().unwrap_or(0);
        assert!(peak < WATERMARK * 7 / 4, "{} MiB", peak / MIB);
        let bystander = self.broker.channel();
        bystander.declare(&QueueSpec::durable("bystander"));
        bystander.confirm_select();
        assert!(bystander.publish_confirmed(&Publication::to_queue("bystander", "x")));
    }
}

#[track_caller]
fn expect_refusal(answer: &Answer, words: &str) {
    assert_eq!(answer.status, 400);
    assert!(answer.text.contains(words), "{}", answer.text);
}

fn queues(set: &str, count: usize, arguments: &Value) -> Value {
    let queue = |number| json!({"vhost": TEAM, "name": format!("t.{set}.{number}"), "durable": true, "arguments": arguments});
    json!({"queues": Vec::from_iter((0..count).map(queue))})
}

fn files(set: &str, count: usize, arguments: &Value) -> Value {
    json!({"objects": {"name": set, "definitions": queues(set, count, arguments)}})
}

#[test]
fn shared_arguments_stay_within_the_budget_in_lists_exports_and_checkpoints() {
    let mut scene = Scene::start();
    let padding = "x".repeat(PADDING_BYTES);
    let declared = scene.fill(PADDING_BYTES, |number| {
        let spec = QueueSpec::durable(&format!("t.{number}"));
        queue_declare(&spec.argument("padding", padding.as_str()))
    });
    assert!(declared > 50, "{declared}");
    let arguments = json!({"padding": padding});
    expect_refusal(&scene.apply(&files("more", 2, &arguments)), LIMIT);
    scene.list_at_once("/api/queues?sort=arguments.padding", declared);

    // Only an administrator imports, also beyond the limit, and what is stored always opens.
    let more = queues("imported", 10, &arguments);
    assert_eq!(
        scene.send("POST", "/api/definitions/team", &more).status,
        401
    );
    scene.admin().post("/api/definitions", &more);
    let export = scene.admin().get("/api/definitions");
    assert_eq!(
        export["queues"].as_array().map(Vec::len),
        Some(declared + 10)
    );
    scene.expect_unharmed();
    assert!(scene.broker.terminate().success());
    scene.broker.restart();
    assert_eq!(scene.queue_count(), declared + 10);
    scene.expect_unharmed();
}

/// Returns an argument that takes six times its size in JSON.
fn control_characters() -> String {
    "\u{1}".repeat(PADDING_BYTES)
}

#[test]
fn the_arguments_of_exchanges_count_as_they_are_encoded() {
    let scene = Scene::start();
    let declared = scene.fill(6 * PADDING_BYTES, |number| {
        let spec = ExchangeSpec::durable(&format!("t.{number}"), "direct");
        exchange_declare(&spec.argument("padding", control_characters().as_str()))
    });
    assert!(declared > 50, "{declared}");
    scene.expect_unharmed();
}

#[test]
fn bindings_with_large_arguments_are_limited_and_listed_within_the_budget() {
    let scene = Scene::start();
    let channel = scene.connect().channel(1);
    channel.declare(&QueueSpec::durable("t.q"));
    channel.declare_exchange(&ExchangeSpec::durable("t.x", "direct"));
    let arguments = Table::default().with("padding", control_characters().as_str());
    let bound = scene.fill(6 * PADDING_BYTES, |number| {
        queue_bind("t.q", "t.x", &number.to_string(), &arguments)
    });
    scene.list_at_once("/api/bindings/team", bound + 1);
    scene.expect_unharmed();
}

#[test]
fn the_files_of_a_policymaker_are_admitted_as_its_requests_are() {
    const SET_QUEUES: usize = 5_000;
    let scene = Scene::start();
    let ordinary = |set: usize, count| files(&format!("s{set}"), count, &json!({}));
    expect_refusal(&scene.apply(&ordinary(0, 20_000)), "split them into sets");

    let is_refused = |set: &usize| scene.apply(&ordinary(*set, SET_QUEUES)).status != 200;
    let applied = (0..12).find(is_refused).expect("A set is refused.");
    assert!(applied >= 2, "{applied}");
    assert_eq!(scene.queue_count(), applied * SET_QUEUES);
    // So many queues cannot fit, however much of the last plan's memory has been returned since.
    let plan = scene.send("POST", "/api/policy-files/plan", &ordinary(applied, 15_000));
    expect_refusal(&plan, LIMIT);

    // Files that add nothing pass at the limit.
    let mut smaller = ordinary(0, SET_QUEUES - 100);
    smaller["objects"]["prune"] = json!(true);
    assert_eq!(scene.apply(&smaller).status, 200);
    assert_eq!(scene.queue_count(), applied * SET_QUEUES - 100);
    scene.expect_unharmed();
}

#[test]
fn a_policy_cannot_give_every_queue_a_large_text() {
    let scene = Scene::start();
    assert_eq!(scene.apply(&files("s", 500, &json!({}))).status, 200);
    let policy = |bytes: usize| {
        let definition =
            json!({"dead-letter-exchange": "t.x", "dead-letter-routing-key": "k".repeat(bytes)});
        json!({"name": "p", "pattern": "", "definition": definition})
    };
    let large = policy(MIB);
    let in_file = json!({"policies": [{"vhost": TEAM, "scope": "user", "policy": large}]});
    for answer in [
        scene.send("PUT", "/api/policies/team/p", &large),
        scene.send("POST", "/api/policies/team/p/plan", &large),
        scene.apply(&in_file),
    ] {
        expect_refusal(&answer, "dead-letter-routing-key is longer than 255 bytes");
    }
    assert_eq!(
        scene
            .send("PUT", "/api/policies/team/p", &policy(255))
            .status,
        201
    );
    scene.expect_unharmed();
}

#[test]
fn large_parameters_are_limited_and_ordinary_ones_still_pass() {
    let scene = Scene::start();
    let put = |name: &str, bytes: usize| {
        let path = format!("/api/global-parameters/{name}");
        scene.send("PUT", &path, &json!({"value": "x".repeat(bytes)}))
    };
    assert_eq!(put("first", 7 * MIB).status, 201);
    expect_refusal(&put("second", 7 * MIB), "parameters with large values");
    assert_eq!(put("first", 7 * MIB - 1).status, 204);
    assert_eq!(put("ordinary", 500).status, 201);
    scene.expect_unharmed();
}
