//! Handshakes with client certificates: revocation, chain depth and the reasons for a refusal.

use std::fs;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
};
use tempfile::TempDir;
use tls::{ClientCertificates, MutualTls, TlsAcceptor, TlsOptions};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    Authority, assert_mentions, authority, crl, load_error, options, params, write,
};

const CURRENT: [i32; 2] = [2020, 3000];

/// A root CA and the options of a server for `::1` that requires certificates from it.
struct Site {
    directory: TempDir,
    root: Authority,
    server: TlsOptions,
}

/// Writes a certificate, followed by `chain`, and its key. The options trust the file `ca.pem`.
fn issue(
    directory: &TempDir,
    file: &str,
    params: &CertificateParams,
    issuer: &Authority,
    chain: &str,
) -> TlsOptions {
    let directory = directory.path();
    let key = KeyPair::generate().expect("a key");
    let pem = params.signed_by(&key, issuer).expect("signed").pem();
    TlsOptions {
        client_authorities: Some(directory.join("ca.pem")),
        client_certificates: ClientCertificates::Required,
        ..options(
            write(directory, &format!("{file}.pem"), format!("{pem}{chain}")),
            write(directory, &format!("{file}.key"), key.serialize_pem()),
        )
    }
}

impl Site {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let root = authority("root", 1, None);
        write(directory.path(), "ca.pem", root.pem());
        let server = issue(&directory, "server", &params("::1", 2), &root, "");
        Self {
            directory,
            root,
            server,
        }
    }

    fn client(&self, params: &CertificateParams, issuer: &Authority, chain: &str) -> MutualTls {
        let options = issue(&self.directory, "client", params, issuer, chain);
        MutualTls::load(options).expect("loaded")
    }

    fn set_crls(&mut self, content: impl AsRef<[u8]>) {
        self.server.revocation_lists = vec![write(self.directory.path(), "ca.crl", content)];
    }

    /// Returns the subject that the server accepted, or the server's error.
    async fn handshake(&self, client: &MutualTls) -> String {
        let acceptor = TlsAcceptor::load(&self.server).expect("loaded");
        let (near, far) = sockets().await;
        let (_connected, accepted) =
            tokio::join!(client.connect(near, "[::1]"), acceptor.accept(far));
        match accepted {
            Ok(accepted) => accepted.certificate.expect("required").subject,
            Err(error) => error.to_string(),
        }
    }
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let near = TcpStream::connect(address).await.expect("connected");
    (near, listener.accept().await.expect("accepted").0)
}

fn crl_pem(issuer: &Authority, years: [i32; 2], revoked: &[u64]) -> String {
    crl(issuer, years, revoked).pem().expect("PEM")
}

#[tokio::test]
async fn a_client_needs_a_current_crl_that_does_not_list_it() {
    let mut site = Site::new();
    let client = site.client(&params("ann", 7), &site.root, "");
    site.set_crls(crl_pem(&site.root, CURRENT, &[8]));
    assert_eq!(site.handshake(&client).await, "CN=ann");
    let (stranger, namesake) = (authority("other", 1, None), authority("root", 1, None));
    let cases = [
        (crl(&site.root, CURRENT, &[7]), "is revoked"),
        (
            crl(&site.root, [2020, 2021], &[]),
            "CRL for its chain has expired",
        ),
        (crl(&stranger, CURRENT, &[]), "no CRL from its issuer"),
        (crl(&namesake, CURRENT, &[]), "signed by another key"),
    ];
    for (list, expected) in cases {
        site.set_crls(list.der());
        assert_mentions(
            &site.handshake(&client).await,
            &["CN=ann", expected, "openssl "],
        );
    }
}

#[tokio::test]
async fn the_newest_crl_of_a_directory_applies_and_its_files_are_watched() {
    let mut site = Site::new();
    let client = site.client(&params("ann", 7), &site.root, "");
    let directory = site.directory.path().join("crls");
    fs::create_dir(&directory).expect("created");
    site.server.revocation_lists = vec![directory.clone()];
    assert_mentions(
        &load_error(&site.server),
        &["contains no CRL", "openssl ca"],
    );

    write(&directory, "ca.pem", site.root.pem());
    write(&directory, "a.r0", crl_pem(&site.root, CURRENT, &[8, 9]));
    assert_eq!(site.handshake(&client).await, "CN=ann");
    let newer = write(&directory, "b.crl", crl_pem(&site.root, [2021, 3000], &[7]));
    assert!(site.server.watched_files().contains(&newer));
    assert_mentions(&site.handshake(&client).await, &["is revoked"]);

    write(&directory, "b.crl", "");
    assert_mentions(&load_error(&site.server), &["b.crl", "contains no CRL"]);
}

