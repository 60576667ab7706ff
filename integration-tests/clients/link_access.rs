//! What the link of a policymaker may reach through a URI with a host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use integration_tests::ports::free_addresses;
use integration_tests::{BrokerProcess, expect_soon, own_broker};
use rcgen::{CertificateParams, KeyPair};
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

/// Writes a new key as `NAME.key`, its certificate as `NAME.pem`, and both as `NAME-both.pem`.
fn write_identity(directory: &Path, name: &str) {
    let key = KeyPair::generate().expect("A key can be made.");
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("It is a name.");
    let certificate = params.self_signed(&key).expect("It signs itself.").pem();
    let key = key.serialize_pem();
    for (end, text) in [
        ("-both.pem", format!("{certificate}{key}")),
        (".pem", certificate),
        (".key", key),
    ] {
        fs::write(directory.join(format!("{name}{end}")), text).expect("It is writable.");
    }
}

#[test]
fn a_policymakers_link_cannot_use_the_nodes_key_by_any_name() {
    const REFUSED: &str = "TLS files cannot be used";
    for has_tls_directory in [false, true] {
        own_broker(|| {
            let temporary = tempfile::tempdir().expect("A temporary directory.");
            let (path, directory) = (temporary.path(), temporary.path().display());
            write_identity(path, "node");
            write_identity(path, "own");
            symlink(path.join("node.key"), path.join("soft.key")).expect("It is writable.");
            fs::hard_link(path.join("node.key"), path.join("hard.key")).expect("It is writable.");
            fs::copy(path.join("node-both.pem"), path.join("first.pem")).expect("It is writable.");
            let address = free_addresses(1)[0];
            let mut settings = vec![
                format!("listeners.amqps={address}"),
                format!("tls.certificate={directory}/node.pem"),
                format!("tls.private_key={directory}/node.key"),
            ];
            if has_tls_directory {
                settings.push(format!("policymaker_links.tls_directory={directory}"));
            }
            let broker = start(&Vec::from_iter(settings.iter().map(String::as_str)));
            let expect = |author: &str, certificate: &str, key: &str, expected: &str| {
                let uri = format!(
                    "amqps://{MAKER}:{MAKER}@{address}?verify=verify_none\
                     &certfile={directory}/{certificate}&keyfile={directory}/{key}"
                );
                expect_shovel(&broker, author, &uri, expected);
            };
            expect("guest", "node.pem", "node.key", "running");
            expect("guest", "own.pem", "own.key", "running");
            expect(MAKER, "own.pem", "own.key", "running");
            for key in ["node.key", "soft.key", "hard.key", "node-both.pem"] {
                expect(MAKER, "node.pem", key, REFUSED);
            }
            // The status does not tell what a file holds.
            expect(MAKER, "own.key", "own.pem", REFUSED);

            write_identity(path, "node");
            expect(MAKER, "node.pem", "node.key", REFUSED);
            expect(MAKER, "first.pem", "first.pem", REFUSED);
            expect(MAKER, "own-both.pem", "own-both.pem", "running");
        });
    }
}
