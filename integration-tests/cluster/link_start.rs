//! Links do not start in a restored copy, and stay away from a node that is not ready.

use integration_tests::http::Http;
use integration_tests::{BrokerProcess, Connection, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::backup::Archive;
use crate::local_cluster::TestCluster;

fn http(broker: &BrokerProcess) -> Http {
    Http::new(broker.management().expect("The broker serves HTTP."))
}

fn define_shovel(api: &Http, name: &str, source_uri: &str, destination_uri: &str) {
    let shovel = json!({"value": {
        "src-uri": source_uri, "src-queue": "in", "dest-uri": destination_uri, "dest-queue": "out",
    }});
    let path = format!("/api/parameters/shovel/%2F/{name}");
    api.ok("PUT", &path, Some(&shovel));
}

fn fields(api: &Http, path: &str, field: &str) -> Value {
    let listed = api.ok("GET", path, None);
    let rows = listed.as_array().into_iter().flatten();
    rows.map(|row| row[field].clone()).collect()
}

#[track_caller]
fn expect_links(api: &Http, shovels: [&str; 2], federation: &str) {
    expect_soon("the shovels", &json!(shovels), || {
        fields(api, "/api/shovels", "state")
    });
    expect_soon("the federation link", &json!([federation]), || {
        fields(api, "/api/federation-links", "status")
    });
}

#[test]
fn a_restore_pauses_the_links_to_other_brokers_unless_it_is_told_to_resume_them() {
    let (mut broker, far) = (BrokerProcess::start(), BrokerProcess::start());
    let (api, uri) = (http(&broker), format!("amqp://{}", far.address()));
    define_shovel(&api, "local", "amqp://", "amqp://");
    define_shovel(&api, "remote", &uri, "amqp://");
    let upstream = json!({"value": {"uri": uri}});
    api.ok(
        "PUT",
        "/api/parameters/federation-upstream/%2F/up",
        Some(&upstream),
    );
    api.add_policy("q", &json!({"federation-upstream": "up"}));
    let channel = Connection::open(broker.address()).channel(1);
    channel.declare(&QueueSpec::durable("q"));
    expect_links(&api, ["running", "running"], "running");
    let archive = Archive::new();
    archive.save(&broker);

    broker.kill9();
    broker.empty_disk();
    let output = archive.try_restore(&broker, &[]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("shovel 'remote'"), "{output:?}");
    assert!(printed.contains("federation-upstream 'up'"), "{printed}");
    assert!(!printed.contains("'local'"), "{printed}");
    broker.restart();
    let api = http(&broker);
    expect_links(&api, ["running", "terminated"], "error");
    expect_soon("the problems", &true, || {
        let problems = api.ok("GET", "/api/problems", None).to_string();
        problems.contains("sluicectl shovel resume")
            && problems.contains("sluicectl federation restart")
    });

    api.ok("PUT", "/api/shovels/vhost/%2F/remote/resume", None);
    let ids = fields(&api, "/api/federation-links", "id");
    let id = ids[0].as_str().expect("A text.");
    let restart = format!("/api/federation-links/vhost/%2F/{id}/any/restart");
    api.ok("DELETE", &restart, None);
    broker.terminate();
    broker.restart();
    expect_links(&http(&broker), ["running", "running"], "running");

    broker.kill9();
    broker.empty_disk();
    let output = archive.try_restore(&broker, &["--resume-links"]);
    assert!(output.status.success(), "{output:?}");
    broker.restart();
    expect_links(&http(&broker), ["running", "running"], "running");
}

#[test]
fn a_node_that_waits_for_its_start_is_assigned_no_shovel() {
    const SHOVELS: usize = 12;
    let (mut cluster, far) = (TestCluster::of_nodes(5, &[]), BrokerProcess::start());
    let (api, uri) = (cluster.http(1), format!("amqp://{}", far.address()));
    let remote = Connection::open(far.address()).channel(1);
    remote.declare(&QueueSpec::durable("in"));
    for number in 0..SHOVELS {
        define_shovel(&api, &format!("s{number}"), &uri, &uri);
    }
    let expect_running = || {
        expect_soon("the shovels", &json!(vec!["running"; SHOVELS]), || {
            fields(&api, "/api/shovels", "state")
        });
    };
    expect_running();
    cluster.kill(5);
    cluster.lose_disk(4);
    expect_running();

    // With an empty directory, node 4 waits for node 5.
    let meanwhile = || {
        expect_soon("the reachable nodes", &4, || {
            let nodes = fields(&api, "/api/cluster/nodes", "running");
            let all = nodes.as_array().into_iter().flatten();
            all.filter(|node| node.as_bool() == Some(true)).count()
        });
        // A new shovel makes the nodes assign all of them again.
        define_shovel(&api, "t", &uri, &uri);
        api.ok("GET", "/api/shovels", None);
        api.ok("DELETE", "/api/parameters/shovel/%2F/t", None);
        expect_running();
    };
    cluster.restart_ahead(4, meanwhile, &[5]);
    remote.expect_consumers("in", SHOVELS as u64);
}
