//! Tests of the whole back end, against servers on loopback that know binds and searches.

use std::net::Ipv4Addr;
use std::sync::atomic::AtomicUsize;

use settings::{AuthLdapGroup, TimeSpan};
use tls::{ClientCertificates, TlsAcceptor, TlsOptions, TlsVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

// The tags of operations.
// rfc 4511, section 4
const BIND: u8 = 0x60;
const BIND_DONE: u8 = 0x61;
const SEARCH: u8 = 0x63;
const ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;

#[derive(Clone, Copy)]
enum Mode {
    /// Every user is in every group, but a search in `dc=other` ends with this code.
    Works(u8),
    /// It answers every bind with this code.
    EndsBindsWith(u8),
    /// It accepts connections and never answers.
    Frozen,
    /// It accepts binds once the other server has a connection.
    Slow,
}

/// Starts one server for each mode. Returns their URLs, and the count of all their connections.
async fn start(modes: &[Mode]) -> (Vec<String>, Arc<AtomicUsize>) {
    let (mut urls, connections) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
    for &mode in modes {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        urls.push(format!(
            "ldap://{}",
            listener.local_addr().expect("an address")
        ));
        let connections = connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(stream, mode, connections.clone()));
            }
        });
    }
    (urls, connections)
}

/// All messages are shorter than 128 bytes, so each length and each id is one byte.
async fn serve(mut stream: TcpStream, mode: Mode, connections: Arc<AtomicUsize>) -> Option<()> {
    while matches!(mode, Mode::Slow) && connections.load(Ordering::Relaxed) < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    loop {
        let mut header = [0_u8; 2];
        stream.read_exact(&mut header).await.ok()?;
        let mut request = vec![0_u8; usize::from(header[1])];
        stream.read_exact(&mut request).await.ok()?;
        let (id, operation) = (request[2], request[3]);
        let is_elsewhere = String::from_utf8_lossy(&request).contains("dc=other");
        let done = |tag: u8, code: u8| vec![0x30, 12, 2, 1, id, tag, 7, 10, 1, code, 4, 0, 4, 0];
        let response: Vec<u8> = match (operation, mode) {
            (_, Mode::Frozen) => continue,
            (BIND, Mode::EndsBindsWith(code)) => done(BIND_DONE, code),
            (BIND, _) => done(BIND_DONE, 0),
            (SEARCH, Mode::Works(code @ 1..)) if is_elsewhere => done(SEARCH_DONE, code),
            (SEARCH, _) => {
                let mut entry = vec![0x30, 9, 2, 1, id, ENTRY, 4, 4, 0, 0x30, 0];
                entry.extend(done(SEARCH_DONE, 0));
                entry
            }
            _ => return None,
        };
        stream.write_all(&response).await.ok()?;
    }
}

/// Has two groups, which give their DN as a tag.
fn section(servers: &[String], timeout_s: u64) -> AuthLdap {
    let group = |dn: &str| AuthLdapGroup {
        dn: dn.to_owned(),
        tags: vec![dn.to_owned()],
        ..AuthLdapGroup::default()
    };
    AuthLdap {
        servers: servers.to_vec(),
        starttls: false,
        timeout: TimeSpan::seconds(timeout_s),
        user_dn_pattern: "cn=${username}".to_owned(),
        member_filter: "(member=${user_dn})".to_owned(),
        groups: vec![group("dc=other"), group("dc=here")],
        ..AuthLdap::default()
    }
}

fn backend(servers: &[String], timeout_s: u64) -> LdapBackend {
    LdapBackend::new(&section(servers, timeout_s)).expect("valid settings")
}

async fn log_in(backend: &LdapBackend) -> Result<Identity, BackendError> {
    let login = Login {
        user: "ann".to_owned(),
        secret: Some(b"secret".to_vec()),
        address: Ipv4Addr::LOCALHOST.into(),
    };
    backend.login(&login).await
}

