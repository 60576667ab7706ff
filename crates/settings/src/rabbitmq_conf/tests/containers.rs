//! Tests of what operators, charts and Kubernetes itself give to a container.

use super::conf;

#[test]
fn the_hint_or_else_the_number_of_peers_is_the_target_size() {
    let peers = "cluster_formation.classic_config.nodes.1 = rabbit@a\n\
                 cluster_formation.classic_config.nodes.2 = rabbit@b\n";
    assert_eq!(conf(peers).changed(), "cluster.target_size = 2");
    assert_eq!(conf(peers).severities(), [false, false]);
    let hinted = format!("{peers}cluster_formation.target_cluster_size_hint = 3");
    assert_eq!(conf(&hinted).changed(), "cluster.target_size = 3");
}
