//! Derives the intended size of the cluster from a list of peers.

use super::translation::Translation;

/// The peers are not used, and stay reported as unsupported. Their number makes a node without a
/// cluster fail its health check.
pub(super) fn translate(conf: &mut Translation<'_>) {
    const KEY: &str = "cluster.target_size";
    let listed = conf.find_all("cluster_formation.classic_config.nodes.*");
    if listed.len() > 1 && conf.setter(KEY).is_none() {
        conf.set(listed[0], KEY, listed.len().into());
    }
}
