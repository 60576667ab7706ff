//! `sluicectl migrate` between two brokers, under confirmed load and with each of them killed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use integration_tests::connection::{TIMEOUT, encode_publish};
use integration_tests::ports::free_addresses;
use integration_tests::request::confirm_select;
use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, Login, Properties, Publication, SettingsFile,
    expect_soon, programs,
};
use serde_json::{Value, json};

const PASSWORD: &str = "s3cret@/";
/// Messages with even numbers go to the first queue, and the others to the second.
const QUEUES: [&str; 2] = ["orders", "mail (1)"];
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

const POLICY_FILE: &str = "
vhosts:
  /:
    policies:
      - name: mail
        pattern: '^mail'
        definition:
          max-length: 1000000
";

fn get(broker: &BrokerProcess, path: &str) -> Value {
    broker.http().get(path)
}

/// Returns the exported definitions, with each list in a fixed order.
fn definitions_of(broker: &BrokerProcess) -> Value {
    let mut definitions = get(broker, "/api/definitions");
    let sections = definitions
        .as_object_mut()
        .expect("An object.")
        .values_mut();
    for list in sections.filter_map(Value::as_array_mut) {
        list.sort_by_key(Value::to_string);
    }
    definitions
}

/// Starts a broker that keeps its AMQP port when it restarts, and gives it what is to be migrated.
fn start_source() -> BrokerProcess {
    let listener = format!("listeners.amqp={}", free_addresses(1)[0]);
    let source = BrokerProcess::start_with(&[listener.as_str()]);
    let permission = |user: &str, vhost: &str| json!({"user": user, "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*"});
    let binding = |queue: &str| {
        json!({"vhost": "/", "source": "events", "destination_type": "queue",
            "destination": queue, "routing_key": queue})
    };
    let definitions = json!({
        "users": [{"name": "mover", "password": PASSWORD, "tags": ["administrator"]}],
        "vhosts": [{"name": "shop"}],
        "permissions": [permission("mover", "/"), permission("mover", "shop")],
        "policies": [{"vhost": "/", "name": "orders", "pattern": "^orders$", "apply-to": "queues",
            "definition": {"delivery-limit": 50}}],
        "exchanges": [{"vhost": "/", "name": "events", "type": "direct"}],
        "queues": [
            {"vhost": "/", "name": QUEUES[0], "type": "quorum"},
            {"vhost": "/", "name": QUEUES[1]},
            {"vhost": "/", "name": "temporary", "auto_delete": true},
            {"vhost": "shop", "name": "carts"},
        ],
        "bindings": QUEUES.map(binding),
    });
    source.http().post("/api/definitions", &definitions);
    let connection = Connection::open_as(source.address(), &Login::in_vhost("shop"));
    let cart = Publication::to_queue("carts", "cart").with(Properties::persistent());
    assert!(connection.channel(1).publish_confirmed(&cart));
    connection.close();
    source
}

/// A publisher that reconnects until it is stopped.
#[derive(Default)]
struct Load {
    /// The number of the next message.
    next: AtomicU64,
    is_stopped: AtomicBool,
}

impl Load {
    fn run(&self, address: SocketAddr, confirmed: &mpsc::Sender<u64>) {
        while !self.is_stopped.load(Ordering::SeqCst) {
            if self.publish_until_closed(address, confirmed).is_none() {
                std::thread::sleep(RECONNECT_DELAY);
            }
        }
    }

    fn publish_until_closed(
        &self,
        address: SocketAddr,
        confirmed: &mpsc::Sender<u64>,
    ) -> Option<()> {
        let connection = Connection::try_open(address, TIMEOUT)?;
        connection.try_call(1, &confirm_select(), TIMEOUT)?;
        while !self.is_stopped.load(Ordering::SeqCst) {
            let number = self.next.fetch_add(1, Ordering::SeqCst);
            let message =
                Publication::new("events", QUEUES[number as usize % 2], number.to_string());
            let message = message.with(Properties::persistent());
            let bytes = encode_publish(1, &message, connection.frame_max());
            connection.try_send_bytes(&bytes).ok()?;
            connection.wait_within(1, &["basic.ack"], TIMEOUT).ok()?;
            if confirmed.send(number).is_err() {
                // The test has failed.
                self.is_stopped.store(true, Ordering::SeqCst);
            }
        }
        connection.close();
        Some(())
    }
}

fn migrate(source: &BrokerProcess, target: &BrokerProcess, step: &str) -> Command {
    let url =
        |broker: &BrokerProcess| format!("http://{}", broker.management().expect("It is on."));
    let mut command = Command::new(programs::built("sluicectl"));
    command
        .env_clear()
        .env("SLUICECTL_URL", url(target))
        .env("SLUICECTL_FROM_PASSWORD", PASSWORD)
        .args([
            "migrate",
            "--from",
            url(source).as_str(),
            "--from-user",
            "mover",
        ])
        .args([step, "--json"])
        .stdin(Stdio::null());
    command
}

/// Runs a step, which must exit with this code and must not print the password.
#[track_caller]
fn expect_exit(code: i32, mut step: Command) -> Output {
    let output = step.output().expect("sluicectl starts.");
    let printed = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert_eq!(output.status.code(), Some(code), "{printed}");
    assert!(!printed.contains("s3cret"), "{printed}");
    output
}

#[track_caller]
fn report(step: Command) -> Value {
    serde_json::from_slice(&expect_exit(0, step).stdout).expect("The output is JSON.")
}