#[tokio::test]
async fn the_second_server_takes_over_and_is_then_asked_first() {
    for broken in [Mode::Frozen, Mode::EndsBindsWith(52), Mode::Works(51)] {
        let (urls, connections) = start(&[broken, Mode::Works(0)]).await;
        let backend = backend(&urls, 4);
        for expected_connections in [2, 3] {
            let identity = log_in(&backend).await.expect("accepted");
            assert!(identity.explanation[0].starts_with(urls[1].as_str()));
            assert_eq!(identity.tags.join(" "), "dc=other dc=here");
            assert_eq!(connections.load(Ordering::Relaxed), expected_connections);
        }
    }
}

#[tokio::test]
async fn a_slow_server_may_answer_after_its_share_of_the_timeout() {
    let (urls, _) = start(&[Mode::Slow, Mode::Frozen]).await;
    let identity = log_in(&backend(&urls, 4)).await.expect("accepted");
    assert!(identity.explanation[0].starts_with(urls[0].as_str()));
}

#[tokio::test]
async fn a_wrong_password_is_not_tried_at_the_second_server() {
    let (urls, connections) = start(&[Mode::EndsBindsWith(49), Mode::Works(0)]).await;
    let answer = log_in(&backend(&urls, 60)).await;
    assert!(
        matches!(answer, Err(BackendError::Refused(_))),
        "{answer:?}"
    );
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_failure_of_all_servers_names_each() {
    let (urls, _) = start(&[Mode::EndsBindsWith(52), Mode::Frozen]).await;
    let Err(BackendError::Unavailable(why)) = log_in(&backend(&urls, 1)).await else {
        panic!("expected a failure");
    };
    assert!(urls.iter().all(|url| why.contains(url.as_str())), "{why}");
}

#[tokio::test]
async fn a_group_that_cannot_be_read_gives_nothing_and_refuses_nobody() {
    for code in [1, 10, 32, 50] {
        let (urls, _) = start(&[Mode::Works(code)]).await;
        let identity = log_in(&backend(&urls, 60)).await.expect("accepted");
        assert_eq!(identity.tags.join(" "), "dc=here");
        let note = &identity.explanation[1];
        assert!(
            note.contains("dc=other") && note.contains(&format!("rc={code} ")),
            "{note}"
        );
    }
}

#[tokio::test]
async fn the_certificate_of_an_ipv6_server_must_name_its_address() {
    for (name, is_accepted) in [("::1", true), ("::2", false), ("ipv6.invalid", false)] {
        let Ok(listener) = TcpListener::bind("[::1]:0").await else {
            eprintln!("SKIPPED: this system has no IPv6");
            return;
        };
        let url = format!("ldaps://{}", listener.local_addr().expect("an address"));
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        let directory = tempfile::tempdir().expect("a directory");
        let certificate = directory.path().join("certificate.pem");
        let private_key = directory.path().join("key.pem");
        std::fs::write(&certificate, made.cert.pem()).expect("a file");
        std::fs::write(&private_key, made.signing_key.serialize_pem()).expect("a file");
        let mut section = section(&[url], 60);
        section.authorities = Some(certificate.clone());
        let files = TlsOptions {
            certificate,
            private_key,
            key_password: None,
            by_name: Vec::new(),
            client_authorities: None,
            client_certificates: ClientCertificates::Off,
            minimum_version: TlsVersion::Tls12,
            cipher_suites: Vec::new(),
            revocation_lists: Vec::new(),
            chain_depth_max: None,
        };
        let acceptor = TlsAcceptor::load(&files).expect("valid files");
        let backend = LdapBackend::new(&section).expect("valid settings");
        let handshake = async {
            let (stream, _) = listener.accept().await.expect("a connection");
            acceptor.accept(stream).await
        };
        let (health, _connection) = tokio::join!(backend.check_health(), handshake);
        assert_eq!(health.is_ok(), is_accepted, "{name}: {health:?}");
    }
}