#[tokio::test]
async fn an_intermediate_counts_and_can_be_revoked_whoever_supplies_it() {
    for is_in_ca_file in [false, true] {
        let mut site = Site::new();
        let middle = authority("middle", 5, Some(&site.root));
        let mut chain = middle.pem();
        if is_in_ca_file {
            write(
                site.directory.path(),
                "ca.pem",
                [site.root.pem(), chain].concat(),
            );
            chain = String::new();
        }
        let client = site.client(&params("ann", 7), &middle, &chain);
        site.server.chain_depth_max = Some(0);
        assert_mentions(&site.handshake(&client).await, &["too many intermediate"]);
        site.server.chain_depth_max = Some(1);
        assert_eq!(site.handshake(&client).await, "CN=ann");

        let own = crl_pem(&middle, CURRENT, &[]);
        site.set_crls(&own);
        assert_eq!(site.handshake(&client).await, "CN=ann");
        site.set_crls([own, crl_pem(&site.root, CURRENT, &[5])].concat());
        assert_mentions(&site.handshake(&client).await, &["is revoked"]);
    }
}

#[tokio::test]
async fn a_refusal_names_the_certificate_the_cause_and_a_command() {
    let site = Site::new();
    let changed = |change: fn(&mut CertificateParams)| {
        let mut params = params("ann", 7);
        change(&mut params);
        params
    };
    let cases = [
        (
            changed(|params| params.not_after = date_time_ymd(2020, 1, 1)),
            "has expired",
        ),
        (
            changed(|params| params.not_before = date_time_ymd(3000, 1, 1)),
            "not valid yet",
        ),
        (
            changed(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
            "is a CA certificate",
        ),
        (
            changed(|params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
            }),
            "extendedKeyUsage=clientAuth",
        ),
    ];
    for (params, expected) in cases {
        let client = site.client(&params, &site.root, "");
        assert_mentions(
            &site.handshake(&client).await,
            &["CN=ann", expected, "openssl x509"],
        );
    }
}

#[tokio::test]
async fn nodes_link_by_ipv6_literal_and_an_expired_crl_does_not_separate_them() {
    let mut site = Site::new();
    site.set_crls(crl_pem(&site.root, [2020, 2021], &[]));
    let node = MutualTls::load(site.server.clone()).expect("loaded");
    let (near, far) = sockets().await;
    let (dialled, accepted) = tokio::join!(node.connect(near, "[::1]"), node.accept(far));
    assert!(dialled.is_ok() && accepted.is_ok());

    let (near, far) = sockets().await;
    let (dialled, _accepted) = tokio::join!(node.connect(near, "other.test"), node.accept(far));
    let error = dialled.expect_err("another name").to_string();
    assert_mentions(&error, &["alternative names", "subjectAltName=DNS:HOST"]);
}

#[test]
fn a_node_finds_what_its_peers_would_refuse_in_its_certificate() {
    let site = Site::new();
    let verify = |params: &CertificateParams, issuer: &Authority| {
        let verified = site.client(params, issuer, "").verify_as_peer("[::1]");
        verified.map_err(|error| error.to_string())
    };
    let valid = || params("::1", 7);
    assert_eq!(verify(&valid(), &site.root), Ok(()));
    let (mut server_only, mut client_only, mut expired) = (valid(), valid(), valid());
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    client_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    expired.not_after = date_time_ymd(2021, 1, 1);
    let other = authority("other", 1, None);
    for (params, issuer, expected) in [
        (server_only, &site.root, "extended key usage"),
        (client_only, &site.root, "extended key usage"),
        (expired, &site.root, "has expired"),
        (params("other.test", 7), &site.root, "alternative names"),
        (valid(), &other, "its issuer is not in"),
    ] {
        let error = verify(&params, issuer).expect_err("refused");
        assert_mentions(&error, &["client.pem", expected]);
    }
}
