//! Data directories and backups of release 0.2.0 (commit 7eb32482) open whole.

use super::missing_node;
use super::release::{Release, assert_common_contents};

const RELEASE: Release = Release {
    version: "0.2.0",
    made_by: "0.2.0",
    links: [
        "127.83.42.1:25699",
        "127.83.42.2:25699",
        "127.83.42.3:25699",
    ],
    assert_contents: assert_common_contents,
};

#[test]
fn a_standalone_node_opens_whole() {
    RELEASE.open_standalone();
}

#[test]
fn the_backup_of_a_standalone_node_is_restored_whole() {
    RELEASE.restore_standalone();
}

#[test]
fn a_cluster_opens_whole_and_its_backup_is_restored_whole() {
    RELEASE.open_and_restore_cluster();
    missing_node::open_with_a_majority(&RELEASE);
}
