//! The two releases hash with PBKDF2 differently, yet every password works on every node.

use integration_tests::expect_after;
use serde_json::json;

use super::{ALL, RECOVERY, Upgrade};

/// Gives a user its name as its password, through a node.
pub(super) fn set(upgrade: &Upgrade, node: u64, user: &str) {
    let body = json!({
        "password": user, "tags": "management",
        "hashing_algorithm": "rabbit_password_hashing_pbkdf2_sha256",
    });
    let (http, path) = (upgrade.node(node).http(), format!("/api/users/{user}"));
    expect_after(RECOVERY, "the stored user", &true, || {
        http.send("PUT", &path, Some(&body)).status < 300
    });
}

pub(super) fn expect_logins(upgrade: &Upgrade, users: &[&str]) {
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
