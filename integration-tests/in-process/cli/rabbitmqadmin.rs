//! The program under the name `rabbitmqadmin`: global flags, environment, configuration and TLS.

use std::fs;
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tls::{ClientCertificates, TlsOptions, TlsVersion};

use crate::support::{RunOutput, TestServer};

/// Returns a server with the link `rabbitmqadmin`, and the user `app` in the virtual host `shop`.
fn start_server() -> TestServer {
    let server = TestServer::start();
    let link = server.dir().join("rabbitmqadmin");
    std::os::unix::fs::symlink(integration_tests::programs::built("sluicectl"), link)
        .expect("a link");
    server.run("declare vhost shop").ok();
    server
        .run("declare user app --secret s3cret --tags administrator")
        .ok();
    server.run("declare permissions app --vhost shop").ok();
    server
}

fn write(server: &TestServer, file: &str, text: &str) {
    fs::write(server.dir().join(file), text).expect("a writable directory");
}

/// Runs the program with arguments that a shell has parsed from `line`.
fn run(server: &TestServer, environment: &[(&str, &str)], line: &str) -> RunOutput {
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", line])
        .env_clear()
        .env("PATH", server.dir())
        .env("HOME", server.dir())
        // If the settings are ignored, the request must still go to this test's broker.
        .env("SLUICECTL_URL", format!("http://{}/wrong", server.api))
        .envs(environment.iter().copied())
        .current_dir(server.dir());
    RunOutput::of(command.output().expect("the program"))
}

/// Writes `ca.pem` and the certificates `server` and `client`, serves TLS, and returns the port.
fn listen_tls(server: &TestServer, client_certificates: ClientCertificates) -> u16 {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "CA");
    let key = KeyPair::generate().expect("a key");
    let issuer = CertifiedIssuer::self_signed(params, key).expect("a CA");
    write(server, "ca.pem", &issuer.pem());
    for name in ["server", "client"] {
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("an address");
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &issuer).expect("a certificate");
        write(server, &format!("{name}.pem"), &certificate.pem());
        write(server, &format!("{name}.key"), &key.serialize_pem());
    }
    let verifies_clients = client_certificates != ClientCertificates::Off;
    server.listen_tls(&TlsOptions {
        certificate: server.dir().join("server.pem"),
        private_key: server.dir().join("server.key"),
        by_name: Vec::new(),
        client_authorities: verifies_clients.then(|| server.dir().join("ca.pem")),
        client_certificates,
        minimum_version: TlsVersion::Tls12,
        cipher_suites: Vec::new(),
        revocation_lists: Vec::new(),
        key_password: None,
        chain_depth_max: None,
    })
}

fn section(name: &str, port: u16) -> String {
    format!(
        "[{name}]\nhostname = \"127.0.0.1\"\nport = {port}\nusername = \"app\"\n\
         password = \"s3cret\"\nvhost = \"shop\"\n"
    )
}

#[test]
fn a_policy_is_declared_over_tls_with_a_configuration_file() {
    let server = start_server();
    let port = listen_tls(&server, ClientCertificates::Off);
    write(&server, "admin.conf", &section("default", port));
    let line = r#"rabbitmqadmin --use-tls --tls-ca-cert-file=ca.pem --config=admin.conf policies declare --name delivery_limits --pattern "" --definition '{"delivery-limit": 20, "dead-letter-exchange": "failed-messages"}' --apply-to quorum_queues"#;
    run(&server, &[], line).ok();
    let policy = server
        .run("show policy delivery_limits -p shop -o json")
        .ok();
    let policy: Value = serde_json::from_str(&policy).expect("valid JSON");
    assert_eq!(policy["pattern"], "");
    assert_eq!(policy["apply-to"], "quorum_queues");
    assert_eq!(
        policy["definition"],
        json!({"delivery-limit": 20, "dead-letter-exchange": "failed-messages"})
    );
    let whoami = |flags: &str| {
        let line = format!("rabbitmqadmin --use-tls -c admin.conf {flags} whoami -o name");
        run(&server, &[], &line)
    };
    whoami("--tls-ca-cert-file client.pem").fails_with(69);
    assert_eq!(whoami("-k").ok(), "app\n");
}

#[test]
fn a_client_certificate_is_presented_by_every_request() {
    let server = start_server();
    let port = listen_tls(&server, ClientCertificates::Required);
    let tls = "tls = true\nca_certificate_bundle_path = \"ca.pem\"\n";
    write(&server, "admin.conf", &(section("default", port) + tls));
    let whoami = |flags: &str| {
        let line = format!("rabbitmqadmin -c admin.conf {flags} whoami -o name");
        run(&server, &[], &line)
    };
    let certificate = "--tls-cert-file client.pem --tls-key-file client.key";
    assert_eq!(whoami(certificate).ok(), "app\n");
    whoami("").fails_with(69);
    whoami("--tls-cert-file client.pem").fails_with(64);
    whoami("--tls-cert-file client.pem --tls-key-file server.key").fails_with(64);
    let check =
        format!("authenticate_user app s3cret --url https://127.0.0.1:{port} {certificate}");
    server.run(&format!("{check} --ca ca.pem")).ok();
    server
        .run(&format!("{check} --ca client.pem"))
        .fails_with(69);
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let server = start_server();
    let port = server.api.port();
    let other = section("other", port)
        .replace("app", "guest")
        .replace("s3cret", "guest");
    write(
        &server,
        ".rabbitmqadmin.conf",
        &(section("default", port) + &other),
    );
    let whoami = |environment: &[(&str, &str)], flags: &str| {
        run(
            &server,
            environment,
            &format!("rabbitmqadmin {flags} whoami -o name"),
        )
    };
    assert_eq!(whoami(&[], "").ok(), "app\n");
    assert_eq!(whoami(&[], "--node other").ok(), "guest\n");
    let guest = [
        ("RABBITMQADMIN_USERNAME", "guest"),
        ("RABBITMQADMIN_PASSWORD", "guest"),
    ];
    assert_eq!(whoami(&guest, "").ok(), "guest\n");
    assert_eq!(whoami(&guest, "-u app -p s3cret").ok(), "app\n");
    assert!(whoami(&[], "-N none").fails_with(65).contains("[none]"));
    assert!(
        whoami(&[], "-c none.conf")
            .fails_with(65)
            .contains("none.conf")
    );
}
