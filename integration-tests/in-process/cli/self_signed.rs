//! `--ca` with the server's own, self-signed certificate.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
use tls::{ClientCertificates, TlsOptions, TlsVersion};

use crate::support::{RunOutput, TestServer};

/// Returns the parameters of a certificate as `openssl req -x509` makes it.
fn marked_as_ca(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let names: Vec<String> = alternative_names
        .iter()
        .map(|name| (*name).to_owned())
        .collect();
    let mut params = CertificateParams::new(names).expect("valid names");
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn write(server: &TestServer, name: &str, params: &CertificateParams) {
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    for (ending, pem) in [("pem", certificate.pem()), ("key", key.serialize_pem())] {
        std::fs::write(server.dir().join(format!("{name}.{ending}")), pem).expect("written");
    }
}

/// Serves HTTPS with a certificate of these parameters, and sends a request that trusts `ca`.
fn request(server: &TestServer, params: &CertificateParams, ca: &str) -> RunOutput {
    write(server, "server", params);
    let port = server.listen_tls(&TlsOptions {
        certificate: server.dir().join("server.pem"),
        private_key: server.dir().join("server.key"),
        by_name: Vec::new(),
        client_authorities: None,
        client_certificates: ClientCertificates::Off,
        minimum_version: TlsVersion::Tls12,
        cipher_suites: Vec::new(),
        revocation_lists: Vec::new(),
        key_password: None,
        chain_depth_max: None,
    });
    server.run(&format!(
        "list vhosts -o name --url https://127.0.0.1:{port} --ca {ca}"
    ))
}

#[test]
fn the_servers_own_certificate_can_be_trusted() {
    let server = TestServer::start();
    let mut plain = marked_as_ca("broker", &["127.0.0.1"]);
    plain.is_ca = IsCa::ExplicitNoCa;
    for params in [
        marked_as_ca("broker", &["127.0.0.1"]),
        marked_as_ca("127.0.0.1", &[]),
        plain,
    ] {
        assert_eq!(request(&server, &params, "server.pem").ok(), "/\n");
    }
}

#[test]
fn a_self_signed_certificate_must_be_the_trusted_one_and_valid_for_the_host() {
    let server = TestServer::start();
    let valid = marked_as_ca("broker", &["127.0.0.1"]);
    write(&server, "other", &valid);
    let mut expired = valid.clone();
    expired.not_after = date_time_ymd(2001, 1, 1);
    for (params, ca) in [
        (valid, "other.pem"),
        (expired, "server.pem"),
        (marked_as_ca("127.0.0.1", &["mq.example"]), "server.pem"),
        (marked_as_ca("mq.example", &[]), "server.pem"),
    ] {
        let error = request(&server, &params, ca).fails_with(69);
        assert!(error.contains("invalid peer certificate"), "{error}");
    }
}
