//! What the link of a policymaker may reach through a URI with a host.

use integration_tests::{BrokerProcess, expect_soon, own_broker};
use serde_json::json;

const MAKER: &str = "maker";

/// Starts a broker with the policymaker [`MAKER`]. Like `guest`, it has its name as its password.
fn start(settings: &[&str]) -> BrokerProcess {
    let broker = BrokerProcess::start_with(settings);
    let api = broker.http();
    api.add_user(MAKER, MAKER, ".*", ".*", ".*");
    let user = json!({"password": MAKER, "tags": "policymaker"});
    api.put("/api/users/maker", &user);
    broker
}

/// Defines a shovel from `source` as `author`, and waits until its status contains `expected`.
#[track_caller]
fn expect_shovel(broker: &BrokerProcess, author: &str, source: &str, expected: &str) {
    let (api, path) = (broker.http(), "/api/parameters/shovel/%2F/s");
    let shovel = json!({"value": {
        "src-uri": source, "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out",
    }});
    let request = api.request("PUT", path).as_user(author, author);
    assert_eq!(request.json(&shovel).send().status, 201);
    expect_soon(expected, &Ok(()), || {
        let status = api.get("/api/shovels").to_string();
        if status.contains(expected) {
            Ok(())
        } else {
            Err(status)
        }
    });
    api.delete(path);
    expect_soon("no shovel", &json!([]), || api.get("/api/shovels"));
}

#[test]
fn a_policymakers_link_cannot_log_in_as_a_loopback_user() {
    own_broker(|| {
        let broker = start(&[]);
        let address = broker.address();
        let as_guest = format!("amqp://{address}");
        expect_shovel(&broker, MAKER, &as_guest, "ACCESS_REFUSED");
        expect_shovel(&broker, "guest", &as_guest, "running");
        let as_maker = format!("amqp://{MAKER}:{MAKER}@{address}");
        expect_shovel(&broker, MAKER, &as_maker, "running");
    });
}

#[test]
fn settings_restrict_the_addresses_and_tls_files_of_a_policymakers_link() {
    own_broker(|| {
        let directory = tempfile::tempdir().expect("A temporary directory.");
        let directory = directory.path().display();
        let broker = start(&[
            "policymaker_links.allowed_addresses=[]",
            &format!("policymaker_links.tls_directory={directory}/links"),
        ]);
        let address = format!("{MAKER}:{MAKER}@{}", broker.address());
        let plain = format!("amqp://{address}");
        expect_shovel(
            &broker,
            MAKER,
            &plain,
            "policymaker_links.allowed_addresses",
        );
        expect_shovel(&broker, "guest", &plain, "running");
        expect_shovel(&broker, MAKER, "amqp://", "running");
        let outside = format!("amqps://{address}?cacertfile={directory}/links/../ca.pem");
        expect_shovel(&broker, MAKER, &outside, "policymaker_links.tls_directory");
    });
}
