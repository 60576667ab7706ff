//! Without a URL, the tools find the API through the node's data directory.

use management_api::{KEY_FILE_NAME, OperatorKey, read_api_urls};
use rcgen::{CertificateParams, KeyPair};
use tls::{ClientCertificates, TlsOptions, TlsVersion};

use crate::support::{RunOutput, TestServer};

fn run(server: &TestServer, line: &str) -> RunOutput {
    // Otherwise the request would go to the default port, which is not this test's.
    assert!(!read_api_urls(&server.dir().join(KEY_FILE_NAME)).is_empty());
    let mut command = server.command();
    command.env("SLUICEMQ__NODE__DATA_DIR", server.dir());
    RunOutput::of(command.args(line.split(' ')).output().expect("the program"))
}

/// Serves HTTPS with a certificate for another name, and returns the port.
fn listen_tls(server: &TestServer) -> u16 {
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["mq.example".to_owned()]).expect("a name");
    let pem = params.self_signed(&key).expect("a certificate").pem();
    let certificate = server.dir().join("server.pem");
    let private_key = server.dir().join("server.key");
    std::fs::write(&certificate, pem).expect("written");
    std::fs::write(&private_key, key.serialize_pem()).expect("written");
    server.listen_tls(&TlsOptions {
        certificate,
        private_key,
        by_name: Vec::new(),
        client_authorities: None,
        client_certificates: ClientCertificates::Off,
        minimum_version: TlsVersion::Tls12,
        cipher_suites: Vec::new(),
        revocation_lists: Vec::new(),
        key_password: None,
        chain_depth_max: None,
    })
}

#[test]
fn an_api_on_another_port_is_found_unless_a_url_is_given() {
    let (server, other) = (TestServer::start(), TestServer::start());
    server.run("delete_user guest").ok();
    run(&server, "add_vhost found").ok();
    assert!(server.run("list_vhosts").ok().contains("found"));
    let listed = run(&server, &format!("list_vhosts --url http://{}", other.api));
    assert!(!listed.ok().contains("found"));
}

#[test]
fn a_user_name_in_the_url_is_refused_instead_of_ignored() {
    let server = TestServer::start();
    let refused = run(
        &server,
        &format!("whoami --url http://team:secret@{}", server.api),
    );
    assert_eq!(refused.code, 64, "{refused:?}");
    assert!(
        refused.err.contains("--user") && !refused.err.contains("secret"),
        "{refused:?}"
    );
}

#[test]
fn an_api_with_only_tls_is_found_and_a_given_url_or_ca_is_still_verified() {
    let server = TestServer::start();
    server.run("delete_user guest").ok();
    let url = format!("https://127.0.0.1:{}", listen_tls(&server));
    let path = server.dir().join(KEY_FILE_NAME);
    let urls = read_api_urls(&path);
    assert_eq!(urls, [format!("http://{}", server.api), url.clone()]);
    // The server always has a plain listener, so that is removed from the file.
    let bytes = std::fs::read(&path).expect("the key file");
    let mut key: OperatorKey = serde_json::from_slice(&bytes).expect("a key");
    key.urls.remove(0);
    key.write(&path).expect("written");
    run(&server, "await_online_quorum_plus_one").ok();
    run(&server, "list_vhosts --ca server.pem").fails_with(69);
    assert_ne!(run(&server, &format!("list_vhosts --url {url}")).code, 0);
}
