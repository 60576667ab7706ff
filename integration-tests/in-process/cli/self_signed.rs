//! `--ca` with the server's own, self-signed certificate.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
use tls::{ClientCertificates, TlsOptions, TlsVersion};

use crate::support::{Ran, Stage};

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

fn write(stage: &Stage, name: &str, params: &CertificateParams) {
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    for (ending, pem) in [("pem", certificate.pem()), ("key", key.serialize_pem())] {
        std::fs::write(stage.folder().join(format!("{name}.{ending}")), pem).expect("written");
    }
}

/// Serves HTTPS with a certificate of these parameters, and sends a request that trusts `ca`.
fn request(stage: &Stage, params: &CertificateParams, ca: &str) -> Ran {
    write(stage, "server", params);
    let port = stage.listen_tls(&TlsOptions {
        certificate: stage.folder().join("server.pem"),
        private_key: stage.folder().join("server.key"),
        by_name: Vec::new(),
        client_authorities: None,
        client_certificates: ClientCertificates::Off,
        minimum_version: TlsVersion::Tls12,
        cipher_suites: Vec::new(),
        revocation_lists: Vec::new(),
        key_password: None,
        chain_depth_max: None,
    });
    stage.run(&format!(
        "list vhosts -o name --url https://127.0.0.1:{port} --ca {ca}"
    ))
}

#[test]
fn the_servers_own_certificate_can_be_trusted() {
    let stage = Stage::set();
    let mut plain = marked_as_ca("broker", &["127.0.0.1"]);
    plain.is_ca = IsCa::ExplicitNoCa;
    for params in [
        marked_as_ca("broker", &["127.0.0.1"]),
        marked_as_ca("127.0.0.1", &[]),
        plain,
    ] {
        assert_eq!(request(&stage, &params, "server.pem").ok(), "/\n");
    }
}

#[test]
fn a_self_signed_certificate_must_be_the_trusted_one_and_valid_for_the_host() {
    let stage = Stage::set();
    let valid = marked_as_ca("broker", &["127.0.0.1"]);
    write(&stage, "other", &valid);
    let mut expired = valid.clone();
    expired.not_after = date_time_ymd(2001, 1, 1);
    for (params, ca) in [
        (valid, "other.pem"),
        (expired, "server.pem"),
        (marked_as_ca("127.0.0.1", &["mq.example"]), "server.pem"),
        (marked_as_ca("mq.example", &[]), "server.pem"),
    ] {
        let error = request(&stage, &params, ca).fails_with(69);
        assert!(error.contains("invalid peer certificate"), "{error}");
    }
}
