//! Shovels and federation links do not start in a restored copy, or on a node that is not ready.

use integration_tests::http::Http;
use integration_tests::{BrokerProcess, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::backup::Archive;
use crate::local_cluster::TestCluster;

fn define_shovel(api: &Http, name: &str, source_uri: &str, destination_uri: &str) {
    let keys = json!({"src-uri": source_uri, "dest-uri": destination_uri});
    api.add_shovel(name, &keys);
}

fn fields(api: &Http, path: &str, field: &str) -> Value {
    let listed = api.get(path);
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
fn a_restore_pauses_remote_links_unless_resume_links_is_given() {
    let (mut broker, far) = (BrokerProcess::start(), BrokerProcess::start());
    let (api, uri) = (broker.http(), far.uri());
    define_shovel(&api, "local", "amqp://", "amqp://");
    define_shovel(&api, "remote", &uri, "amqp://");
    api.add_upstream("up", &json!({"uri": uri}));
    api.add_policy("q", &json!({"federation-upstream": "up"}));
    let channel = broker.channel();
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
    let api = broker.http();
    expect_links(&api, ["running", "terminated"], "error");
    expect_soon("the problems", &true, || {
        let problems = api.get("/api/problems").to_string();
        problems.contains("sluicectl shovel resume")
            && problems.contains("sluicectl federation restart")
    });

    api.ok("PUT", "/api/shovels/vhost/%2F/remote/resume", None);
    let ids = fields(&api, "/api/federation-links", "id");
    let id = ids[0].as_str().expect("A text.");
    let restart = format!("/api/federation-links/vhost/%2F/{id}/any/restart");
    api.delete(&restart);
    broker.terminate();
    broker.restart();
    expect_links(&broker.http(), ["running", "running"], "running");

    broker.kill9();
    broker.empty_disk();
    let output = archive.try_restore(&broker, &["--resume-links"]);
    assert!(output.status.success(), "{output:?}");
    broker.restart();
    expect_links(&broker.http(), ["running", "running"], "running");
}

#[test]
fn a_node_that_waits_for_its_start_is_assigned_no_shovel() {
    const SHOVELS: usize = 12;
    let (mut cluster, far) = (TestCluster::of_nodes(5, &[]), BrokerProcess::start());
    let (api, uri) = (cluster.http(1), far.uri());
    let remote = far.channel();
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
        api.get("/api/shovels");
        api.delete("/api/parameters/shovel/%2F/t");
        expect_running();
    };
    cluster.restart_ahead(4, meanwhile, &[5]);
    remote.expect_consumers("in", SHOVELS as u64);
}
