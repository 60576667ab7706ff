//! The versions in the node lists of a cluster of one release. `upgrade` checks a mixed one.

use integration_tests::expect_soon;
use serde_json::json;

use crate::local_cluster::TestCluster;

#[test]
fn the_node_lists_show_the_version_of_each_node_that_responds() {
    let mut cluster = TestCluster::start();
    cluster.kill(3);
    let version = env!("CARGO_PKG_VERSION");
    for path in ["/api/nodes", "/api/cluster/nodes"] {
        expect_soon(path, &json!([version, version, null]), || {
            let rows = cluster.http(1).get(path);
            let rows = rows.as_array().into_iter().flatten();
            serde_json::Value::from_iter(rows.map(|row| row["sluicemq_version"].clone()))
        });
    }
}
