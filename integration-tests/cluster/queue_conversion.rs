//! A classic queue becomes a quorum queue while the publishers and workers of client libraries run.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use integration_tests::programs::built;
use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon, print_note};
use serde_json::json;

use crate::local_cluster::TestCluster;

/// Runs `sluicectl queue convert` against this node.
#[track_caller]
fn convert(node: &BrokerProcess, arguments: &[&str]) {
    let url = format!("http://{}", node.management().expect("The HTTP API is on."));
    let output = Command::new(built("sluicectl"))
        .envs([("SLUICECTL_USER", "guest"), ("SLUICECTL_PASSWORD", "guest")])
        .args(["--url", &url, "queue", "convert"])
        .args(arguments)
        .output()
        .expect("sluicectl runs.");
    assert!(output.status.success(), "{output:?}");
}

/// A publisher and a worker, which check every message. They end when this is dropped.
struct Traffic {
    queue: &'static str,
    child: Child,
}

impl Traffic {
    /// Returns once both run. Returns `None` if the library is not installed.
    fn start(library: &'static str, nodes: [&BrokerProcess; 2]) -> Option<Self> {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let (python, modules) = (
            package.join(".tools/venv/bin/python"),
            package.join(".tools/node_modules"),
        );
        let (mut command, needed, script) = match library {
            "pika" => (Command::new(&python), &python, "pika_traffic.py"),
            _ => (Command::new("node"), &modules, "amqplib_traffic.js"),
        };
        if !needed.exists() {
            print_note(&format!(
                "SKIPPED: {library}; run `integration-tests/run --only setup`"
            ));
            return None;
        }
        command
            .arg(package.join("cluster/queue_conversion").join(script))
            .arg(library)
            .args(nodes.map(|node| format!("amqp://guest:guest@{}", node.address())))
            .env("NODE_PATH", &modules)
            .env("PYTHONWARNINGS", "ignore")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut traffic = Self {
            queue: library,
            child: command.spawn().expect("The interpreter starts."),
        };
        assert_eq!(traffic.read_line(), "running\n", "{library}");
        Some(traffic)
    }

    fn read_line(&mut self) -> String {
        let (output, mut line) = (self.child.stdout.as_mut(), String::new());
        let mut output = BufReader::new(output.expect("The output is piped."));
        output.read_line(&mut line).expect("The output is text.");
        line
    }

    /// Lets them pass some more messages, and expects that they have found no fault.
    fn finish(&mut self) {
        drop(self.child.stdin.take());
        let summary = self.read_line();
        let status = self.child.wait().expect("The script ends.");
        assert!(status.success(), "{}: {status}", self.queue);
        println!("{}: {summary}", self.queue);
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        // It has usually ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Converts the queues of both libraries with one command. Each has a publisher's and a worker's node.
fn convert_under_traffic(
    pika: [&BrokerProcess; 2],
    amqplib: [&BrokerProcess; 2],
    operator: &BrokerProcess,
) {
    let all = [("pika", pika), ("amqplib", amqplib)].into_iter();
    let all = Vec::from_iter(all.filter_map(|(library, nodes)| Traffic::start(library, nodes)));
    convert(operator, &["--pattern", "^(pika|amqplib)$"]);
    for mut traffic in all {
        let path = format!("/api/queues/%2F/{}", traffic.queue);
        assert_eq!(operator.http().get(&path)["type"], "quorum");
        traffic.finish();
        expect_soon("the messages that are left", &json!(0), || {
            operator.http().get(&path)["messages"].clone()
        });
    }
}

#[test]
fn pika_and_amqplib_keep_running_on_one_node() {
    let broker = &BrokerProcess::start();
    convert_under_traffic([broker; 2], [broker; 2], broker);
}

#[test]
fn pika_and_amqplib_keep_running_on_three_nodes() {
    let cluster = TestCluster::start();
    let [one, two, three] = [1, 2, 3].map(|number| cluster.node(number));
    convert_under_traffic([one, two], [two, two], three);
}

#[test]
fn any_node_starts_shows_and_cancels_a_conversion() {
    const PATH: &str = "/api/queues/%2F/jobs/conversion";
    let mut cluster = TestCluster::start();
    let worker = cluster.channel(1);
    // The switch waits for the delivery that a single active consumer holds.
    worker.declare(&QueueSpec::durable("jobs").argument("x-single-active-consumer", true));
    worker.put_all("jobs", ["a", "b", "c"]);
    worker.prefetch(1);
    let tag = worker.consume(&ConsumerSpec::of("jobs"));
    let held = worker.expect_delivery();

    cluster.http(2).put(PATH, &json!({}));
    expect_soon("the progress", &json!([3, 3]), || {
        let progress = cluster.http(3).get(PATH);
        json!([progress["copied"], progress["messages"]])
    });
    convert(cluster.node(3), &["--cancel", "jobs"]);
    assert_eq!(
        cluster.http(2).get(PATH),
        json!({"name": "jobs", "type": "classic"})
    );

    worker.cancel(&tag);
    worker.ack(&held);
    worker.sync();
    convert(cluster.node(2), &["jobs"]);
    cluster.expect_voters(["jobs".to_owned()].into_iter());
    cluster.kill(1);
    cluster.expect_messages("jobs", 2, 2);
    let worker = cluster.channel(2);
    worker.consume(&ConsumerSpec::of("jobs"));
    assert_eq!(worker.expect_texts(2), ["b", "c"]);
}
