//! The two releases hash with PBKDF2 differently, yet every password works on every node.

use integration_tests::expect_after;
use serde_json::json;

use super::{ALL, RECOVERY, Upgrade, previous_binary};

/// Gives a user its name as its password, through a node.
fn set_password(upgrade: &Upgrade, node: u64, user: &str) {
    let body = json!({
        "password": user, "tags": "management",
        "hashing_algorithm": "rabbit_password_hashing_pbkdf2_sha256",
    });
    let (http, path) = (upgrade.node(node).http(), format!("/api/users/{user}"));
    expect_after(RECOVERY, "the stored user", &true, || {
        http.send("PUT", &path, Some(&body)).status < 300
    });
}

fn expect_logins(upgrade: &Upgrade, users: &[&str]) {
    for node in ALL {
        let http = upgrade.node(node).http();
        for user in users {
            expect_after(RECOVERY, &format!("{user} on node {node}"), &200, || {
                let request = http.request("GET", "/api/whoami");
                request.as_user(user, user).send().status
            });
        }
    }
}

fn restart_upgraded(upgrade: &mut Upgrade, node: u64) {
    upgrade.cluster.terminate_nodes(&[node]);
    upgrade.link(node).remove();
    upgrade.cluster.restart_with(node, &[]);
    upgrade.node(node).sluicectl("health ready");
}

#[test]
#[ignore = "needs the previous release; run integration-tests/release/upgrade/run"]
fn a_pbkdf2_password_works_on_every_node_whenever_it_was_set() {
    let Some(previous_binary) = previous_binary() else {
        return;
    };
    let mut upgrade = Upgrade::start(&previous_binary, &[]);
    set_password(&upgrade, 1, "before");
    restart_upgraded(&mut upgrade, 3);
    set_password(&upgrade, 3, "during");
    expect_logins(&upgrade, &["before", "during"]);

    for node in [1, 2] {
        restart_upgraded(&mut upgrade, node);
    }
    expect_after(RECOVERY, "the flag", &true, || upgrade.node(3).has_flag());
    set_password(&upgrade, 3, "after");
    expect_logins(&upgrade, &["before", "during", "after"]);
}
