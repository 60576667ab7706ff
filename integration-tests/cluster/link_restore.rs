//! A node that a backup left out runs no link to another broker after the restore.

use integration_tests::{BrokerProcess, QueueSpec, expect_soon};
use serde_json::json;

use crate::backup::Archive;
use crate::local_cluster::TestCluster;

#[test]
fn a_node_that_was_left_out_of_the_backup_takes_nothing_from_a_remote_source() {
    let (mut cluster, far) = (TestCluster::start(), BrokerProcess::start());
    let remote = far.channel();
    remote.declare(&QueueSpec::durable("in"));
    let uri = far.uri();
    cluster
        .http(1)
        .add_shovel("s", &json!({"src-uri": uri, "dest-uri": uri}));
    cluster.lose_disk(3);
    cluster.expect_missed(1);
    let archive = Archive::new();
    let saved = archive.try_save(cluster.node(1), &["--skip-unreachable"]);
    assert!(saved.status.success(), "{saved:?}");
    for node in 1..=2 {
        cluster.lose_disk(node);
        let restored = archive.try_restore(cluster.node(node), &["--new-cluster"]);
        assert!(restored.status.success(), "{restored:?}");
    }
    remote.expect_consumers("in", 0);
    remote.put("in", "of the original");

    cluster.restart(&[1, 2, 3]);
    expect_soon("a paused shovel", &json!(true), || {
        cluster.http(3).shovel_status()["paused"].clone()
    });
    assert_eq!(remote.take_all("in"), ["of the original"]);
}