fn consumer(target: &BrokerProcess, queue: &str) -> Channel {
    let channel = target.channel();
    channel.prefetch(500);
    channel.consume(&ConsumerSpec::of(queue));
    channel
}

fn receive(consumer: &Channel, received: &mut BTreeSet<u64>) -> u64 {
    let delivery = consumer.expect_delivery();
    let number = delivery.text().parse().expect("A number.");
    received.insert(number);
    consumer.ack(&delivery);
    number
}

/// Consumes until a message arrives that was published to the source after this call.
fn catch_up(consumer: &Channel, load: &Load, received: &mut BTreeSet<u64>) {
    let wanted = load.next.load(Ordering::SeqCst) + 20;
    while receive(consumer, received) < wanted {}
}

fn policy_names(target: &BrokerProcess) -> Value {
    get(target, "/api/policies?columns=name&sort=name")
}

#[test]
fn a_migration_loses_nothing_although_each_broker_is_killed() {
    let mut source = start_source();
    let source_definitions = definitions_of(&source);
    let settings = SettingsFile::new("log:\n  level: warn\n");
    settings.write_beside("policies.yaml", POLICY_FILE);
    let mut target = settings.start_broker(&[]);
    let load = Arc::new(Load::default());
    let (confirms, confirmed) = mpsc::channel();
    let publisher = std::thread::spawn({
        let (load, address) = (Arc::clone(&load), source.address());
        move || load.run(address, &confirms)
    });

    let before = definitions_of(&target);
    let plan = report(migrate(&source, &target, "plan"));
    assert_eq!(plan["queues"], 3, "{plan}");
    let differences = plan["differences"].as_array().expect("A list.");
    assert!(differences.iter().any(|item| item["name"] == "temporary"));
    assert_eq!(definitions_of(&target), before);

    assert_eq!(
        report(migrate(&source, &target, "start"))["linked_queues"],
        3
    );
    let started = definitions_of(&target);
    report(migrate(&source, &target, "start"));
    assert_eq!(definitions_of(&target), started);
    let effective = |queue: &str, key: &str| {
        get(&target, &format!("/api/queues/%2F/{queue}"))["effective_policy_definition"][key]
            .clone()
    };
    assert_eq!(effective("orders", "delivery-limit"), 50);
    assert_eq!(effective("mail%20(1)", "max-length"), 1_000_000);

    let mut received = BTreeSet::new();
    let orders = consumer(&target, QUEUES[0]);
    catch_up(&orders, &load, &mut received);
    source.kill9();
    source.restart();
    catch_up(&orders, &load, &mut received);
    target.kill9();
    target.restart();
    let orders = consumer(&target, QUEUES[0]);
    catch_up(&orders, &load, &mut received);
    orders.connection().close();

    // The publisher has just reconnected, and a new connection is not listed at once.
    expect_soon("the number of clients on the source", &Some(1), || {
        let status = report(migrate(&source, &target, "status"));
        status["clients"].as_array().map(Vec::len)
    });
    let status = report(migrate(&source, &target, "status"));
    assert!(status["messages_left"].as_u64() > Some(0), "{status}");
    expect_exit(69, migrate(&source, &target, "finish"));
    load.is_stopped.store(true, Ordering::SeqCst);
    publisher.join().expect("The publisher ends.");
    expect_soon("whether it can finish", &json!(true), || {
        report(migrate(&source, &target, "status"))["can_finish"].clone()
    });

    // The command and the target die while the queues are drained.
    let mut finish = migrate(&source, &target, "finish");
    let mut finish = finish.stdout(Stdio::null()).spawn().expect("It starts.");
    let own_policies = json!([{"name": "mail"}, {"name": "orders"}]);
    expect_soon("the policies", &own_policies, || policy_names(&target));
    target.kill9();
    finish.kill().expect("It has not been reaped.");
    finish.wait().expect("It ends.");
    target.restart();
    assert_eq!(
        report(migrate(&source, &target, "finish"))["queues_emptied"],
        3
    );

    assert_eq!(get(&target, "/api/parameters"), json!([]));
    assert_eq!(policy_names(&target), own_policies);
    assert_eq!(definitions_of(&source), source_definitions);
    for queue in QUEUES {
        assert_eq!(source.channel().ready(queue), 0);
        let ready = target.channel().ready(queue);
        let rest = consumer(&target, queue);
        for _ in 0..ready {
            receive(&rest, &mut received);
        }
    }
    let lost: Vec<u64> = confirmed
        .try_iter()
        .filter(|number| !received.contains(number))
        .collect();
    assert!(lost.is_empty(), "confirmed and lost: {lost:?}");
    let login = Login {
        vhost: "shop".into(),
        ..Login::of("mover", PASSWORD)
    };
    let shop = Connection::open_as(target.address(), &login).channel(1);
    assert_eq!(shop.get_soon("carts").text(), "cart");
}

#[test]
fn a_policymaker_cannot_read_the_password_in_the_links_of_a_migration() {
    let (source, target) = (start_source(), BrokerProcess::start());
    report(migrate(&source, &target, "start"));
    let api = target.http();
    api.add_user("maker", "maker", ".*", ".*", ".*");
    let user = json!({"password": "maker", "tags": "policymaker"});
    api.put("/api/users/maker", &user);
    assert!(api.get("/api/parameters").to_string().contains("s3cret"));
    let request = api.request("GET", "/api/parameters");
    let shown = request.as_user("maker", "maker").send().text;
    assert!(shown.contains("mover:********@"), "{shown}");
    assert!(!shown.contains("s3cret"), "{shown}");
}
